//! Decides when changes of this host's registrations are written to disk and answered.
//!
//! A registration is answered when it is durable. The change is tried on a copy of the state, the copy is
//! written, and only then is the change applied to the agent. If the write fails, its changes are rejected
//! and the agent's state stays as it was. Changes that arrive during a write share the next one. Heartbeats
//! do not wait: they are applied at once and written later.
//!
//! A change that takes an instance out of use is also applied if the disk fails or hangs, and its caller is told that
//! it is not saved. A host with a broken disk is just the one that operators have to drain. The same holds for a
//! holder's claim on a known instance, so that its server can restart; see `DiskNeed` in [`crate::node::persist::pending`].

use crate::core::{Agent, Keyring};
use crate::model::{Instant, KeyId, KeyMaterial, LocalState, ServiceRecord, is_loopback};
use crate::node::clock::Clock;
use crate::node::persist::former::FormerName;
use crate::node::persist::pending::{DeferredReply, DiskNeed, PendingCommand, answer_later};
use crate::node::persist::{Content, StateWriter, WriteBackoff, WriteRequest};
use crate::node::request::{Reply, RequestError};
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum number of changes in one write.
const BATCH_MAX: usize = 512;
/// Maximum number of changes that wait for the disk. At this limit the loop accepts no more requests, and
/// callers wait.
const WAITING_MAX: usize = 4_096;
/// Maximum delay until a changed status is written.
const LAZY: Duration = Duration::from_secs(1);
/// Maximum delay until a heartbeat is written. The saved expiry of a TTL is too early by at most this time.
const REFRESH: Duration = Duration::from_secs(10);
/// How old a tried state can be when it is applied. TTLs started when it was tried.
const TRIED_MAX: Duration = Duration::from_millis(50);
/// Pause after a failed write.
const RETRY: Duration = Duration::from_secs(1);
/// After this time a write counts as hanging, and withdrawals no longer wait for it.
const HANGS_AFTER: Duration = Duration::from_secs(2);
/// After this time no change waits for it. A busy disk can take seconds.
const WRITE_MAX: Duration = Duration::from_secs(10);

/// How far the saved limit is ahead of the indexes. That is ten seconds of the clock from which they start.
pub(in crate::node) const INDEXES_AHEAD: u64 = 100_000 * crate::view::INDEX_STEP;

/// The result of all changes of a write, tried on a copy of the agent's state.
#[derive(Debug)]
pub(in crate::node) struct Tried {
    before: LocalState,
    after: LocalState,
    at: Instant,
}

impl Tried {
    /// Applies all changes at once. Returns false, and changes nothing, if the agent's state has changed since they
    /// were tried, or if that was too long ago.
    pub(in crate::node) fn apply(self, agent: &mut Agent, now: Instant) -> bool {
        now.since(self.at) <= TRIED_MAX && agent.apply_checked(&self.before, self.after, now)
    }
}

/// The changes that wait for the disk.
#[derive(Debug)]
pub(in crate::node) struct CommitQueue {
    /// `None` if the agent keeps its state in memory only.
    writer: Option<StateWriter>,
    waiting: VecDeque<PendingCommand>,
    in_flight: Vec<PendingCommand>,
    /// The result of the changes in flight.
    tried: Option<Box<Tried>>,
    /// Callers that wait until changes which are already applied are written: by the next write, and by the
    /// current one.
    promises: Vec<Reply<()>>,
    promised: Vec<Reply<()>>,
    /// When the state must be written next, apart from waiting changes.
    write_at: Option<Instant>,
    /// No write starts before this time after a failed one.
    not_before: Instant,
    failing: bool,
    /// For writes that saved everything except the file `reserve`.
    reserve_backoff: WriteBackoff,
    /// Whether the current write was reported as hanging.
    is_hanging: bool,
    /// The addresses that are saved, in the address book or as members, and those in the current write.
    book: BTreeSet<SocketAddr>,
    book_in_flight: BTreeSet<SocketAddr>,
    former_names: Vec<FormerName>,
    /// The first index of the next run, unless its clock gives a higher one.
    index_limit: u64,
}

/// The result of a write.
#[derive(Debug)]
pub(in crate::node) enum CommitResult {
    /// Apply these changes, together or one by one, then answer them.
    Durable(Vec<PendingCommand>, Option<Box<Tried>>),
    /// Reject these changes, except withdrawals.
    Failed(Vec<PendingCommand>, String),
}

