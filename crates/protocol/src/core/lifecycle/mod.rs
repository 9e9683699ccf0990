//! The lifecycle: how this node joins, keeps its name, moves, and ends.
//!
//! It is the only part that changes [`OwnNode`], and it steers the parts below it, which it borrows as [`LowerParts`].
//! This file has the node's record and its end. `admission` asks for admission and grants it, and `naming` begins new
//! epochs and settles contests for the name. `bootstrap` decides when this agent has its cluster's catalog.

mod admission;
mod bootstrap;
mod crowding;
mod drains;
mod healing;
mod join_schedule;
mod join_setting;
mod leave;
mod naming;
mod own_node;
mod program;
mod tenure;
#[cfg(test)]
mod tests;

pub(crate) use bootstrap::CatalogBootstrap;
pub use bootstrap::SearchInput;
pub use own_node::Identity;
pub(crate) use own_node::{OwnNode, Phase};

use crate::core::context::Cx;
use crate::core::deadline::{AgentTimer, earliest};
use crate::core::event::Event;
use crate::core::keys::Keys;
use crate::core::members::{MemberList, Peers};
use crate::core::registry::limits::validate_size;
use crate::core::replica::{OwnTable, Replica};
use crate::core::transport::PeerTransport;
use crate::model::{
    Entry, EntryKey, Extensions, Generation, Instant, LocalCommand, LocalError, NodeKey, NodeRecord,
};
use crate::wire::frame::{Record, Restarting};
use crate::wire::{Frame, record};
use bytes::Bytes;
use crowding::JoinCrowding;
use join_schedule::{ADMISSION_WAIT, JoinSchedule};
pub use join_setting::JoinSetting;
use leave::{LeaveAnnouncement, LeaveOutput};
use naming::Naming;
use program::{PrintedAddresses, ProgramSchedule};
use rand::seq::SliceRandom as _;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// How long an agent that ends for a restart waits for confirmations. They can get lost, or the members can be down.
const ANNOUNCE_MAX: Duration = Duration::from_millis(300);

/// What an agent that ends tells the members.
#[derive(Clone, Copy)]
enum Ending {
    Leave,
    Restart,
}

/// This node's membership, from its first join request to its last datagram.
pub(crate) struct Lifecycle {
    join: JoinSchedule,
    join_setting: JoinSetting,
    bootstrap: CatalogBootstrap,
    /// The run that saved the state with which this one began.
    saved_generation: Option<Generation>,
    /// `None` if the node has no join program.
    program: Option<ProgramSchedule>,
    printed: PrintedAddresses,
    crowding: JoinCrowding,
    naming: Naming,
    /// An end that waits for the first member, at most until this time.
    postponed: Option<(Ending, Instant)>,
    /// The announcement that this agent leaves or restarts.
    leave: Option<LeaveAnnouncement>,
}

/// The parts that the lifecycle steers.
pub(crate) struct LowerParts<'a> {
    pub(crate) transport: &'a mut PeerTransport,
    pub(crate) keys: &'a mut Keys,
    pub(crate) members: &'a mut MemberList,
    pub(crate) replica: &'a mut Replica,
}

impl LowerParts<'_> {
    const fn own_table(&mut self) -> OwnTable<'_> {
        self.replica.own_table(self.members)
    }

    /// Writes this node's record, and tells no other member.
    fn write_own_node(&mut self, has_left: bool, cx: &mut Cx) -> Record {
        let node = NodeRecord { left: has_left, ..own_record(self.keys, cx) };
        self.own_table().write(EntryKey::Node, Some(encode(node)), cx)
    }
}

/// Checks whether the node could have these tags.
pub(crate) fn check_tags(tags: &BTreeMap<String, String>, keys: &Keys, cx: &Cx) -> Result<(), LocalError> {
    if !cx.own.serves_host() {
        return Err(LocalError::Leaving);
    }
    validate_size(
        "node tags",
        &Entry::Node(NodeRecord { tags: tags.clone(), ..own_record(keys, cx) }),
        &cx.config,
    )
}

fn own_record(keys: &Keys, cx: &Cx) -> NodeRecord {
    let identity = cx.own.identity();
    let mut node = NodeRecord {
        name: identity.name.clone(),
        id: identity.id,
        addr: identity.addr,
        tags: identity.tags.clone(),
        agent_version: cx.config.agent_version().to_owned(),
        left: false,
        extensions: Extensions::new(),
    };
    node.set_on_agent_failure(cx.config.on_agent_failure());
    node.set_suspicion_min(cx.config.suspicion_min);
    node.set_join_program(cx.config.has_join_program().then(|| cx.own.join_program()));
    if cx.config.is_transient() {
        node.mark_transient();
    }
    if let Some(addr) = cx.own.metrics_addr() {
        node.set_metrics_addr(addr);
    }
    if cx.config.is_relay() {
        node.mark_relay();
    }
    if cx.config.marks_returns() {
        node.promise_return_marks();
    }
    keys.describe(&mut node);
    node
}

