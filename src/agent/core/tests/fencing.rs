//! Rule 5: the ledger alone is no order to start a fenced component.

use super::rig::{Rig, deployment, start};
use crate::{
    agent::core::Event,
    model::{
        protocol::{ResumeToken, ToAgent},
        work::FENCED_FEATURE,
    },
};

fn catch_up(rig: &mut Rig) {
    rig.tell(Event::LinkMessage(ToAgent::Resume(ResumeToken { revision: 1, mac: Vec::new() })));
    rig.pass(5_000);
}

#[test]
fn rule_05_a_fenced_workload_is_created_again_only_when_the_hub_confirms_its_work() {
    let mut rig = start();
    rig.connect();
    let mut work = rig.work("db", 1, &[("db", "v1")]);
    work.features.push(FENCED_FEATURE.into());
    rig.send(&work);
    catch_up(&mut rig);
    assert_eq!(rig.member.objects.len(), 1);
    rig.disconnect();
    rig.vanish(&deployment("db"));
    rig.pass(60_000);
    rig.restart();
    rig.connect();
    rig.pass(5_000);
    assert_eq!(rig.member.objects.len(), 0, "its removal may be on the way");
    catch_up(&mut rig);
    assert_eq!(rig.member.objects.len(), 1);
}
