//! Which alias checks a change on this host reaches.

use super::{Aliases, Changed};
use crate::core::{Agent, Config, Identity};
use crate::model::*;
use CheckStatus::{Critical, Passing, Warning};
use std::sync::Arc;
use std::time::Duration;

const NOW: Instant = Instant::START;

fn name() -> NodeName {
    NodeName::new("here").expect("valid")
}

fn instance(id: &str) -> InstanceId {
    InstanceId::new(id).expect("valid")
}

fn agent() -> Agent {
    let identity = Identity {
        cluster: "test".to_owned(),
        name: name(),
        id: NodeId::from_random(1),
        addr: ([10, 0, 0, 1], 1).into(),
        generation: Generation(1),
        tags: Default::default(),
    };
    Agent::new(identity, Config::default(), LocalState::default(), Vec::new(), 1, NOW)
}

fn service(id: &str) -> LocalCommand {
    let service = ServiceRecord::new(instance(id), ServiceName::new("web").expect("valid"));
    let definition = Box::new(ServiceDefinition { service, checks: Vec::new() });
    LocalCommand::RegisterService { definition, replace_existing_checks: false }
}

fn check(id: &str, of: Option<&str>, kind: CheckKind) -> LocalCommand {
    let id = CheckId::new(id).expect("valid");
    LocalCommand::RegisterCheck(Box::new(CheckDefinition::new(id, of.map(instance), kind)))
}

fn alias(id: &str, of: Option<&str>, node: Option<NodeName>, target: Option<&str>) -> LocalCommand {
    check(id, of, CheckKind::Alias(Arc::new(Alias { node, service: target.map(instance) })))
}

fn ttl(id: &str, of: Option<&str>) -> LocalCommand {
    check(id, of, CheckKind::Ttl { ttl: Duration::from_secs(3_600) })
}

fn apply(agent: &mut Agent, commands: &[LocalCommand]) {
    for command in commands {
        agent.apply(command, NOW).expect("accepted");
    }
}

/// The alias checks that a change of `of` affects.
fn reached(agent: &Agent, of: Option<&str>) -> Vec<String> {
    let mut aliases = Aliases::new(name().key());
    for check in agent.local().checks.values() {
        aliases.put(check);
    }
    let of = of.map(|id| InstanceId::new(id).expect("valid"));
    let changed = Changed { of: [of].into(), ..Changed::default() };
    aliases.reached(agent.local(), &changed).iter().map(ToString::to_string).collect()
}

#[test]
fn change_affects_only_the_alias_checks_that_follow_it() {
    let mut agent = agent();
    for n in 0..100 {
        let (db, web) = (format!("db{n}"), format!("web{n}"));
        let of = alias(&format!("as-db{n}"), Some(&web), None, Some(&db));
        apply(&mut agent, &[service(&db), service(&web), ttl(&format!("t{n}"), Some(&db)), of]);
    }
    // `as-web7` follows an instance that has an alias check itself.
    apply(&mut agent, &[service("front"), alias("as-web7", Some("front"), None, Some("web7"))]);
    assert_eq!(reached(&agent, Some("db3")), ["as-db3"]);
    assert_eq!(reached(&agent, Some("db7")), ["as-db7", "as-web7"]);
    assert_eq!(reached(&agent, Some("front")), [""; 0]);
    assert_eq!(reached(&agent, None).len(), 101);
    apply(&mut agent, &[alias("node-as-db3", None, None, Some("db3"))]);
    assert_eq!(reached(&agent, Some("db3")).len(), 102, "the node's own checks are everybody's");
    assert_eq!(reached(&agent, Some("db7")), ["as-db7", "as-web7"]);
}

proptest::proptest! {
    /// After each step, an update of all alias checks finds nothing left to change.
    #[test]
    fn every_affected_alias_check_is_updated(
        steps in proptest::collection::vec((0_u8..6, 0_u8..5, 0_u8..5, 0_u8..4), 1..60),
    ) {
        let mut agent = agent();
        for (what, a, b, c) in steps {
            let of = (c > 0).then(|| format!("s{a}"));
            let target = (a > 0).then(|| format!("s{b}"));
            let command = match what {
                0 => service(&format!("s{a}")),
                1 => LocalCommand::DeregisterService(InstanceId::new(format!("s{a}")).expect("valid")),
                2 => ttl(&format!("t{a}{c}"), of.as_deref()),
                3 => alias(&format!("as{b}{c}"), of.as_deref(), (c == 2).then(name), target.as_deref()),
                4 => LocalCommand::DeregisterCheck(CheckId::new(format!("as{b}{c}")).expect("valid")),
                _ => {
                    let status = [Passing, Warning, Critical][usize::from(b % 3)];
                    let id = CheckId::new(format!("t{a}{c}")).expect("valid");
                    LocalCommand::UpdateCheck { id, status, output: format!("said {status}") }
                }
            };
            // A step may be refused.
            let _ = agent.apply(&command, NOW);
            proptest::prop_assert!(agent.registrations.followed_here(&Changed::all(), NOW).is_none(), "{command:?}");
        }
    }
}