fn encode(node: NodeRecord) -> Bytes {
    Bytes::from(record::encode(&Entry::Node(node)))
}

impl Lifecycle {
    /// `seed` is that of the join requests.
    pub(crate) fn new(seed: u64, cx: &Cx) -> Self {
        // A generation is the wall clock at the start, unless that was set back.
        let schedule = || ProgramSchedule::new(!seed, cx.own.generation().0, cx.now);
        let (program, printed) =
            (cx.config.has_join_program().then(schedule), PrintedAddresses::new(seed ^ 1));
        Self {
            join: JoinSchedule::new(seed, cx.now),
            bootstrap: CatalogBootstrap::complete(),
            join_setting: JoinSetting::default(),
            saved_generation: None,
            program,
            printed,
            crowding: JoinCrowding::new(cx.now),
            naming: Naming::new(cx.own.generation()),
            postponed: None,
            leave: None,
        }
    }

    // ---- this node's record

    /// Writes the first entry of this node's table.
    pub(crate) fn start(&mut self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        lower.write_own_node(false, cx);
    }

    /// Spreads this node's record after a change of what it says, unless the agent ends.
    pub(crate) fn announce_record(&mut self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        if cx.own.serves_host() {
            let body = encode(own_record(lower.keys, cx));
            lower.own_table().tell(EntryKey::Node, Some(body), cx);
        }
    }

    pub(crate) fn set_tags(
        &mut self,
        tags: BTreeMap<String, String>,
        lower: &mut LowerParts<'_>,
        cx: &mut Cx,
    ) -> Result<(), LocalError> {
        check_tags(&tags, lower.keys, cx)?;
        if cx.own.identity().tags != tags {
            cx.own.set_tags(tags);
            self.announce_record(lower, cx);
        }
        Ok(())
    }

    pub(crate) fn set_metrics_addr(&mut self, addr: SocketAddr, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        let mut node = own_record(lower.keys, cx);
        node.set_metrics_addr(addr);
        if let Err(error) = validate_size("node tags", &Entry::Node(node), &cx.config) {
            tracing::warn!(target: "shoal::core::agent", %error, "cannot advertise the metrics address, so /targets omits this agent");
            return;
        }
        cx.own.set_metrics_addr(addr);
        self.announce_record(lower, cx);
    }

    pub(crate) fn set_agent_version(&mut self, version: &str, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        if cx.own.serves_host() && cx.config.agent_version() != version {
            cx.config = cx.config.clone().with_agent_version(version);
            self.announce_record(lower, cx);
        }
    }

    /// Continues at another address, in a new epoch.
    pub(crate) fn move_to(&mut self, addr: SocketAddr, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        if addr == cx.own.addr() {
            return;
        }
        cx.own.set_addr(addr);
        lower.members.set_own_addr(addr);
        if cx.own.is_displaced() {
            // The record is announced when the name is taken back.
            lower.write_own_node(false, cx);
        }
        if !cx.own.is_running() {
            return;
        }
        self.resume_joining(cx.now);
        lower.members.change_epoch(lower.members.epoch().next(), cx.now);
        lower.write_own_node(false, cx);
        lower.own_table().announce(cx);
        cx.out.emit(Event::MemberChanged(cx.own.key()));
        self.ask_contacts(lower, cx);
    }

    /// After a switch of keys, the registrations still come from the saved state.
    pub(crate) const fn carry_over(&mut self, old: &Self) {
        self.saved_generation = old.saved_generation;
        self.join_setting.fingerprint = old.join_setting.fingerprint;
    }

    /// The command that repeats this record of an earlier run, if it is a [drain](drains) that the saved state has missed.
    pub(crate) fn missed_drain(&self, record: &Record, cx: &Cx) -> Option<LocalCommand> {
        let is_missed =
            self.saved_generation? < record.head.generation && record.head.generation < cx.own.generation();
        if is_missed && !self.is_joined() { drains::command_of(record) } else { None }
    }

    // ---- the end

    pub(crate) fn leave(&mut self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        self.end(Ending::Leave, lower, cx);
    }

    pub(crate) fn announce_restart(&mut self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        self.end(Ending::Restart, lower, cx);
    }

    pub(crate) const fn waits_to_leave(&self) -> bool {
        matches!(self.postponed, Some((Ending::Leave, _)))
    }

    pub(crate) fn set_join_setting(&mut self, setting: JoinSetting) {
        self.join_setting = setting;
    }

    pub(crate) fn proven_join(&self) -> Option<u64> {
        self.join_setting.is_proven.then_some(self.join_setting.fingerprint)
    }

    /// An agent in the middle of its join has nobody to tell yet, but members count on it: they have admitted it, or know
    /// its last run. It goes on until it knows one of them, because they would mistake its silence for a failure.
    fn end(&mut self, ending: Ending, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        if self.postponed.is_some() {
            return;
        }
        if cx.own.is_running()
            && lower.members.peers().live().is_empty()
            && self.join.expects_admission(cx.now)
        {
            self.postponed = Some((ending, cx.now + ADMISSION_WAIT));
            self.join.only_to_leave();
        } else {
            self.end_now(ending, lower, cx);
        }
    }

