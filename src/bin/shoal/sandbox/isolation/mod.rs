//! `shoal sandbox --isolate`: gives each host a network of its own, and applies faults to all traffic between them.
//!
//! The sandbox is the hosts' switch. It copies their frames in user space, so it needs neither root nor nftables or netem. Its
//! main thread stays in the outer network, where the test is, and relays connections across the border.
//!
//! ```text
//!          ┌─ host a: agent, applications ─ eth0 ══ uplink ─┐
//!   test ─ relay                                          fabric ─ switch (drops and delays)
//!          └─ host b: agent, applications ─ eth0 ══ uplink ─┘
//! ```
//!
//! Each boot gets a new network namespace. Otherwise the kernel would remember the connections from before a power cut, and
//! deliver their last data afterwards.
//!
//! An ordinary user gets a user namespace that maps only that user. Such a user cannot call `shoal sandbox exec` from inside a host,
//! but can call the other subcommands. With `CAP_SYS_ADMIN`, `CAP_NET_ADMIN` and `CAP_NET_RAW`, no user namespace is created.
//!
//! A host that sends at full speed can lose frames of its other connections. That is rare if `net.core.rmem_max` is 4 MiB or more.

mod fabric;
mod names;
mod namespaces;
mod relay;
mod remedies;
mod stack;
mod switch;
mod traffic;

pub(super) use names::GuestNames;
pub(super) use namespaces::SandboxNamespaces;
pub(super) use stack::NetworkStack;

use super::faults::NetworkFaults;
use anyhow::Context as _;
use fabric::NetworkFabric;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use relay::{PortRelay, RelayOrigin, RelayPort};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// Where an agent listens inside its host: Consul's default for HTTP, and the only port that resolv.conf can name.
pub(super) const AGENT_HTTP: SocketAddr = loopback(8500);
pub(super) const AGENT_DNS: SocketAddr = loopback(53);
const PREFIX_BITS: u8 = 24;

/// RFC 2544 reserves this range for benchmarks.
pub(super) const fn address_of(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(198, 18, 0, host as u8 + 1)
}

const fn hardware_address_of(host: usize) -> [u8; 6] {
    [2, 0, 0, 0, 0, host as u8 + 1]
}

