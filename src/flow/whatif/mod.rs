//! What if: questions about placements, answered by the scheduler itself.
//!
//! Owns: what `hanse explain`, `plan` and `drill` say, and the column SURVIVES.
//! Must never: decide anything by rules of its own.

pub mod account;
pub mod change;
pub mod drill;
pub mod hints;
mod outcome;
pub mod preflight;
pub mod record;
pub mod replan;
pub mod survival;

pub use change::Change;
pub use hints::Hint;
pub use record::Record;
