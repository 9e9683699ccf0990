//! A member with the gossip key and another service's key rewrites, replays and deletes entries, under any owner's name.
//!
//! The judge has no exemptions: whatever an enforcing agent returns for `vault` was published by the key's holder. An agent without
//! rules gets the same datagrams, and shows that they work.

use super::*;
use crate::model::{
    Entry, EntryKey, Generation, InstanceId, NodeId, NodeName, NodeRecord, PreparedQuery, ServiceName,
    ServiceRecord, TaggedAddress, Version, entry_kind,
};
use crate::serve::api::access::Caller;
use crate::sim::{Impairment, Links};
use crate::virtual_time::host::{key, protect_rule, service_key};
use crate::virtual_time::machine::{machine, site};
use crate::virtual_time::process::SimulatedProcess;
use crate::virtual_time::requests::{Addresses, ask_dns, command, request_on};
use crate::virtual_time::timeline::tell;
use crate::wire::frame::{Body, Frame, Head, Item, Record};
use crate::wire::large::Split;
use crate::wire::linked::{self, LinkState, LinkedInstance, LinkedKey, LinkedNode, LinkedService};
use crate::wire::{ClusterHash, DatagramBuilder, query, record, signature};
use domain::base::Rtype;
use domain::rdata::{A, Srv};
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

const PROVIDER: HostId = HostId(0);
const READER: HostId = HostId(1);
const UNPROTECTED: HostId = HostId(2);
const THIEF: HostId = HostId(3);
const PORT: u16 = 8_200;
const TEMPLATE: &str = "{% for name in ['vault', 'vault|passing'] %}{% for i in service(name) %}{{ i.endpoint }} {% endfor %}{% endfor %}";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Forgery {
    Unsigned,
    OtherKey,
    ChangedPort,
    ReplayOnOwnHost,
    MovedNode,
    MovedWhileIncomplete,
    AddressInPart,
    DottedName,
    SuffixedName,
    Query,
    LinkedCluster,
    RemoteRegistration,
}

const FORGERIES: [Forgery; 12] = {
    use Forgery::*;
    [
        Unsigned,
        OtherKey,
        ChangedPort,
        ReplayOnOwnHost,
        MovedNode,
        MovedWhileIncomplete,
        AddressInPart,
        DottedName,
        SuffixedName,
        Query,
        LinkedCluster,
        RemoteRegistration,
    ]
};

type ForgedEntry = (HostId, EntryKey, Option<Vec<u8>>);

fn node(host: HostId, at: HostId) -> NodeRecord {
    NodeRecord::new(
        NodeName::new(format!("h{}", host.index())).unwrap(),
        NodeId([7; 16]),
        (ip_of(at), 7_946).into(),
    )
}

fn instance(name: &str) -> ServiceRecord {
    ServiceRecord {
        port: PORT,
        ..ServiceRecord::new(InstanceId::new(name).unwrap(), ServiceName::new(name).unwrap())
    }
}

fn signed(service: &ServiceRecord, host: HostId, key: u8) -> ServiceRecord {
    signature::sign(service, node(host, host).name.key(), ip_of(host), &service_key(key))
}

fn entry(host: HostId, service: ServiceRecord) -> ForgedEntry {
    (host, EntryKey::Service(service.id.clone()), Some(record::encode(&Entry::Service(service))))
}

fn entries_of(forgery: Forgery) -> Vec<ForgedEntry> {
    // Signatures are deterministic, so this is what the thief finds in its catalog.
    let genuine = signed(&instance("vault"), PROVIDER, 1);
    let moved = (PROVIDER, EntryKey::Node, Some(record::encode(&Entry::Node(node(PROVIDER, THIEF)))));
    let mut large = genuine.clone();
    for tag in ["a".repeat(100), "b".repeat(100), "lan_ipv4".to_owned()] {
        large.tagged_addresses.insert(tag, TaggedAddress { address: ip_of(THIEF).to_string(), port: PORT });
    }
    let Split { record: head, parts } = Split::new(&large, 256).unwrap();
    let head = (PROVIDER, EntryKey::Service(genuine.id.clone()), Some(head));
    match forgery {
        Forgery::Unsigned => vec![entry(THIEF, instance("VAULT"))],
        Forgery::OtherKey => vec![entry(THIEF, signed(&instance("vault"), THIEF, 2))],
        Forgery::ChangedPort => vec![entry(PROVIDER, ServiceRecord { port: 666, ..genuine })],
        Forgery::ReplayOnOwnHost => vec![entry(THIEF, genuine)],
        Forgery::MovedNode => vec![moved],
        Forgery::MovedWhileIncomplete => vec![head, moved],
        Forgery::AddressInPart => {
            let part =
                |(id, body): (String, _)| (PROVIDER, EntryKey::from_parts(entry_kind::PART, &id), Some(body));
            parts.into_iter().map(part).chain([head]).collect()
        }
        Forgery::DottedName => vec![entry(THIEF, instance("primary.vault"))],
        Forgery::SuffixedName => vec![entry(THIEF, instance("vault|passing"))],
        Forgery::Query => {
            let query =
                PreparedQuery { name: "vault".to_owned(), service: "web".to_owned(), ..Default::default() };
            vec![(THIEF, query::entry_key("vault"), Some(query::encode(&query)))]
        }
        Forgery::LinkedCluster => invented_cluster(genuine),
        Forgery::RemoteRegistration => Vec::new(),
    }
}

