//! Failover: when a cluster counts as lost, and the record of what happened.
//!
//! Must never: order a removal (rule 1). Where replicas run instead is decided in [`crate::schedule`].

pub mod brake;
pub mod cluster;
pub mod grade;
pub mod impact;
pub mod incident;
pub mod times;
