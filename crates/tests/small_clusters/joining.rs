//! Joining through agents that answer from another address, and over paths that lose large datagrams.

use super::*;

/// An address at which agent 1 receives, and from which it never sends.
const OTHER: u16 = 101;

#[test]
fn joins_an_agent_that_answers_from_another_address_than_was_asked() {
    let mut net = Net::of(1);
    net.aliases.insert(addr(OTHER), addr(1));
    for n in 2..=4 {
        net.start(n, 1_000);
        net.with(n, |agent, now| agent.join(&[addr(OTHER)], now));
    }
    let ms = net.until(Duration::from_secs(5), Net::see_each_other);
    assert!(ms < 1_000, "took {ms} ms");
    assert!(net.all(|agent| !agent.address_book().contains(&addr(2)) || agent.live_count() == 4));
}

#[test]
fn ignores_answers_to_a_join_request_without_its_token() {
    let mut net = Net::of(2);
    net.until(Duration::from_secs(5), Net::see_each_other);
    net.start(3, 1_000);
    // No agent is at the address that agent 3 asks. Agent 1 answers a request that reached it in some other
    // way.
    net.with(3, |agent, now| agent.join(&[addr(OTHER)], now));
    net.run(Duration::from_micros(100));
    let request = net.flying.iter().find(|(_, from, _)| *from == addr(3)).expect("it asks").2.bytes.clone();
    let frames = shoal_protocol::wire::datagram::frames_of_plain(&request);
    let mut bare =
        shoal_protocol::wire::DatagramBuilder::new(shoal_protocol::wire::ClusterHash::of("test"), 1_400);
    for frame in frames.map(|frame| frame.expect("is ours")) {
        if !matches!(frame, shoal_protocol::wire::Frame::JoinToken(_)) {
            assert!(bare.push(&frame));
        }
    }
    let now = net.now;
    net.agents.get_mut(&addr(1)).expect("started").handle_datagram(addr(3), &bare.finish(), now);
    net.drain(addr(1));
    net.run(Duration::from_secs(2));
    assert_eq!(net.agent(3).live_count(), 1);
    assert!(net.agent(3).stats().dropped.contains_key("challenge_unasked"));
}

#[test]
fn joining_agent_receives_all_tables_over_a_path_that_loses_large_datagrams() {
    for broken in [(true, true), (true, false), (false, true)] {
        let mut net = Net::of(2);
        for n in 0..150 {
            let id = format!("service-with-a-long-name-{n}");
            net.with(1, |agent, now| agent.apply(&service(&id), now)).expect("accepted");
        }
        net.until(Duration::from_secs(10), |net| {
            Net::has_service(net.agent(2), 1, "service-with-a-long-name-149")
        });
        net.lost = Box::new(move |from, to, bytes| {
            bytes > 1_200 && ((broken.0 && to == addr(3)) || (broken.1 && from == addr(3)))
        });
        net.start(3, 1_000);
        for n in 0..150 {
            let id = format!("service-on-the-new-host-{n}");
            net.with(3, |agent, now| agent.apply(&service(&id), now)).expect("accepted");
        }
        net.with(3, |agent, now| agent.join(&[addr(1)], now));
        let all = |agent: &Agent| {
            let of = |owner, text| (0..150).all(|n| Net::has_service(agent, owner, &format!("{text}-{n}")));
            of(1, "service-with-a-long-name") && of(3, "service-on-the-new-host")
        };
        let ms = net.until(Duration::from_secs(20), |net| net.see_each_other() && net.all(all));
        assert!(ms < 5_000, "took {ms} ms");
        // Many changes reach it, and no agent marks it failed meanwhile.
        net.events.clear();
        for n in 0..2_000 {
            let id = format!("late-{n}");
            net.with(1, |agent, now| agent.apply(&service(&id), now)).expect("accepted");
            if n % 20 == 0 {
                net.run(Duration::from_millis(50));
            }
        }
        net.until(Duration::from_secs(20), |net| net.all(|agent| Net::has_service(agent, 1, "late-1999")));
        assert!(net.all(|agent| agent.live_count() == 3 && agent.stats().rejoins == 0));
    }
}

