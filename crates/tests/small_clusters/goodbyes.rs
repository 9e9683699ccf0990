//! What an agent has accepted just before its end reaches the others, however soon they confirm that end.

use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

#[test]
fn news_from_just_before_a_leave_or_restart_arrives() {
    for seed in 0..60 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let size = rng.random_range(2..6);
        let mut net = Net::of(size);
        net.run(Duration::from_secs(3));
        let (is_restart, count) = (rng.random_bool(0.5), rng.random_range(1..100));
        for n in 0..count {
            let content = UserEventContent {
                name: n.to_string(),
                payload: Vec::new(),
                node_filter: String::new(),
                service_filter: String::new(),
                tag_filter: String::new(),
            };
            net.with(1, |agent, now| agent.fire(content, now)).expect("accepted");
            net.with(1, |agent, now| agent.apply(&service(&n.to_string()), now)).expect("accepted");
            net.run(Duration::from_micros(rng.random_range(0..100)));
        }

        net.with(1, if is_restart { Agent::announce_restart } else { Agent::leave });
        let end = net.now + Duration::from_secs(1);
        while !net.events.iter().any(|(_, event)| matches!(event, Event::Left { .. })) {
            assert!(net.now < end, "seed {seed}: the agent does not end");
            net.run(Duration::from_micros(100));
        }
        net.agents.remove(&addr(1));
        net.run(Duration::from_secs(1));

        for n in 2..=size {
            let heard =
                net.events.iter().filter(|(at, it)| *at == addr(n) && matches!(it, Event::UserEventHeard(_)));
            assert_eq!(heard.count(), count, "seed {seed}: events at n{n}");
            let known = (0..count).filter(|id| Net::has_service(net.agent(n), 1, &id.to_string()));
            assert_eq!(known.count(), if is_restart { count } else { 0 }, "seed {seed}: services at n{n}");
        }
    }
}