impl CommitQueue {
    /// `book` and `former_names` must be on disk already, or the caller must schedule a write.
    pub(in crate::node) fn new(
        writer: Option<StateWriter>,
        book: &[SocketAddr],
        former_names: Vec<FormerName>,
    ) -> Self {
        Self {
            writer,
            waiting: VecDeque::new(),
            in_flight: Vec::new(),
            tried: None,
            promises: Vec::new(),
            promised: Vec::new(),
            write_at: None,
            not_before: Instant::START,
            failing: false,
            reserve_backoff: WriteBackoff::default(),
            is_hanging: false,
            book: book.iter().copied().collect(),
            book_in_flight: BTreeSet::new(),
            former_names,
            index_limit: 0,
        }
    }

    /// Returns the keys of `ring` that would be missing after a restart, because the last write failed: they are
    /// neither on disk nor in the key file. `file` contains the keys of the key file. A key that arrived during a
    /// successful write is in the next one.
    pub(in crate::node) fn keys_at_risk(&self, ring: Option<&Keyring>, file: &[KeyMaterial]) -> Vec<KeyId> {
        let (Some(durable), Some(ring), true) = (self.durable_keys(file), ring, self.failing) else {
            return Vec::new();
        };
        ring.ids().into_iter().filter(|id| !durable.contains(id)).collect()
    }

    /// The keys that are on disk or in the key file. `None` without a data directory.
    pub(in crate::node) fn durable_keys(&self, file: &[KeyMaterial]) -> Option<Vec<KeyId>> {
        let mut ids = self.writer.as_ref()?.keyring().map(Keyring::ids).unwrap_or_default();
        ids.extend(file.iter().map(KeyMaterial::id));
        Some(ids)
    }

    /// Whether another change can be accepted.
    pub(in crate::node) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    /// Accepts a change. A change that does not wait for the disk is returned, to be applied and answered at
    /// once.
    #[must_use]
    pub(in crate::node) fn take(&mut self, change: PendingCommand, now: Instant) -> Option<PendingCommand> {
        if self.writer.is_none() {
            return Some(change);
        }
        match change.disk_need() {
            DiskNeed::Never => return Some(change),
            DiskNeed::Later => {
                self.write_by(now + REFRESH);
                return Some(change);
            }
            DiskNeed::IfPossible | DiskNeed::Always => {}
        }
        self.waiting.push_back(change);
        None
    }

    /// Schedules a write after a change of the agent itself. At most a second of such changes can be lost.
    pub(in crate::node) fn changed(&mut self, now: Instant) {
        self.write_by(now + LAZY);
    }

    /// Schedules a write of the address book and the members. They change in bursts, so this can wait, but not long if a `live`
    /// member is not saved: the next run would not wait for it. If none is saved, the next run could not even find them.
    pub(in crate::node) fn book_changed(&mut self, live: &[SocketAddr], now: Instant) {
        let saved = live.iter().filter(|addr| self.book.contains(addr)).count();
        self.write_by(match saved {
            _ if saved == live.len() => now + REFRESH,
            0 => now,
            _ => now + LAZY,
        });
    }

    /// Saves a higher limit before `index` can reach the present one. The start has saved the limit for the first index.
    pub(in crate::node) fn follow_index(&mut self, index: u64, now: Instant) {
        if index.saturating_add(INDEXES_AHEAD / 2) > self.index_limit
            && std::mem::replace(&mut self.index_limit, index.saturating_add(INDEXES_AHEAD)) > 0
        {
            self.write_by(now);
        }
    }

    /// Replaces the list of this host's former names.
    pub(in crate::node) fn set_former_names(&mut self, names: Vec<FormerName>, now: Instant) {
        self.former_names = names;
        self.changed_for_good(now);
    }

    /// Schedules an immediate write of a change that must not be lost.
    pub(in crate::node) fn changed_for_good(&mut self, now: Instant) {
        self.write_by(now);
    }

    /// Like [`Self::changed_for_good`], and `reply` is answered when the change is on disk. Returns `reply`
    /// if the state is kept in memory only.
    #[must_use]
    pub(in crate::node) fn promise(&mut self, reply: Reply<()>, now: Instant) -> Option<Reply<()>> {
        if self.writer.is_none() {
            return Some(reply);
        }
        self.changed_for_good(now);
        self.promises.push(reply);
        None
    }

