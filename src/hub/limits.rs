//! Every limit of the hub. What exceeds one is refused in words, never cut short silently.

use std::time::Duration;

/// What a client writes of one object: everything but the status. What the hub adds (status, finalizers, the placement
/// that is stored in the same transaction) needs the rest of what the store takes at once.
pub const OBJECT_BYTES_MAX: usize = 768 << 10;

/// Refuses an object of so many bytes, without its status, in words.
pub fn check_object_bytes(bytes: usize) -> Result<(), String> {
    if bytes <= OBJECT_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "the object takes {bytes} bytes, more than the limit of {OBJECT_BYTES_MAX}: split it, or shorten its largest texts"
    ))
}

/// One object as it is stored, with its status. A status that would exceed this is shortened.
pub const STORED_OBJECT_BYTES_MAX: usize = 900 << 10;
/// A question that brings no Application: everybody may ask.
pub const QUESTION_BYTES_MAX: usize = 64 << 10;
/// One request body.
pub const BODY_BYTES_MAX: usize = 3 << 20;
/// One gRPC message; larger blobs travel in chunks.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// How deeply arrays and objects may be nested, in a request body and in what a patch makes. JSON is read down to 127
/// levels here and by some clients, and the hub wraps objects in lists and records of its own.
pub const DEPTH_MAX: usize = 100;
/// The same for a body in YAML. At 100 levels its parser overflows the stack of a thread in a debug build.
pub const YAML_DEPTH_MAX: usize = 64;
/// Operations of one JSON patch.
pub const PATCH_OPERATIONS_MAX: usize = 10_000;
/// What all `copy` and `move` operations of one JSON patch may carry together.
pub const PATCH_CARRIED_BYTES_MAX: usize = 3 << 20;
/// Items of lists that all operations of one JSON patch may shift together, by inserting or removing before them.
pub const PATCH_SHIFTED_ITEMS_MAX: usize = 20_000_000;
/// Faults named one by one in an answer; the rest is counted.
pub const FAULTS_MAX: usize = 100;
/// Requirements of a label or field selector, values included: each is compared with every object of the collection.
pub const SELECTOR_TERMS_MAX: usize = 1_000;
/// How often a patch is tried again on fresher state before the client is told to.
pub const PATCH_ATTEMPTS_MAX: usize = 16;
/// How often another random name is drawn for a `generateName` that is taken.
pub const NAME_ATTEMPTS_MAX: usize = 8;

pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may be without a request, before the first one too: of peers that have shown neither a certificate
/// nor a token, and of people. Agents and replicas are kept by pings.
pub const ANONYMOUS_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How long a connection that has to end may take to close.
pub const CLOSE_GRACE: Duration = Duration::from_secs(1);
pub const HEADER_BYTES_MAX: usize = 64 << 10;
/// A whole body must have arrived by then.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// A request other than a watch is answered by then.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);
pub const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long requests under way may take to finish once the hub is told to stop.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);

/// Silence of this length makes a cluster Unreachable: five beats. Both replicas of an agent beat, at replicas of the hub of
/// their own choice, so the loss of one machine on either side is no silence. A process whose hub replica lost power gives
/// its stream up after 6 s and tries the next one within another second.
pub const CLUSTER_GRACE: Duration = Duration::from_secs(10);
/// A shorter grace only shortens the times of a failover: agents do not beat or reconnect faster.
pub const CLUSTER_SILENCE_MIN: Duration = Duration::from_secs(7);

/// How many connections a port keeps of each kind of peer (`listen::places`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    pub handshakes: usize,
    /// Without certificate or bearer token.
    pub anonymous: usize,
    pub people: usize,
    /// Agents, or other replicas.
    pub machines: usize,
}

impl Room {
    pub const fn total(&self) -> usize {
        self.handshakes + self.anonymous + self.people + self.machines
    }
}

