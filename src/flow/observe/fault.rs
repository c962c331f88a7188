//! Why pods do not run, as a [`Fault`], and which template they were made from.
//!
//! Container runtimes and admission give the cause only as text, so this module reads their messages. Must never: call
//! an unknown cause a fault of the manifest.

use serde_json::Value;

use super::{
    facts::{condition, controller, items, string, truth},
    lack::says,
};
use crate::model::{
    Digest, ObjectName,
    node::{PodFault, PodTemplate, ReplicaSetFacts},
    report::Fault,
};

const HASH_LABEL: &str = "pod-template-hash";
/// Characters of a [`template_digest`]: it only tells the templates of one workload apart.
const DIGEST_CHARS: usize = 10;

/// In lower case. They overrule [`NO_IMAGE`]: a mirror may lack an image while the registry behind it is down.
const NO_ANSWER: [&str; 14] = [
    "toomanyrequests",
    "too many requests",
    "internal server error",
    "bad gateway",
    "service unavailable",
    "gateway time",
    "dial tcp",
    "connection re",
    " timeout",
    "deadline exceeded",
    "unexpected eof",
    "x509: ",
    "failed to extract",
    "no space left",
];
/// In lower case, of containerd, CRI-O and Docker. Many registries deny access to a repository that does not exist.
const NO_IMAGE: [&str; 12] = [
    ": not found",
    "404 not found",
    "manifest unknown",
    "name unknown",
    "pull access denied",
    ": denied",
    "access to the resource is denied",
    " unauthorized",
    "403 forbidden",
    "no match for platform",
    "no matching manifest",
    "no image found in",
];
/// Admission refuses the pod.
const REFUSED: [&str; 3] = [" is forbidden", " denied ", " is invalid"];
/// They overrule [`REFUSED`]: the same pod may be admitted later.
const NOT_NOW: [&str; 5] =
    ["exceeded quota", "insufficient quota", "status unknown for quota", "failed calling webhook", "being terminated"];

/// Which pods of a workload are of its present template.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Template {
    /// None is known to be.
    #[default]
    Unknown,
    /// The object does not replace its pods.
    Any,
    /// Those with this [`PodTemplate::hash`], or with the hash of a ReplicaSet or DaemonSet generation of this name.
    Named(String),
}

/// The present template of a live object. `is_observed`: its status is of its present generation.
pub(super) fn template(live: &Value, is_observed: bool) -> Template {
    let named = |name: &Value| Some(Template::Named(name.as_str()?.to_owned()));
    let digest = || Template::Named(template_digest(&live["spec"]["template"]));
    match (live["apiVersion"].as_str().unwrap_or_default(), live["kind"].as_str().unwrap_or_default()) {
        // After a rollback its conditions may go on naming the former ReplicaSet, so the templates are compared.
        ("apps/v1", "Deployment") => digest(),
        ("apps/v1", "DaemonSet") => {
            named(&live["metadata"]["annotations"]["deprecated.daemonset.template.generation"]).unwrap_or_else(digest)
        }
        ("apps/v1", "StatefulSet") if is_observed => named(&live["status"]["updateRevision"]).unwrap_or_default(),
        ("apps/v1", "ReplicaSet") | ("batch/v1", "Job") | ("v1", "Pod") => Template::Any,
        _ => Template::Unknown,
    }
}

/// The same for the pod template of a Deployment and for its copy in a ReplicaSet.
pub fn template_digest(template: &Value) -> String {
    let mut template = template.clone();
    if let Some(labels) = template.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
        labels.remove(HASH_LABEL);
    }
    Digest::of_json(&template).to_string().chars().take(DIGEST_CHARS).collect()
}

/// What tells the pods of a ReplicaSet from other pods of its Deployment.
pub fn replica_set(set: &Value) -> ReplicaSetFacts {
    let name = ObjectName::new(&string(set, "/metadata/namespace"), &string(set, "/metadata/name"));
    // Most ReplicaSets are history.
    let is_active = set["spec"]["replicas"] != 0;
    let Some(owner) = controller(set).filter(|owner| is_active && owner["kind"] == "Deployment") else {
        return ReplicaSetFacts { name, ..ReplicaSetFacts::default() };
    };
    let failure = condition(set, "ReplicaFailure").filter(|found| truth(found) && found["reason"] == "FailedCreate");
    ReplicaSetFacts {
        name,
        source: Some((string(owner, "/name"), template_digest(&set["spec"]["template"]))),
        hash: label(set, HASH_LABEL).unwrap_or_default(),
        fault: failure.map(|failure| of_creation(&string(failure, "/message"))),
    }
}

fn label(object: &Value, key: &str) -> Option<String> {
    object["metadata"]["labels"][key].as_str().map(str::to_owned)
}

pub(super) fn template_of_pod(pod: &Value) -> PodTemplate {
    let is_of_set = controller(pod).is_some_and(|owner| owner["kind"] == "ReplicaSet");
    PodTemplate {
        hash: label(pod, if is_of_set { HASH_LABEL } else { "controller-revision-hash" }).unwrap_or_default(),
        generation: label(pod, "pod-template-generation").unwrap_or_default(),
    }
}

/// From the message of `FailedCreate`.
pub(super) fn of_creation(message: &str) -> Fault {
    if says(message, &REFUSED) && !says(message, &NOT_NOW) { Fault::BadPod } else { Fault::NoNode }
}

/// From the message of `ErrImagePull` or `ImagePullBackOff`; `None` if it names no known cause.
fn of_pull(message: &str) -> Option<Fault> {
    let message = message.to_lowercase();
    match says(&message, &NO_ANSWER) {
        true => Some(Fault::Registry),
        false => says(&message, &NO_IMAGE).then_some(Fault::BadImage),
    }
}

