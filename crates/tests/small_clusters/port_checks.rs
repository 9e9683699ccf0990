//! Port checks of nodes whose agent failed.

use super::*;

/// Answers the port checks that agents ask for. Only these ports of a node accept connections.
fn answer_port_checks(net: &mut Net, open: &[(u16, Port)], tried: &mut Vec<(u16, Instant)>) {
    for (at, event) in std::mem::take(&mut net.events) {
        let Event::PortCheckDue(check) = event else { continue };
        assert_eq!(check.addr, addr(0).ip());
        let is_open = |port: &Port| open.iter().any(|(n, of)| key(*n) == check.node && of == port);
        let found: Vec<_> =
            check.ports.iter().copied().filter(is_open).map(|port| (port, PortSign::Unwatched)).collect();
        tried.push((at.port(), net.now));
        net.with(at.port(), |agent, now| agent.handle_port_signs(check.node, check.number, &found, now));
    }
}

fn run(net: &mut Net, time: Duration, open: &[(u16, Port)], tried: &mut Vec<(u16, Instant)>) {
    let end = net.now + time;
    while net.now < end {
        net.run(Duration::from_millis(10));
        answer_port_checks(net, open, tried);
    }
}

fn cluster(n: u16) -> Net {
    let mut net = Net::of(n);
    net.run(Duration::from_secs(1));
    for i in 1..=n {
        net.with(i, |agent, now| agent.apply(&service("web"), now).expect("valid"));
    }
    net.run(Duration::from_secs(20));
    net.events.clear();
    net
}

fn open_ports(net: &Net, of: u16, n: u16) -> Vec<Port> {
    let member = net.agent(of).member(key(n)).expect("a known member");
    member.open_ports.map_or_else(Vec::new, |open| open.keys().copied().collect())
}

#[test]
fn open_ports_of_a_crashed_agent_are_known_to_all_before_it_is_marked_failed() {
    let mut net = cluster(8);
    net.agents.remove(&addr(3));
    let mut tried = Vec::new();
    for _ in 0..1_000 {
        run(&mut net, Duration::from_millis(10), &[(3, 80)], &mut tried);
        for of in [1, 2, 4, 5, 6, 7, 8] {
            let failed = net.agent(of).member(key(3)).expect("known").status == MemberStatus::Failed;
            assert_eq!(open_ports(&net, of, 3), if failed { vec![80] } else { vec![] }, "on {of}");
        }
    }
    assert_eq!(open_ports(&net, 1, 3), [80]);
    assert!((1..=7).contains(&tried.len()), "{tried:?}");
}

/// It hears from nobody, so it accuses nobody, and it takes itself for isolated.
#[test]
fn last_running_agent_checks_ports_again_and_again() {
    let mut net = cluster(2);
    net.agents.remove(&addr(2));
    let mut tried = Vec::new();
    run(&mut net, Duration::from_secs(100), &[(2, 80)], &mut tried);
    assert_eq!(net.agent(1).member(key(2)).expect("known").status, MemberStatus::Failed);
    assert_eq!((open_ports(&net, 1, 2), tried.len()), (vec![80], 10));
    run(&mut net, Duration::from_secs(15), &[], &mut tried);
    assert_eq!((open_ports(&net, 1, 2), tried.len()), (vec![], 12));
}

/// In a young or large cluster, most accusers have never probed the node before, so they may not connect to it.
#[test]
fn members_that_know_the_address_check_for_accusers_that_do_not() {
    let mut net = Net::of(40);
    net.run(Duration::from_secs(1));
    let crashed = [3, 11, 19, 27, 35];
    for n in crashed {
        net.with(n, |agent, now| agent.apply(&service("web"), now).expect("valid"));
    }
    net.run(Duration::from_secs(2));
    net.events.clear();
    for n in crashed {
        net.agents.remove(&addr(n));
    }
    let mut tried = Vec::new();
    run(&mut net, Duration::from_secs(7), &crashed.map(|n| (n, 80)), &mut tried);
    for n in crashed {
        assert_eq!(net.agent(1).member(key(n)).expect("known").status, MemberStatus::Failed);
        assert_eq!(open_ports(&net, 1, n), [80], "of {n}, among {} checks", tried.len());
    }
    assert!(tried.len() <= 15 * crashed.len(), "{tried:?}");
}

/// No member has measured another one yet. But the one through which it joined has verified its address.
#[test]
fn member_through_which_a_node_joined_checks_its_ports() {
    let mut net = Net::of(3);
    net.with(2, |agent, now| agent.apply(&service("web"), now).expect("valid"));
    net.run(Duration::from_millis(150));
    let is_measured = |of| net.agent(of).member(key(2)).expect("joined").rtt.is_some();
    assert!(!is_measured(1) && !is_measured(3));
    net.events.clear();
    net.agents.remove(&addr(2));
    run(&mut net, Duration::from_secs(8), &[(2, 80)], &mut Vec::new());
    assert_eq!(open_ports(&net, 3, 2), [80]);
}

#[test]
fn three_deputies_check_every_ten_seconds_until_the_time_is_over() {
    let mut net = cluster(8);
    net.agents.remove(&addr(3));
    let mut tried = Vec::new();
    run(&mut net, Duration::from_secs(10), &[(3, 80)], &mut tried);
    tried.clear();
    run(&mut net, Duration::from_secs(580), &[(3, 80)], &mut tried);
    assert!((3 * 57..=3 * 58).contains(&tried.len()), "{tried:?}");
    assert!(tried.windows(4).all(|four| four[3].1.since(four[0].1) >= Duration::from_secs(10)), "{tried:?}");
    assert_eq!(open_ports(&net, 1, 3), [80]);
    run(&mut net, Duration::from_secs(20), &[(3, 80)], &mut tried);
    assert!([1, 2, 4, 5, 6, 7, 8].iter().all(|of| open_ports(&net, *of, 3).is_empty()));
}

