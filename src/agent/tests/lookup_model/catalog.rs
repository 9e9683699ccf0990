//! Random hosts and instances of the service `web`, in this cluster and in a linked one.

use super::testing::{World, key, member, service_record};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use shoal_protocol::model::{
    ALL_INSTANCES_KEY, CheckId, CheckRecord, CheckStatus, Generation, Member, MemberStatus, NODE_MAINTENANCE,
    NamedPort, NodeId, NodeKey, NodeName, NodeRecord, PRIORITY_KEY, PackedCheck, PackedService,
    SINGLE_WRITER_KEY, ServiceLocality, Silence, TaggedAddress, Version, Weights,
};
use shoal_view::view::{LinkedCluster, PreferenceSettings, ViewBuilder, ZoneCallers};
use std::fmt;

pub(super) fn pick<T: Clone>(rng: &mut SmallRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())].clone()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostState {
    Responding,
    Silent,
    /// Only its agent does not respond.
    AgentSilent,
    Flapping,
    /// It flaps and has only just come back, so its instances are last resorts.
    JustBack,
    Failed,
}

/// A zone, and whether its region is named as well. The zone is empty for none.
#[derive(Debug, Clone, Copy)]
pub(super) struct Location(pub(super) &'static str, bool);

#[derive(Debug, Clone, Copy)]
pub(super) struct ModelHost {
    pub(super) number: u8,
    pub(super) location: Location,
    pub(super) state: HostState,
    /// A check of the node has a warning.
    pub(super) warns: bool,
    pub(super) is_drained: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressKind {
    OfHost,
    Ipv4,
    Ipv6,
    Both,
    Name,
    Loopback,
}

#[derive(Debug, Clone)]
pub(super) struct ModelInstance {
    pub(super) number: u16,
    pub(super) host: ModelHost,
    pub(super) address: AddressKind,
    pub(super) tags: Vec<&'static str>,
    pub(super) has_named_port: bool,
    pub(super) is_blue: bool,
    pub(super) status: CheckStatus,
    pub(super) weights: Weights,
    pub(super) priority: u16,
    pub(super) asks_for_all: bool,
    pub(super) asks_for_single_writer: bool,
    pub(super) location: Option<Location>,
}

#[derive(Debug, Clone)]
pub(super) struct ModelCluster {
    /// In the local cluster, the first is the agent's.
    pub(super) hosts: Vec<ModelHost>,
    pub(super) instances: Vec<ModelInstance>,
}

#[derive(Debug)]
pub(super) struct ModelCatalog {
    pub(super) settings: PreferenceSettings,
    pub(super) dns_only_passing: bool,
    pub(super) own: ModelCluster,
    pub(super) linked: ModelCluster,
}

impl Location {
    fn draw(rng: &mut SmallRng) -> Self {
        Self(pick(rng, &["a", "a", "a", "b", "b", "c", ""]), rng.random())
    }

    fn locality(self) -> ServiceLocality {
        let region = match self {
            Self("", _) | Self(_, false) => "",
            Self("c", true) => "us",
            Self(_, true) => "eu",
        };
        ServiceLocality { region: region.to_owned(), zone: self.0.to_owned() }
    }
}

impl ModelHost {
    fn draw(number: u8, rng: &mut SmallRng) -> Self {
        use HostState::{AgentSilent, Failed, Flapping, JustBack, Responding, Silent};
        let state = match number {
            1 => Responding,
            // A link does not say which hosts are silent or flapping.
            100.. => pick(rng, &[Responding, Responding, Failed]),
            _ => pick(
                rng,
                &[
                    Responding,
                    Responding,
                    Responding,
                    Silent,
                    Silent,
                    AgentSilent,
                    Flapping,
                    JustBack,
                    Failed,
                ],
            ),
        };
        Self {
            number,
            location: Location::draw(rng),
            state,
            warns: rng.random_bool(0.3),
            is_drained: rng.random_bool(0.05),
        }
    }

    pub(super) fn name(self) -> String {
        format!("n{}", self.number)
    }

    fn show(self, builder: &mut ViewBuilder) {
        let name = self.name();
        let is_down = matches!(self.state, HostState::JustBack | HostState::Failed);
        let member = Member {
            silence: match self.state {
                HostState::Silent => Some(Silence::Host),
                HostState::AgentSilent => Some(Silence::Agent),
                _ => None,
            },
            flapping: matches!(self.state, HostState::Flapping | HostState::JustBack),
            held: self.state == HostState::JustBack,
            ..member(&name, self.number, if is_down { MemberStatus::Failed } else { MemberStatus::Alive })
        };
        let mut record =
            NodeRecord::new(NodeName::new(&name).unwrap(), NodeId([self.number; 16]), member.addr);
        let ServiceLocality { region, zone } = self.location.locality();
        let tags = [("zone".to_owned(), zone), ("region".to_owned(), region)];
        record.tags = tags.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        builder.set_member(member);
        builder.set_node(key(&name), Some((Generation(1), Version(1), record)));
        let status = if self.warns { CheckStatus::Warning } else { CheckStatus::Passing };
        builder.put_check(
            key(&name),
            PackedCheck::new(&CheckRecord::new(CheckId::new("disk").unwrap(), None, status)),
        );
        let id = CheckId::new(NODE_MAINTENANCE).unwrap();
        let drain = (Generation(1), Version(1), CheckRecord::new(id.clone(), None, CheckStatus::Critical));
        builder.set_check(key(&name), &id, self.is_drained.then_some(drain));
    }
}

impl ModelInstance {
    fn draw(number: u16, host: ModelHost, rng: &mut SmallRng) -> Self {
        use AddressKind::{Both, Ipv4, Ipv6, Loopback, Name, OfHost};
        use CheckStatus::{Critical, Passing, Warning};
        Self {
            number,
            host,
            address: pick(rng, &[OfHost, OfHost, Ipv4, Ipv4, Ipv6, Both, Name, Loopback]),
            tags: pick(rng, &[vec![], vec!["x"], vec!["X"], vec!["y"], vec!["x", "y"]]),
            has_named_port: rng.random(),
            is_blue: rng.random(),
            status: pick(rng, &[Passing, Passing, Passing, Warning, Warning, Critical]),
            weights: Weights { passing: pick(rng, &[1, 1, 3, 10]), warning: pick(rng, &[0, 1, 2]) },
            priority: pick(rng, &[0, 0, 0, 0, 1, 1, 7]),
            asks_for_all: rng.random_bool(0.02),
            asks_for_single_writer: false,
            location: rng.random_bool(0.2).then(|| Location(pick(rng, &["a", "b"]), rng.random())),
        }
    }

    pub(super) fn port(&self, is_named: bool) -> u16 {
        self.number + if is_named { 2_000 } else { 1_000 }
    }

    pub(super) fn ipv4(&self) -> Option<String> {
        match self.address {
            AddressKind::OfHost => Some(format!("10.0.0.{}", self.host.number)),
            AddressKind::Ipv4 | AddressKind::Both => Some(format!("10.1.0.{}", self.number)),
            AddressKind::Loopback => Some(format!("127.1.0.{}", self.number)),
            AddressKind::Ipv6 | AddressKind::Name => None,
        }
    }

    pub(super) fn ipv6(&self) -> Option<String> {
        matches!(self.address, AddressKind::Ipv6 | AddressKind::Both)
            .then(|| format!("fd00::{}", self.number))
    }

    fn show(&self, builder: &mut ViewBuilder) {
        let mut record = service_record(&format!("i{}", self.number), "web", &self.tags, self.port(false));
        record.address = match self.address {
            AddressKind::OfHost => String::new(),
            // A name in the agent's own zone, so that no resolver is asked.
            AddressKind::Name => "0a020001.addr.consul".to_owned(),
            _ => self.ipv4().or_else(|| self.ipv6()).unwrap(),
        };
        if self.address == AddressKind::Both {
            let tagged = TaggedAddress { address: self.ipv6().unwrap(), port: record.port };
            record.tagged_addresses.insert("lan_ipv6".to_owned(), tagged);
        }
        if self.has_named_port {
            record.set_named_ports(&[NamedPort {
                name: "http".to_owned(),
                port: self.port(true),
                is_default: false,
            }]);
        }
        record.weights = self.weights;
        record.meta.insert("colour".to_owned(), if self.is_blue { "blue" } else { "red" }.to_owned());
        record.meta.insert(PRIORITY_KEY.to_owned(), self.priority.to_string());
        record.meta.insert(ALL_INSTANCES_KEY.to_owned(), self.asks_for_all.to_string());
        record.meta.insert(SINGLE_WRITER_KEY.to_owned(), self.asks_for_single_writer.to_string());
        // Without a region of its own, an instance would be in that of its host, which has no such zone.
        let location = self.location.map(|it| Location(it.0, it.1 || self.host.location.0 == "c"));
        record.set_locality(&location.map(Location::locality).unwrap_or_default());
        let check =
            CheckRecord::new(CheckId::new(record.id.as_str()).unwrap(), Some(record.id.clone()), self.status);
        builder.put_service(key(&self.host.name()), PackedService::new(&record));
        builder.put_check(key(&self.host.name()), PackedCheck::new(&check));
    }
}

impl ModelCluster {
    fn draw(first: u8, rng: &mut SmallRng) -> Self {
        let hosts: Vec<_> =
            (first..first + rng.random_range(1..9)).map(|it| ModelHost::draw(it, rng)).collect();
        let numbers = (first..first + rng.random_range(1..10)).map(u16::from);
        let instances = numbers.map(|number| ModelInstance::draw(number, pick(rng, &hosts), rng)).collect();
        Self { hosts, instances }
    }

    /// Gives the service a single writer, and lets only a few of its instances pass.
    fn elect(&mut self, rng: &mut SmallRng) {
        let passing_share = (1.5 / self.instances.len() as f64).min(1.0);
        for instance in &mut self.instances {
            instance.asks_for_single_writer = rng.random_bool(0.7);
            let other = pick(rng, &[CheckStatus::Warning, CheckStatus::Critical]);
            instance.status = if rng.random_bool(passing_share) { CheckStatus::Passing } else { other };
        }
    }

    fn change(&mut self, rng: &mut SmallRng) {
        if rng.random() {
            let at = rng.random_range(0..self.instances.len());
            self.instances[at] = ModelInstance::draw(self.instances[at].number, self.instances[at].host, rng);
            return;
        }
        let at = rng.random_range(0..self.hosts.len());
        let host = ModelHost::draw(self.hosts[at].number, rng);
        self.hosts[at] = host;
        self.instances.iter_mut().filter(|it| it.host.number == host.number).for_each(|it| it.host = host);
    }

    pub(super) fn show(&self, builder: &mut ViewBuilder) {
        // The only last resorts are those of hosts that have just come back.
        builder.set_withdraw_max(100);
        self.hosts.iter().for_each(|host| host.show(builder));
        self.instances.iter().for_each(|instance| instance.show(builder));
    }
}

impl ModelCatalog {
    /// Gives an agent these settings and a link. Returns the builder of the linked cluster's view.
    pub(super) fn link(&self, world: &World) -> ViewBuilder {
        let (mut linked, reader) = ViewBuilder::new("far".to_owned(), NodeKey(0), 1_000_000);
        linked.set_preference(self.settings);
        world.clusters.lock().unwrap().insert("far".to_owned(), reader);
        let link = LinkedCluster {
            name: "far".to_owned(),
            silent_since_unix_ms: None,
            rtt: None,
            live: 1,
            services: 1,
            speakers: Vec::new(),
            through: Vec::new(),
            is_stale: false,
        };
        world.edit(|builder| {
            builder.set_preference(self.settings);
            builder.set_clusters(vec![link]);
        });
        linked
    }

    pub(super) fn draw(rng: &mut SmallRng) -> Self {
        let zone_callers =
            pick(rng, &[ZoneCallers::Local, ZoneCallers::Local, ZoneCallers::All, ZoneCallers::Xds]);
        Self {
            settings: PreferenceSettings {
                is_off: rng.random_bool(0.05),
                in_passing: rng.random(),
                zone_callers,
            },
            dns_only_passing: rng.random_bool(0.2),
            own: ModelCluster::draw(1, rng),
            linked: ModelCluster::draw(100, rng),
        }
    }

    /// Changes one host or one instance. With `has_writers`, it may elect other writers instead.
    pub(super) fn change(&mut self, has_writers: bool, rng: &mut SmallRng) {
        let cluster = if rng.random_bool(0.2) { &mut self.linked } else { &mut self.own };
        if has_writers && rng.random_bool(0.7) { cluster.elect(rng) } else { cluster.change(rng) }
    }
}

impl fmt::Display for ModelCatalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:?}, DNS only passing: {}\n{:?}",
            self.settings, self.dns_only_passing, self.own.hosts
        )?;
        self.own.instances.iter().chain(&self.linked.instances).try_for_each(|it| writeln!(f, "{it:?}"))
    }
}
