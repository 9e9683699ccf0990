//! Restarts that agents announce.

use super::*;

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