    /// Returns the callers that waited for the write that has just ended.
    pub(in crate::node) fn promised(&mut self) -> Vec<Reply<()>> {
        std::mem::take(&mut self.promised)
    }

    fn write_by(&mut self, at: Instant) {
        if self.writer.is_some() {
            self.write_at = Some(self.write_at.map_or(at, |known| known.min(at)));
        }
    }

    /// For how long the current write has been running, if it hangs.
    pub(in crate::node) fn hangs_for(&self, now: Instant) -> Option<Duration> {
        Some(now.since(self.writer.as_ref()?.began()?)).filter(|time| *time >= HANGS_AFTER)
    }

    fn has_callers(&self) -> bool {
        !(self.in_flight.is_empty()
            && self.waiting.is_empty()
            && self.promised.is_empty()
            && self.promises.is_empty())
    }

    /// Returns all changes that wait for a hanging write, in their order, and the reason, once one of them has waited
    /// long enough. If only a withdrawal went ahead, an earlier registration could undo it later. Callers with a
    /// promise are in [`Self::promised`] then.
    pub(in crate::node) fn overdue(&mut self, now: Instant) -> Option<(Vec<PendingCommand>, String)> {
        let time = self.hangs_for(now)?;
        let path = self.writer.as_ref()?.path.display();
        if !std::mem::replace(&mut self.is_hanging, true) {
            tracing::warn!(data_dir = %path, "the disk hangs: a write has not returned");
        }
        let is_urgent =
            || self.in_flight.iter().chain(&self.waiting).any(|it| it.disk_need() == DiskNeed::IfPossible);
        if !self.has_callers() || (time < WRITE_MAX && !is_urgent()) {
            return None;
        }
        let reason = format!("the disk of {path} hangs, a write has not returned for {} s", time.as_secs());
        // The write may still succeed, with changes that are now rejected.
        self.write_by(now);
        self.tried = None;
        self.promised.append(&mut self.promises);
        Some((self.in_flight.drain(..).chain(self.waiting.drain(..)).collect(), reason))
    }

    /// When [`Self::overdue`] and [`Self::advance`] must be called next.
    pub(in crate::node) fn next_wake(&self) -> Option<Instant> {
        match self.writer.as_ref()?.began() {
            None => self.next_write(),
            Some(began) if self.is_hanging => self.has_callers().then(|| began + WRITE_MAX),
            Some(began) => Some(began + HANGS_AFTER),
        }
    }

    fn next_write(&self) -> Option<Instant> {
        let idle = self.writer.as_ref().is_some_and(|w| !w.is_busy());
        let wanted = if self.waiting.is_empty() { self.write_at } else { Some(Instant::START) };
        wanted.filter(|_| idle).map(|at| at.max(self.not_before))
    }

    /// Starts the next write if one is due. Returns the answers to the changes that the agent rejects.
    pub(in crate::node) fn advance(&mut self, agent: &Agent, clock: &Clock) -> Vec<DeferredReply> {
        let moment = clock.moment();
        let due = self.next_write().is_some_and(|at| at <= moment.now);
        let Some(writer) = self.writer.as_mut().filter(|_| due) else { return Vec::new() };
        let mut refused = Vec::new();
        let mut state = agent.local().clone();
        while self.in_flight.len() < BATCH_MAX
            && let Some(change) = self.waiting.pop_front()
        {
            match change.dry_run(agent, &state, moment.now) {
                Ok((change, changed)) => {
                    state = changed;
                    self.in_flight.push(change);
                }
                Err(refusal) => refused.push(refusal),
            }
        }
        if self.in_flight.is_empty() && self.write_at.is_none_or(|at| at > moment.now) {
            return refused;
        }
        self.write_at = None;
        self.tried = (!self.in_flight.is_empty()).then(|| {
            let (before, after) = (agent.local().clone(), state.clone());
            Box::new(Tried { before, after, at: moment.now })
        });
        let (address_book, members) = (agent.address_book(), agent.members_to_remember());
        self.book_in_flight = address_book.iter().copied().chain(members.iter().map(|it| it.addr)).collect();
        writer.begin(WriteRequest {
            cluster: agent.identity().cluster.clone(),
            content: Content { author: agent.into(), local: state, address_book },
            moment,
            keyring: agent.keyring().cloned(),
            key_history: agent.key_history().cloned(),
            passed_deadline: agent.passed_deadline(),
            members,
            former_names: self.former_names.clone(),
            drains: agent.drains().clone(),
            withdrawals: self.in_flight.iter().filter_map(PendingCommand::withdrawal).collect(),
            index_limit: self.index_limit,
            is_last: false,
        });
        self.promised.append(&mut self.promises);
        refused
    }

