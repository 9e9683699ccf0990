//! The hosts of a sandbox, and what each fault does to them.

use super::applications::SandboxApplication;
use super::args::{HostSpec, SandboxArgs};
use super::directory::{HostDescription, KEY_FILE};
use super::environment::HostVariables;
use super::faults::{NetworkFaults, UplinkFaults};
use super::isolation::{self, GuestNames, IsolatedNetwork, NetworkStack};
use super::timeline::SandboxTimeline;
use crate::guests::GuestAgent;
use crate::proxy::NameDomain;
use anyhow::{Context as _, bail};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use shoal::agent::{AgentArgs, AgentConfig};
use shoal::client::{Client, LookupPurpose};
use shoal::host::edge::guest::GuestHost;
use shoal::testing::Network;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long an agent may take to release its ports on a busy machine.
const END_MAX: Duration = Duration::from_secs(5);
/// Ended applications that a host remembers for reports.
const ENDED_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PowerState {
    On,
    /// Its processes are suspended, but its kernel still responds.
    Hung,
    Frozen,
    Off,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum HostFault {
    PowerOff,
    PowerOn,
    Freeze,
    Hang,
    Resume,
    KillAgent,
    StartAgent,
    RestartAgent,
}

pub(super) struct SandboxHost {
    boot: GuestHost,
    /// After the first start, these have the gossip port that the kernel has chosen.
    args: AgentArgs,
    agent: Option<GuestAgent>,
    /// The proxy of an isolated host, and the domain of its names.
    names: (Option<GuestNames>, NameDomain),
    /// Records the agent's lookups.
    follower: JoinSet<()>,
    pub(super) power: PowerState,
    /// Other hosts may still return the instances of an earlier boot.
    pub(super) has_rebooted: bool,
    /// The environment of its applications and script checks.
    env: BTreeMap<String, String>,
    pub(super) applications: Vec<SandboxApplication>,
}

impl SandboxHost {
    /// Why it cannot answer lookups, to follow its name.
    pub(super) fn outage(&self) -> Option<&'static str> {
        match self.power {
            PowerState::Off => Some("is powered off"),
            PowerState::Frozen => Some("is frozen"),
            PowerState::Hung => Some("is hung"),
            PowerState::On => {
                self.agent.as_ref().is_none_or(GuestAgent::has_ended).then_some("has no running agent")
            }
        }
    }

    /// Fails if the fault is impossible in this state.
    pub(super) fn admit(&self, fault: HostFault) -> anyhow::Result<()> {
        use HostFault::{Freeze, Hang, PowerOff, PowerOn, Resume};
        let expected = match (fault, self.power) {
            (PowerOff, _) | (PowerOn, PowerState::Off) | (_, PowerState::On) => return Ok(()),
            (_, PowerState::Off) => "power-on",
            (Freeze | Hang | Resume, _) => return Ok(()),
            (_, PowerState::Frozen | PowerState::Hung) => "resume or power-off",
        };
        bail!("{} {}: expected {expected} first", self.boot.name, self.outage().unwrap_or_default())
    }

    pub(super) async fn adopt(&mut self, application: SandboxApplication) {
        application.set_power(self.power).await;
        if self.applications.iter().filter(|known| known.has_ended()).count() >= ENDED_MAX {
            self.applications.extract_if(.., |known| known.has_ended()).next();
        }
        self.applications.push(application);
    }

    async fn tell_applications(&self, state: PowerState) {
        join_all(self.applications.iter().map(|application| application.set_power(state))).await;
    }

    async fn suspend(&mut self) {
        self.tell_applications(self.power).await;
        if let Some(agent) = &self.agent {
            agent.pause().await;
        }
    }

    async fn kill_agent(&mut self) {
        self.follower = JoinSet::new();
        if let Some(agent) = self.agent.take() {
            agent.kill(END_MAX).await;
        }
    }

    async fn kill_everything(&mut self) {
        // Otherwise one process could notice the end of another, and deregister it.
        self.tell_applications(PowerState::Frozen).await;
        self.names.0 = None;
        self.kill_agent().await;
        self.tell_applications(PowerState::Off).await;
    }
}

pub(super) struct SandboxCluster {
    pub(super) hosts: Vec<SandboxHost>,
    faults: NetworkFaults,
    /// Pauses agents. Without `isolated`, it also cuts their traffic.
    network: Arc<Network>,
    pub(super) isolated: Option<IsolatedNetwork>,
    pub(super) timeline: SandboxTimeline,
    /// What the user should know about the hosts' configuration.
    pub(super) notes: BTreeSet<String>,
}

impl SandboxCluster {
    pub(super) fn new(isolated: Option<IsolatedNetwork>) -> Self {
        Self {
            hosts: Vec::new(),
            faults: NetworkFaults::default(),
            network: Arc::default(),
            isolated,
            timeline: SandboxTimeline::new(),
            notes: BTreeSet::new(),
        }
    }

