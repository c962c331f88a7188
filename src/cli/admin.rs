//! The connection of commands to the hub: a kubeconfig and the REST API, as for any other client.

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, anyhow, bail};
use kube::{
    Client,
    config::{KubeConfigOptions, Kubeconfig},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    hub::auth::REPLICAS_PATH,
    kinds::Kind,
    model::{Digest, ObjectName},
};

/// Objects of one piece of a list.
const PIECE: usize = 500;

/// The hub to talk to, and the credentials.
#[derive(clap::Args)]
pub struct Connection {
    /// Kubeconfig for the hub [default: KUBECONFIG, then ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,

    /// Directory of the hub, for its admin.kubeconfig
    #[arg(long, value_name = "DIR", conflicts_with = "kubeconfig")]
    dir: Option<PathBuf>,

    /// Context of the kubeconfig [default: the current context]
    #[arg(long, value_name = "CONTEXT")]
    context: Option<String>,
}

pub struct Admin {
    client: Client,
    /// The hub's address, as the kubeconfig says.
    pub url: String,
    /// Of the kubeconfig's context.
    pub namespace: String,
    /// SHA-256 of the public key of the hub's serving authority, which join tokens carry.
    pub pin: Digest,
}

/// An answer of the hub that is no success, in its own words.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Refused {
    code: u16,
    message: String,
}

/// Whether the same request may succeed later: the replica does not answer, or the hub has no leader for a moment.
pub fn is_temporary(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Refused>().is_none_or(|refused| refused.code == 429 || refused.code >= 500)
}

/// The answer to a request for an object; `None` if the object does not exist.
pub fn if_found(answer: anyhow::Result<Value>) -> anyhow::Result<Option<Value>> {
    match answer {
        Err(error) if error.downcast_ref::<Refused>().is_some_and(|refused| refused.code == 404) => Ok(None),
        answer => answer.map(Some),
    }
}

/// The Application that a command is about.
#[derive(clap::Args)]
pub struct Subject {
    /// Name of the Application
    #[arg(value_name = "APP")]
    name: String,

    /// Namespace [default: the namespace of the kubeconfig's context]
    #[arg(short = 'n', long)]
    namespace: Option<String>,
}

impl Subject {
    pub fn name(&self, admin: &Admin) -> ObjectName {
        ObjectName::new(self.namespace.as_deref().unwrap_or(&admin.namespace), &self.name)
    }
}

impl Connection {
    /// With the current context of this file.
    pub fn of(kubeconfig: PathBuf) -> Self {
        Self { kubeconfig: Some(kubeconfig), dir: None, context: None }
    }

    pub async fn open(&self) -> anyhow::Result<Admin> {
        let file = self.kubeconfig.clone().or(self.dir.as_ref().map(|dir| dir.join("admin.kubeconfig")));
        let kubeconfig = match &file {
            Some(path) => Kubeconfig::read_from(path).with_context(|| format!("cannot read {}", path.display()))?,
            None => {
                Kubeconfig::read().context("there is no kubeconfig for a hub: use --kubeconfig, --dir or KUBECONFIG")?
            }
        };
        let options = KubeConfigOptions { context: self.context.clone(), ..KubeConfigOptions::default() };
        let config =
            kube::Config::from_custom_kubeconfig(kubeconfig, &options).await.context("the kubeconfig is not usable")?;
        let url = config.cluster_url.to_string().trim_end_matches('/').to_owned();
        let authority = config.root_cert.as_ref().and_then(|authorities| authorities.first());
        let authority =
            authority.context("the kubeconfig names no certificate authority, so no token can carry its pin")?;
        let pin =
            Digest::of_key(authority).context("the certificate authority of the kubeconfig is not a certificate")?;
        let namespace = config.default_namespace.clone();
        Ok(Admin { client: Client::try_from(config)?, url, namespace, pin })
    }
}

impl Admin {
    pub async fn get(&self, kind: &Kind, name: &str) -> anyhow::Result<Value> {
        self.call(http::Request::get(path(kind, name)), None).await
    }

    pub async fn list(&self, kind: &Kind) -> anyhow::Result<Value> {
        self.call(http::Request::get(path(kind, "")), None).await
    }

    /// As the hub prints it for people.
    pub async fn table(&self, kind: &Kind) -> anyhow::Result<Value> {
        let request = http::Request::get(path(kind, ""));
        self.call(request.header("accept", "application/json;as=Table;g=meta.k8s.io;v=v1"), None).await
    }

    /// The replicas, as the one that answers sees them; needs no quorum.
    pub async fn replicas(&self) -> anyhow::Result<Value> {
        self.call(http::Request::get(REPLICAS_PATH), None).await
    }

    pub async fn create(&self, kind: &Kind, object: &Value) -> anyhow::Result<Value> {
        self.call(http::Request::post(path(kind, "")), Some(("application/json", object))).await
    }

    /// What the hub answers to a question: the status of a review of this kind, in this namespace where it has one.
    pub async fn review<T: DeserializeOwned>(&self, kind: &Kind, namespace: &str, spec: &Value) -> anyhow::Result<T> {
        let review = json!({"apiVersion": kind.gvk.api_version(), "kind": kind.gvk.kind, "spec": spec});
        let place = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
        let path = format!("/apis/{}{place}/{}", kind.gvk.api_version(), kind.plural);
        let mut answer = self.call(http::Request::post(path), Some(("application/json", &review))).await?;
        serde_json::from_value(answer["status"].take()).context("cannot read the answer of the hub")
    }

