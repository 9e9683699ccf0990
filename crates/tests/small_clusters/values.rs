//! Values that programs publish for their node: how they spread, and how long they live.

use super::*;
use bytes::Bytes;
use shoal_protocol::wire::value;

fn put(net: &mut Net, n: u16, name: &str, value: Option<&[u8]>) {
    let value = value.map(Bytes::copy_from_slice);
    let name = ValueKey::new(name).expect("valid");
    net.with(n, |agent, now| agent.put_value(&name, value, now)).expect("accepted");
}

fn seen<'a>(agent: &'a Agent, owner: u16, name: &str) -> Option<&'a [u8]> {
    let name = value::entry_key(&ValueKey::new(name).expect("valid"));
    agent.packed_entry(key(owner), &name).and_then(|(_, _, entry)| entry.raw_body())
}

/// The agents at these addresses exchange no datagrams with any other.
fn cut(net: &mut Net, cut: &'static [u16]) {
    let side = |at: SocketAddr| cut.contains(&at.port());
    net.lost = Box::new(move |from, to, _| side(from) != side(to));
}

fn status(agent: &Agent, n: u16) -> Option<MemberStatus> {
    agent.member(key(n)).map(|member| member.status)
}

#[test]
fn values_of_all_sizes_reach_all_agents() {
    let mut net = Net::of(4);
    net.run(Duration::from_secs(3));
    for bytes in [0, 1, 900, 1_000, 1_001, 1_300, 1_400, 2_800, 16 * 1_024] {
        let value: Vec<u8> = (0..bytes).map(|n| n as u8).collect();
        put(&mut net, 1, "state", Some(&value));
        net.until(Duration::from_secs(2), |net| net.all(|a| seen(a, 1, "state") == Some(&value[..])));
    }
    put(&mut net, 1, "state", Some(b""));
    net.until(Duration::from_secs(2), |net| net.all(|a| seen(a, 1, "state") == Some(b"")));
    put(&mut net, 1, "state", None);
    net.until(Duration::from_secs(2), |net| net.all(|a| seen(a, 1, "state").is_none()));
}

#[test]
fn unchanged_value_is_not_sent_again() {
    let mut net = Net::of(2);
    put(&mut net, 1, "state", Some(b"a"));
    net.run(Duration::from_secs(3));
    let before = net.agent(1).stats().rumours_queued;
    put(&mut net, 1, "state", Some(b"a"));
    put(&mut net, 1, "absent", None);
    assert_eq!(net.agent(1).stats().rumours_queued, before);
    put(&mut net, 1, "state", None);
    assert_eq!(net.agent(1).stats().rumours_queued, before + 1);
}

#[test]
fn limits_the_number_and_size_of_values() {
    let config =
        Config::new(Settings { max_entries_per_node: 4, max_record_bytes: 2_000, ..Settings::lan() });
    let mut agent = Agent::new(
        identity(1, 1_000),
        config.expect("valid"),
        LocalState::default(),
        Vec::new(),
        1,
        Instant::START,
    );
    let put = |agent: &mut Agent, name: &str, bytes: Option<usize>| {
        let value = bytes.map(|bytes| Bytes::from(vec![7; bytes]));
        agent.put_value(&ValueKey::new(name).expect("valid"), value, Instant::START)
    };
    put(&mut agent, "a", Some(2_000)).expect("it fits");
    let refused = put(&mut agent, "a", Some(2_001)).expect_err("too large");
    assert_eq!(
        refused.to_string(),
        "value \"a\" takes 2001 bytes: expected at most 2000 (see max_record_bytes)"
    );
    assert_eq!(seen(&agent, 1, "a").map(<[u8]>::len), Some(2_000));

    // Nothing is published of a check of the node before its first result, but it counts.
    let check = CheckDefinition::new(
        CheckId::new("disk").expect("valid"),
        None,
        CheckKind::Ttl { ttl: Duration::from_secs(60) },
    );
    agent.apply(&LocalCommand::RegisterCheck(Box::new(check)), Instant::START).expect("there is room");
    agent.apply(&service("web"), Instant::START).expect("there is room");
    put(&mut agent, "b", Some(1)).expect("there is room");
    let full = LocalError::TooManyEntries { have: 4, max: 4 };
    assert_eq!(put(&mut agent, "c", Some(1)), Err(full.clone()));
    assert_eq!(agent.apply(&service("db"), Instant::START), Err(full));
    put(&mut agent, "b", Some(2)).expect("it is there already");
    agent.apply(&service("web"), Instant::START).expect("it is there already");
    put(&mut agent, "b", None).expect("it can be deleted");
    agent.apply(&service("db"), Instant::START).expect("there is room again");

    agent.leave(Instant::START);
    assert_eq!(put(&mut agent, "a", None), Err(LocalError::Leaving));
}

