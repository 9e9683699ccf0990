use super::*;
use crate::core::event::Event;
use crate::core::signal::Signal;
use crate::core::testing::{GENERATION, LooseParts, addr, alive, key, name};

#[test]
fn new_member_is_listed_in_key_order_and_signalled() {
    let mut node = LooseParts::new(1).knowing(&[2, 3]);
    assert!(node.members.welcome(&alive(4), node.cx.now));
    node.carry_out();
    assert_eq!(node.signals(), [Signal::MemberChanged(key(4))]);
    let mut keys = [1, 2, 3, 4].map(key);
    keys.sort();
    assert_eq!(Vec::from_iter(node.members.iter(&node.cx).map(|member| member.key)), keys);
}

#[test]
fn closed_port_causes_a_ping_and_no_verdict() {
    let mut node = LooseParts::new(1).knowing(&[2, 3]);
    node.members.handle_closed_port(addr(2), &node.cx);
    node.carry_out();
    let signals = node.signals();
    let [Signal::SendSwim(swim)] = signals.as_slice() else { panic!("{signals:?}") };
    assert!(swim.to == addr(2) && matches!(swim.frame.message, SwimMessage::Ping(_)), "{swim:?}");
    assert_eq!(node.members.get(key(2), &node.cx).map(|it| it.status), Some(MemberStatus::Alive));
}

#[test]
fn only_a_member_that_is_gone_can_be_forced_to_leave() {
    let mut node = LooseParts::new(1).knowing(&[2]);
    let not_failed = |n| Err(ForceLeaveError::NotFailed(name(n), MemberStatus::Alive));
    assert_eq!(node.members.force_leave(&name(1), false, &node.cx), not_failed(1));
    assert_eq!(node.members.force_leave(&name(2), false, &node.cx), not_failed(2));
    assert_eq!(node.members.force_leave(&name(9), false, &node.cx), Err(ForceLeaveError::Unknown(name(9))));
    node.members.mark_left(key(2), GENERATION, node.cx.now);
    assert_eq!(node.members.force_leave(&name(2), true, &node.cx), Ok(()));
    node.carry_out();
    assert!(
        node.signals()
            .iter()
            .any(|it| matches!(it, Signal::MemberRemoved { key: gone, .. } if *gone == key(2)))
    );
    assert_eq!(node.members.get(key(2), &node.cx), None);
}

/// A timer that `poll_timeout` names and `handle_timeout` does not run would keep the agent awake for ever.
#[test]
fn each_timeout_is_handled_until_a_silent_member_has_left() {
    let mut node = LooseParts::new(1).knowing(&[2]);
    assert!(node.members.await_failure(key(2), false, &mut node.cx));
    let mut events = Vec::new();
    while node.members.get(key(2), &node.cx).is_some_and(|it| it.status != MemberStatus::Left) {
        let (at, timer) = node.members.poll_timeout(&node.cx).expect("a live member is probed");
        assert!(at.since(Instant::START) < Duration::from_secs(60), "{timer:?}");
        node.members.handle_timeout(node.cx.at(at));
        node.carry_out();
        assert_ne!(node.members.poll_timeout(&node.cx), Some((at, timer)));
        events.extend(node.events());
    }
    assert!(events.contains(&Event::FailureAwaited { key: key(2), is_silent: true }), "{events:?}");
}
