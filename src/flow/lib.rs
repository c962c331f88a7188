//! The arrows: every step of an Application's life as one pure function from values to values.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use hanse_kinds as kinds;
use hanse_model as model;

pub mod admit;
pub mod adopt;
pub mod brake;
pub mod capacity;
pub mod cron;
pub mod diff;
pub mod eligibility;
pub mod failover;
pub mod history;
pub mod observe;
pub mod pause;
pub mod planted;
pub mod render;
pub mod rollout;
pub mod rollup;
pub mod runs;
pub mod schedule;
pub mod slice;
pub mod transition;
pub mod whatif;
