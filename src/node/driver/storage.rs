//! Keeps the node's state on disk, and holds back changes of this host's registrations until they are durable.
//!
//! A change is [submitted](StateKeeper::submit), waits in the [`CommitQueue`] for its write, and is then *cleared*.
//! [`StateKeeper::apply_next`] applies cleared changes to the agent one at a time, so that the loop can handle the
//! effects of each before the next.

use super::changes;
use super::requesters::Requesters;
use crate::core::Agent;
use crate::model::remote_drains::{DrainLedger, DrainState, KEPT_MAX};
use crate::model::{DiskFacts, Instant, KeyId, KeyMaterial};
use crate::node::clock::Clock;
use crate::node::keys;
use crate::node::persist::commit_queue::{CommitQueue, CommitResult, Tried};
use crate::node::persist::former::FormerName;
use crate::node::persist::pending::{DiskNeed, PendingCommand};
use crate::node::reporting::host_diagnostics::millis;
use crate::node::reporting::publish::WriteStats;
use crate::node::request::{Reply, RequestError};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// When the node's record names the version that runs, after the start. Until then it repeats the version of the last
/// run, so that the other members recognise the table that they already have. If the first record of a run differed, each
/// member would pull the whole table again.
const VERSION_AFTER: Duration = Duration::from_secs(3);

/// Changes that no longer wait for the disk.
enum ClearedChange {
    /// The changes of one write, with their combined result.
    Batch(Vec<PendingCommand>, Box<Tried>),
    /// The text is the reason why the change is not on disk, although it should be.
    Single(PendingCommand, Option<String>),
}

/// The saved state, and the changes on their way into it.
pub(super) struct StateKeeper {
    commits: CommitQueue,
    /// Bounded by the commit queue, because the loop empties it after each input.
    cleared: VecDeque<ClearedChange>,
    stats: WriteStats,
    data_dir: Option<PathBuf>,
    /// The keys of the key file. They do not need to be saved.
    file_keys: Vec<KeyMaterial>,
    /// Keys that are not on disk and would be missing after a restart.
    keys_at_risk: Vec<KeyId>,
    /// The latest deadline of a migration that has passed, as last seen.
    passed_deadline: u64,
    /// The remote drains for which a write was last scheduled.
    drains: DrainLedger,
    /// See [`VERSION_AFTER`]. `None` if the record names the right version.
    version_at: Option<Instant>,
}

impl StateKeeper {
    pub(super) fn new(commits: CommitQueue, data_dir: Option<PathBuf>, file_keys: Vec<KeyMaterial>) -> Self {
        Self {
            commits,
            cleared: VecDeque::new(),
            stats: WriteStats::default(),
            data_dir,
            file_keys,
            keys_at_risk: Vec::new(),
            passed_deadline: 0,
            drains: DrainLedger::default(),
            version_at: None,
        }
    }