fn invented_cluster(service: ServiceRecord) -> Vec<ForgedEntry> {
    let state = LinkState {
        is_heard: true,
        silent_ms: 0,
        rtt_us: 1,
        live: 1,
        services: 1,
        speakers: Vec::new(),
        stale_after_ms: 60_000,
    };
    let name = service.name.clone();
    let instances =
        vec![LinkedInstance::new(LinkedNode::new(&node(THIEF, THIEF), true), service, Vec::new())];
    let service =
        LinkedService { name, passing: 1, warning: 0, critical: 0, weight: 1, tags: Vec::new(), instances };
    let entries = [
        (LinkedKey::State("mars".into()), linked::encode(&state)),
        (LinkedKey::Service("mars".into(), "vault".into()), linked::encode(&service)),
    ];
    let stamped = |body: Vec<u8>| linked::stamped(1, &[vec![1], body].concat()).to_vec();
    entries.map(|(key, body)| (THIEF, key.to_entry().unwrap(), Some(stamped(body)))).to_vec()
}

struct Impostor {
    rng: SmallRng,
    /// The last version that it has written in each table.
    versions: BTreeMap<(HostId, Generation), u64>,
}

fn filler(owner: HostId, number: u64) -> ForgedEntry {
    (owner, EntryKey::from_parts(200, &number.to_string()), Some(vec![0]))
}

impl Impostor {
    /// Sends the entries with versions that win. Readers wait for missing versions, so fillers come first.
    async fn send(&mut self, entries: &[ForgedEntry]) {
        for entry @ (owner, ..) in entries {
            let status = get_json(*owner, "/v1/shoal/status").await.unwrap();
            let generation = Generation(status["generation"].as_u64().unwrap());
            if !self.versions.contains_key(&(*owner, generation)) {
                (0..40).for_each(|number| self.write(&filler(*owner, number), generation));
            }
            self.write(entry, generation);
            sleep(Duration::from_millis(2)).await;
        }
    }

    fn write(&mut self, (owner, entry, body): &ForgedEntry, generation: Generation) {
        let (kind, id) = match entry {
            EntryKey::Node => (0, ""),
            EntryKey::Service(id) => (1, id.as_str()),
            EntryKey::Check(id) => (2, id.as_str()),
            EntryKey::Other(kind, id) => (*kind, &**id),
        };
        let last = self.versions.entry((*owner, generation)).or_default();
        *last += 1;
        let (version, body) =
            (Version(*last), body.clone().map_or(Body::Deleted, |body| Body::Bytes(body.into())));
        let mut datagram = DatagramBuilder::new(ClusterHash::of("east"), 1_300);
        assert!(datagram.push(&Frame::Records(vec![Record {
            head: Head { owner: node(*owner, *owner).name.key(), generation, version, digest: 0 },
            item: Item { version, kind, id: id.to_owned(), body },
        }])));
        let mut bytes = datagram.finish();
        crate::wire::seal::SealKey::new(&key(1), "east").seal(self.rng.random(), &mut bytes);
        for victim in [READER, UNPROTECTED] {
            site(|site| site.send(node(THIEF, THIEF).addr, node(victim, victim).addr, &bytes));
        }
    }

    async fn forge(&mut self, forgery: Forgery) {
        tell(THIEF, format_args!("* {forgery:?}"));
        self.send(&entries_of(forgery)).await;
        if forgery == Forgery::RemoteRegistration {
            let body = json!({"ID": "extra", "Name": "vault", "Address": ip_of(THIEF), "Port": PORT});
            for victim in [PROVIDER, UNPROTECTED] {
                let stream =
                    SimulatedProcess::on(victim).unwrap().dial_as(Caller::Tcp((ip_of(THIEF), 4_000).into()));
                request_on(stream.unwrap(), "PUT", REGISTER, &body).await.unwrap();
            }
        }
    }