#[test]
fn value_survives_a_new_epoch() {
    let mut net = Net::of(4);
    put(&mut net, 3, "state", Some(b"a"));
    net.run(Duration::from_secs(3));
    cut(&mut net, &[3]);
    let others = [1, 2, 4];
    net.until(Duration::from_secs(30), |net| {
        others.iter().all(|n| status(net.agent(*n), 3) == Some(MemberStatus::Failed))
    });
    put(&mut net, 3, "state", Some(b"b"));
    net.lost = Box::new(|_, _, _| false);
    net.until(Duration::from_secs(30), |net| {
        assert!(net.all(|a| seen(a, 3, "state").is_some()));
        net.see_each_other() && net.all(|a| seen(a, 3, "state") == Some(b"b"))
    });
    assert!(net.agent(3).stats().rejoins > 0, "it began a new epoch");
    assert_eq!(net.agent(3).identity().generation, Generation(1_000));
}

/// The run has a lower generation than an earlier one that the others remember, as when the clock was set back
/// and the disk was lost.
#[test]
fn value_survives_a_raised_generation_and_ends_with_its_process() {
    let mut net = Net::of(4);
    net.agents.remove(&addr(3));
    net.start(3, 9_000);
    put(&mut net, 3, "old", Some(b"a"));
    net.with(3, |agent, now| agent.join(&[addr(1)], now));
    net.until(Duration::from_secs(5), |net| net.see_each_other() && net.all(|a| seen(a, 3, "old").is_some()));

    net.start(3, 5_000);
    put(&mut net, 3, "state", Some(b"b"));
    net.events.clear();
    net.with(3, |agent, now| agent.join(&[addr(1)], now));
    net.until(Duration::from_secs(5), |net| {
        net.see_each_other()
            && net.all(|a| seen(a, 3, "state") == Some(b"b"))
            && net.all(|a| seen(a, 3, "old").is_none())
    });
    let generation = net.agent(3).identity().generation;
    assert!(generation > Generation(9_000), "{generation:?}");
    // Readers are told the generation and version of a value, so each agent reports the change.
    let entry = value::entry_key(&ValueKey::new("state").expect("valid"));
    for n in 1..=4 {
        let (shown, _, _) = net.agent(n).packed_entry(key(3), &entry).expect("it is there");
        assert_eq!(shown, generation);
        let changed = Event::EntryChanged(key(3), entry.clone());
        assert!(net.events.contains(&(addr(n), changed)), "agent {n}");
    }
}

#[test]
fn value_survives_a_restart_of_other_nodes() {
    let mut net = Net::of(4);
    put(&mut net, 3, "state", Some(b"a"));
    net.run(Duration::from_secs(3));
    for n in [1, 2, 4] {
        net.start(n, 2_000);
        let known = if n == 1 { 2 } else { 1 };
        net.with(n, |agent, now| agent.join(&[addr(known)], now));
        net.until(Duration::from_secs(5), |net| {
            net.see_each_other() && net.all(|a| seen(a, 3, "state") == Some(b"a"))
        });
    }
}

#[test]
fn value_survives_a_time_as_displaced_agent() {
    let mut net = Net::of(4);
    put(&mut net, 3, "before", Some(b"a"));
    net.run(Duration::from_secs(3));
    cut(&mut net, &[3]);
    let others = [1, 2, 4];
    let failed =
        move |net: &Net| others.iter().all(|n| status(net.agent(*n), 3) == Some(MemberStatus::Failed));
    net.until(Duration::from_secs(30), failed);
    let replacement = Identity { addr: addr(9), ..identity(3, 5_000) };
    let agent = Agent::new(replacement, Config::default(), LocalState::default(), vec![addr(1)], 9, net.now);
    net.agents.insert(addr(9), agent);
    net.drain(addr(9));
    net.run(Duration::from_secs(2));
    net.lost = Box::new(|_, _, _| false);
    net.until(Duration::from_secs(30), |net| net.agent(3).name_holder() == Some(addr(9)));

    put(&mut net, 3, "during", Some(b"b"));
    net.run(Duration::from_secs(5));
    assert!(others.iter().all(|n| seen(net.agent(*n), 3, "during").is_none()), "the name is another node's");
    assert!(others.iter().all(|n| seen(net.agent(*n), 3, "before").is_none()));
    net.agents.remove(&addr(9));
    net.until(Duration::from_secs(60), |net| {
        net.see_each_other()
            && net.all(|a| seen(a, 3, "before") == Some(b"a") && seen(a, 3, "during") == Some(b"b"))
    });
}
