//! Planted: bugs in decisions, for tests that show what the rules find. Only builds with the feature `planted` can have one.

use std::cell::Cell;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// This postcondition of the solver is violated.
    Postcondition(&'static str),
    /// Replicas leave a cluster before their replacements are healthy.
    HealthIgnored,
    /// Removals are never too many for a confirmation.
    MassRemovalAllowed,
    /// A fenced copy counts as stopped when its cluster is silent.
    SilenceFences,
    /// A fenced copy counts as stopped when its removal is ordered.
    OrderFences,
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

pub(crate) fn is_planted(bug: Bug) -> bool {
    cfg!(any(test, feature = "planted")) && PLANTED.get() == Some(bug)
}
