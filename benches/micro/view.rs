//! Publishing a change to readers, and finding instances.

use crate::owners::{Observer, Owner};
use criterion::{Criterion, Throughput};
use shoal_protocol::model::{CheckRecord, CheckStatus, Entry, EntryKey, Member, MemberStatus, ServiceRecord};
use shoal_view::view::ViewBuilder;
use std::hint::black_box;
use std::sync::Arc;

/// An agent whose view has this many instances, and one of their owners.
fn shown(instances: usize) -> (Observer, Owner) {
    let each = 100;
    let mut observer = Observer::new();
    for number in 0..instances / each {
        let mut owner = Owner::new(number, each, 100);
        observer.meet(&mut owner);
        observer.show(owner.key);
    }
    (observer, Owner::new(0, each, 100))
}

/// From a changed check until readers see it. The time must not grow with the catalog, or large clusters see
/// changes late.
pub(crate) fn publish(c: &mut Criterion) {
    let mut group = c.benchmark_group("check published");
    for instances in [1_000, 10_000] {
        let (mut observer, owner) = shown(instances);
        let id = owner.agent.local().checks.keys().next().expect("it has checks").clone();
        let found = observer.agent.entry(owner.key, &EntryKey::Check(id.clone()));
        let Some((generation, version, Entry::Check(check))) = found else { panic!("the check is known") };
        let mut n = 0;
        group.bench_function(format!("{instances} instances"), |b| {
            b.iter(|| {
                n += 1;
                let status = if n % 2 == 0 { CheckStatus::Passing } else { CheckStatus::Critical };
                let record = CheckRecord { status, ..check.clone() };
                observer.builder.set_check(owner.key, &id, Some((generation, version, record)));
                observer.builder.publish();
            });
        });
    }
    group.finish();
}

/// From a name to the health of its first ten instances: the part of resolving that happens inside the agent.
pub(crate) fn lookup(c: &mut Criterion) {
    let mut group = c.benchmark_group("ten instances found");
    for instances in [1_000, 10_000] {
        let (observer, _owner) = shown(instances);
        let names: Vec<String> = observer.reader.load().services().map(|s| s.name.to_string()).collect();
        let mut n = 0;
        group.bench_function(format!("{instances} instances"), |b| {
            b.iter(|| {
                n = (n + 7) % names.len();
                let view = observer.reader.load();
                for (node, instance) in view.instances_of(&names[n]).take(10) {
                    black_box(node.instance_health(instance));
                }
            });
        });
    }
    group.finish();
}

/// A joining agent loads one host's instances, and publishes after each datagram. The time per instance must depend neither on
/// their number nor on whether the host has failed.
pub(crate) fn load(c: &mut Criterion) {
    const PER_DATAGRAM: usize = 20;
    let mut group = c.benchmark_group("host loaded");
    group.sample_size(10);
    for instances in [1_000, 10_000] {
        let Owner { agent, key, .. } = Owner::new(0, instances, 100);
        let Some((generation, version, Entry::Node(node))) = agent.entry(key, &EntryKey::Node) else {
            panic!("the node has a record")
        };
        let services = &agent.local().services;
        let alive = agent.member(key).expect("it is a member");
        let open_ports =
            Some(Arc::new(services.values().take(512).map(|service| (service.port, 3)).collect()));
        let failed = Member { status: MemberStatus::Failed, open_ports, ..alive.clone() };
        group.throughput(Throughput::Elements(instances as u64));
        for member in [alive, failed] {
            group.bench_function(format!("{instances} instances, {}", member.status), |b| {
                b.iter(|| {
                    let (mut builder, reader) = ViewBuilder::new("bench".to_owned(), key, 1);
                    builder.set_member(member.clone());
                    builder.set_node(key, Some((generation, version, node.clone())));
                    for (number, (id, service)) in (1..).zip(services) {
                        builder.set_service(
                            key,
                            id,
                            Some((generation, version, ServiceRecord::clone(service))),
                        );
                        if number % PER_DATAGRAM == 0 {
                            builder.publish();
                        }
                    }
                    assert_eq!(reader.load().instance_count(), instances);
                });
            });
        }
    }
    group.finish();
}
