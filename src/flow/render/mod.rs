//! Render: an Application's components and traits → manifests, demand and where the replicas stand.
//!
//! Owns: what each component type and trait type makes of its properties, field for field as KubeVela's `vela dry-run`
//! prints it, including labels, so that an Application can be moved here and back unchanged. Must never: look at the
//! fleet, or render something that differs from what was written because a property was not understood: every such
//! property is an error.
//!
//! Types are values ([`ComponentType`], [`TraitType`]) that are looked up by name; definitions that are evaluated at
//! run time will be further such values.

use serde_json::Value;

use crate::model::{
    Application, Component, Digest, FieldError, ObjectRef, Trait,
    object::{FieldErrorKind, weight},
    revision::{Rendered, RenderedComponent, RenderedManifest, RenderedObjects},
};

pub(super) use self::demand::{has_replicas, pod_spec_mut};
pub use self::{
    metadata::{APPLICATION_LABEL, REVISION_LABEL},
    references::{claims_of, needs, pods_name},
};

use self::{
    metadata::Copied,
    properties::{Faults, Properties},
};

pub(super) mod known;
pub(super) mod properties;

mod annotations;
mod container;
mod copied;
mod demand;
mod k8s_objects;
mod kubevela;
mod labels;
mod metadata;
mod names;
mod numbers;
mod overlay;
mod ports;
mod probes;
mod references;
mod scaler;
mod volumes;
mod webservice;
mod worker;

/// Turns the properties of a component into objects.
struct ComponentType {
    name: &'static str,
    /// The workload first. Missing or wrong properties are reported as faults; the objects are invalid then.
    draft: fn(&Context<'_>, &Properties<'_>) -> Vec<Draft>,
}

/// Changes the workload of a component, as the traits before it left it.
struct TraitType {
    name: &'static str,
    apply: fn(&mut Value, &Properties<'_>),
}

/// Limit for all objects of one Application together. The written Application has a limit of its own, but each object
/// gets the Application's labels and annotations, so that few bytes could become gigabytes.
pub const RENDERED_BYTES_MAX: usize = 8 << 20;

const COMPONENT_TYPES: [ComponentType; 3] = [k8s_objects::TYPE, webservice::TYPE, worker::TYPE];
const TRAIT_TYPES: [TraitType; 3] = [annotations::TYPE, labels::TYPE, scaler::TYPE];

/// What a component is rendered for.
struct Context<'a> {
    application: &'a Application,
    copied: &'a Copied,
    component: &'a Component,
    /// Name of the ApplicationRevision; empty where none is made.
    revision: &'a str,
}

/// An object before it gets the metadata that all rendered objects have.
struct Draft {
    /// Its key among the objects of the component; empty for the workload.
    key: String,
    /// Its path in the Application, if it was written there.
    path: Option<String>,
    object: Value,
}

/// Renders every component, or returns all faults, in order of components. `revision` is the name of the
/// ApplicationRevision (`web-v1`), which becomes a label; empty for a preview.
pub fn render(application: &Application, revision: &str) -> Result<Rendered, Vec<FieldError>> {
    let faults = Faults::default();
    let mut rendered = Rendered { components: render_components(application, revision, &faults) };
    references::resolve(&mut rendered.components);
    let faults = faults.into_vec();
    if faults.is_empty() { Ok(rendered) } else { Err(faults) }
}

/// Properties of components and traits that have no effect, in a good Application.
pub fn ignored(application: &Application) -> Vec<FieldError> {
    let faults = Faults::with_ignored();
    render_components(application, "", &faults);
    let ignored = Faults::default();
    for (index, component) in application.spec.components.iter().enumerate() {
        let path = format!("spec.components[{index}]");
        faults.find_ignored(&component.properties, &format!("{path}.properties"), &ignored);
        for (place, known) in component.traits.iter().enumerate() {
            faults.find_ignored(&known.properties, &format!("{path}.traits[{place}].properties"), &ignored);
        }
    }
    ignored.into_vec()
}

fn render_components(application: &Application, revision: &str, faults: &Faults) -> Vec<RenderedObjects> {
    let copied = &Copied::of(&application.metadata);
    let mut bytes = 0;
    let components = application.spec.components.iter().enumerate();
    let render = |(index, component)| {
        let context = Context { application, copied, component, revision };
        render_component(&context, &format!("spec.components[{index}]"), &mut bytes, faults)
    };
    let components = components.map(render).collect();
    if bytes > RENDERED_BYTES_MAX {
        faults.push(copied.too_long());
    }
    components
}

