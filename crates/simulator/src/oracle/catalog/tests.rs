use super::*;
use crate::HostId;

const OWNER: OwnerIx = OwnerIx(0);
const NOW: Instant = Instant::START;

fn catalog() -> CatalogOracle {
    let mut c = CatalogOracle::new();
    c.add_owner();
    for observer in 0..3 {
        c.add_observer();
        c.count(observer, true);
    }
    c
}

fn stamp(generation: u64, version: u64) -> (Generation, Version) {
    (Generation(generation), Version(version))
}

fn show(
    c: &mut CatalogOracle,
    observer: usize,
    s: (Generation, Version),
    content: u64,
) -> Result<Option<Arrival>, String> {
    c.shown(OWNER, &EntryKey::Node, observer, s, content, true)
}

fn write(c: &mut CatalogOracle, s: (Generation, Version), content: u64) {
    c.written(OWNER, &EntryKey::Node, 0, s, content, NOW).expect("the first content of this version");
    show(c, 0, s, content).expect("shown by its owner");
    c.update_expected(OWNER, NodeState::Live(HostId(0)));
}

#[test]
fn rejects_unwritten_versions_and_steps_back() {
    let mut c = catalog();
    write(&mut c, stamp(1, 1), 11);
    write(&mut c, stamp(1, 2), 12);
    assert!(show(&mut c, 1, stamp(1, 3), 12).expect_err("unwritten").contains("never wrote"));
    assert!(show(&mut c, 1, stamp(1, 2), 13).expect_err("other content").contains("different content"));
    show(&mut c, 1, stamp(1, 2), 12).expect("the newest");
    assert!(show(&mut c, 1, stamp(1, 1), 11).expect_err("older").contains("went back"));
    assert_eq!(c.wrong(), 1, "observer 2 shows nothing");
    show(&mut c, 2, stamp(1, 1), 11).expect("an old version that this observer has not shown before");
    assert_eq!(c.wrong(), 1);
    show(&mut c, 2, stamp(1, 2), 12).expect("the newest");
    assert_eq!(c.wrong(), 0);
}

#[test]
fn rejects_earlier_versions_after_a_deletion() {
    let mut c = catalog();
    write(&mut c, stamp(1, 1), 11);
    show(&mut c, 1, stamp(1, 1), 11).expect("first");
    write(&mut c, stamp(1, 2), 12);
    c.deleted(OWNER, &EntryKey::Node, 0, NOW);
    c.absent(OWNER, &EntryKey::Node, 0);
    c.update_expected(OWNER, NodeState::Live(HostId(0)));
    assert_eq!(c.wrong(), 1);
    assert!(c.absent(OWNER, &EntryKey::Node, 1).is_some());
    assert_eq!(c.wrong(), 0);
    assert!(show(&mut c, 1, stamp(1, 2), 12).expect_err("deleted").contains("deletion"));
    write(&mut c, stamp(1, 4), 11);
    show(&mut c, 1, stamp(1, 4), 11).expect("written again after the deletion");
}

#[test]
fn same_content_of_an_earlier_generation_is_accepted() {
    let mut c = catalog();
    write(&mut c, stamp(1, 1), 11);
    for observer in [1, 2] {
        show(&mut c, observer, stamp(1, 1), 11).expect("first");
    }
    write(&mut c, stamp(2, 1), 11);
    assert_eq!(c.wrong(), 0);
    write(&mut c, stamp(2, 2), 12);
    write(&mut c, stamp(2, 3), 11);
    show(&mut c, 1, stamp(2, 2), 12).expect("an outdated version");
    assert_eq!(c.wrong(), 1);
}

#[test]
fn after_a_crash_the_newest_version_at_any_other_agent_counts() {
    let mut c = catalog();
    write(&mut c, stamp(1, 1), 11);
    for observer in [1, 2] {
        show(&mut c, observer, stamp(1, 1), 11).expect("first");
    }
    write(&mut c, stamp(1, 2), 12);
    c.count(0, false);
    c.update_expected(OWNER, NodeState::Crashed);
    assert_eq!(c.wrong(), 0, "no remaining agent has the second version");
    show(&mut c, 1, stamp(1, 2), 12).expect("a datagram of the crashed agent arrives late");
    assert!(c.is_wrong(OWNER, &EntryKey::Node, 1));
    c.update_expected(OWNER, NodeState::Crashed);
    assert_eq!(c.wrong(), 1, "now observer 2 must show it as well");
    c.update_expected(OWNER, NodeState::Uncertain);
    assert_eq!(c.wrong(), 0);
}

#[test]
fn writes_of_another_claimant_are_known_but_not_expected() {
    let mut c = catalog();
    write(&mut c, stamp(1, 1), 11);
    c.written(OWNER, &EntryKey::Node, 1, stamp(2, 1), 21, NOW).expect("the second claimant's write");
    c.shown(OWNER, &EntryKey::Node, 1, stamp(2, 1), 21, false).expect("the second claimant shows its write");
    c.shown(OWNER, &EntryKey::Node, 2, stamp(1, 1), 11, false)
        .expect("observer 2 shows the first claimant's write");
    c.update_expected(OWNER, NodeState::Live(HostId(0)));
    assert_eq!(c.wrong(), 1, "only the other claimant is wrong");
    c.update_expected(OWNER, NodeState::Live(HostId(1)));
    assert_eq!(c.wrong(), 2);
}
