//! Restarts that agents announce.

use super::*;
use shoal_protocol::model::STATE_TTL;

fn member(net: &Net, of: u16, n: u16) -> Member {
    net.agent(of).member(key(n)).expect("a known member")
}

fn stop_for_restart(net: &mut Net, n: u16) {
    net.with(n, |agent, now| agent.announce_restart(now));
    let is_over =
        |net: &Net| net.events.iter().any(|(at, e)| *at == addr(n) && matches!(e, Event::Left { .. }));
    let ms = net.until(Duration::from_secs(1), is_over);
    assert!(ms < 10, "took {ms} ms");
    net.agents.remove(&addr(n));
}

#[test]
fn restarting_member_counts_as_live_until_its_time_is_over() {
    let mut net = Net::of(5);
    net.run(Duration::from_secs(5));
    stop_for_restart(&mut net, 3);
    net.until(Duration::from_secs(1), |net| [1, 2, 4, 5].iter().all(|of| member(net, *of, 3).restarting));
    for _ in 0..290 {
        net.run(Duration::from_millis(100));
        for of in [1, 2, 4, 5] {
            let member = member(&net, of, 3);
            assert!(member.status.is_live() && member.restarting, "{member:?}");
        }
    }
    net.run(Duration::from_secs(2));
    for of in [1, 2, 4, 5] {
        assert_eq!(
            (member(&net, of, 3).status, member(&net, of, 3).restarting),
            (MemberStatus::Failed, false)
        );
    }
}

#[test]
fn restarted_member_is_alive_again_and_not_flapping() {
    let mut net = Net::of(5);
    net.run(Duration::from_secs(5));
    for run in 2..6 {
        stop_for_restart(&mut net, 3);
        net.run(Duration::from_secs(8));
        assert!(member(&net, 1, 3).restarting);
        net.start(3, run * 1_000);
        net.with(3, |agent, now| agent.join(&[addr(1)], now));
        net.until(Duration::from_secs(5), Net::see_each_other);
        let member = member(&net, 1, 3);
        assert!(!member.restarting && !member.flapping, "{member:?}");
    }
}

#[test]
fn announcement_of_another_epoch_is_ignored() {
    let mut net = Net::of(3);
    net.run(Duration::from_secs(5));
    let notice = shoal_protocol::wire::frame::Restarting {
        key: key(3),
        epoch: shoal_protocol::wire::frame::Epoch(7),
        grace_ms: 9_000,
    };
    let mut datagram =
        shoal_protocol::wire::DatagramBuilder::new(shoal_protocol::wire::ClusterHash::of("test"), 1_400);
    datagram.push(&shoal_protocol::wire::Frame::Restarting(notice));
    let bytes = datagram.finish();
    net.with(1, |agent, now| agent.handle_datagram(addr(2), &bytes, now));
    assert!(!member(&net, 1, 3).restarting);
}

#[test]
fn joining_member_learns_which_others_restart() {
    let mut net = Net::of(5);
    net.run(Duration::from_secs(5));
    stop_for_restart(&mut net, 3);
    net.run(Duration::from_millis(500));
    net.start(6, 1_000);
    net.with(6, |agent, now| agent.join(&[addr(1)], now));
    net.until(Duration::from_secs(1), |net| net.agent(6).member(key(3)).is_some());
    for _ in 0..1_000 {
        let member = member(&net, 6, 3);
        assert!(member.status.is_live(), "{member:?} at {:?}", net.now);
        net.run(Duration::from_millis(10));
    }
}

/// What the host of node 3 does while its agent is away.
#[derive(Debug, Clone, Copy)]
struct HostSigns {
    accepts_connections: bool,
    sends_icmp: bool,
}

const NO_SIGNS: HostSigns = HostSigns { accepts_connections: false, sends_icmp: false };

fn register_pod(net: &mut Net, address: &str, status: CheckStatus) {
    let LocalCommand::RegisterService { mut definition, .. } = service("web") else { unreachable!() };
    let (id, kind) = (CheckId::new("pod:web").expect("valid"), CheckKind::Ttl { ttl: STATE_TTL });
    let check = CheckDefinition::new(id, Some(definition.service.id.clone()), kind);
    definition.checks.push(CheckDefinition { initial_status: Some(status), ..check });
    definition.service.address = address.to_owned();
    let command = LocalCommand::RegisterService { definition, replace_existing_checks: false };
    net.with(3, |agent, now| agent.apply(&command, now)).expect("accepted");
}

/// Node 3 has one pod at `address`, and has just ended for a restart.
fn restarting_with_pod(address: &str) -> Net {
    let mut net = Net::of(8);
    register_pod(&mut net, address, CheckStatus::Passing);
    net.run(Duration::from_secs(20));
    stop_for_restart(&mut net, 3);
    net
}