/// `bytes` counts what all components are rendered to. Beyond the limit no more objects are made.
fn render_component(context: &Context<'_>, path: &str, bytes: &mut usize, faults: &Faults) -> RenderedObjects {
    let component = context.component;
    let mut drafts = Vec::new();
    match COMPONENT_TYPES.iter().find(|known| known.name == unversioned(&component.type_)) {
        Some(known) => Properties::visit(&component.properties, &format!("{path}.properties"), faults, |properties| {
            drafts = (known.draft)(context, properties);
        }),
        None => {
            let known = COMPONENT_TYPES.map(|known| known.name);
            faults.push(unknown_type("component", &component.type_, path, &known, kubevela::has_component_type));
        }
    }
    // The traits of a component that failed are still checked, on a placeholder, so that all errors are reported at
    // once.
    let mut stand_in = Value::Object(Default::default());
    for (index, trait_) in component.traits.iter().enumerate() {
        let workload = drafts.first_mut().map_or(&mut stand_in, |draft| &mut draft.object);
        apply_trait(trait_, workload, &format!("{path}.traits[{index}]"), faults);
    }
    let demand::Found { demand, replicas, companions } =
        demand::of(&drafts, &context.application.metadata.namespace, path, faults);
    let complete = |draft| {
        let object = (*bytes <= RENDERED_BYTES_MAX).then(|| metadata::complete(context, draft))?;
        *bytes += weight(&object);
        Some(object)
    };
    let objects = drafts.into_iter().map_while(complete).collect();
    let (name, type_) = (component.name.clone(), component.type_.clone());
    RenderedObjects { name, type_, objects, demand, replicas, companions, references: Vec::new() }
}

fn apply_trait(trait_: &Trait, workload: &mut Value, path: &str, faults: &Faults) {
    match TRAIT_TYPES.iter().find(|known| known.name == unversioned(&trait_.type_)) {
        Some(known) => Properties::visit(&trait_.properties, &format!("{path}.properties"), faults, |properties| {
            (known.apply)(workload, properties);
        }),
        None => {
            let known = TRAIT_TYPES.map(|known| known.name);
            faults.push(unknown_type("trait", &trait_.type_, path, &known, kubevela::has_trait_type));
        }
    }
}

/// A type without its version. KubeVela lets users pin one (`webservice@v1`); every type has only its first here.
pub(super) fn unversioned(type_: &str) -> &str {
    type_.strip_suffix("@v1").unwrap_or(type_)
}

fn unknown_type(noun: &str, name: &str, path: &str, known: &[&str], is_of_kubevela: fn(&str) -> bool) -> FieldError {
    let path = format!("{path}.type");
    let noun = format!("{noun} type");
    let (base, version) = name.split_once('@').unwrap_or((name, ""));
    let detail = match version {
        _ if name.is_empty() => return FieldError::new(path, FieldErrorKind::Required, ""),
        "" => None,
        version if known.contains(&base) => {
            Some(format!("version {version:?} of {noun} {base:?} is not supported; write {base:?}"))
        }
        _ => None,
    };
    let detail = detail.unwrap_or_else(|| match is_of_kubevela(base) {
        true => known::unsupported(&noun, base, known),
        false => known::unknown(&noun, name, known),
    });
    FieldError::new(path, FieldErrorKind::NotSupported, detail)
}

/// A component with its objects named instead of listed; `address` gives the digest of each.
pub fn described(component: RenderedObjects, mut address: impl FnMut(&Value) -> Digest) -> RenderedComponent {
    let manifest = |object: &Value| {
        let run = crate::runs::content(object);
        Some(RenderedManifest { object: ObjectRef::of(object)?, blob: address(object), run })
    };
    let manifests = component.objects.iter().filter_map(manifest).collect();
    RenderedComponent { manifests, ..component.into() }
}

/// The components of an Application that has no stored revision, for what-if questions. Fails as [`render`] does.
pub fn components(application: &Application) -> Result<Vec<RenderedComponent>, Vec<FieldError>> {
    let rendered = render(application, "")?.components.into_iter();
    Ok(rendered.map(|component| described(component, Digest::of_json)).collect())
}

#[cfg(test)]
mod tests;