    /// When [`Self::handle_timeout`], [`Self::bypass_hanging_disk`] and [`Self::start_write`] must be called next.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        self.commits.next_wake().into_iter().chain(self.version_at).min()
    }

    /// Plans to replace the version of the last run in the node's record.
    pub(super) fn schedule_version_update(&mut self, agent: &Agent, now: Instant) {
        let is_outdated = agent.config().agent_version() != crate::VERSION;
        self.version_at = is_outdated.then(|| now + VERSION_AFTER);
    }

    pub(super) fn handle_timeout(&mut self, agent: &mut Agent, now: Instant) {
        if self.version_at.take_if(|at| *at <= now).is_some() {
            agent.set_agent_version(crate::VERSION, now);
            self.save_now(now);
        }
    }

    // ---- changes of registrations

    /// Whether another change can be submitted.
    pub(super) fn has_room(&self) -> bool {
        self.commits.has_room()
    }

    pub(super) fn submit(&mut self, change: PendingCommand, now: Instant) {
        let at_once = self.commits.take(change, now);
        self.clear(at_once, None);
    }

    fn clear(&mut self, changes: impl IntoIterator<Item = PendingCommand>, unsaved: Option<&str>) {
        let single = |change| ClearedChange::Single(change, unsaved.map(str::to_owned));
        self.cleared.extend(changes.into_iter().map(single));
    }

    /// Applies the next cleared change or batch that the agent accepts, and responds to its callers. Returns false
    /// if none is left.
    pub(super) fn apply_next(
        &mut self,
        agent: &mut Agent,
        requesters: &mut Requesters,
        now: Instant,
    ) -> bool {
        while let Some(cleared) = self.cleared.pop_front() {
            let before = agent.local().clone();
            match cleared {
                ClearedChange::Batch(batch, tried) => {
                    if tried.apply(agent, now) {
                        for change in batch {
                            requesters.defer(changes::confirm(change, &before, agent, None));
                        }
                        return true;
                    }
                    // The combined result is outdated, so each change is tried again.
                    for change in batch.into_iter().rev() {
                        self.cleared.push_front(ClearedChange::Single(change, None));
                    }
                }
                ClearedChange::Single(change, Some(reason)) if change.disk_need() == DiskNeed::Always => {
                    requesters.defer(change.refuse(RequestError::NotDurable(reason)));
                }
                ClearedChange::Single(change, unsaved) => match change.dry_run(agent, &before, now) {
                    Ok((change, after)) => {
                        let is_applied = agent.apply_checked(&before, after, now);
                        debug_assert!(is_applied, "nothing has changed since the dry run");
                        requesters.defer(changes::confirm(change, &before, agent, unsaved));
                        return true;
                    }
                    Err(refusal) => requesters.defer(refusal),
                },
            }
        }
        false
    }

    // ---- changes that the agent has already made

    /// Schedules a write that can wait a moment.
    pub(super) fn save_soon(&mut self, now: Instant) {
        self.commits.changed(now);
    }

    /// Schedules an immediate write of a change that must not be lost.
    pub(super) fn save_now(&mut self, now: Instant) {
        self.commits.changed_for_good(now);
    }

    /// Like [`Self::save_now`], and responds to `reply` when the write has ended.
    pub(super) fn save_and_respond(&mut self, reply: Reply<()>, requesters: &mut Requesters, now: Instant) {
        if let Some(reply) = self.commits.promise(reply, now) {
            requesters.respond(reply, Ok(()));
        }
    }

    /// `peers` are the addresses of the other live members.
    pub(super) fn save_address_book(&mut self, peers: &[SocketAddr], now: Instant) {
        self.commits.book_changed(peers, now);
    }

    /// Callers may have seen this index.
    pub(super) fn save_index(&mut self, index: u64, now: Instant) {
        self.commits.follow_index(index, now);
    }

    pub(super) fn save_former_names(&mut self, names: Vec<FormerName>, now: Instant) {
        self.commits.set_former_names(names, now);
    }

    /// Schedules a write if the deadline of a migration has passed since the last call, and returns whether one has.
    pub(super) fn save_passed_deadline(&mut self, agent: &Agent, now: Instant) -> bool {
        let passed = agent.passed_deadline();
        let has_changed = std::mem::replace(&mut self.passed_deadline, passed) != passed;
        if has_changed {
            self.save_now(now);
        }
        has_changed
    }

    /// Schedules a write if the remote drains have changed since the last call, and logs how.
    pub(super) fn save_drains(&mut self, agent: &Agent, now: Instant) {
        let drains = agent.drains();
        let before = std::mem::replace(&mut self.drains, drains.clone());
        if before == *drains {
            return;
        }
        self.save_now(now);
        for (id, drain) in drains.changed_since(&before) {
            let (node, service) = (drain.node.as_str(), drain.service.as_ref().map(|id| id.as_str()));
            match drains.get(id) {
                Some(DrainState::Active(current)) if *current != *drain => {}
                Some(DrainState::Active(_)) => {
                    tracing::info!(
                        node,
                        service,
                        by = drain.by,
                        reason = drain.reason,
                        "a remote drain applies"
                    );
                }
                Some(DrainState::Ended(end)) => {
                    tracing::info!(node, service, by = end.by, "a remote drain has ended")
                }
                None if drains.active().len() < KEPT_MAX => {
                    tracing::info!(
                        node,
                        service,
                        "a remote drain from before the change of keys no longer applies"
                    )
                }
                None => {
                    tracing::warn!(node, service, "there are too many remote drains; this one is dropped")
                }
            }
        }
    }

    // ---- writes

    /// Starts the next write if one is due.
    pub(super) fn start_write(&mut self, agent: &Agent, clock: &Clock, requesters: &mut Requesters) {
        self.commits.advance(agent, clock).into_iter().for_each(|refusal| requesters.defer(refusal));
    }

    /// Waits for the end of the current write, whose result belongs in [`Self::written`].
    pub(super) async fn write_finished(&mut self) -> Result<(), String> {
        self.commits.finished().await
    }

    /// Clears the changes of the write that has ended.
    pub(super) fn written(&mut self, result: Result<(), String>, requesters: &mut Requesters, now: Instant) {
        self.stats.finished += 1;
        for reply in self.commits.promised() {
            requesters.respond(reply, result.clone().map_err(RequestError::NotKept));
        }
        match self.commits.settle(result, now) {
            CommitResult::Durable(batch, Some(tried)) => {
                self.cleared.push_back(ClearedChange::Batch(batch, tried))
            }
            CommitResult::Durable(batch, None) => self.clear(batch, None),
            CommitResult::Failed(batch, error) => {
                self.stats.failed += 1;
                self.clear(batch, Some(&error));
            }
        }
    }

    /// Clears the changes that have waited too long for the disk, as unsaved.
    pub(super) fn bypass_hanging_disk(&mut self, requesters: &mut Requesters, now: Instant) {
        let Some((overdue, reason)) = self.commits.overdue(now) else { return };
        for reply in self.commits.promised() {
            requesters.respond(reply, Err(RequestError::NotKept(reason.clone())));
        }
        self.clear(overdue, Some(&reason));
    }

    /// Refuses all waiting changes, and writes the agent's final state.
    pub(super) async fn close(self, agent: &mut Agent, clock: &Clock, requesters: &mut Requesters) {
        self.commits.close(agent, clock).await.into_iter().for_each(|refusal| requesters.defer(refusal));
    }

    pub(super) const fn write_stats(&self) -> WriteStats {
        self.stats
    }

    pub(super) fn data_dir(&self) -> Option<&Path> {
        self.data_dir.as_deref()
    }

    pub(super) fn disk_facts(&self, now: Instant) -> Option<DiskFacts> {
        self.data_dir.as_ref().map(|path| DiskFacts {
            path: path.display().to_string(),
            hangs_ms: self.commits.hangs_for(now).map(millis),
            writes_failed: self.stats.failed,
            keys_unsaved: self.keys_at_risk.iter().map(ToString::to_string).collect(),
            ..DiskFacts::default()
        })
    }

    // ---- keys

    pub(super) fn set_file_keys(&mut self, keys: Vec<KeyMaterial>) {
        self.file_keys = keys;
    }

    pub(super) const fn has_key_file(&self) -> bool {
        !self.file_keys.is_empty()
    }

    pub(super) fn report_durable_keys(&self, agent: &mut Agent, now: Instant) {
        if let Some(ids) = self.commits.durable_keys(&self.file_keys) {
            agent.set_durable_keys(ids, now);
        }
    }

    /// Logs keys that the last write failed to save, and returns whether [`Self::keys_at_risk`] has changed. Such
    /// keys do no harm until the next start, when the agent can no longer join without them.
    pub(super) fn update_keys_at_risk(&mut self, agent: &Agent) -> bool {
        let at_risk = self.commits.keys_at_risk(agent.keyring(), &self.file_keys);
        if at_risk == self.keys_at_risk {
            return false;
        }
        self.keys_at_risk = at_risk;
        if !self.keys_at_risk.is_empty() {
            let advice = keys::unsaved(&self.keys_at_risk);
            tracing::error!(%advice, "keys of the cluster cannot be saved");
        }
        true
    }

    pub(super) fn keys_at_risk(&self) -> &[KeyId] {
        &self.keys_at_risk
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{CheckDefinition, CheckId, CheckKind, LocalCommand};
    use crate::node::driver::testing::{NOW, lone_agent};
    use crate::node::persist::{DataDir, StateWriter};
    use tokio::sync::oneshot;

    type PendingResponse = oneshot::Receiver<Result<(), RequestError>>;

    fn on_disk() -> (tempfile::TempDir, StateKeeper) {
        let dir = tempfile::tempdir().expect("a directory");
        let opened = DataDir::open(dir.path()).expect("opens");
        let writer = StateWriter::start(
            opened,
            Default::default(),
            Vec::new(),
            Default::default(),
            Default::default(),
            Default::default(),
        );
        let commits = CommitQueue::new(Some(writer.expect("starts")), &[], Vec::new());
        (dir, StateKeeper::new(commits, None, Vec::new()))
    }

    fn submit(storage: &mut StateKeeper, command: LocalCommand) -> PendingResponse {
        let (reply, response) = oneshot::channel();
        storage.submit(PendingCommand::Local(command, reply), NOW);
        response
    }

    fn register(id: &str) -> LocalCommand {
        let ttl = CheckKind::Ttl { ttl: Duration::from_secs(9) };
        LocalCommand::RegisterCheck(Box::new(CheckDefinition::new(
            CheckId::new(id).expect("valid"),
            None,
            ttl,
        )))
    }

    /// Writes the submitted changes, and returns the result.
    async fn write(
        storage: &mut StateKeeper,
        agent: &Agent,
        requesters: &mut Requesters,
    ) -> Result<(), String> {
        storage.start_write(agent, &Clock::start(), requesters);
        storage.write_finished().await
    }

    #[tokio::test]
    async fn registration_is_applied_only_after_its_write() {
        let ((_dir, mut storage), mut agent, (mut requesters, ..)) =
            (on_disk(), lone_agent(), Requesters::new());
        let mut response = submit(&mut storage, register("a"));
        let result = write(&mut storage, &agent, &mut requesters).await;
        assert!(!storage.apply_next(&mut agent, &mut requesters, NOW));

        storage.written(result, &mut requesters, NOW);
        assert!(storage.apply_next(&mut agent, &mut requesters, NOW));
        assert_eq!(agent.local().checks.len(), 1);
        requesters.send_responses();
        assert_eq!(response.try_recv(), Ok(Ok(())));
    }

    #[tokio::test]
    async fn outdated_batch_is_applied_one_change_at_a_time_and_in_order() {
        let ((_dir, mut storage), mut agent, (mut requesters, ..)) =
            (on_disk(), lone_agent(), Requesters::new());
        submit(&mut storage, register("a"));
        submit(&mut storage, LocalCommand::DeregisterCheck(CheckId::new("a").expect("valid")));
        let result = write(&mut storage, &agent, &mut requesters).await;

        let later = NOW + Duration::from_secs(3_600);
        storage.written(result, &mut requesters, later);
        let mut checks = Vec::new();
        while storage.apply_next(&mut agent, &mut requesters, later) {
            checks.push(agent.local().checks.len());
        }
        assert_eq!(checks, [1, 0]);
    }

    #[tokio::test]
    async fn failed_write_refuses_a_registration_but_applies_a_withdrawal() {
        let ((_dir, mut storage), mut agent, (mut requesters, ..)) =
            (on_disk(), lone_agent(), Requesters::new());
        let mut registration = submit(&mut storage, register("a"));
        let maintenance = LocalCommand::NodeMaintenance { enable: true, reason: Default::default() };
        let mut withdrawal = submit(&mut storage, maintenance);
        write(&mut storage, &agent, &mut requesters).await.expect("is written");

        storage.written(Err("full".to_owned()), &mut requesters, NOW);
        assert!(storage.apply_next(&mut agent, &mut requesters, NOW));
        assert!(!storage.apply_next(&mut agent, &mut requesters, NOW));
        requesters.send_responses();
        assert_eq!(registration.try_recv(), Ok(Err(RequestError::NotDurable("full".to_owned()))));
        assert_eq!(withdrawal.try_recv(), Ok(Err(RequestError::NotKept("full".to_owned()))));
        assert_eq!(storage.write_stats(), WriteStats { finished: 1, failed: 1 });
    }
}
