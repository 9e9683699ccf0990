//! Hands join requests on when many nodes join through this agent at once.
//!
//! Each node that it admits pulls all tables from it, at the one rate that answers may use. So it admits a few, and refers the
//! others to members, which do the same. The cluster grows by a large factor with each round of requests.

use crate::core::bucket::{Bucket, Rate};
use crate::core::members::Peers;
use crate::model::Instant;
use crate::wire::frame::Liveness;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::net::SocketAddr;
use std::time::Duration;

const ADMISSIONS: Rate = Rate { at_once: 32.0, per_s: 16.0 };
/// Further requests get no answer, and are repeated.
const REFERRALS: Rate = Rate { at_once: 500.0, per_s: 1_000.0 };
/// A member that has joined less than this ago may not know the cluster yet. Nodes that joined through it would take a part of
/// the cluster for all of it.
const SETTLED_AFTER: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct JoinCrowding {
    admissions: Bucket,
    referrals: Bucket,
}

impl JoinCrowding {
    pub(super) const fn new(now: Instant) -> Self {
        Self { admissions: Bucket::new(ADMISSIONS, now), referrals: Bucket::new(REFERRALS, now) }
    }

    pub(super) fn is_crowded(&mut self, now: Instant) -> bool {
        self.admissions.refill(ADMISSIONS, now) < 1.0
    }

    pub(super) fn note_admission(&mut self, now: Instant) {
        self.admissions.take(ADMISSIONS, now);
    }

    /// The address of a member for the node at `joiner` to ask instead.
    pub(super) fn refer(
        &mut self,
        joiner: SocketAddr,
        peers: &Peers,
        rng: &mut SmallRng,
        now: Instant,
    ) -> Option<SocketAddr> {
        let live = peers.live();
        let (before, from) = live.split_at(rng.random_range(0..=live.len()));
        let mut members = from.iter().chain(before).filter_map(|key| peers.get(*key));
        let member = members.find(|it| {
            it.state == Liveness::Alive && it.in_state_for(now) >= SETTLED_AFTER && it.addr != joiner
        })?;
        self.referrals.take(REFERRALS, now).then_some(member.addr)
    }
}
