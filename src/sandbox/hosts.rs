//! The hosts of a sandbox, and what each fault does to them.

use super::applications::SandboxApplication;
use super::args::HostSpec;
use super::directory::{HostDescription, KEY_FILE};
use super::faults::{NetworkFaults, UplinkFaults};
use super::isolation::{self, IsolatedNetwork, NetworkStack};
use crate::agent::AgentArgs;
use crate::edge::guest::GuestHost;
use crate::guests::GuestAgent;
use crate::testing::Network;
use anyhow::{Context as _, bail};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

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
    /// After the first start, these have the ports that the kernel has chosen.
    args: AgentArgs,
    agent: Option<GuestAgent>,
    power: PowerState,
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
        if let Some(agent) = self.agent.take() {
            agent.kill(END_MAX).await;
        }
    }

    async fn kill_everything(&mut self) {
        // Otherwise one process could notice the end of another, and deregister it.
        self.tell_applications(PowerState::Frozen).await;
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
}

impl SandboxCluster {
    pub(super) fn new(isolated: Option<IsolatedNetwork>) -> Self {
        Self { hosts: Vec::new(), faults: NetworkFaults::default(), network: Arc::default(), isolated }
    }

    /// Boots a further host, which joins the others. The test reaches its agent at the loopback address `outer`.
    pub(super) async fn add(
        &mut self,
        spec: &HostSpec,
        outer: Ipv4Addr,
        profile: &str,
        directory: &Path,
    ) -> anyhow::Result<HostDescription> {
        let (name, number) = (spec.name.clone(), self.hosts.len());
        let socket = directory.join(format!("{name}.sock"));
        let (ip, http, dns) = match self.isolated {
            Some(_) => (isolation::address_of(number), isolation::AGENT_HTTP, isolation::AGENT_DNS),
            None => (outer, (outer, 0).into(), (outer, 0).into()),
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
            profile: Some(profile.to_owned()),
            tags: spec.zone.iter().map(|zone| format!("zone={zone}")).collect(),
            ..AgentArgs::default()
        };
        let (boot, power) = (GuestHost::boot(&name), PowerState::Off);
        self.hosts.push(SandboxHost { boot, args, agent: None, power, applications: Vec::new() });
        self.faults.hosts.push(UplinkFaults::default());
        self.apply(number, HostFault::PowerOn).await?;
        let SandboxHost { agent, args, .. } = &mut self.hosts[number];
        let running = &agent.as_ref().expect("it has just started").running;
        let (mut http, mut dns) = running.http().zip(running.dns()).expect("both are configured");
        [args.bind, args.http, args.dns] =
            [running.gossip_addr(), http, dns].map(|addr| Some(addr.to_string()));

        let env = [
            ("SHOAL_SOCKET", socket.display().to_string()),
            ("CONSUL_HTTP_ADDR", http.to_string()),
            ("SANDBOX_HOST", name.clone()),
            ("SANDBOX_IP", ip.to_string()),
            ("SANDBOX_DNS", dns.to_string()),
        ];
        let env = env.map(|(variable, value)| (variable.to_owned(), value)).into();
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
        match (fault, host.power) {
            (HostFault::PowerOff, _) => {
                if let Some(network) = &mut self.isolated {
                    network.power_off(number);
                }
                self.set_power(number, PowerState::Off).kill_everything().await;
            }
            (HostFault::PowerOn, PowerState::Off) => {
                host.boot = GuestHost::boot(host.boot.name);
                if let Some(network) = &mut self.isolated {
                    network.power_on(number)?;
                }
                self.set_power(number, PowerState::On);
                self.start_agent(number).await?;
            }
            (_, PowerState::Off) => bail!("{} is powered off: expected power-on first", host.boot.name),
            (HostFault::Freeze, _) => self.set_power(number, PowerState::Frozen).suspend().await,
            (HostFault::Hang, _) => self.set_power(number, PowerState::Hung).suspend().await,
            (HostFault::Resume, _) => {
                self.set_power(number, PowerState::On).tell_applications(PowerState::On).await;
                self.network.set_paused(number, false);
            }
            (_, PowerState::Frozen | PowerState::Hung) => {
                let outage = host.outage().unwrap_or_default();
                bail!("{} {outage}: expected resume or power-off first", host.boot.name)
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

    async fn start_agent(&mut self, number: usize) -> anyhow::Result<()> {
        let others = self.hosts.iter().enumerate().filter(|(other, _)| *other != number);
        let join = others.filter_map(|(_, host)| host.args.bind.clone()).collect();
        let (boot, stack) = (self.hosts[number].boot, self.stack(number));
        let prepare_thread = move || {
            GuestHost::enter(Some(boot));
            if let Some(stack) = &stack {
                stack.enter().expect("this process has created the namespace");
            }
        };
        let host = &mut self.hosts[number];
        if host.outage().is_some() {
            host.kill_agent().await;
            host.args.join = join;
            let started = GuestAgent::start(&host.args, &self.network, number, prepare_thread).await;
            host.agent =
                Some(started.with_context(|| format!("cannot start the agent of {}", host.boot.name))?);
        }
        Ok(())
    }
}
