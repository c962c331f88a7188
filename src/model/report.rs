//! What an agent observed of a work: one small value per (cluster, application), written on change.

use serde::{Deserialize, Serialize};

use super::{
    Demand, Resources,
    object::{ObjectRef, Uid},
    run::Run,
    text::{self, MESSAGE_BYTES_MAX, WORD_BYTES_MAX},
};

/// One report as JSON: it has to fit a transaction of the store, however much a member says.
pub const REPORT_BYTES_MAX: usize = 896 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    pub application: Uid,
    pub cluster: Uid,
    /// The generation that the agent works on, and has in its ledger.
    pub generation: u64,
    pub revision: String,
    /// Every manifest of the generation is applied as it says.
    pub applied: bool,
    /// The work as a whole cannot be taken: an unknown feature, a bad digest, an older generation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<Refused>,
    pub components: Vec<ComponentReport>,
    pub objects: Vec<ObjectReport>,
    /// Removals of this generation that are done: the object is gone or is not ours any more.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<ObjectRef>,
    /// What happened on the way that people should know, once for each generation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
    /// Trace id of the work.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trace: String,
    /// Objects of the work that run to an end and began here.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<Run>,
    /// At most [`ENDPOINTS_MAX`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<Endpoint>,
}

/// Endpoints of one report; also addresses, hosts and ports of one endpoint.
pub const ENDPOINTS_MAX: usize = 16;

/// A Service or an Ingress that can be reached from outside its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    pub component: String,
    pub kind: String,
    pub name: String,
    /// IP addresses and DNS names.
    pub addresses: Vec<String>,
    /// Host names of the rules of an Ingress.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
}

impl Endpoint {
    /// With lists and names of bounded length. Programs use addresses and hosts, so an invalid one is dropped, not cut.
    pub fn bounded(mut self) -> Self {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".:-*".contains(c);
        for names in [&mut self.addresses, &mut self.hosts] {
            names.retain(|name| (1..=WORD_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed));
            names.truncate(ENDPOINTS_MAX);
        }
        self.ports.truncate(ENDPOINTS_MAX);
        let [component, kind, name] =
            [self.component, self.kind, self.name].map(|word| text::cut(word, WORD_BYTES_MAX));
        Self { component, kind, name, ..self }
    }
}

impl Report {
    /// The report with texts of bounded length, in at most [`REPORT_BYTES_MAX`] bytes. Where it is larger, messages become
    /// shorter first. Then lines are left out: of objects that stand as they should before those of others, and of
    /// removals that are done, which the next generation confirms.
    pub fn fitted(mut self) -> Self {
        for message_bytes_max in [MESSAGE_BYTES_MAX, 1 << 10, 256, 64] {
            self.cut_texts(message_bytes_max);
            if json_bytes(&self) <= REPORT_BYTES_MAX {
                return self;
            }
        }
        let is_fine = |object: &ObjectReport| object.state == ObjectState::Applied && object.health == Health::Healthy;
        self.objects.sort_by_key(is_fine);
        let (objects, removed) = (std::mem::take(&mut self.objects), std::mem::take(&mut self.removed));
        let workloads: Vec<_> =
            self.components.iter_mut().map(|component| std::mem::take(&mut component.workloads)).collect();
        let mut room = REPORT_BYTES_MAX.saturating_sub(json_bytes(&self));
        let share = room / 4;
        for (component, workloads) in self.components.iter_mut().zip(workloads) {
            component.workloads = within(workloads, share, &mut room);
        }
        self.removed = within(removed, share, &mut room);
        self.objects = within(objects, room, &mut room);
        self
    }

    fn cut_texts(&mut self, message_bytes_max: usize) {
        let cut = |message: &mut String| *message = text::cut(std::mem::take(message), message_bytes_max);
        let cut_word = |word: &mut String| *word = text::cut(std::mem::take(word), WORD_BYTES_MAX);
        if let Some(refused) = &mut self.refused {
            cut_word(&mut refused.reason);
            cut(&mut refused.message);
        }
        self.components.iter_mut().for_each(|component| cut(&mut component.message));
        self.runs.iter_mut().for_each(|run| cut(&mut run.message));
        for notice in &mut self.notices {
            cut_word(&mut notice.reason);
            cut(&mut notice.message);
        }
        for object in &mut self.objects {
            cut_word(&mut object.reason);
            cut(&mut object.message);
        }
    }
}