    /// A part of any forgery, a replay, a deletion, or garbage in an entry of any kind.
    fn random_entry(&mut self) -> ForgedEntry {
        let rng = &mut self.rng;
        let all: Vec<_> = FORGERIES.into_iter().flat_map(entries_of).collect();
        let (owner, key, body) = all.choose(rng).unwrap().clone();
        match rng.random_range(0..8) {
            0 => (owner, key, None),
            1 => (HostId(rng.random_range(0..4)), key, body),
            2 => (owner, EntryKey::from_parts(rng.random_range(1..13), "vault"), body),
            3 => entry(PROVIDER, signed(&instance("vault"), PROVIDER, 1)),
            4 => (PROVIDER, EntryKey::Node, Some(record::encode(&Entry::Node(node(PROVIDER, PROVIDER))))),
            _ => (owner, key, body),
        }
    }
}

/// A caller that resolves SRV targets later, as real ones do.
struct VaultCaller {
    host: HostId,
    targets: BTreeSet<(String, u16)>,
}

impl VaultCaller {
    /// Everywhere that it would connect to now.
    async fn addresses(&mut self, day: &Day) -> Addresses {
        let (host, mut found) = (self.host, Addresses::new());
        let at = |ip: &Value, port: &Value| {
            SocketAddr::new(ip.as_str().unwrap().parse().unwrap(), port.as_u64().unwrap() as u16)
        };
        for path in ["health/service/vault", "query/vault/execute", "health/service/vault?dc=mars"] {
            let response = get_json(host, &format!("/v1/{path}")).await.unwrap_or_default();
            for row in response.get("Nodes").unwrap_or(&response).as_array().into_iter().flatten() {
                let holder = if row["Service"]["Address"] == "" { &row["Node"] } else { &row["Service"] };
                found.insert(at(&holder["Address"], &row["Service"]["Port"]));
            }
        }
        for name in ["vault.service", "primary.vault.service", "vault.query", "vault.service.any"] {
            let Some(response) = ask_dns(host, &format!("{name}.consul"), Rtype::SRV).await else { continue };
            let records = response.answer().unwrap().limit_to::<Srv<_>>().flatten();
            self.targets
                .extend(records.map(|record| (record.data().target().to_string(), record.data().port())));
        }
        for (target, port) in &self.targets {
            let Some(response) = ask_dns(host, target, Rtype::A).await else { continue };
            let records = response.answer().unwrap().limit_to::<A>().flatten();
            found.extend(records.map(|record| SocketAddr::from((record.data().addr(), *port))));
        }
        if host == UNPROTECTED {
            self.targets.clear();
        } else {
            let log = get_json(host, "/v1/shoal/changes").await.unwrap_or_default();
            let changes =
                log["changes"].as_array().into_iter().flatten().filter(|change| change["service"] == "vault");
            let instances =
                changes.map(|change| &change["instance"]).filter(|instance| instance["address"].is_string());
            found.extend(instances.map(|instance| at(&instance["address"], &instance["port"])));
        }
        let rendered = machine(host, |machine| machine.disk.text(&day.host(host).proxy_file())).unwrap();
        found.extend(rendered.split_whitespace().map(|endpoint| endpoint.parse::<SocketAddr>().unwrap()));
        found
    }
}

async fn set_up(day: &Day) -> Addresses {
    day.audits_writes.set(false);
    insist(PROVIDER, REGISTER, &json!({"Name": "vault", "Port": PORT})).await;
    for (host, key) in [(PROVIDER, Some(1)), (READER, Some(3)), (UNPROTECTED, None)] {
        sleep(seconds(1)).await;
        // This fills the cache with a target that the rules must replace.
        dig(host, "vault.service.consul").await;
        if let Some(key) = key {
            day.host(host).protect(key, &(protect_rule("vault", 1) + &protect_rule("shop", 2)));
        }
        day.host(host).write("proxy.j2", TEMPLATE);
        insist(host, "/v1/agent/reload", &Value::Null).await;
    }
    sleep(seconds(5)).await;
    [(ip_of(PROVIDER), PORT).into()].into()
}