    /// Waits for the end of the current write. Never returns if there is none.
    pub(in crate::node) async fn finished(&mut self) -> Result<(), String> {
        match &mut self.writer {
            Some(writer) => writer.finished().await,
            None => std::future::pending().await,
        }
    }

    /// Handles the end of a write.
    pub(in crate::node) fn settle(&mut self, result: Result<(), String>, now: Instant) -> CommitResult {
        let (changes, tried) = (std::mem::take(&mut self.in_flight), self.tried.take());
        if std::mem::take(&mut self.is_hanging) {
            tracing::info!("the disk answers again");
        }
        match result {
            Ok(()) => {
                self.book = std::mem::take(&mut self.book_in_flight);
                if std::mem::take(&mut self.failing) {
                    tracing::info!("the state file is written again");
                }
                if self.writer.as_ref().is_some_and(StateWriter::is_reserve_behind) {
                    let pause = self.reserve_backoff.next_pause();
                    self.write_by(now + pause);
                } else {
                    self.reserve_backoff.reset();
                }
                CommitResult::Durable(changes, tried)
            }
            Err(error) => {
                if !std::mem::replace(&mut self.failing, true) {
                    tracing::error!(error, "the state file cannot be written; registrations are refused");
                }
                // The new file may be in place anyway, if only the sync of its directory failed. It must be
                // replaced, because it contains changes that are now rejected.
                self.write_by(now);
                self.not_before = now + RETRY;
                CommitResult::Failed(changes, error)
            }
        }
    }

    /// Rejects all waiting changes, and writes the agent's final state. The agent is not `Sync`, so a shared reference
    /// would keep the loop from moving to its thread.
    pub(in crate::node) async fn close(mut self, agent: &mut Agent, clock: &Clock) -> Vec<DeferredReply> {
        let mut refused = Vec::new();
        let Some(writer) = &mut self.writer else { return refused };
        if let Some(began) = writer.began() {
            finish_at_shutdown(writer, WRITE_MAX.saturating_sub(clock.now().since(began))).await;
            refused.extend(self.in_flight.drain(..).map(|it| it.refuse(RequestError::ShuttingDown)));
        }
        let promises = self.promised.drain(..).chain(self.promises.drain(..));
        refused.extend(promises.map(|reply| answer_later(reply, Err(RequestError::ShuttingDown))));
        refused.extend(self.waiting.drain(..).map(|it| it.refuse(RequestError::ShuttingDown)));
        if writer.is_busy() {
            return refused;
        }
        writer.begin(WriteRequest {
            cluster: agent.identity().cluster.clone(),
            content: Content {
                author: (&*agent).into(),
                local: agent.local().clone(),
                address_book: agent.address_book(),
            },
            moment: clock.moment(),
            keyring: agent.keyring().cloned(),
            key_history: agent.key_history().cloned(),
            passed_deadline: agent.passed_deadline(),
            members: agent.members_to_remember(),
            former_names: self.former_names.clone(),
            drains: agent.drains().clone(),
            withdrawals: Vec::new(),
            index_limit: self.index_limit,
            is_last: true,
        });
        finish_at_shutdown(writer, WRITE_MAX).await;
        refused
    }
}

/// Waits for the current write, but not for a disk that hangs.
async fn finish_at_shutdown(writer: &mut StateWriter, within: Duration) {
    let result = tokio::time::timeout(within, writer.finished()).await.unwrap_or_else(|_| {
        writer.abandon();
        Err("the disk hangs".to_owned())
    });
    if let Err(error) = result {
        tracing::warn!(error, "cannot write the state file while shutting down");
    }
}

