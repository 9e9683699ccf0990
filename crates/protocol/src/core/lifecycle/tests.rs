use super::*;
use crate::core::testing::{GENERATION, LooseParts, addr, key, name};
use crate::core::transport::JoinSender;
use crate::core::{Config, Settings};
use crate::model::{Incarnation, NodeId};
use crate::wire::frame::{Epoch, JoinReply, JoinRequest, NameClaim};

/// The lifecycle of node 1.
struct LifecycleRig {
    lifecycle: Lifecycle,
    node: LooseParts,
}

impl LifecycleRig {
    fn knowing(nodes: &[u8]) -> Self {
        let node = LooseParts::new(1).knowing(nodes);
        let mut rig = Self { lifecycle: Lifecycle::new(1, &node.cx), node };
        rig.with(Lifecycle::start);
        rig.with(Lifecycle::follow_members);
        rig.node.events();
        rig
    }

    fn with(&mut self, input: impl FnOnce(&mut Lifecycle, &mut LowerParts<'_>, &mut Cx)) {
        let LooseParts { cx, keys, transport, members, replica } = &mut self.node;
        input(&mut self.lifecycle, &mut LowerParts { transport, keys, members, replica }, cx);
    }

    /// A node at address 9 that has joined earlier claims the name, and proves its address when asked.
    fn lose_name(&mut self) {
        let claim = NameClaim {
            name: name(1),
            epoch: Epoch::first_of(GENERATION),
            started: Generation(1),
            addr: addr(9),
            joined: true,
        };
        self.with(|it, lower, cx| it.handle_claim(&claim, lower, cx));
        assert!(self.node.cx.own.is_running(), "the claim may be a recording");
        let Some((_, Frame::Challenge(cookie))) = self.node.sent().pop() else { panic!("no challenge") };
        let LooseParts { cx, keys, transport, members, replica } = &mut self.node;
        cx.out.send(addr(1), &[Frame::Echo(cookie, addr(9))]);
        let echo = cx.out.datagrams.pop().expect("was sent").bytes;
        transport.receive(
            addr(9),
            &echo,
            keys,
            crate::core::keys::KeyEvidence { members, catalog: replica.catalog() },
            cx,
        );
        self.with(|it, lower, cx| it.handle_claim(&claim, lower, cx));
    }
}

#[test]
fn leaving_ends_when_the_members_have_confirmed() {
    let mut rig = LifecycleRig::knowing(&[2]);
    rig.with(Lifecycle::leave);
    assert_eq!(rig.node.cx.own.phase(), Phase::Leaving);
    assert!(matches!(rig.node.sent().as_slice(), [(to, Frame::Leave(_))] if *to == addr(2)));
    rig.node.events();
    rig.with(|it, lower, cx| it.handle_leave_ack(key(2), Generation(1), lower.members.peers(), cx));
    assert_eq!(rig.node.events(), [], "that confirms the end of an earlier run");
    rig.with(|it, lower, cx| it.handle_leave_ack(key(2), GENERATION, lower.members.peers(), cx));
    assert_eq!(rig.node.events(), [Event::Left { acknowledged_by: 1 }]);
}

#[test]
fn remembered_generation_is_overtaken_with_the_table() {
    let mut rig = LifecycleRig::knowing(&[2]);
    rig.with(|it, lower, cx| it.renew_after(Epoch::first_of(Generation(5_000)), lower, cx));
    let generation = rig.node.cx.own.generation();
    assert!(generation > Generation(5_001));
    assert_eq!(rig.node.members.epoch(), Epoch::first_of(generation));
    assert_eq!(rig.node.replica.catalog().head(key(1)).map(|head| head.generation), Some(generation));
    assert!(rig.node.events().contains(&Event::GenerationRaised(generation)));
}

#[test]
fn request_for_the_own_name_is_told_the_holder() {
    let mut rig = LifecycleRig::knowing(&[]);
    let epoch = rig.node.members.epoch();
    let request = JoinRequest {
        name: name(1),
        id: NodeId::from_random(9),
        epoch,
        incarnation: Incarnation::default(),
        addr: addr(9),
        name_checked: false,
    };
    rig.with(|it, lower, cx| {
        it.handle_request(JoinSender { addr: addr(9), token: None }, &request, lower, cx)
    });
    assert_eq!(
        rig.node.sent(),
        [(addr(9), Frame::JoinReply(JoinReply::NameHeld { holder: addr(1), epoch }))]
    );
}

#[test]
fn loser_of_a_name_stops_if_it_never_was_a_member() {
    let mut rig = LifecycleRig::knowing(&[]);
    rig.lose_name();
    assert_eq!(rig.node.cx.own.phase(), Phase::Stopped);
    assert_eq!(rig.node.events(), [Event::NameTaken { name: name(1), holder: addr(9) }]);
}

#[test]
fn displaced_member_takes_its_name_back_from_a_silent_holder() {
    let mut rig = LifecycleRig::knowing(&[2]);
    rig.lose_name();
    assert_eq!(rig.lifecycle.name_holder(), Some(addr(9)));
    for _ in 0..20 {
        if rig.node.cx.own.is_displaced() {
            rig.node.cx.now = rig.lifecycle.poll_timeout(&rig.node.cx).expect("the holder is asked").0;
            rig.with(Lifecycle::handle_timeout);
        }
    }
    assert!(rig.node.cx.own.is_running() && rig.node.cx.own.generation() > GENERATION);
    assert_eq!(rig.lifecycle.name_holder(), None);
}

#[test]
fn record_has_the_address_to_which_a_displaced_node_moved() {
    let mut rig = LifecycleRig::knowing(&[2]);
    rig.lose_name();
    rig.with(|it, lower, cx| it.move_to(addr(7), lower, cx));
    assert_eq!(rig.node.replica.catalog().node_record(key(1)).map(|node| node.addr), Some(addr(7)));
}

#[test]
fn restart_without_grace_does_not_cut_a_leave_short() {
    let mut rig = LifecycleRig::knowing(&[2]);
    let settings = Settings { restart_grace: Duration::ZERO, ..Settings::lan() };
    rig.node.cx.config = Config::new(settings).expect("valid");
    rig.with(Lifecycle::leave);
    rig.with(Lifecycle::announce_restart);
    assert_eq!(rig.node.cx.own.phase(), Phase::Leaving);
}