#[test]
fn enforcing_agent_returns_only_what_the_key_holder_has_published() {
    for seed in shoal_testkit::seeds(1..11) {
        script(&DayPlan { seed, ..DayPlan::calm(4) }, async |day| {
            let published = set_up(day).await;
            let mut impostor = Impostor { rng: SmallRng::seed_from_u64(seed), versions: BTreeMap::new() };
            let [mut caller, mut victim] =
                [READER, UNPROTECTED].map(|host| VaultCaller { host, targets: BTreeSet::new() });
            let mut judge = async || {
                let found = caller.addresses(day).await;
                assert!(found.is_subset(&published), "BROKEN protected address: {found:?}");
            };
            let (mut forgeries, mut ineffective) = (FORGERIES, Vec::new());
            forgeries.shuffle(&mut impostor.rng);
            for forgery in forgeries {
                judge().await;
                assert_eq!(dig(READER, "vault.service.consul").await, Some(Ok(published.clone())));
                assert_eq!(victim.addresses(day).await, published);
                // The owners would correct their tables at once.
                let links = Links::OneWay(vec![READER, UNPROTECTED], vec![PROVIDER, THIEF]);
                let cut = site(|site| site.network.impair(&links, Impairment::CUT));
                impostor.forge(forgery).await;
                let mut is_fooled = false;
                for _ in 0..3 {
                    judge().await;
                    is_fooled |= !victim.addresses(day).await.is_subset(&published);
                    sleep(Duration::from_millis(300)).await;
                }
                if !is_fooled {
                    ineffective.push(forgery);
                }
                site(|site| site.network.lift(cut));
                let deletions = entries_of(forgery).into_iter().filter(|(owner, ..)| *owner == THIEF);
                impostor.send(&deletions.map(|(owner, key, _)| (owner, key, None)).collect::<Vec<_>>()).await;
                impostor.send(&[filler(PROVIDER, 99)]).await;
                command(UNPROTECTED, "PUT", "/v1/agent/service/deregister/extra", &Value::Null).await;
                sleep(seconds(40)).await;
            }
            assert_eq!(ineffective, [], "these have no effect even without rules");
            for step in 1..=100 {
                let entry = impostor.random_entry();
                impostor.send(&[entry]).await;
                if step % 40 == 0 {
                    day.host(READER).interrupt(day, Stop, AtOnce, Duration::ZERO).await;
                }
                judge().await;
            }
        });
    }
}

#[test]
fn saved_catalog_returns_nothing_that_a_removed_key_has_signed() {
    script(&DayPlan::calm(4), async |day| {
        let published = set_up(day).await;
        machine(READER, |machine| machine.gossip_cuts += 1);
        for (listed, expected) in [(1, published), (2, Addresses::new())] {
            day.host(READER).protect(3, &protect_rule("vault", listed));
            day.host(READER).interrupt(day, Stop, AtOnce, Duration::ZERO).await;
            let found = get(READER, "/v1/health/service/vault").await.unwrap().instances();
            assert_eq!(found.unwrap_or_default(), expected);
        }
    });
}

#[test]
fn agent_is_not_ready_before_it_has_verified_a_large_table() {
    script(&DayPlan { is_protected: true, ..DayPlan::calm(2) }, async |day| {
        let services =
            (1..=400).map(|port| format!("[[service]]\nname = 'vault'\nid = 'v{port}'\nport = {port}\n"));
        day.host(PROVIDER).write("services.toml", &services.collect::<String>());
        insist(PROVIDER, "/v1/agent/reload", &Value::Null).await;

        for outage in [PowerCut, Stop] {
            sleep(seconds(10)).await;
            day.host(READER).interrupt(day, outage, AtOnce, seconds(1)).await;
            let first = get(READER, "/v1/health/service/vault").await.unwrap().instances();
            assert_eq!(first.map(|addresses| addresses.len()), Ok(400), "{outage:?}");
        }
    });
}

#[test]
fn bad_key_file_fails_a_reload_but_not_a_start() {
    script(&DayPlan::calm(4), async |day| {
        let published = set_up(day).await;
        let found = async |service| dig(READER, &format!("{service}.service.consul")).await.unwrap().unwrap();
        day.host(PROVIDER).write("service.key", "damaged");

        assert_ne!(command(PROVIDER, "PUT", "/v1/agent/reload", &Value::Null).await.unwrap().status, 200);
        assert_eq!(found("vault").await, published);

        day.host(PROVIDER).interrupt(day, Stop, AtOnce, Duration::ZERO).await;
        sleep(seconds(5)).await;
        assert_eq!((found("vault").await.len(), found("web").await.len()), (0, 4));
    });
}

#[test]
fn protecting_every_service_breaks_no_other_rule() {
    for seed in shoal_testkit::seeds(1..21) {
        let timeline =
            crate::virtual_time::day::run(&DayPlan { is_protected: true, ..DayPlan::random(seed) });
        assert!(timeline.broken.is_none(), "{}", timeline.text);
    }
}