/// The first items that take at most `share` bytes of the room together.
fn within<T: Serialize>(mut items: Vec<T>, share: usize, room: &mut usize) -> Vec<T> {
    let least = room.saturating_sub(share);
    let fits = |item: &&T| match room.checked_sub(json_bytes(item) + 1).filter(|left| *left >= least) {
        Some(left) => {
            *room = left;
            true
        }
        None => false,
    };
    let kept = items.iter().take_while(fits).count();
    items.truncate(kept);
    items
}

fn json_bytes<T: Serialize>(value: &T) -> usize {
    struct Count(usize);
    impl std::io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut count = Count(0);
    // What cannot be written as JSON cannot be stored either.
    serde_json::to_writer(&mut count, value).map_or(usize::MAX, |()| count.0)
}

/// The hub makes an event of each.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Notice {
    /// A stable CamelCase word.
    pub reason: String,
    pub message: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Refused {
    /// A stable CamelCase word: `Outdated`, `Conflicting`, `DigestMismatch`, `FeatureMissing`, `ForeignIncarnation`.
    pub reason: String,
    pub message: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ComponentReport {
    pub name: String,
    pub healthy: bool,
    /// In the member's words where something is wrong: `ImagePullBackOff: …`, `FailedScheduling: …`.
    pub message: String,
    pub replicas: Option<ReplicaCount>,
    /// What the bound pods ask for together: while a rollout replaces them, some ask for what an older revision said.
    /// Empty where an agent did not tell.
    pub held: Resources,
    /// An autoscaler of the member says how many replicas there are: `replicas.desired` is what is wanted here, whatever
    /// was decided.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub scaled: bool,
    /// Of what it sums up, each object that runs pods, where it has more objects than one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub workloads: Vec<WorkloadReport>,
    /// Restarts of containers in the pods of the present templates.
    #[serde(skip_serializing_if = "is_zero")]
    pub restarts: u32,
    /// What keeps the present manifests from running; of several, the first in the order of [`Fault`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<Fault>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// Why a workload does not run. Pods of earlier templates do not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Fault {
    /// A container ends again and again.
    CrashLoop,
    /// The registry answers that the image does not exist or may not be pulled, or the name is invalid.
    BadImage,
    /// The member refuses the pods, or cannot create their containers.
    BadPod,
    /// Pods wait for a node, a quota, or a part of the member that does not answer.
    NoNode,
    /// The registry does not answer, or answers with an error of its own.
    Registry,
    /// The object reports its own failure, as a Job does.
    Failed,
    /// The progress deadline of a Deployment has passed.
    Deadline,
}

/// The pods of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadReport {
    pub object: ObjectRef,
    pub replicas: ReplicaCount,
    /// As of [`ComponentReport`].
    #[serde(default)]
    pub held: Resources,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub scaled: bool,
}

impl ReplicaCount {
    /// How many replicas of `demand` the sketch that was sent before this report certainly counts already, of bound pods
    /// that hold so much.
    pub fn seen(&self, held: &Resources, demand: &Demand) -> u32 {
        match held.fits(&demand.requests) {
            Some(fits) if !held.0.is_empty() => self.bound.min(u32::try_from(fits).unwrap_or(u32::MAX)),
            _ => self.bound,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaCount {
    pub desired: u32,
    pub ready: u32,
    pub updated: u32,
    /// Pods of older versions of the template.
    pub outdated: u32,
    /// Pods bound to a node: these the sketch that was sent before this report already counts.
    pub bound: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectReport {
    pub object: ObjectRef,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uid>,
    pub state: ObjectState,
    pub health: Health,
    /// A stable CamelCase word where the state or health needs one: `Forbidden`, `Invalid`, `NotOurs`, `Paused`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Reasons for which a member refuses now what it may take a little later, unchanged.
const TRANSIENT: [&str; 8] = [
    "Conflict",
    "LedgerUnwritable",
    "NamespaceTerminating",
    "ServerTimeout",
    "ServiceUnavailable",
    "Timeout",
    "TooManyRequests",
    "Unreachable",
];

/// Whether trying again is all that is needed. Every other refusal needs a change: of the manifest, or of the member.
pub fn is_transient(reason: &str) -> bool {
    TRANSIENT.contains(&reason)
}

/// Reason of an object that is to be removed, and stays until what takes its place is healthy.
pub const WAITS_FOR_REPLACEMENT: &str = "WaitingForReplacement";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectState {
    /// Not yet written, or written and not yet answered.
    Pending,
    Applied,
    /// The member, or ownership, says no; tried again with growing pauses.
    Refused,
    /// Writes to it are paused in the member.
    Paused,
    /// Ordered away, still there (its finalizers run).
    Removing,
}

/// kstatus in four words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Health {
    Healthy,
    Progressing,
    Unhealthy,
    /// Not observed; never read as healthy, never as gone.
    Unknown,
}