    fn end_now(&mut self, ending: Ending, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        match ending {
            _ if !cx.own.serves_host() => {}
            // To other members this name belongs to another node, which stays.
            _ if cx.own.is_displaced() => end_silently(cx),
            Ending::Leave => {
                lower.own_table().clear(cx);
                let record = lower.write_own_node(true, cx);
                cx.own.set_phase(Phase::Leaving);
                cx.out.emit(Event::MemberChanged(cx.own.key()));
                self.announce_end(Frame::Leave(record), cx.config.leave_timeout, lower.members.peers(), cx);
            }
            Ending::Restart if cx.config.restart_grace.is_zero() => end_silently(cx),
            Ending::Restart => {
                cx.own.set_phase(Phase::Restarting);
                let grace_ms = u32::try_from(cx.config.restart_grace.as_millis()).unwrap_or(u32::MAX);
                let notice = Restarting { key: cx.own.key(), epoch: lower.members.epoch(), grace_ms };
                self.announce_end(Frame::Restarting(notice), ANNOUNCE_MAX, lower.members.peers(), cx);
            }
        }
    }

    /// A member confirms the end of this node in `generation`.
    pub(crate) fn handle_leave_ack(
        &mut self,
        by: NodeKey,
        generation: Generation,
        peers: &Peers,
        cx: &mut Cx,
    ) {
        if let Some(leave) = self.leave.as_mut().filter(|_| generation == cx.own.generation()) {
            leave.handle_ack(by);
            self.run_leave(peers, cx);
        }
    }

    /// No process listens at `addr`, so no confirmation will come from there.
    pub(crate) fn handle_closed_port(&mut self, addr: SocketAddr, peers: &Peers, cx: &mut Cx) {
        if let (Phase::Leaving, Some(leave), Some(key)) =
            (cx.own.phase(), &mut self.leave, peers.live_at(addr))
        {
            leave.handle_closed_port(key);
            self.run_leave(peers, cx);
        }
    }

    /// Sends `message` to random members until enough have confirmed it, or `timeout` is over.
    fn announce_end(&mut self, message: Frame, timeout: Duration, peers: &Peers, cx: &mut Cx) {
        let mut targets = peers.live().to_vec();
        targets.shuffle(&mut cx.rng);
        self.leave = Some(LeaveAnnouncement::new(message, targets, &cx.config, timeout, cx.now));
        self.run_leave(peers, cx);
    }

    fn run_leave(&mut self, peers: &Peers, cx: &mut Cx) {
        match self.leave.as_mut().map(|leave| leave.poll(peers, has_unsent_news(cx), cx.now)) {
            Some(LeaveOutput::Send(message, addrs)) => {
                addrs.into_iter().for_each(|to| cx.out.send(to, std::slice::from_ref(&message)));
            }
            Some(LeaveOutput::Done { acknowledged_by }) => cx.out.emit(Event::Left { acknowledged_by }),
            None => {}
        }
    }

    // ---- time

    pub(crate) fn poll_timeout(&self, cx: &Cx) -> Option<(Instant, AgentTimer)> {
        earliest(&[
            cx.own.is_running().then(|| self.join.next_deadline()).flatten(),
            self.program
                .as_ref()
                .filter(|_| cx.own.is_running())
                .map(|it| (it.next_deadline(), AgentTimer::JoinProgram)),
            self.printed.next_deadline().filter(|_| cx.own.is_running()).map(|at| (at, AgentTimer::Join)),
            self.bootstrap
                .next_deadline()
                .filter(|_| cx.own.serves_host())
                .map(|at| (at, AgentTimer::Bootstrap)),
            self.naming.next_deadline().filter(|_| cx.own.serves_host()),
            self.postponed.map(|(_, at)| (at, AgentTimer::Leave)),
            self.leave
                .as_ref()
                .and_then(|leave| leave.next_deadline(has_unsent_news(cx), cx.now))
                .map(|at| (at, AgentTimer::Leave)),
        ])
    }

    pub(crate) fn handle_timeout(&mut self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        if let Some((ending, _)) = self.postponed.take_if(|(_, at)| *at <= cx.now) {
            self.end_now(ending, lower, cx);
        }
        if cx.own.is_running() {
            self.run_joining(lower, cx);
        }
        self.run_displaced(lower, cx);
        self.run_leave(lower.members.peers(), cx);
    }
}

/// Whether something would be lost if the agent ended now. The records of a node that leaves no longer count.
fn has_unsent_news(cx: &Cx) -> bool {
    cx.dissemination.has_unsent_events()
        || (cx.own.phase() == Phase::Restarting && cx.dissemination.has_unsent_records())
}

/// Ends without a message to other members.
fn end_silently(cx: &mut Cx) {
    cx.own.set_phase(Phase::Stopped);
    cx.out.emit(Event::Left { acknowledged_by: 0 });
}
