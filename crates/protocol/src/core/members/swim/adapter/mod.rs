//! What adapts the library foca: its [`identity`] and codec, its [`runtime`] and [`timers`], and the translation of its
//! messages to frames. [`stock`] runs foca without Shoal, for comparisons.

pub(super) mod identity;
pub(super) mod runtime;
pub(super) mod stock;
mod timeouts;
mod timers;
mod translate;

use super::INTERNAL_BYTES_MAX;
use crate::core::config::Config;
use crate::wire::frame::{Liveness, MemberUpdate};
use foca::{Foca, Member, NoCustomBroadcast, State};
use identity::{Adapter, FocaId};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use std::num::{NonZeroU8, NonZeroUsize};
use std::sync::mpsc::Sender;

pub(super) type FocaInstance = Foca<FocaId, Adapter, SmallRng, NoCustomBroadcast>;
pub(super) type FocaMember = Member<FocaId>;
pub(super) type FocaTimer = foca::Timer<FocaId>;

/// Foca hands each update that it would spread to `sender`.
pub(super) fn new_foca(id: FocaId, config: &Config, seed: u64, sender: Sender<FocaMember>) -> FocaInstance {
    let some = |n: usize| NonZeroUsize::new(n).expect("a checked configuration has no zero counts");
    let foca_config = foca::Config {
        probe_period: config.probe_interval,
        probe_rtt: config.probe_timeout,
        num_indirect_probes: some(config.indirect_probes),
        // Shoal spreads updates itself, so entries in foca's queue are empty (see `identity::Adapter`).
        // One transmission removes them.
        max_transmissions: NonZeroU8::MIN,
        suspect_to_down_after: config.suspicion_timeout(1),
        remove_down_after: Some(config.reap_after),
        max_packet_size: some(INTERNAL_BYTES_MAX),
        notify_down_members: true,
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: None,
    };
    let rng = SmallRng::seed_from_u64(seed);
    Foca::new(id, foca_config, rng, Adapter { updates: sender })
}

pub(super) fn to_foca(u: &MemberUpdate) -> FocaMember {
    let state = match u.state {
        Liveness::Alive => State::Alive,
        Liveness::Suspect => State::Suspect,
        Liveness::Down | Liveness::Left => State::Down,
    };
    Member::new(FocaId { key: u.key, epoch: u.epoch }, u.incarnation, state)
}

pub(super) const fn liveness(state: State) -> Liveness {
    match state {
        State::Alive => Liveness::Alive,
        State::Suspect => Liveness::Suspect,
        State::Down => Liveness::Down,
    }
}
