//! Starts membership with members that are already known.
//!
//! An agent needs this when it has only followed the cluster for a time and takes part again. Simulations use
//! it to begin with a settled cluster.

use super::adapter::identity::FocaId;
use super::{FocaMember, Peers, Swim, SwimOutput, to_foca};
use crate::model::Instant;
use crate::wire::frame::{Epoch, Liveness, MemberUpdate};
use rand::RngExt as _;
use rand::rngs::SmallRng;

/// Maximum number of members that foca gets at the start. In a larger cluster they are a random sample,
/// because foca compares each one with all before it. Foca learns of the others when they send a message or
/// change. Every member is still probed once per interval on average.
const ADOPTED_MAX: usize = 1_024;

impl Swim {
    /// Accepts other members' updates about who is alive, and sends no probes, until [`Self::resume`].
    pub(crate) fn follow(&mut self, now: Instant) {
        self.following = true;
        // Suspects do not refute to an agent that only follows, so show them as alive. Members report those
        // that have failed.
        let known = self.peers.iter().filter_map(|(key, _)| self.peers.as_update(key));
        let suspects: Vec<MemberUpdate> = known.filter(|u| u.state == Liveness::Suspect).collect();
        for u in suspects {
            self.accepted(MemberUpdate { state: Liveness::Alive, ..u }, now);
        }
    }

    /// Whether an update contradicts what this agent found out while it still probed. While it only follows
    /// the cluster, the update wins.
    pub(super) fn is_overruled(&self, u: &MemberUpdate) -> bool {
        let differs = |p: &super::Peer| {
            p.epoch == u.epoch
                && p.incarnation <= u.incarnation
                && p.state != u.state
                && p.state != Liveness::Left
                // That member's verdict is only later than this one.
                && (p.state, u.state) != (Liveness::Down, Liveness::Suspect)
        };
        self.following && self.peers.get(u.key).is_some_and(differs)
    }

    /// Takes part again, in the given epoch, with the members that are known by now.
    pub(crate) fn resume(&mut self, epoch: Epoch, rng: &mut SmallRng, now: Instant) {
        let fresh = Self::new(self.id.key, epoch, self.addr, self.config.clone(), rng.random(), now);
        let peers = std::mem::take(&mut self.peers);
        *self = Self { counters: self.counters, ..fresh };
        self.adopt(&peers, rng, now);
        let others: Vec<MemberUpdate> = peers.iter().filter_map(|(key, _)| peers.as_update(key)).collect();
        for u in others {
            match u.state {
                // This agent's own probes will show whether the member answers.
                Liveness::Suspect => self.accepted(MemberUpdate { state: Liveness::Alive, ..u }, now),
                // Foca removes them after the retention time.
                Liveness::Down | Liveness::Left => {
                    let member = to_foca(&u);
                    self.with_foca(now, |foca, runtime| {
                        foca.apply_many(std::iter::once(member), false, runtime)
                    })
                    .ok();
                }
                Liveness::Alive => {}
            }
        }
        self.output.push_back(SwimOutput::News(self.own_update()));
    }

    /// Takes over the members of a settled cluster, without this node. It starts at a random
    /// moment of its cycle of probes, so that the agents of a cluster do not probe in step.
    pub(crate) fn adopt(&mut self, all: &Peers, rng: &mut SmallRng, now: Instant) {
        self.settle_in();
        self.peers = all.clone();
        self.peers.remove(self.id.key);
        let live = self.peers.live();
        let known = rand::seq::index::sample(rng, live.len(), live.len().min(ADOPTED_MAX));
        let members = known.into_iter().filter_map(|at| {
            let key = *live.get(at)?;
            self.peers.get(key).map(|p| FocaMember::alive(FocaId { key, epoch: p.epoch }))
        });
        self.runtime.now = now;
        let _ = self.foca.apply_many(members, false, &mut self.runtime);
        self.runtime.sends.clear();
        while self.updates.try_recv().is_ok() {}
        self.begin_within_cycle(rng.random(), now);
    }
}