/// Nothing for a pod that has ended or is being deleted: its controller replaces it, or reports the failure itself.
pub(super) fn of_pod(pod: &Value, has_ended: bool) -> PodFault {
    if has_ended || pod.pointer("/metadata/deletionTimestamp").is_some() {
        return PodFault::default();
    }
    if condition(pod, "PodScheduled").is_some_and(|scheduled| !truth(scheduled)) {
        return PodFault { shown: Some(Fault::NoNode), ..PodFault::default() };
    }
    // A Job has its own limit for retries.
    let may_retry = controller(pod).is_some_and(|owner| owner["kind"] == "Job");
    let first = |faults: [Option<Fault>; 2]| {
        faults.into_iter().flatten().filter(|fault| !may_retry || *fault != Fault::CrashLoop).min()
    };
    let statuses = items(pod, "/status/initContainerStatuses").chain(items(pod, "/status/containerStatuses"));
    statuses.map(of_container).fold(PodFault::default(), |all, next| PodFault {
        restarts: if may_retry { 0 } else { all.restarts.saturating_add(next.restarts) },
        shown: first([all.shown, next.shown]),
        possible: first([all.possible, next.possible]),
    })
}

fn of_container(status: &Value) -> PodFault {
    let restarts = status["restartCount"].as_u64().map_or(0, |count| count.try_into().unwrap_or(u32::MAX));
    let (waiting, exit) = (&status["state"]["waiting"], status["state"]["terminated"]["exitCode"].as_i64());
    let message = waiting["message"].as_str().unwrap_or_default();
    let (shown, possible) = match waiting["reason"].as_str().unwrap_or_default() {
        "CrashLoopBackOff" => (Some(Fault::CrashLoop), None),
        "InvalidImageName" | "ErrImageNeverPull" | "SignatureValidationFailed" => (Some(Fault::BadImage), None),
        "ImagePullBackOff" if of_pull(message).is_none() => (Some(Fault::Registry), Some(Fault::BadImage)),
        "ErrImagePull" | "ImagePullBackOff" => (of_pull(message).or(Some(Fault::Registry)), None),
        "RegistryUnavailable" | "ImageInspectError" => (Some(Fault::Registry), None),
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" | "PostStartHookError" => {
            // The kubelet gets no answer from the API server or the runtime.
            let is_of_node = says(message, &["timed out", "deadline exceeded"]);
            (Some(if is_of_node { Fault::NoNode } else { Fault::BadPod }), Some(Fault::CrashLoop))
        }
        // An init container that has succeeded counts as ready.
        _ if restarts == 0 || status["ready"] == true => (None, None),
        _ => (exit.filter(|code| *code != 0).map(|_| Fault::CrashLoop), Some(Fault::CrashLoop)),
    };
    PodFault { restarts, shown, possible }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_image_is_told_from_a_registry_in_trouble() {
        let containerd = |cause: &str| {
            format!(
                "failed to pull and unpack image \"r.example/a:1\": failed to resolve reference \"r.example/a:1\": {cause}"
            )
        };
        let head = |status: &str| {
            containerd(&format!("unexpected status from HEAD request to https://r.example/v2/a/manifests/1: {status}"))
        };
        let crio = |cause: &str| format!("initializing source docker://r.example/a:1: {cause}");
        let docker = |cause: &str| format!("Error response from daemon: {cause}");
        for message in [
            containerd("r.example/a:1: not found"),
            containerd("r.example/timeout:503: not found"),
            containerd("pull access denied, repository does not exist or may require authorization"),
            head("401 Unauthorized"),
            head("403 Forbidden"),
            crio("reading manifest 1 in r.example/a: manifest unknown"),
            crio("reading manifest 1 in r.example/a: requested access to the resource is denied"),
            docker("manifest for a:1 not found: manifest unknown: manifest unknown"),
            docker("no matching manifest for linux/arm64 in the manifest list entries"),
        ] {
            assert_eq!(of_pull(&message), Some(Fault::BadImage), "{message}");
        }
        for message in [
            containerd("failed to do request: dial tcp: lookup r.example: no such host"),
            containerd("failed to authorize: failed to fetch anonymous token: unexpected status: 502 Bad Gateway"),
            head("429 Too Many Requests"),
            head("503 Service Unavailable"),
            crio("reading manifest 1 in r.example/a: toomanyrequests: You have reached your pull rate limit"),
            crio("(Mirrors also failed: [m.example/a:1: manifest unknown]): dial tcp 192.0.2.1:443: i/o timeout"),
            docker("Get \"https://r.example/v2/\": net/http: TLS handshake timeout"),
            docker("received unexpected HTTP status: 500 Internal Server Error"),
        ] {
            assert_eq!(of_pull(&message), Some(Fault::Registry), "{message}");
        }
        assert_eq!(of_pull("Back-off pulling image \"r.example/unauthorized:404\""), None);
    }

    #[test]
    fn only_a_refusal_of_the_pod_itself_is_a_bad_pod() {
        for (message, fault) in [
            ("pods \"a\" is forbidden: violates PodSecurity \"restricted:latest\": privileged", Fault::BadPod),
            ("admission webhook \"policy.example\" denied the request: no", Fault::BadPod),
            ("pods \"a\" is forbidden: failed quota: q: must specify limits.cpu for: web", Fault::BadPod),
            ("pods \"a\" is forbidden: exceeded quota: q, requested: pods=1", Fault::NoNode),
            ("Internal error occurred: failed calling webhook \"policy.example\": EOF", Fault::NoNode),
            ("etcdserver: request timed out", Fault::NoNode),
        ] {
            assert_eq!(of_creation(message), fault, "{message}");
        }
    }
}
