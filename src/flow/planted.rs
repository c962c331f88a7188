//! Planted: bugs in decisions, for tests that show what the rules find. Only builds with the feature `planted` can have one.

use std::cell::Cell;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// This postcondition of the solver is violated.
    Postcondition(&'static str),
    /// A lost cluster loses the replicas that others replace.
    LostEvicted,
    /// No replica of a lost cluster is replaced.
    NothingReplaced,
    /// `mode: Never` has no effect.
    NeverIgnored,
    /// An Application that runs in one cluster moves as early as a divided one.
    SingleMovesEarly,
    /// Applications with data fail over without a user.
    DataMoves,
    /// So do DaemonSets.
    DaemonSetMoves,
    /// Stand-ins preempt from the beginning.
    PreemptsEarly,
    /// A cluster counts again as soon as it is ready.
    ReturnsEarly,
    /// Stand-ins never end.
    StandInsStay,
    /// A cluster that is heard but not ready counts as lost.
    DegradedIsLost,
    /// The brake ends as soon as its cause does.
    BrakeEndsEarly,
    /// The brake ignores that most clusters are silent.
    BrakeIgnoresMost,
    /// The brake ignores that a whole region is silent.
    BrakeIgnoresRegion,
    /// The brake ignores other failovers.
    BrakeIgnoresPause,
    /// An Application fails over twice within an hour.
    MovesTwice,
    /// All pods of a failover start at once.
    PaceIgnored,
    /// A further loss does not double the wait for the return.
    WaitNotDoubled,
    /// Replicas leave a cluster before their replacements are healthy.
    HealthIgnored,
    /// Removals are never too many for a confirmation.
    MassRemovalAllowed,
    /// A fenced copy counts as stopped when its cluster is silent.
    SilenceFences,
    /// A fenced copy counts as stopped when its removal is ordered.
    OrderFences,
    /// A cluster passes a rollout as soon as it is ready.
    SoakIgnored,
    /// A cluster whose pods crash passes.
    FaultIsHealthy,
    /// A registry that does not answer is the fault of the revision.
    RegistryBlamed,
    /// `maxConcurrent` has no effect.
    MaxConcurrentIgnored,
    /// `maxFailures` has no effect.
    MaxFailuresIgnored,
    /// `maxAway` has no effect.
    MaxAwayIgnored,
    /// A cluster that is cut off gets its turn.
    SilentGetsTurn,
    /// A cluster that joins during a rollout gets the candidate.
    NewClusterGetsCandidate,
    /// An edit that had to wait never begins.
    QueuedEditLost,
    /// Clusters keep a revision that is rolled back.
    CandidateStays,
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Keeps a bug planted in this thread until it is dropped.
#[must_use]
pub struct Planted(());

pub fn plant(bug: Bug) -> Planted {
    PLANTED.set(Some(bug));
    Planted(())
}

impl Drop for Planted {
    fn drop(&mut self) {
        PLANTED.set(None);
    }
}

/// Always false without the feature `planted`.
pub fn is_planted(bug: Bug) -> bool {
    cfg!(any(test, feature = "planted")) && PLANTED.get() == Some(bug)
}