    /// Boots a further host, which joins the others. The test reaches its agent at the loopback address `outer`.
    pub(super) async fn add(
        &mut self,
        spec: &HostSpec,
        outer: Ipv4Addr,
        flags: &SandboxArgs,
        directory: &Path,
    ) -> anyhow::Result<HostDescription> {
        let (name, number) = (spec.name.clone(), self.hosts.len());
        let socket = directory.join(format!("{name}.sock"));
        let (ip, mut http, mut dns) = match self.isolated {
            Some(_) => (isolation::address_of(number), isolation::AGENT_HTTP, isolation::AGENT_DNS),
            None => (outer, free_port(outer, 20_000..26_000)?, free_port(outer, 26_000..32_000)?),
        };
        let args = AgentArgs {
            node: Some(name.clone()),
            cluster: Some("sandbox".to_owned()),
            bind: Some(format!("{ip}:0")),
            http: Some(http.to_string()),
            dns: Some(dns.to_string()),
            socket: Some(socket.clone()),
            data_dir: Some(directory.join(&name)),
            key_file: Some(directory.join(KEY_FILE)),
            profile: Some(flags.profile.clone()),
            config_dirs: flags.config_dirs_of(&name)?,
            enable_local_script_checks: true,
            is_sandboxed: true,
            tags: spec.zone.iter().map(|zone| format!("zone={zone}")).collect(),
            ..AgentArgs::default()
        };
        let config = AgentConfig::load(&args).with_context(|| format!("the configuration of {name}"))?;
        self.notes.extend(config.remarks().iter().map(ToString::to_string));
        let disk = directory.join(format!("{name}.disk"));
        std::fs::create_dir(&disk)?;
        let (disk, address) = (disk.display().to_string(), ip.to_string());
        let own = [
            ("SHOAL_SOCKET", socket.display().to_string()),
            ("CONSUL_HTTP_ADDR", http.to_string()),
            ("SANDBOX_HOST", name.clone()),
            ("SANDBOX_IP", address),
            ("SANDBOX_DNS", dns.to_string()),
            ("SANDBOX_DISK", disk),
        ];
        let mut own = BTreeMap::from(own.map(|(variable, value)| (variable.to_owned(), value)));
        let domain = NameDomain::parse(config.dns_domain()).map_err(anyhow::Error::msg)?;
        match self.isolated.as_ref().map(|network| &network.lack_of_names) {
            Some(None) => drop(own.insert("SANDBOX_NAMES".to_owned(), format!("virtual.{domain}"))),
            Some(Some(why)) => {
                self.notes.insert(format!("the hosts have no names under .virtual.{domain}: {why:#}"));
            }
            None => {}
        }
        let env = HostVariables::new(own, &flags.env)?.expand()?;
        self.hosts.push(SandboxHost {
            boot: GuestHost::boot(&name, &env),
            args,
            agent: None,
            names: (None, domain),
            follower: JoinSet::new(),
            power: PowerState::Off,
            has_rebooted: false,
            env: env.clone(),
            applications: Vec::new(),
        });
        self.faults.hosts.push(UplinkFaults::default());
        self.apply(number, HostFault::PowerOn).await?;
        let SandboxHost { agent, args, .. } = &mut self.hosts[number];
        args.bind = Some(agent.as_ref().expect("it has just started").running.gossip_addr().to_string());
        if let Some(network) = &mut self.isolated {
            http = network.reach_agent(number, http, outer)?;
            dns = network.reach_agent(number, dns, outer)?;
        }
        let program = std::env::current_exe()?.display().to_string();
        let exec =
            [program.as_str(), "sandbox", "exec", "--sandbox", &directory.to_string_lossy(), &name, "--"]
                .map(str::to_owned)
                .into();
        Ok(HostDescription { name, ip, socket, http, dns, env, exec })
    }

    /// Returns once the fault is in effect. Repeating one does nothing, except for a restart.
    pub(super) async fn apply(&mut self, number: usize, fault: HostFault) -> anyhow::Result<()> {
        let host = &mut self.hosts[number];
        host.admit(fault)?;
        match (fault, host.power) {
            (HostFault::PowerOff, _) => {
                host.has_rebooted = true;
                if let Some(network) = &mut self.isolated {
                    network.power_off(number);
                }
                self.set_power(number, PowerState::Off).kill_everything().await;
            }
            (HostFault::PowerOn, PowerState::Off) => {
                host.boot = GuestHost::boot(host.boot.name, &host.env);
                if let Some(network) = &mut self.isolated {
                    network.power_on(number)?;
                }
                self.set_power(number, PowerState::On);
                self.start_names(number).await?;
                self.start_agent(number).await?;
            }
            (HostFault::Freeze, _) => self.set_power(number, PowerState::Frozen).suspend().await,
            (HostFault::Hang, _) => self.set_power(number, PowerState::Hung).suspend().await,
            (HostFault::Resume, _) => {
                self.set_power(number, PowerState::On).tell_applications(PowerState::On).await;
                self.network.set_paused(number, false);
            }
            (HostFault::KillAgent, _) => host.kill_agent().await,
            (HostFault::StartAgent | HostFault::PowerOn, _) => self.start_agent(number).await?,
            (HostFault::RestartAgent, _) => {
                if let Some(agent) = host.agent.take() {
                    agent.stop_for_restart(END_MAX).await;
                }
                self.start_agent(number).await?;
            }
        }
        Ok(())
    }