#[test]
fn port_that_closes_is_noticed_by_the_next_check() {
    let mut net = cluster(8);
    net.agents.remove(&addr(3));
    let mut tried = Vec::new();
    run(&mut net, Duration::from_secs(10), &[(3, 80)], &mut tried);
    run(&mut net, Duration::from_secs(15), &[], &mut tried);
    assert!([1, 2, 4, 5, 6, 7, 8].iter().all(|of| open_ports(&net, *of, 3).is_empty()));
}

#[test]
fn others_continue_when_the_members_that_checked_fail_as_well() {
    let mut net = cluster(12);
    net.agents.remove(&addr(3));
    let mut tried = Vec::new();
    run(&mut net, Duration::from_secs(10), &[(3, 80)], &mut tried);
    let reporters: Vec<u16> = tried.drain(..).map(|(at, _)| at).collect();
    reporters.iter().for_each(|at| drop(net.agents.remove(&addr(*at))));
    let open: Vec<(u16, Port)> = (1..=12).map(|n| (n, 80)).collect();
    run(&mut net, Duration::from_secs(180), &open, &mut tried);
    let live = *net.agents.keys().next().expect("some are left");
    assert_eq!(open_ports(&net, live.port(), 3), [80]);
}

#[test]
fn node_that_returns_or_whose_address_is_taken_is_not_checked() {
    let mut net = cluster(5);
    let mut tried = Vec::new();
    net.agents.remove(&addr(3));
    run(&mut net, Duration::from_secs(10), &[(3, 80)], &mut tried);
    assert_eq!(open_ports(&net, 1, 3), [80]);
    net.start(3, 9_000);
    net.with(3, |agent, now| agent.join(&[addr(1)], now));
    run(&mut net, Duration::from_secs(5), &[(3, 80)], &mut tried);
    assert_eq!(open_ports(&net, 1, 3), Vec::<Port>::new());
    let roots: Vec<u64> = net.agents.values().map(Agent::root_digest).collect();
    assert!(roots.iter().all(|root| *root == roots[0]));
}

#[test]
fn others_check_the_ports_when_no_accuser_has_reached_the_node_before() {
    let mut net = Net::of(24);
    for i in 1..=24 {
        net.with(i, |agent, now| agent.apply(&service("web"), now).expect("valid"));
    }
    // Too short for every agent to probe every other.
    net.run(Duration::from_secs(6));
    net.events.clear();
    let (failed, others) = (1..=12, 13..=24);
    failed.clone().for_each(|n| drop(net.agents.remove(&addr(n))));
    let open: Vec<(u16, Port)> = failed.clone().map(|n| (n, 80)).collect();
    let mut tried = Vec::new();
    run(&mut net, Duration::from_secs(12), &open, &mut tried);
    for n in failed {
        assert_eq!(member_status(&net, 13, n), MemberStatus::Failed);
        assert!(others.clone().all(|of| open_ports(&net, of, n) == [80]), "the ports of {n}");
    }
}

fn member_status(net: &Net, of: u16, n: u16) -> MemberStatus {
    net.agent(of).member(key(n)).expect("a known member").status
}

#[test]
fn checks_at_most_512_ports_of_a_node() {
    let mut net = cluster(4);
    let open: Vec<(u16, Port)> = (1..=600).map(|port| (3, port)).collect();
    for (_, port) in &open {
        let mut command = service(&format!("web-{port}"));
        let LocalCommand::RegisterService { definition, .. } = &mut command else { unreachable!() };
        definition.service.port = *port;
        net.with(3, |agent, now| agent.apply(&command, now).expect("valid"));
    }
    net.run(Duration::from_secs(5));
    net.agents.remove(&addr(3));
    run(&mut net, Duration::from_secs(10), &open, &mut Vec::new());
    assert_eq!(open_ports(&net, 1, 3).len(), 512);
}

#[test]
fn deputies_that_cannot_connect_withdraw_their_vouches_and_close_no_port() {
    // Only the agents from `able` upward have descriptors. Returns whether the port was in use throughout.
    let run_with = |net: &mut Net, able: u16| {
        let mut was_open = true;
        for _ in 0..4_000 {
            net.run(Duration::from_millis(10));
            for (at, event) in std::mem::take(&mut net.events) {
                let Event::PortCheckDue(check) = event else { continue };
                // A handshake alone does not make the host reached, so a break would be final.
                let sign = if at.port() >= able { PortSign::Unwatched } else { PortSign::NotTried };
                net.with(at.port(), |agent, now| {
                    agent.handle_port_signs(check.node, check.number, &[(80, sign)], now)
                });
            }
            was_open &= (2..=6).all(|reader| open_ports(net, reader, 1) == [80]);
        }
        was_open
    };
    let mut net = cluster(6);
    net.agents.remove(&addr(1));
    run_with(&mut net, 2);

    assert!(run_with(&mut net, 6));
    assert!(!run_with(&mut net, 7));
    run_with(&mut net, 2);
    assert!(run_with(&mut net, 2));
}
