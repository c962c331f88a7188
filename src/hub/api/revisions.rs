//! The status of ApplicationRevisions. It is derived from the placement when it is read, so it costs no write.

use serde_json::{Value, json};

use super::ports::Overlay;
use crate::{flow::history, hub::slices::Slices, kinds::application::AUTHOR_ANNOTATION, model::Uid};

pub struct RevisionStatuses(pub Slices);

/// The uid of the Application, and the name of the revision.
fn identity(revision: &Value) -> Option<(Uid, String)> {
    Some((revision["spec"]["applicationUid"].as_str()?.into(), revision["metadata"]["name"].as_str()?.into()))
}

impl Overlay for RevisionStatuses {
    fn apply(&self, _: &Uid, object: &mut Value) {
        let Some((application, name)) = identity(object) else { return };
        let (placement, names) = self.0.history(&application);
        if let Some((placement, place)) = placement.zip(names.iter().position(|known| *known == name)) {
            object["status"] = json!(history::status(&placement, &name, place == 0));
        }
    }

    fn add_details(&self, object: &mut Value) {
        let Some((application, name)) = identity(object) else { return };
        let read = |name: &str| serde_json::from_slice::<Value>(&self.0.source(&application, name)?).ok();
        let Some(source) = read(&name) else { return };
        let (_, names) = self.0.history(&application);
        let earlier = names.into_iter().skip_while(|known| *known != name).skip(1);
        let earlier = earlier.map_while(|name| read(&name).map(|source| (name, source)));
        object["status"]["author"] = source["metadata"]["annotations"][AUTHOR_ANNOTATION].clone();
        object["status"]["application"] = history::source(&name, source, earlier);
    }
}