    /// Adds a fault to the timeline, after the changes of lookups that came before it.
    pub(super) async fn record_fault(&self, text: &str) {
        let running = self.hosts.iter().filter(|host| host.outage().is_none());
        self.timeline.catch_up(running.map(|host| host.boot.name).collect()).await;
        self.timeline.record_fault(text);
    }

    pub(super) const fn faults(&self) -> &NetworkFaults {
        &self.faults
    }

    pub(super) fn change_faults(&mut self, change: impl FnOnce(&mut NetworkFaults)) {
        change(&mut self.faults);
        if let Some(network) = &self.isolated {
            network.set_faults(self.faults.clone());
        } else {
            // A silent host gets a side of its own, because the kernel would answer other agents in its place.
            let side = |(number, host): (usize, &UplinkFaults)| {
                if host.is_silent { usize::MAX - number } else { host.side }
            };
            self.network.cut(self.faults.hosts.iter().enumerate().map(side).collect());
        }
    }

    /// The frames that each host has sent to the applications of each other one.
    pub(super) fn traffic(&self) -> BTreeMap<(usize, usize), u64> {
        let mut traffic = BTreeMap::new();
        for ((from, server), frames) in self.isolated.iter().flat_map(IsolatedNetwork::traffic) {
            let gossip =
                self.hosts[server.host].args.bind.as_ref().and_then(|bind| bind.parse::<SocketAddr>().ok());
            if !(server.is_udp && gossip.is_some_and(|gossip| gossip.port() == server.port)) {
                *traffic.entry((from, server.host)).or_default() += frames;
            }
        }
        traffic
    }

    /// The network of an isolated host that is not off.
    pub(super) fn stack(&self, number: usize) -> Option<Arc<NetworkStack>> {
        self.isolated.as_ref()?.stack(number)
    }

    pub(super) async fn close(&mut self) {
        for number in 0..self.hosts.len() {
            self.set_power(number, PowerState::Off);
        }
        join_all(self.hosts.iter_mut().map(SandboxHost::kill_everything)).await;
    }

    fn set_power(&mut self, number: usize, power: PowerState) -> &mut SandboxHost {
        let is_silent = matches!(power, PowerState::Off | PowerState::Frozen);
        self.change_faults(|faults| faults.hosts[number].is_silent = is_silent);
        self.hosts[number].power = power;
        &mut self.hosts[number]
    }

    async fn start_names(&mut self, number: usize) -> anyhow::Result<()> {
        let directory = self.isolated.as_ref().and_then(|network| network.names_directory(number));
        let Some((stack, directory)) = self.stack(number).zip(directory) else { return Ok(()) };
        let (host, timeline) = (&mut self.hosts[number], self.timeline.clone());
        let socket = host.args.socket.as_ref().expect("every host has a socket");
        let (client, name) = (Client::connect(socket)?.with_purpose(LookupPurpose::Proxy), host.boot.name);
        let log = move |line: &str| timeline.record(name, &format!("proxy: {line}"));
        host.names.0 = Some(GuestNames::start(stack, (directory, host.names.1.clone()), client, log).await?);
        Ok(())
    }

    async fn start_agent(&mut self, number: usize) -> anyhow::Result<()> {
        let others = self.hosts.iter().enumerate().filter(|(other, _)| *other != number);
        let join = others.filter_map(|(_, host)| host.args.bind.clone()).collect();
        let (boot, stack) = (self.hosts[number].boot, self.stack(number));
        let prepare_thread = move || {
            GuestHost::enter(Some(boot));
            if let Some(stack) = &stack {
                stack.enter_as(boot.name).expect("this process has created the namespace");
            }
        };
        let host = &mut self.hosts[number];
        if host.outage().is_some() {
            host.kill_agent().await;
            host.args.join = join;
            let started = GuestAgent::start(&host.args, &self.network, number, prepare_thread).await;
            let agent = started.with_context(|| format!("cannot start the agent of {}", host.boot.name))?;
            let client = Client::connect(agent.running.socket())?.with_purpose(LookupPurpose::Monitor);
            host.follower.spawn(self.timeline.clone().follow(
                host.boot.name.to_owned(),
                client,
                agent.running.api().view().clone(),
            ));
            host.agent = Some(agent);
        }
        Ok(())
    }
}

/// A port that is free for TCP and UDP. Script checks must know an agent's ports before it starts, and only this sandbox uses `ip`.
/// The `range` must be below the one from which the kernel assigns ports.
fn free_port(ip: Ipv4Addr, range: std::ops::Range<u16>) -> anyhow::Result<SocketAddr> {
    let candidates = (0..1_000).map(|_| SocketAddr::from((ip, rand::random_range(range.clone()))));
    let mut free =
        candidates.filter(|address| TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok());
    free.next().with_context(|| format!("no port is free on {ip}"))
}
