//! A displaced agent: it was a member under its name, and lost the name to another live node.
//!
//! It continues to serve its host. It accepts and keeps registrations, runs checks, and answers reads from a
//! table that it compares with a member's every two seconds. It takes no part in the cluster: it answers no
//! probes and spreads nothing about its own name. It asks the holder of the name whether it is alive, and
//! takes the name back when the holder has left or failed.

use super::Agent;
use crate::core::event::Event;
use crate::core::lifecycle::Phase;
use crate::model::Instant;
use crate::wire::frame::{Epoch, RowMember};
use rand::RngExt as _;
use std::net::SocketAddr;
use std::time::Duration;

/// Time between two comparisons with a member, and between two requests to the holder.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);
/// Requests to a holder that members report as left or failed, before this node takes the name back.
const LAST_ASKS: u32 = 3;
/// Time between these requests.
const LAST_ASK_WAIT: Duration = Duration::from_millis(400);
/// Members that are asked to admit this node again.
const CONTACTS: usize = 3;

/// The node that holds this node's name.
#[derive(Debug, Clone, Copy)]
pub(super) struct NameHolder {
    pub(super) addr: SocketAddr,
    /// Its latest known epoch.
    epoch: Epoch,
    /// When the holder or a member last reported that it is alive.
    seen_at: Instant,
    /// Set when members report that the holder has left or failed: the number of requests sent to it since.
    gone: Option<u32>,
    /// When to send the next request.
    due: Instant,
    /// The member that tables were last compared with. The next one is another, because it may have failed.
    compared: Option<SocketAddr>,
}

impl NameHolder {
    pub(super) const fn due(&self) -> Instant {
        self.due
    }
}

impl Agent {
    /// The address of the node that holds this node's name, if there is one. Until that node has left or
    /// failed, this agent serves only its own host. [`Event::MemberChanged`] for this node reports when this
    /// begins and ends.
    pub fn name_holder(&self) -> Option<SocketAddr> {
        self.naming.holder.map(|holder| holder.addr)
    }

    pub(super) fn displace(&mut self, addr: SocketAddr, epoch: Epoch, now: Instant) {
        self.cx.own.set_phase(Phase::Displaced);
        self.naming.holder =
            Some(NameHolder { addr, epoch, seen_at: now, gone: None, due: now, compared: None });
        self.members.withdraw(now);
        self.cx.out.rumours.forget_all();
        self.cx.out.rumours.mute(Some(self.cx.own.key()));
        self.cx.out.emit(Event::MemberChanged(self.cx.own.key()));
    }

    /// The holder of the name is alive, as reported by itself or by a member.
    pub(super) fn note_holder(&mut self, addr: SocketAddr, epoch: Epoch, now: Instant) {
        let Some(holder) = &mut self.naming.holder else { return };
        let moved = holder.addr != addr;
        holder.addr = addr;
        holder.epoch = holder.epoch.max(epoch);
        holder.seen_at = now;
        holder.gone = None;
        if moved {
            self.cx.out.emit(Event::MemberChanged(self.cx.own.key()));
        }
    }

    /// Handles what a member knows about the holder of this node's name. Returns `false` if this node holds
    /// the name itself.
    pub(super) fn handle_holder_row(&mut self, member: Option<RowMember>, now: Instant) -> bool {
        let Some(holder) = self.naming.holder else { return false };
        match member {
            Some(m) if m.state.is_live() && m.addr != self.cx.own.addr() => {
                if holder.gone.is_none() || m.epoch > holder.epoch {
                    self.note_holder(m.addr, m.epoch, now);
                }
            }
            Some(m) if !m.state.is_live() && m.epoch >= holder.epoch && holder.gone.is_none() => {
                self.naming.holder = Some(NameHolder { epoch: m.epoch, gone: Some(0), due: now, ..holder });
            }
            Some(_) | None => {}
        }
        true
    }

    /// Asks the holder whether it is alive, and compares tables with a member.
    pub(super) fn run_displaced(&mut self, now: Instant) {
        let Some(holder) = self.naming.holder.filter(|holder| holder.due <= now) else { return };
        let silent = now.since(holder.seen_at) >= self.cx.config.isolation_timeout(self.live_count());
        if silent || holder.gone.is_some_and(|asks| asks >= LAST_ASKS) {
            return self.take_name_back(holder.epoch, now);
        }
        let wait = match holder.gone {
            Some(_) => LAST_ASK_WAIT,
            None => FOLLOW_INTERVAL.mul_f64(self.cx.rng.random_range(0.8..1.2)),
        };
        let gone = holder.gone.map(|asks| asks + 1);
        let mut compared = holder.compared;
        if gone.is_none() {
            let contacts = self.contacts(2);
            compared = contacts.iter().copied().find(|peer| holder.compared != Some(*peer)).or(compared);
            if let Some(peer) = compared {
                self.replica.compare_with(peer);
            }
        }
        self.naming.holder = Some(NameHolder { gone, due: now + wait, compared, ..holder });
        self.send_name_claim(holder.addr, now);
    }

    /// Takes the name back: it is free, or this node has the better claim.
    pub(super) fn take_name_back(&mut self, epoch: Epoch, now: Instant) {
        let Some(holder) = self.naming.holder.take() else { return };
        tracing::info!(
            target: "shoal::core::agent",
            name = %self.cx.own.identity().name, holder = %holder.addr, "the node that had this name is gone"
        );
        self.cx.own.set_phase(Phase::Running);
        self.cx.sender = None;
        self.naming.settle();
        self.join.resume(now);
        self.cx.out.rumours.mute(None);
        let epoch = self.begin_generation_after(epoch.max(holder.epoch));
        self.members.resume(epoch, &mut self.cx);
        self.cx.out.emit(Event::MemberChanged(self.cx.own.key()));
        self.replica.own_table(&self.members).announce(&mut self.cx);
        for contact in self.contacts(CONTACTS) {
            self.send_join_request(contact);
        }
    }

    /// Random addresses of live members or, if there are none, from the address book.
    pub(super) fn contacts(&mut self, count: usize) -> Vec<SocketAddr> {
        let live = self.members.random_addrs(count, &mut self.cx.rng);
        if live.is_empty() {
            let known = self.address_book();
            return self.pick(&known, count);
        }
        live
    }

    fn pick(&mut self, known: &[SocketAddr], count: usize) -> Vec<SocketAddr> {
        let picks = rand::seq::index::sample(&mut self.cx.rng, known.len(), count.min(known.len()));
        picks.into_iter().filter_map(|at| known.get(at).copied()).collect()
    }
}
