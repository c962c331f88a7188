//! Rule 14: removals that nobody requested one by one are held where they are many.

use super::rig::{Rig, removal, start};
use crate::model::work::RemovalReason::{ApplicationDeleted, ClusterDrained, NotInRevision, PlacedElsewhere};

fn many(count: usize) -> Rig {
    let mut rig = start();
    rig.connect();
    for index in 0..count {
        let name = format!("app-{index}");
        let work = rig.work(&name, 1, &[(&name, "v1")]);
        rig.send(&work);
    }
    rig.pass(5_000);
    assert_eq!(rig.member.objects.len(), count);
    rig
}

fn placed_elsewhere(rig: &mut Rig, count: usize, author: &str) {
    for index in 0..count {
        let name = format!("app-{index}");
        let mut last = rig.work(&name, 2, &[]);
        last.removals = vec![removal(&name, None, PlacedElsewhere, author)];
        rig.send(&last);
    }
    rig.pass(5_000);
}

#[test]
fn rule_14_removals_that_nobody_named_are_held_beyond_ten_works_and_a_tenth() {
    let mut rig = many(40);
    placed_elsewhere(&mut rig, 12, "placement");
    assert_eq!(rig.member.deletes.len(), 10);
    let held = rig.report("app-11");
    assert_eq!(held.objects[0].reason, "Held");
    // Neither time nor a restart confirms anything, though two alone would be few enough.
    rig.pass(3_600_000);
    rig.restart();
    rig.connect();
    rig.pass(3_600_000);
    assert_eq!(rig.member.deletes.len(), 10);
    // A person does, by name.
    let mut confirmed = rig.work("app-11", 3, &[]);
    confirmed.removals = vec![removal("app-11", None, PlacedElsewhere, "ann")];
    rig.send(&confirmed);
    rig.pass(5_000);
    assert_eq!(rig.member.deletes.len(), 11);
}

#[test]
fn rule_14_the_brake_survives_a_restart() {
    let mut rig = many(40);
    placed_elsewhere(&mut rig, 10, "placement");
    assert_eq!(rig.member.deletes.len(), 10);
    rig.restart();
    rig.connect();
    let mut next = rig.work("app-10", 2, &[]);
    next.removals = vec![removal("app-10", None, PlacedElsewhere, "placement")];
    rig.send(&next);
    rig.pass(5_000);
    assert_eq!(rig.member.deletes.len(), 10);
}

#[test]
fn rule_14_what_somebody_named_is_not_held() {
    for (reason, author) in [
        (ApplicationDeleted, "placement"),
        (ClusterDrained, "placement"),
        (PlacedElsewhere, "ann"),
        (NotInRevision, "ann"),
    ] {
        let mut rig = many(30);
        for index in 0..30 {
            let name = format!("app-{index}");
            let mut last = rig.work(&name, 2, &[]);
            last.removals = vec![removal(&name, None, reason, author)];
            rig.send(&last);
        }
        rig.pass(10_000);
        assert_eq!(rig.member.deletes.len(), 30, "{reason:?} by {author}");
    }
}

#[test]
fn rule_14_stand_ins_end_at_a_tenth_of_the_works_a_minute() {
    let mut rig = many(120);
    placed_elsewhere(&mut rig, 30, crate::model::work::FAILBACK_AUTHOR);
    for deleted in [12, 24, 30] {
        assert_eq!(rig.member.deletes.len(), deleted);
        rig.pass(60_000);
    }
}
