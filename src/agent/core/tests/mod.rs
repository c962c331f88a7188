//! The rules that the core keeps, each on a core with a hub, a ledger and a member by hand.

mod adoption;
mod brake;
mod cron;
mod data;
mod fencing;
mod hub;
mod intake;
mod ledger;
mod member;
mod order;
mod preflight;
mod proportion;
mod refusals;
mod removals;
mod repair;
mod replacing;
mod reports;
mod rig;
mod runs;
mod scaling;
mod transfer;

use self::rig::{Rig, deployment, removal, start};
use super::Event;

/// A rig that runs one Deployment `web`, connected and at rest.
fn running() -> Rig {
    let mut rig = start();
    rig.connect();
    let work = rig.work("app", 1, &[("web", "v1")]);
    rig.send(&work);
    rig.pass(2_000);
    assert!(rig.report("app").applied);
    rig
}
