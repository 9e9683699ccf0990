//! Accusations: suspicions that name the member that raised them.
//!
//! An accusation starts a suspicion here, confirms an existing one, or is ignored. If accusers are named,
//! every suspicion travels as an accusation. The receiver can then tell a repetition from an independent
//! confirmation (Dadgar et al. 2018, "LHA Suspicion").

use super::Swim;
use crate::model::{Incarnation, Instant, NodeKey};
use crate::wire::frame::{Accusation, Charge, Epoch, Liveness, MemberUpdate};

impl Swim {
    /// Handles accusations that another member sent, its own or relayed ones.
    pub(crate) fn handle_charge(&mut self, charge: &Charge, now: Instant) {
        if !self.config.names_accusers() {
            return;
        }
        for a in charge.each() {
            self.handle_accusation(&a, now);
        }
    }

    fn handle_accusation(&mut self, a: &Accusation, now: Instant) {
        let known = |key| key == self.id.key || self.peers.get(key).is_some();
        if !self.is_plausible(a.epoch) || !known(a.subject) || !known(a.accuser) || a.subject == a.accuser {
            self.counters.accusations_refused += 1;
            return;
        }
        let as_update = MemberUpdate {
            key: a.subject,
            epoch: a.epoch,
            incarnation: a.incarnation,
            state: Liveness::Suspect,
            addr: self.addr,
        };
        if a.subject == self.id.key {
            self.handle_own(&as_update, now);
            return;
        }
        let Some(peer) = self.peers.get(a.subject) else { return };
        // An accusation carries no address, so it cannot introduce an epoch that is unknown here.
        if peer.epoch != a.epoch {
            return;
        }
        let addr = peer.addr;
        self.handle_update(&MemberUpdate { addr, ..as_update }, false, None, now);
        let begins = self.suspicions.get(a.subject).is_some_and(|s| s.is_unheard_of(a.incarnation));
        self.confirm(*a, now);
        if begins && self.config.sends_extra_probes() && self.is_witness(a.subject, a.accuser, a.incarnation)
        {
            self.begin_extra_probe(a.subject, false, now);
        }
        if begins {
            self.call_roll_among_suspects(now);
        }
    }

    /// Records and spreads an accusation by this node, after a probe that added `cost` to its health score.
    pub(super) fn accuse(
        &mut self,
        subject: NodeKey,
        epoch: Epoch,
        incarnation: Incarnation,
        refused: bool,
        cost: u32,
        now: Instant,
    ) {
        let accuser = self.id.key;
        self.confirm(Accusation { subject, epoch, incarnation, accuser, refused }, now);
        self.suspicions.note_failed_probe(subject, now);
        self.charge_health(subject, cost, now);
    }
}
