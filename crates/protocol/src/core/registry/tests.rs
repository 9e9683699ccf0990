use super::*;
use crate::core::testing::{LooseParts, key, name};
use crate::model::*;
use bytes::Bytes;
use std::sync::Arc;

fn instance(id: &str) -> InstanceId {
    InstanceId::new(id).expect("valid")
}

pub(super) fn service(id: &str) -> LocalCommand {
    let service = ServiceRecord::new(instance(id), ServiceName::new("web").expect("valid"));
    let definition = Box::new(ServiceDefinition { service, checks: Vec::new() });
    LocalCommand::RegisterService { definition, replace_existing_checks: false }
}

pub(super) fn check(id: &str, of: Option<&str>, kind: CheckKind) -> LocalCommand {
    let id = CheckId::new(id).expect("valid");
    LocalCommand::RegisterCheck(Box::new(CheckDefinition::new(id, of.map(instance), kind)))
}

pub(super) fn alias(
    id: &str,
    of: Option<&str>,
    node: Option<NodeName>,
    target: Option<&str>,
) -> LocalCommand {
    check(id, of, CheckKind::Alias(Arc::new(Alias { node, service: target.map(instance) })))
}

pub(super) fn ttl(id: &str, of: Option<&str>) -> LocalCommand {
    check(id, of, CheckKind::Ttl { ttl: Duration::from_secs(3_600) })
}

/// The registry of node 1.
pub(super) struct RegistryRig {
    pub(super) registry: LocalRegistry,
    node: LooseParts,
}

impl RegistryRig {
    pub(super) fn new() -> Self {
        let node = LooseParts::new(1);
        Self { registry: LocalRegistry::new(LocalState::default(), &node.cx), node }
    }

    fn with<T>(&mut self, input: impl FnOnce(&mut LocalRegistry, &mut OwnTable<'_>, &mut Cx) -> T) -> T {
        input(&mut self.registry, &mut self.node.replica.own_table(&self.node.members), &mut self.node.cx)
    }

    pub(super) fn apply(&mut self, command: &LocalCommand) -> Result<(), LocalError> {
        self.with(|registry, table, cx| {
            let after = dry_run(registry.state(), command, table.catalog(), cx, cx.now)?;
            registry.set(after, table, cx);
            Ok(())
        })
    }

    fn published(&self, id: &str) -> (CheckStatus, String) {
        let entry =
            self.node.replica.catalog().entry(key(1), &EntryKey::Check(CheckId::new(id).expect("valid")));
        let Some((_, _, Entry::Check(check))) = entry else { panic!("{id} is not published") };
        (check.status, check.output)
    }
}

fn pass(id: &str) -> LocalCommand {
    LocalCommand::UpdateCheck {
        id: CheckId::new(id).expect("valid"),
        status: CheckStatus::Passing,
        output: String::new(),
    }
}

#[test]
fn alias_check_follows_a_remote_drain_of_its_target() {
    use crate::model::remote_drains::{DrainLedger, DrainState, RemoteDrain};
    let mut rig = RegistryRig::new();
    for command in [service("db"), service("proxy"), alias("as-db", Some("proxy"), None, Some("db"))] {
        rig.apply(&command).unwrap();
    }
    let mut drains = DrainLedger::default();
    let drain = RemoteDrain {
        since_unix_ms: 0,
        node: name(1),
        service: Some(instance("db")),
        reason: String::new(),
        by: "root@n2".to_owned(),
    };
    for (state, expected) in [
        (DrainState::Active(Arc::new(drain)), CheckStatus::Critical),
        (drains.end("root@n2".to_owned()), CheckStatus::Passing),
    ] {
        drains.merge(1, state);
        rig.with(|registry, table, cx| registry.follow_drains(&drains, table, cx));
        assert_eq!(rig.published("as-db").0, expected);
    }
}

#[test]
fn only_a_change_is_published_and_saved() {
    let mut rig = RegistryRig::new();
    rig.apply(&service("web")).expect("accepted");
    assert_eq!(
        rig.node.events(),
        [Event::EntryChanged(key(1), EntryKey::Service(instance("web"))), Event::LocalChanged]
    );
    rig.apply(&ttl("alive", Some("web"))).and_then(|()| rig.apply(&pass("alive"))).expect("accepted");
    rig.node.events();
    rig.node.cx.now = Instant::START + Duration::from_secs(1);
    rig.apply(&pass("alive")).expect("accepted");
    assert_eq!(rig.node.events(), []);
}

#[test]
fn check_without_heartbeats_turns_critical_at_its_timeout() {
    let mut rig = RegistryRig::new();
    rig.apply(&ttl("alive", None)).and_then(|()| rig.apply(&pass("alive"))).expect("accepted");
    assert_eq!(rig.published("alive").0, CheckStatus::Passing);
    let (due, _) = rig.registry.poll_timeout(&rig.node.cx).expect("the check expires");
    assert_eq!(due.since(Instant::START).as_secs(), 3_600);
    rig.node.cx.now = due;
    rig.with(LocalRegistry::handle_timeout);
    assert_eq!(rig.published("alive").0, CheckStatus::Critical);
}

#[test]
fn alias_check_follows_another_node_when_told_of_a_change() {
    let mut rig = RegistryRig::new();
    rig.apply(&alias("as-n2", None, Some(name(2)), None)).expect("accepted");
    rig.with(LocalRegistry::follow_others);
    assert_eq!(rig.published("as-n2"), (CheckStatus::Critical, "no node is named \"n2\"".to_owned()));
    rig.node = rig.node.knowing(&[2]);
    rig.registry.note_changed(key(2));
    rig.with(LocalRegistry::follow_others);
    assert_eq!(rig.published("as-n2").0, CheckStatus::Passing);
}

#[test]
fn values_and_registrations_share_the_limit_on_entries() {
    let mut rig = RegistryRig::new();
    let max = rig.node.cx.config.max_entries_per_node;
    let put = |rig: &mut RegistryRig, n: usize| {
        let key = ValueKey::new(format!("v{n}")).expect("valid");
        rig.with(|registry, table, cx| registry.put_value(&key, Some(Bytes::new()), table, cx))
    };
    rig.apply(&service("web")).expect("accepted");
    assert!((1..max).all(|n| put(&mut rig, n) == Ok(true)));
    assert_eq!(put(&mut rig, 1), Ok(false));
    assert_eq!(put(&mut rig, max), Err(LocalError::TooManyEntries { have: max, max }));
    assert_eq!(rig.apply(&service("db")), Err(LocalError::TooManyEntries { have: max, max }));
}