    /// A JSON merge patch.
    pub async fn patch(&self, kind: &Kind, name: &str, patch: &Value) -> anyhow::Result<Value> {
        self.call(http::Request::patch(path(kind, name)), Some(("application/merge-patch+json", patch))).await
    }

    pub async fn get_in(&self, kind: &Kind, name: &ObjectName) -> anyhow::Result<Value> {
        self.call(http::Request::get(path_in(kind, name)), None).await
    }

    /// A JSON merge patch.
    pub async fn patch_in(&self, kind: &Kind, name: &ObjectName, patch: &Value) -> anyhow::Result<Value> {
        let request = http::Request::patch(path_in(kind, name));
        self.call(request, Some(("application/merge-patch+json", patch))).await
    }

    /// Removes an annotation. Fails if it has another value.
    pub async fn remove_annotation(
        &self,
        kind: &Kind,
        name: &ObjectName,
        (key, value): (&str, &str),
    ) -> anyhow::Result<Value> {
        let path = format!("/metadata/annotations/{}", key.replace('/', "~1"));
        let patch = json!([{"op": "test", "path": path, "value": value}, {"op": "remove", "path": path}]);
        self.call(http::Request::patch(path_in(kind, name)), Some(("application/json-patch+json", &patch))).await
    }

    /// Names of all objects of a namespace; an empty one means all of them.
    pub async fn names_in(&self, kind: &Kind, namespace: &str) -> anyhow::Result<Vec<ObjectName>> {
        let all = match namespace {
            "" => path(kind, ""),
            namespace => path_in(kind, &ObjectName::new(namespace, "")),
        };
        let (mut names, mut next) = (Vec::new(), String::new());
        loop {
            let piece = self.call(http::Request::get(format!("{all}?limit={PIECE}&continue={next}")), None).await?;
            for item in piece["items"].as_array().into_iter().flatten() {
                let text = |field: &str| item["metadata"][field].as_str().unwrap_or_default();
                names.push(ObjectName::new(text("namespace"), text("name")));
            }
            match piece["metadata"]["continue"].as_str() {
                Some(more) if !more.is_empty() => next = more.to_owned(),
                _ => return Ok(names),
            }
        }
    }

    /// What the hub derives of one Application: the objects that have its name in this label.
    pub async fn of_application(&self, kind: &Kind, label: &str, application: &ObjectName) -> anyhow::Result<Value> {
        let all = path_in(kind, &ObjectName::new(&application.namespace, ""));
        let name = &application.name;
        self.call(http::Request::get(format!("{all}?labelSelector={label}%3D{name}")), None).await
    }

    pub async fn delete(&self, kind: &Kind, name: &str) -> anyhow::Result<Value> {
        self.call(http::Request::delete(path(kind, name)), None).await
    }

    async fn call(&self, request: http::request::Builder, body: Option<(&str, &Value)>) -> anyhow::Result<Value> {
        let request = match body {
            Some((type_, body)) => request.header("content-type", type_).body(serde_json::to_vec(body)?)?,
            None => request.body(Vec::new())?,
        };
        match self.client.request(request).await {
            Ok(answer) => Ok(answer),
            Err(kube::Error::Api(status)) => bail!(Refused { code: status.code, message: status.message }),
            Err(error) => Err(anyhow!(error).context(format!("cannot talk to the hub at {}", self.url))),
        }
    }
}

/// Of one object, or with an empty name of all.
fn path(kind: &Kind, name: &str) -> String {
    let path = format!("/apis/{}/{}", kind.gvk.api_version(), kind.plural);
    if name.is_empty() { path } else { format!("{path}/{name}") }
}

/// Of one object in a namespace, or with an empty name of all in it.
fn path_in(kind: &Kind, name: &ObjectName) -> String {
    let path = format!("/apis/{}/namespaces/{}/{}", kind.gvk.api_version(), name.namespace, kind.plural);
    if name.name.is_empty() { path } else { format!("{path}/{}", name.name) }
}

/// A `Table` of the API, in aligned columns; those of wide output are left out, as kubectl does.
pub fn print_table(table: &Value) -> ExitCode {
    let columns = table["columnDefinitions"].as_array().map(Vec::as_slice).unwrap_or_default();
    let shown: Vec<usize> =
        (0..columns.len()).filter(|index| columns[*index]["priority"].as_i64().unwrap_or(0) == 0).collect();
    let mut lines = vec![shown.iter().map(|index| text(&columns[*index]["name"]).to_uppercase()).collect::<Vec<_>>()];
    for row in table["rows"].as_array().into_iter().flatten() {
        lines.push(shown.iter().map(|index| text(&row["cells"][*index])).collect());
    }
    if lines.len() == 1 {
        eprintln!("none");
        return ExitCode::SUCCESS;
    }
    print_lines(lines);
    ExitCode::SUCCESS
}

/// Aligned columns, the first line being their names.
pub fn print_lines(lines: Vec<Vec<String>>) {
    super::terminal::print_line(&aligned(&lines));
}

/// Lines of equally many cells, in columns.
pub fn aligned(lines: &[Vec<String>]) -> String {
    let widths: Vec<usize> = (0..lines.first().map_or(0, Vec::len))
        .map(|column| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0))
        .collect();
    let text = lines.iter().map(|line| {
        let cells = line
            .iter()
            .zip(&widths)
            .map(|(cell, width)| super::terminal::printable(cell) + &" ".repeat(width - cell.chars().count()));
        cells.collect::<Vec<_>>().join("   ").trim_end().to_owned()
    });
    text.collect::<Vec<_>>().join("\n")
}

pub fn text(value: &Value) -> String {
    match value {
        Value::Null => "<none>".into(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
