//! Compares the health of exported instances in their own cluster and in a linked one, under random changes.

use super::*;
use crate::model::{
    CheckId, CheckRecord, CheckStatus, Member, NodeRecord, PackedCheck, PackedService, Version,
};
use rand::seq::{IndexedRandom as _, SliceRandom as _};

const SERVICES: [&str; 3] = ["api", "db", "web"];
/// Instance number `n` listens on port `n`, so nobody can check the port of the first one.
const INSTANCES: u16 = 5;

fn node() -> NodeRecord {
    NodeRecord::new(NodeName::new("n1").unwrap(), NodeId([1; 16]), ([10, 0, 0, 1], 7946).into())
}

/// Changes an instance, a check or the agent's status. The few check ids move between the instances and their node.
fn change(builder: &mut ViewBuilder, rng: &mut StdRng) {
    let (key, addr) = (node().name.key(), node().addr);
    let port = rng.random_range(0..INSTANCES);
    let instance = InstanceId::new(format!("i{port}")).unwrap();
    let check = CheckId::new(format!("c{}", rng.random_range(0..3))).unwrap();
    match rng.random_range(0..10) {
        0..3 => {
            let name = ServiceName::new(SERVICES[usize::from(port) % SERVICES.len()]).unwrap();
            let record = ServiceRecord { port, ..ServiceRecord::new(instance, name) };
            builder.put_service(key, PackedService::new(&record));
        }
        3 => builder.remove_service(key, &instance),
        4..7 => {
            let subject = rng.random_bool(0.8).then_some(instance);
            let statuses = [CheckStatus::Passing, CheckStatus::Warning, CheckStatus::Critical];
            let record = CheckRecord::new(check, subject, *statuses.choose(rng).unwrap());
            builder.put_check(key, PackedCheck::new(&record));
        }
        7 => builder.delete_check(key, &check),
        8 => builder.set_member(Member::new(key, Generation(1), MemberStatus::Alive, addr)),
        _ => {
            let open = (1..INSTANCES).filter(|_| rng.random()).map(|port| (port, 1)).collect();
            let failed = Member::new(key, Generation(1), MemberStatus::Failed, addr);
            builder.set_member(Member { open_ports: Some(Arc::new(open)), ..failed });
        }
    }
}

fn health(view: &View) -> BTreeMap<String, Health> {
    let instances = SERVICES.into_iter().flat_map(|name| view.instances_of(name));
    instances
        .map(|(node, instance)| (instance.record.id().to_owned(), node.instance_health(instance)))
        .collect()
}

#[test]
fn linked_cluster_sees_the_same_health_in_whatever_order_the_services_arrive() {
    for seed in shoal_testkit::seeds(0..200) {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut builder, reader) = ViewBuilder::new("eu".to_owned(), NodeKey(0), 1);
        builder.set_withdraw_max(100);
        builder.set_member(Member::new(node().name.key(), Generation(1), MemberStatus::Alive, node().addr));
        builder.set_node(node().name.key(), Some((Generation(1), Version(1), node())));
        let mut remote = Remote::new("eu", PreferenceSettings::default(), 1, Instant::START);
        let mut sent = BTreeMap::new();

        for step in 0..60 {
            for _ in 0..rng.random_range(1..4) {
                change(&mut builder, &mut rng);
            }
            builder.publish();
            let mut names = SERVICES;
            names.shuffle(&mut rng);
            for name in names {
                let body = export::service(&reader.load(), name).map(|service| encode(&service));
                if sent.insert(name, body.clone()).as_ref() != Some(&body) {
                    remote.apply(&LinkedKey::Service("eu".into(), name.into()), body.as_deref());
                }
            }
            remote.publish(1);
            assert_eq!(health(&remote.view()), health(&reader.load()), "after step {step}");
        }
    }
}