/// Warns about a service with a loopback address: other hosts would connect to themselves.
pub(crate) fn warn_of_loopback(agent: &Agent, service: &ServiceRecord) {
    if is_loopback(&service.address) && !agent.identity().addr.ip().is_loopback() {
        tracing::warn!(
            id = %service.id,
            address = service.address,
            "this service has a loopback address, so only this host gets it: omit the address to use this node's address"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{Config, Identity};
    use crate::model::{
        CheckDefinition, CheckId, CheckKind, CheckStatus, Generation, InstanceId, LocalCommand, NodeId,
        NodeName,
    };
    use crate::node::persist::DataDir;
    use tokio::sync::oneshot;

    const NOW: Instant = Instant::from_nanos(5_000_000_000);

    fn change() -> PendingCommand {
        PendingCommand::Local(
            LocalCommand::DeregisterService(InstanceId::new("web").expect("valid")),
            oneshot::channel().0,
        )
    }

    fn heartbeat() -> PendingCommand {
        let id = CheckId::new("web").expect("valid");
        let command = LocalCommand::UpdateCheck { id, status: CheckStatus::Passing, output: String::new() };
        PendingCommand::Local(command, oneshot::channel().0)
    }

    fn on_disk() -> (tempfile::TempDir, CommitQueue) {
        let dir = tempfile::tempdir().expect("a directory");
        let writer = StateWriter::start(
            DataDir::open(dir.path()).expect("opens"),
            Default::default(),
            Vec::new(),
            Default::default(),
            Default::default(),
            Default::default(),
        )
        .expect("starts");
        (dir, CommitQueue::new(Some(writer), &[], Vec::new()))
    }

    fn addr(n: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, n], 7946))
    }

    #[test]
    fn first_peer_is_written_at_once_and_later_ones_with_delay() {
        let (_dir, mut r) = on_disk();
        r.book_changed(&[], NOW);
        assert_eq!(r.next_wake(), Some(NOW + REFRESH), "an empty address book is not written at once");
        r.book_changed(&[addr(2)], NOW);
        assert_eq!(r.next_wake(), Some(NOW));
        r.write_at = None;
        r.book_in_flight = BTreeSet::from([addr(2)]);
        r.settle(Ok(()), NOW);
        r.book_changed(&[addr(2)], NOW);
        assert_eq!(r.next_wake(), Some(NOW + REFRESH));
        r.book_changed(&[addr(2), addr(3)], NOW);
        assert_eq!(r.next_wake(), Some(NOW + LAZY), "the next run has to wait for the new member");
        r.book_changed(&[addr(3)], NOW);
        assert_eq!(r.next_wake(), Some(NOW), "the only known address is of no use any more");
    }

    #[test]
    fn changes_without_a_data_directory_are_applied_at_once() {
        let mut r = CommitQueue::new(None, &[], Vec::new());
        assert!(r.take(change(), NOW).is_some());
        assert!(r.take(heartbeat(), NOW).is_some());
        r.changed(NOW);
        assert_eq!(r.next_wake(), None);
    }

    #[test]
    fn registrations_wait_for_the_disk_but_heartbeats_do_not() {
        let (_dir, mut r) = on_disk();
        assert!(r.take(heartbeat(), NOW).is_some());
        assert_eq!(r.next_wake(), Some(NOW + REFRESH));
        r.changed(NOW);
        assert_eq!(r.next_wake(), Some(NOW + LAZY));
        r.changed(NOW + LAZY);
        assert_eq!(r.next_wake(), Some(NOW + LAZY), "a later change does not put off the write");
        assert!(r.take(change(), NOW).is_none());
        assert!(r.next_wake().is_some_and(|at| at <= NOW));
    }

    #[test]
    fn failed_write_rejects_its_changes_and_is_retried() {
        let (_dir, mut r) = on_disk();
        r.in_flight = vec![change()];
        let CommitResult::Failed(refused, error) = r.settle(Err("disk full".to_owned()), NOW) else {
            panic!("expected a refusal");
        };
        assert_eq!((refused.len(), error.as_str()), (1, "disk full"));
        assert_eq!(r.next_wake(), Some(NOW + RETRY));
        r.in_flight = vec![change()];
        assert!(matches!(r.settle(Ok(()), NOW), CommitResult::Durable(c, _) if c.len() == 1));
    }

    #[tokio::test]
    async fn write_that_saves_everything_but_the_reserve_is_repeated() {
        async fn write(queue: &mut CommitQueue) {
            queue.changed_for_good(Instant::START);
            assert!(queue.advance(&agent(), &Clock::start()).is_empty());
            let result = queue.finished().await;
            assert!(matches!(queue.settle(result, NOW), CommitResult::Durable(..)));
        }
        let (dir, mut queue) = on_disk();
        let reserve = dir.path().join("reserve");
        std::fs::create_dir(&reserve).expect("something in the way");
        write(&mut queue).await;
        assert_eq!(queue.next_wake(), Some(NOW + Duration::from_secs(1)));

        std::fs::remove_dir(&reserve).expect("is removed");
        write(&mut queue).await;
        assert!(reserve.is_file());
        assert_eq!(queue.next_wake(), None);
    }

    #[test]
    fn key_that_arrived_during_a_write_is_at_risk_only_if_the_write_failed() {
        let (_dir, mut r) = on_disk();
        let key = KeyMaterial::from_bytes([1; 32]);
        let ring = Keyring::new(std::slice::from_ref(&key)).expect("has a key");
        r.settle(Ok(()), NOW);
        assert_eq!(r.keys_at_risk(Some(&ring), &[]), []);
        r.settle(Err("disk full".to_owned()), NOW);
        assert_eq!(r.keys_at_risk(Some(&ring), &[]), [key.id()]);
        assert_eq!(r.keys_at_risk(Some(&ring), &[key]), []);
    }

    #[test]
    fn limits_changes_that_wait_for_the_disk() {
        let (_dir, mut r) = on_disk();
        while r.has_room() {
            assert!(r.take(change(), NOW).is_none());
        }
        assert_eq!(r.waiting.len(), WAITING_MAX);
    }

    fn agent() -> Agent {
        let identity = Identity {
            cluster: "test".to_owned(),
            name: NodeName::new("one").expect("valid"),
            id: NodeId([0; 16]),
            addr: addr(1),
            generation: Generation(1),
            tags: std::collections::BTreeMap::new(),
        };
        Agent::new(identity, Config::default(), LocalState::default(), Vec::new(), 0, NOW)
    }

    #[test]
    fn changes_apply_together_unless_the_state_has_changed_since_they_were_tried() {
        let mut agent = agent();
        let register = |agent: &Agent, id: &str| {
            let ttl = CheckKind::Ttl { ttl: Duration::from_secs(9) };
            let check = CheckDefinition::new(CheckId::new(id).expect("valid"), None, ttl);
            let before = agent.local().clone();
            let after = agent.dry_run(&before, &LocalCommand::RegisterCheck(Box::new(check)), NOW);
            Tried { before, after: after.expect("is accepted"), at: NOW }
        };
        let (first, second) = (register(&agent, "a"), register(&agent, "b"));
        let expected = first.after.clone();
        assert!(first.apply(&mut agent, NOW + TRIED_MAX));
        assert!(!second.apply(&mut agent, NOW), "it does not know the first change");
        let late = register(&agent, "c");
        assert!(!late.apply(&mut agent, NOW + TRIED_MAX * 2), "its TTL would end early");
        assert_eq!(*agent.local(), expected);
    }

    /// The result of the write is never collected, which is all that the loop sees of a hanging disk.
    #[test]
    fn hanging_write_holds_a_withdrawal_for_less_time_than_other_changes() {
        let (_dir, mut r) = on_disk();
        let other = || {
            PendingCommand::Local(
                LocalCommand::NodeMaintenance { enable: false, reason: String::new() },
                oneshot::channel().0,
            )
        };
        assert!(r.take(other(), Instant::START).is_none());
        assert!(r.advance(&agent(), &Clock::start()).is_empty());
        let hangs = r.next_wake().expect("the write is watched");
        assert!(r.overdue(hangs).is_none());
        assert!(r.take(change(), hangs).is_none());
        let (changes, reason) = r.overdue(hangs).expect("a withdrawal waits");
        assert_eq!(
            changes.iter().map(PendingCommand::disk_need).collect::<Vec<_>>(),
            [DiskNeed::Always, DiskNeed::IfPossible]
        );
        assert!(reason.ends_with("hangs, a write has not returned for 2 s"), "{reason}");
        assert_eq!(r.next_wake(), None);
        assert!(r.take(other(), hangs).is_none());
        let late = r.next_wake().expect("a caller waits");
        assert!(r.overdue(hangs).is_none() && r.overdue(late).is_some());
        assert!(matches!(r.settle(Ok(()), late), CommitResult::Durable(changes, None) if changes.is_empty()));
        assert!(r.write_at.is_some(), "what was refused is replaced on disk");
    }
}