/// Connections of clients and agents, where as many files may be open.
pub const CONNECTIONS_MAX: usize = 32_768;
/// Connections beyond this number are all for agents: 10,000 clusters have 20,000.
const CONNECTIONS_SHARED_MAX: usize = 16_384;
/// The least that is kept, however few files may be open.
pub const CONNECTIONS_MIN: usize = 64;
/// Open files that are never spent on connections: the store, logs, connections to other replicas and to plug-ins.
pub const FILES_RESERVED: usize = 256;
/// The port for replicas: each of them has a few connections, and those that join have no certificate yet.
pub const PEER_ROOM: Room = Room { handshakes: 32, anonymous: 32, people: 0, machines: 8 * MEMBERS_MAX };

/// Connections of clients and agents where so many files may be open.
pub fn room(files: u64) -> Room {
    let files = usize::try_from(files).unwrap_or(usize::MAX);
    let connections = files.saturating_sub(FILES_RESERVED + PEER_ROOM.total()).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
    let shared = connections.min(CONNECTIONS_SHARED_MAX);
    let (handshakes, people) = (shared / 8, shared / 4);
    Room { handshakes, anonymous: handshakes, people, machines: connections - 2 * handshakes - people }
}
pub const STREAMS_PER_CONNECTION_MAX: u32 = 256;

/// Requests under way at once, by lane: overload of one does not starve the other. More are answered 429, and so is a caller
/// that has as many as are free.
pub const PEOPLE_REQUESTS_MAX: usize = 400;
/// Anonymous requests: health, joining.
pub const ANONYMOUS_REQUESTS_MAX: usize = 50;
pub const WATCHES_MAX: usize = 4096;
/// Questions about placement that are read, forwarded or answered: everybody may ask, and each may bring an Application.
pub const QUESTIONS_MAX: usize = 16;
/// Explanations, plans and drills that the leader works on at once, beside deciding.
pub const INQUIRIES_MAX: usize = 2;
/// Queries of metric gates: how many are in progress at once, the time for each, and the size of its answer.
pub const METRIC_QUERIES_MAX: usize = 16;
pub const METRIC_TIMEOUT: Duration = Duration::from_secs(10);
pub const METRIC_ANSWER_BYTES_MAX: usize = 64 << 10;
/// Seconds a refused client is told to wait.
pub const RETRY_AFTER_SECONDS: u64 = 1;

/// How often a quiet watch that asked for bookmarks gets one.
pub const BOOKMARK_INTERVAL: Duration = Duration::from_secs(30);
/// How long a request may wait for this replica to have seen what its client has seen at another.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
pub const CATCH_UP_POLL: Duration = Duration::from_millis(20);
/// How long a write waits for the leader to tell which clusters an Application would leave.
pub const WARNING_TIMEOUT: Duration = Duration::from_millis(500);
/// Watches without `timeoutSeconds` end after this.
pub const WATCH_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// One audit file; the one before is kept.
pub const AUDIT_BYTES_MAX: u64 = 64 << 20;

/// One message between replicas: an append may carry an entry of the largest command beside others.
pub const PEER_MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Messages that wait for a replica are sent together up to this size.
pub const PEER_BATCH_BYTES: usize = 1 << 20;
/// What may wait for one replica; beyond it the oldest go, and consensus sends them again.
pub const PEER_QUEUE_BYTES_MAX: usize = 32 << 20;
pub const PEER_QUEUE_MESSAGES_MAX: usize = 4096;
/// One encoded command: a transaction with its compares.
pub const COMMAND_BYTES_MAX: usize = 2 << 20;
/// What replicas call small: what a read is known by, what a snapshot is.
pub const PEER_CONTEXT_BYTES_MAX: usize = 4 << 10;
pub const PEER_ENTRIES_MAX: usize = 100_000;
/// Replicas in one group. More than 5 only slow each other down.
pub const MEMBERS_MAX: usize = 16;
/// From dialling a replica to the end of the handshake.
pub const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub const PEER_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
pub const PEER_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// One call from replica to replica.
pub const PEER_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Calls under way on one connection: each write that is forwarded is one.
pub const PEER_STREAMS_MAX: u32 = 8192;
