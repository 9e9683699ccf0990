use super::*;
use crate::core::testing::{GENERATION, LooseParts, addr, key};
use crate::model::ValueKey;
use crate::wire::value;
use bytes::Bytes;

fn entry(name: &str) -> EntryKey {
    value::entry_key(&ValueKey::new(name).expect("valid"))
}

fn write(node: &mut LooseParts, name: &str) -> Record {
    node.replica.own_table(&node.members).write(entry(name), Some(Bytes::from_static(b"x")), &mut node.cx)
}

fn receive(node: &mut LooseParts, from: u8, record: &Record) {
    node.replica.handle_records(addr(from), vec![record.clone()], &[], &node.members, &mut node.cx);
}

#[test]
fn record_is_reported_and_passed_on_once() {
    let record = write(&mut LooseParts::new(2), "a");
    let mut node = LooseParts::new(1).knowing(&[2, 3]);
    let (root, queued) = (node.replica.root(), node.cx.dissemination.waiting());
    receive(&mut node, 2, &record);
    receive(&mut node, 3, &record);
    assert_eq!(node.events(), [Event::EntryChanged(key(2), entry("a"))]);
    assert_eq!(node.cx.dissemination.waiting(), queued + 1);
    assert_ne!(node.replica.root(), root);
}

#[test]
fn record_under_the_own_name_is_only_signalled() {
    let record = write(&mut LooseParts::new(1), "a");
    let mut node = LooseParts::new(1).knowing(&[2]);
    receive(&mut node, 2, &record);
    assert_eq!(node.signals(), [Signal::OwnTableSeen(record.head)]);
    assert_eq!(node.replica.catalog().bytes(key(1), &entry("a")), None);
}

#[test]
fn entries_of_a_member_that_left_are_dropped_and_stay_out() {
    let mut owner = LooseParts::new(2);
    let mut node = LooseParts::new(1).knowing(&[2]);
    receive(&mut node, 2, &write(&mut owner, "a"));
    node.members.mark_left(key(2), GENERATION, node.cx.now);
    node.replica.follow_member(key(2), &node.members, &mut node.cx);
    receive(&mut node, 2, &write(&mut owner, "b"));
    assert_eq!(node.replica.catalog().keys_of(key(2)).count(), 0);
}

#[test]
fn gap_in_a_table_is_pulled_from_the_sender() {
    let mut owner = LooseParts::new(2).knowing(&[1]);
    let mut node = LooseParts::new(1).knowing(&[2]);
    write(&mut owner, "lost");
    receive(&mut node, 2, &write(&mut owner, "b"));
    let (due, _) = node.replica.poll_timeout(&node.cx).expect("a pull is planned");
    node.replica.run_pulls(&node.members, node.cx.at(due));
    let Some((_, Frame::Ask(id, ask))) = node.sent().pop() else { panic!("no question") };
    owner.replica.answer(
        addr(1),
        RepairQuestion { id, ask: &ask, held: None },
        &owner.members,
        &mut owner.cx,
    );
    let Some((_, Frame::Answer(id, answer))) = owner.sent().pop() else { panic!("no answer") };
    let content = node.replica.handle_answer(addr(2), id, answer, &mut node.cx).expect("was asked for");
    for progress in content.progress {
        node.replica.handle_progress(content.peer, progress, &node.members, &mut node.cx);
    }
    assert_eq!(node.replica.catalog().bytes(key(2), &entry("lost")), Some(&b"x"[..]));
    assert!(node.replica.has_all_tables(node.members.peers()));
}

#[test]
fn pull_that_overtakes_the_head_of_an_unchanged_restart_needs_no_page() {
    use crate::wire::frame::{Ask, Want};
    let mut owner = LooseParts::new(2).knowing(&[1]);
    let mut node = LooseParts::new(1).knowing(&[2]);
    let record = write(&mut owner, "a");
    receive(&mut node, 2, &record);
    owner.replica.catalog.adopt_own(key(2), Generation(GENERATION.0 + 1));
    let want = Want { owner: key(2), generation: GENERATION, have: record.head.version, cursor: None };
    let question = RepairQuestion { id: 1, ask: &Ask::Records(vec![want]), held: None };
    owner.replica.answer(addr(1), question, &owner.members, &mut owner.cx);
    let before_page = owner.sent().into_iter().take_while(|(_, frame)| !matches!(frame, Frame::Answer(..)));
    for (_, frame) in before_page {
        if let Frame::Heads(heads) = frame {
            node.replica.handle_heads(addr(2), &heads, &node.members, &mut node.cx);
        }
    }
    assert_eq!(node.replica.catalog().head(key(2)), owner.replica.catalog().head(key(2)));
}
