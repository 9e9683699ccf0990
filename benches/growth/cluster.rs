//! Simulated clusters, idle and during changes.

use nix::time::{ClockId, clock_gettime};
use shoal::sim::scenario::{cluster, service_without_check};
use shoal::sim::{Conditions, HostId, NodeSpec, World};
use shoal_protocol::core::Config;
use shoal_protocol::model::{KeyMaterial, LocalCommand};
use std::time::Duration;

/// Virtual time until the first probes of a settled cluster are over.
const WARM: Duration = Duration::from_secs(5);
const IDLE: Duration = Duration::from_secs(30);
const CHANGES: usize = 10;
/// Virtual time until no agent sends a change any more.
const SPREADS: Duration = Duration::from_secs(3);

/// What one agent takes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) members: usize,
    /// Per second while idle.
    pub(crate) idle: Taken,
    /// Per change.
    pub(crate) change: Taken,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Taken {
    pub(crate) datagrams: f64,
    pub(crate) bytes: f64,
    pub(crate) cpu_us: f64,
}

impl Taken {
    fn per(self, share: f64) -> Self {
        Self { datagrams: self.datagrams / share, bytes: self.bytes / share, cpu_us: self.cpu_us / share }
    }

    /// Subtracts what an idle agent takes in this many seconds.
    fn over(self, idle: Self, seconds: f64) -> Self {
        Self {
            datagrams: self.datagrams - idle.datagrams * seconds,
            bytes: self.bytes - idle.bytes * seconds,
            cpu_us: self.cpu_us - idle.cpu_us * seconds,
        }
    }
}

impl Cost {
    pub(crate) fn row(&self) -> String {
        let Self { members, idle, change } = self;
        format!(
            "| {members} | {:.2} | {:.0} | {:.0} | {:.2} | {:.0} | {:.1} |",
            idle.datagrams, idle.bytes, idle.cpu_us, change.datagrams, change.bytes, change.cpu_us
        )
    }
}

/// CPU time of this thread, in microseconds.
fn cpu_us() -> f64 {
    let time = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("Linux has this clock");
    Duration::from(time).as_secs_f64() * 1e6
}

/// What all agents together took so far.
fn so_far(world: &World, hosts: &[HostId]) -> Taken {
    let mut taken = Taken { datagrams: 0.0, bytes: 0.0, cpu_us: cpu_us() };
    for host in hosts {
        let traffic = world.traffic(*host);
        taken.datagrams += traffic.datagrams_sent as f64;
        taken.bytes += traffic.bytes_sent as f64;
    }
    taken
}

/// What all agents together take for `input`, and during `time` after it.
fn watch(world: &mut World, hosts: &[HostId], time: Duration, input: impl FnOnce(&mut World)) -> Taken {
    let before = so_far(world, hosts);
    input(world);
    world.run_for(time);
    so_far(world, hosts).over(before, 1.0)
}

pub(crate) fn measure(members: usize) -> Cost {
    let mut world = World::new("growth", 1, Conditions::default());
    let key = KeyMaterial::from_bytes([7; 32]);
    let sealed = |spec: NodeSpec| NodeSpec {
        services: vec![service_without_check("s0", "s0")],
        keys: vec![key.clone()],
        ..spec
    };
    let hosts: Vec<HostId> =
        cluster(members, &Config::default()).into_iter().map(|spec| world.add_host(sealed(spec))).collect();
    world.settle(&hosts);
    world.run_for(WARM);
    let each = members as f64;
    let idle = watch(&mut world, &hosts, IDLE, |_| {}).per(each * IDLE.as_secs_f64());
    let mut change = Taken { datagrams: 0.0, bytes: 0.0, cpu_us: 0.0 };
    for n in 0..CHANGES {
        let id = format!("new-{n}");
        let definition = Box::new(service_without_check(&id, "growth"));
        let register = LocalCommand::RegisterService { definition, replace_existing_checks: false };
        let input = |world: &mut World| {
            world.command(hosts[n * 7 % members], &register).expect("the registration is good");
        };
        let took = watch(&mut world, &hosts, SPREADS, input).per(each).over(idle, SPREADS.as_secs_f64());
        change.datagrams += took.datagrams;
        change.bytes += took.bytes;
        change.cpu_us += took.cpu_us;
    }
    world.converged().expect("all agents know all members");
    Cost { members, idle, change: change.per(CHANGES as f64) }
}