#[test]
fn agent_with_an_unreachable_address_learns_where_others_see_it() {
    let mut net = Net::of(1);
    let mut hidden = identity(2, 1_000);
    hidden.addr = addr(OTHER);
    let agent = Agent::new(hidden, Config::default(), LocalState::default(), vec![addr(1)], 2, net.now);
    // It sends and receives at another address than it advertises.
    net.agents.insert(addr(2), agent);
    net.run(Duration::from_secs(3));
    assert_eq!(net.agent(2).live_count(), 1);
    assert_eq!(net.agent(2).unreached_by(), Some((addr(1), addr(2))));
    net.aliases.insert(addr(OTHER), addr(2));
    net.run(Duration::from_secs(5));
    assert_eq!((net.agent(2).live_count(), net.agent(2).unreached_by()), (2, None));
}

#[test]
fn limits_answers_to_join_requests_that_name_another_address() {
    let mut net = Net::of(1);
    net.start(2, 1_000);
    net.with(2, |agent, now| agent.join(&[addr(1)], now));
    net.run(Duration::from_micros(100));
    let request = net.flying.iter().find(|(_, from, _)| *from == addr(2)).expect("it asks").2.bytes.clone();
    let now = net.now;
    let agent = net.agents.get_mut(&addr(1)).expect("started");
    for _ in 0..5_000 {
        agent.handle_datagram(addr(OTHER), &request, now);
    }
    let answers = std::iter::from_fn(|| agent.poll_datagram()).filter(|out| out.to == addr(OTHER)).count();
    assert!((1..=400).contains(&answers), "{answers} answers");
}

#[test]
fn restarted_agent_is_up_to_date_only_when_it_knows_all_50_members_and_services() {
    const AGENTS: u16 = 50;
    let mut net = Net::of(AGENTS);
    for n in 1..=AGENTS {
        net.with(n, |agent, now| agent.apply(&service("web"), now)).expect("accepted");
    }
    let missing = |agent: &Agent| {
        let is_missing = |n: &u16| {
            let member = agent.member(key(*n));
            !Net::has_service(agent, *n, "web") || member.is_none_or(|m| m.status != MemberStatus::Alive)
        };
        (1..=AGENTS).filter(is_missing).count()
    };
    net.run(Duration::from_secs(10));
    assert!(net.all(|agent| missing(agent) == 0));
    for n in (1..=AGENTS).step_by(7) {
        let (local, book) = (net.agent(n).local().clone(), net.agent(n).address_book());
        let again =
            Agent::new(identity(n, 2_000), Config::default(), local, book, 1_000 + u64::from(n), net.now);
        net.agents.insert(addr(n), again);
        net.drain(addr(n));
        let ms = net.until(Duration::from_secs(1), |net| net.agent(n).is_up_to_date());
        assert_eq!(missing(net.agent(n)), 0, "agent {n} after {ms} ms");
        assert!(ms <= 100, "agent {n} took {ms} ms");
        net.run(Duration::from_secs(2));
    }
}

#[test]
fn address_book_forgets_members_that_leave_at_any_time_after_a_restart() {
    for pause_ms in [0, 100, 1_000, 5_000] {
        let mut net = Net::of(3);
        net.until(Duration::from_secs(5), Net::see_each_other);
        let (local, book) = (net.agent(1).local().clone(), net.agent(1).address_book());
        net.agents
            .insert(addr(1), Agent::new(identity(1, 2_000), Config::default(), local, book, 7, net.now));
        net.drain(addr(1));
        net.until(Duration::from_secs(1), |net| net.agent(1).has_all_tables());
        net.run(Duration::from_millis(pause_ms));
        (2..=3).for_each(|n| net.with(n, Agent::leave));
        net.until(Duration::from_secs(1), |net| net.agent(1).live_count() == 1);
        assert_eq!(net.agent(1).address_book(), [], "after {pause_ms} ms");
    }
}

#[test]
fn new_hosts_that_have_met_each_other_soon_ask_the_old_one_again() {
    for outage_ms in [100, 1_000, 2_000] {
        let mut net = Net::of(1);
        let old = net.agents.remove(&addr(1)).expect("started");
        (2..=3).for_each(|n| net.start(n, 1_000));
        (2..=3).for_each(|n| net.with(n, |agent, now| agent.join(&[addr(1), addr(2), addr(3)], now)));
        net.run(Duration::from_millis(outage_ms));
        assert!(net.see_each_other());
        net.agents.insert(addr(1), old);
        let ms = net.until(Duration::from_secs(20), Net::see_each_other);
        assert!(ms < 3_000, "took {ms} ms after an outage of {outage_ms} ms");
    }
}