/// Returns how many of the other seven nodes see it as failed afterwards.
fn failed_after(net: &mut Net, seconds: u64, signs: HostSigns) -> usize {
    let others = [1, 2, 4, 5, 6, 7, 8];
    let (sender, pings) = std::sync::mpsc::channel();
    net.router = Box::new(move |from, out, _| {
        if out.to == addr(3) && signs.sends_icmp {
            sender.send(from.port()).ok();
        }
        Some((from, out.to))
    });
    for _ in 0..seconds * 10 {
        net.run(Duration::from_millis(100));
        for from in pings.try_iter() {
            net.with(from, |agent, now| agent.handle_unreachable(addr(3), now));
        }
        for (at, event) in std::mem::take(&mut net.events) {
            let Event::PortCheckDue(check) = event else { continue };
            let open = if signs.accepts_connections { &check.ports[..] } else { &[] };
            let found: Vec<_> = open.iter().map(|port| (*port, PortSign::Unwatched)).collect();
            net.with(at.port(), |agent, now| agent.handle_port_signs(check.node, check.number, &found, now));
        }
    }
    others.into_iter().filter(|of| member(net, *of, 3).status == MemberStatus::Failed).count()
}

#[test]
fn restarting_node_with_pods_is_failed_once_its_host_shows_no_sign_of_life() {
    let by_port = HostSigns { accepts_connections: true, ..NO_SIGNS };
    let by_icmp = HostSigns { sends_icmp: true, ..NO_SIGNS };
    for (address, signs) in [("", by_port), ("10.1.0.5", by_icmp)] {
        let mut net = restarting_with_pod(address);
        assert!((0..8).all(|_| failed_after(&mut net, 1, signs) == 0), "{signs:?}");
        assert_eq!(failed_after(&mut net, 6, NO_SIGNS), 7, "{signs:?}");
        assert_eq!(failed_after(&mut net, 5, signs), 7, "another machine may have the address: {signs:?}");
        assert_eq!(failed_after(&mut net, 7, NO_SIGNS), 7, "{signs:?}");
        net.start(3, 2_000);
        net.with(3, |agent, now| agent.join(&[addr(1)], now));
        assert_eq!(failed_after(&mut net, 2, NO_SIGNS), 0, "it is back");
    }
}

#[test]
fn host_that_never_shows_a_sign_is_failed_only_if_the_ports_of_all_its_instances_were_tried() {
    assert_eq!(failed_after(&mut restarting_with_pod(""), 6, NO_SIGNS), 7);
    assert_eq!(failed_after(&mut restarting_with_pod("10.1.0.5"), 20, NO_SIGNS), 0);
}

#[test]
fn failed_node_does_not_return_before_the_withdrawal_of_its_pods_has_arrived() {
    for is_announced in [false, true] {
        let mut net = Net::of(8);
        register_pod(&mut net, "", CheckStatus::Passing);
        net.run(Duration::from_secs(20));
        if is_announced {
            stop_for_restart(&mut net, 3);
        }
        net.agents.remove(&addr(3));
        assert_eq!(failed_after(&mut net, 15, NO_SIGNS), 7);
        net.start(3, 2_000);
        register_pod(&mut net, "", CheckStatus::Critical);
        net.with(3, |agent, now| agent.join(&[addr(1)], now));
        let check = EntryKey::Check(CheckId::new("pod:web").expect("valid"));
        let is_back = |agent: &Agent| {
            let is_live = agent.member(key(3)).is_some_and(|it| it.status.is_live());
            let is_passing = matches!(agent.entry(key(3), &check), Some((.., Entry::Check(it))) if it.status == CheckStatus::Passing);
            assert!(!(is_live && is_passing), "{} returns the pod", agent.identity().name);
            is_live
        };
        net.until(Duration::from_secs(2), |net| net.agents.values().filter(|it| is_back(it)).count() == 8);
    }
}

#[test]
fn node_with_pods_has_no_gap_when_it_returns_from_an_announced_restart() {
    let mut net = restarting_with_pod("");
    assert_eq!(failed_after(&mut net, 15, HostSigns { accepts_connections: true, ..NO_SIGNS }), 0);
    net.start(3, 2_000);
    register_pod(&mut net, "", CheckStatus::Passing);
    net.with(3, |agent, now| agent.join(&[addr(1)], now));
    net.until(Duration::from_secs(2), |net| {
        assert!(net.all(|agent| agent.member(key(3)).is_some_and(|it| it.status.is_live())));
        net.see_each_other()
    });
}