pub(super) const fn loopback(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

pub(super) struct IsolatedNetwork {
    namespaces: SandboxNamespaces,
    fabric: NetworkFabric,
    hosts: Vec<IsolatedHost>,
    /// The ports of the outer loopback that the hosts can reach.
    exposed: BTreeSet<u16>,
    /// Why the hosts have no names under `.virtual.consul`.
    pub(super) lack_of_names: Option<anyhow::Error>,
}

struct IsolatedHost {
    name: String,
    stack: watch::Sender<Option<Arc<NetworkStack>>>,
    /// From the outside through this host, by target. They survive a reboot.
    inward: BTreeMap<SocketAddr, PortRelay>,
    /// From this boot to the exposed ports.
    outward: Vec<PortRelay>,
}

impl IsolatedNetwork {
    /// The process must still have a single thread. All hosts begin powered off.
    pub(super) fn create(directory: &Path, names: &[&str]) -> anyhow::Result<Self> {
        let namespaces = SandboxNamespaces::of(directory);
        let lack_of_names = namespaces.create(names).map_err(remedies::explain)?;
        shoal::host::os::use_networks_of_threads();
        // A relayed connection takes two descriptors, and the agents share the limit.
        let (_, limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, limit, limit).ok();
        let host = |name: &&str| IsolatedHost {
            name: (*name).to_owned(),
            stack: watch::Sender::new(None),
            inward: BTreeMap::new(),
            outward: Vec::new(),
        };
        let hosts = names.iter().map(host).collect();
        Ok(Self {
            namespaces,
            fabric: NetworkFabric::start()?,
            hosts,
            exposed: BTreeSet::new(),
            lack_of_names,
        })
    }

    /// `None` while the host is off.
    pub(super) fn stack(&self, number: usize) -> Option<Arc<NetworkStack>> {
        self.hosts[number].stack.borrow().clone()
    }

    /// Where a host keeps the table of its names. `None` if hosts have none.
    pub(super) fn names_directory(&self, number: usize) -> Option<PathBuf> {
        self.lack_of_names.is_none().then(|| self.namespaces.names_directory(&self.hosts[number].name))
    }

    pub(super) fn power_on(&mut self, number: usize) -> anyhow::Result<()> {
        let (stack, uplink) = NetworkStack::create(number).map_err(remedies::explain)?;
        let host = &mut self.hosts[number];
        host.outward = self
            .exposed
            .iter()
            .map(|port| host.relay_outward(bind_inside(&stack, *port)?, *port))
            .collect::<Result<_, _>>()?;
        self.namespaces.publish(&host.name, &stack)?;
        self.fabric.plug_in(number, uplink);
        host.stack.send_replace(Some(Arc::new(stack)));
        Ok(())
    }

    pub(super) fn power_off(&mut self, number: usize) {
        self.fabric.unplug(number);
        self.hosts[number].outward.clear();
        self.hosts[number].stack.send_replace(None);
    }

    /// The frames that each host has sent to each server.
    pub(super) fn traffic(&self) -> BTreeMap<(usize, traffic::ServerPort), u64> {
        self.fabric.traffic()
    }

    pub(super) fn set_faults(&self, faults: NetworkFaults) {
        self.fabric.set_faults(faults);
    }

    /// Returns an address with this `outer` IP that leads to a `listener` of the host's agent.
    pub(super) fn reach_agent(
        &mut self,
        number: usize,
        listener: SocketAddr,
        outer: Ipv4Addr,
    ) -> anyhow::Result<SocketAddr> {
        let host = &mut self.hosts[number];
        host.relay_inward(outer, RelayOrigin::Agent(host.stack.subscribe()), listener)
    }

    /// Returns an address on the outer loopback whose traffic goes from the host to `target`.
    pub(super) fn forward(&mut self, number: usize, target: SocketAddr) -> anyhow::Result<SocketAddr> {
        let host = &mut self.hosts[number];
        host.relay_inward(Ipv4Addr::LOCALHOST, RelayOrigin::Host(host.stack.subscribe()), target)
    }

    /// Makes a port of the outer loopback appear on the loopback of every host, or on none.
    pub(super) fn expose(&mut self, port: u16) -> anyhow::Result<()> {
        if self.exposed.contains(&port) {
            return Ok(());
        }
        let mut bound = Vec::new();
        for host in &mut self.hosts {
            let Some(stack) = host.stack.borrow().clone() else { continue };
            let socket = bind_inside(&stack, port);
            let socket =
                socket.with_context(|| format!("port {port}: expected one that is free on {}", host.name))?;
            bound.push((host, socket));
        }
        for (host, socket) in bound {
            host.outward.push(host.relay_outward(socket, port)?);
        }
        self.exposed.insert(port);
        Ok(())
    }
}

impl IsolatedHost {
    fn relay_outward(&self, socket: RelayPort, port: u16) -> io::Result<PortRelay> {
        socket.relay(RelayOrigin::Outside(self.stack.subscribe()), loopback(port))
    }

    fn relay_inward(
        &mut self,
        outer: Ipv4Addr,
        origin: RelayOrigin,
        target: SocketAddr,
    ) -> anyhow::Result<SocketAddr> {
        let relay = match self.inward.entry(target) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => {
                let port = RelayPort::bind((outer, 0).into())
                    .with_context(|| format!("cannot listen on {outer}"))?;
                entry.insert(port.relay(origin, target)?)
            }
        };
        Ok(relay.address)
    }
}

fn bind_inside(stack: &NetworkStack, port: u16) -> io::Result<RelayPort> {
    stack.open_socket(|| RelayPort::bind(loopback(port)))
}
