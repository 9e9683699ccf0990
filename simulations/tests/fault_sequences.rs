//! Enumerates what can happen while one of four agents is down: every sequence of three faults, each after a short or a long gap.
//!
//! Afterwards everything heals except that agent, and every reader must return exactly the instances that serve. The judge excuses
//! much under faults, so it is not used here. The only exemption is a host that nobody has reached. No sequence reuses an address.

use crate::{each_seed, ms, secs};
use shoal_protocol::core::Config;
use shoal_protocol::model::{InstanceId, LocalCommand};
use shoal_simulator::scenario::{cluster, service};
use shoal_simulator::{Conditions, Contact, HostId, NodeSpec, World};
use std::net::SocketAddr;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SequenceFault {
    StopServer,
    FreezeServer,
    CutOffHost,
    /// The host and one reader lose the other two.
    Partition,
    CutOffReader,
    PauseReader,
    RestartReader,
    ReplaceReader,
    PowerOffHost,
    Heal,
}

use SequenceFault::*;

const FAULTS: [SequenceFault; 10] = [
    StopServer,
    FreezeServer,
    CutOffHost,
    Partition,
    CutOffReader,
    PauseReader,
    RestartReader,
    ReplaceReader,
    PowerOffHost,
    Heal,
];
/// One gap lies within a port check, and the other outlasts a period.
const GAPS: [Duration; 2] = [ms(700), secs(14)];
const STEPS: u64 = (FAULTS.len() * GAPS.len()) as u64;
const SEQUENCES: u64 = STEPS.pow(3);
/// Coprime to their number, so that a part of the sweep is a fair sample.
const STRIDE: u64 = 3_037;
const PORT: u16 = 8080;

struct FourHosts {
    world: World,
    owner: HostId,
    readers: Vec<HostId>,
}

impl FourHosts {
    /// Each host has an instance of `web`. The owner also has a drained instance of `old` at the same port.
    fn new(seed: u64) -> Self {
        let conditions = Conditions { unreachable_reports: seed.is_multiple_of(3), ..Conditions::default() };
        let mut world = World::new("fault_sequences", seed, conditions);
        let mut readers = Vec::new();
        for (number, mut spec) in cluster(4, &Config::default()).into_iter().enumerate() {
            spec.join =
                (0..4).filter(|other| *other != number).map(|other| Contact::Host(HostId(other))).collect();
            spec.services = vec![service("web", "web")];
            spec.services.extend((number == 3).then(|| service("old", "old")));
            readers.push(world.add_host(spec));
        }
        world.settle(&readers);
        let owner = readers.pop().expect("there are four hosts");
        let id = InstanceId::new("old").expect("valid");
        let drain = LocalCommand::ServiceMaintenance { id, enable: true, reason: String::new() };
        world.command(owner, &drain).expect("the agent runs");
        world.run_for(secs(8));
        Self { world, owner, readers }
    }

    /// Each step hits another reader, so that three can hit them all.
    fn apply(&mut self, fault: SequenceFault, step: usize) {
        let (world, owner, reader) = (&mut self.world, self.owner, self.readers[step]);
        match fault {
            StopServer => world.end_program_at(owner, PORT),
            FreezeServer => world.freeze_program_at(owner, PORT, true),
            CutOffHost => drop(world.partition(&[&[owner]])),
            Partition => drop(world.partition(&[&[owner, reader]])),
            CutOffReader => drop(world.partition(&[&[reader]])),
            PauseReader => world.pause(reader),
            RestartReader => {
                world.crash(reader);
                world.start(reader);
            }
            ReplaceReader => {
                world.power_off(reader);
                let join = self.readers.iter().copied().map(Contact::Host).collect();
                let services = vec![service("web", "web")];
                self.readers[step] =
                    world.add_host(NodeSpec { join, services, ..NodeSpec::named(&format!("new{step}")) });
                world.start(self.readers[step]);
            }
            PowerOffHost => world.power_off(owner),
            Heal => {
                world.heal();
                world.start_program_at(owner, PORT);
                world.freeze_program_at(owner, PORT, false);
                self.readers.iter().for_each(|reader| world.resume(*reader));
            }
        }
    }

    fn web_of(&self, host: HostId) -> SocketAddr {
        SocketAddr::new(self.world.addr(host).ip(), PORT)
    }
}

#[test]
fn readers_return_exactly_what_serves_after_any_three_faults() {
    each_seed(SEQUENCES, |seed| {
        let sequence = [1, STEPS, STEPS * STEPS].map(|unit| {
            let step = (seed * STRIDE / unit % STEPS) as usize;
            (GAPS[step / FAULTS.len()], FAULTS[step % FAULTS.len()])
        });
        let mut hosts = FourHosts::new(seed);
        hosts.world.crash(hosts.owner);
        let owner = hosts.world.name_of(hosts.owner).key();
        let mut is_reached = sequence[0].0 == GAPS[1];
        for (step, (gap, fault)) in sequence.into_iter().enumerate() {
            hosts.world.run_for(gap);
            hosts.apply(fault, step);
        }
        hosts.world.run_for(GAPS[1]);
        let mut agents = hosts.readers.iter().filter_map(|reader| hosts.world.agent(*reader));
        is_reached |= agents.any(|agent| agent.is_reached(owner));

        hosts.apply(Heal, 0);
        hosts.world.run_for(secs(30));

        let has_power = sequence.iter().all(|(_, fault)| *fault != PowerOffHost);
        for reader in &hosts.readers {
            let mut returned = hosts.world.usable(*reader).expect("the reader runs");
            let mut web = returned.remove("web").unwrap_or_default();
            let mut expected: Vec<_> = hosts.readers.iter().map(|host| hosts.web_of(*host)).collect();
            if has_power && (is_reached || web.contains(&hosts.web_of(hosts.owner))) {
                expected.push(hosts.web_of(hosts.owner));
            }
            web.sort_unstable();
            expected.sort_unstable();
            assert_eq!(
                (web, returned.len()),
                (expected, 0),
                "{reader:?} after {sequence:?}\nreplay: {}",
                hosts.world.replay()
            );
        }
    });
}
