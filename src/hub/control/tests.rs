//! The controller against the store's own state machine and agents of a few lines.

mod binding;
mod braking;
mod drain;
mod edits;
mod endpoints;
mod failover;
mod figures;
mod hearing;
mod incidents;
mod inquiries;
mod limits;
mod liveness;
mod neighbours;
mod preempting;
mod priorities;
mod profiles;
mod promises;
mod proportion;
mod rebalancing;
mod reserved;
mod rules;
mod runs;
mod selection;
mod spreading;
mod stories;
mod world;
