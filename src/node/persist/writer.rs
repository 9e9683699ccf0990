//! The thread that saves states, so that a slow disk never delays the protocol.
//!
//! The thread owns the [`DataDir`] while the agent runs. It performs one write at a time. The driver loop
//! collects the changes that arrive meanwhile and includes them in the next write.

use super::store::StateStore;
use super::{Content, DataDir, DataDirError, HoldersFile, ReserveFile, SavedWithdrawal};
use crate::core::start::SavedMembership;
use crate::core::{KeyHistory, Keyring};
use crate::host::edge::task::{self, TaskThread};
use crate::model::remote_drains::DrainLedger;
use crate::model::{Instant, RememberedMember};
use crate::node::clock::ClockReading;
use crate::node::persist::former::FormerName;
use std::path::PathBuf;
use std::thread::JoinHandle;
use tokio::sync::mpsc;

/// A state to write. The writer's thread encodes it.
#[derive(Debug)]
pub(crate) struct WriteRequest {
    pub(crate) content: Content,
    pub(crate) moment: ClockReading,
    pub(crate) keyring: Option<Keyring>,
    pub(crate) key_history: Option<KeyHistory>,
    /// The start may have failed to save it.
    pub(crate) cluster: String,
    pub(crate) passed_deadline: u64,
    pub(crate) members: Vec<RememberedMember>,
    pub(crate) former_names: Vec<FormerName>,
    pub(crate) drains: DrainLedger,
    /// The withdrawals that are new in this state.
    pub(crate) withdrawals: Vec<SavedWithdrawal>,
    pub(crate) index_limit: u64,
    /// Whether the agent ends after this write. Then everything is in the state file, which all releases read.
    pub(crate) is_last: bool,
}

/// The result of a write, and what is on disk afterwards.
#[derive(Debug)]
struct WriteOutcome {
    result: Result<(), String>,
    keyring: Option<Keyring>,
    is_reserve_behind: bool,
}

/// The files of the data directory, with what they hold.
struct SavedFiles {
    store: StateStore,
    kept: SavedMembership,
    former_names: Vec<FormerName>,
    holders: HoldersFile,
    reserve: ReserveFile,
    drains: DrainLedger,
}

impl SavedFiles {
    fn write(&mut self, mut request: WriteRequest) -> Result<(), DataDirError> {
        let withdrawals = std::mem::take(&mut request.withdrawals);
        let run = (request.content.author.generation, request.index_limit);
        let written = self.write_state(request);
        self.reserve.follow(&self.store.dir(), written, withdrawals, run)
    }

    fn write_state(&mut self, request: WriteRequest) -> Result<(), DataDirError> {
        let dir = self.store.dir();
        let membership = SavedMembership {
            keyring: request.keyring.clone(),
            key_history: request.key_history.clone(),
            cluster: Some(request.cluster.clone()),
            passed_deadline: request.passed_deadline,
            members: Some(request.members.clone()),
        };
        dir.save_drains(&mut self.drains, &request.drains)?;
        dir.save_membership(&mut self.kept, &membership)?;
        dir.save_changed_former_names(&mut self.former_names, &request.former_names)?;
        let (fact_table, generation) =
            (request.content.local.fact_table().clone(), request.content.author.generation);
        self.holders.save_with_state(&dir, (&fact_table, generation), || self.store.write(request))
    }
}

/// Sends states to the writer's thread and receives the results.
#[derive(Debug)]
pub(crate) struct StateWriter {
    requests: Option<mpsc::Sender<WriteRequest>>,
    results: mpsc::Receiver<WriteOutcome>,
    /// The keyring on disk, as of the last write.
    keyring: Option<Keyring>,
    is_reserve_behind: bool,
    thread: Option<JoinHandle<()>>,
    /// When the current write began.
    began: Option<Instant>,
    /// The data directory.
    pub(crate) path: PathBuf,
}

impl StateWriter {
    /// Starts the thread. `kept`, `former_names` and `drains` must already be on disk.
    pub(crate) fn start(
        dir: DataDir,
        kept: SavedMembership,
        former_names: Vec<FormerName>,
        holders: HoldersFile,
        reserve: ReserveFile,
        drains: DrainLedger,
    ) -> std::io::Result<Self> {
        let (path, keyring) = (dir.path.clone(), kept.keyring.clone());
        let mut files =
            SavedFiles { store: StateStore::new(dir), kept, former_names, holders, reserve, drains };
        let (requests, mut inbox) = mpsc::channel(1);
        let (outbox, results) = mpsc::channel(1);
        let serve = async move {
            while let Some(request) = inbox.recv().await {
                let result = task::block(|| files.write(request)).await.map_err(|error| error.to_string());
                let outcome = WriteOutcome {
                    result,
                    keyring: files.kept.keyring.clone(),
                    is_reserve_behind: !files.reserve.is_current(),
                };
                if outbox.send(outcome).await.is_err() {
                    return;
                }
            }
        };
        let thread = TaskThread::new("shoal-state")?.start(serve, drop)?;
        Ok(Self {
            requests: Some(requests),
            results,
            keyring,
            is_reserve_behind: false,
            thread,
            began: None,
            path,
        })
    }

    /// The keyring on disk, which the next start will read.
    pub(crate) const fn keyring(&self) -> Option<&Keyring> {
        self.keyring.as_ref()
    }

    /// Whether the last write failed to save the file `reserve`. That alone need not fail the write.
    pub(crate) const fn is_reserve_behind(&self) -> bool {
        self.is_reserve_behind
    }

    /// Whether there is a write whose result has not been received yet.
    pub(crate) const fn is_busy(&self) -> bool {
        self.began.is_some()
    }

    /// When the current write began.
    pub(crate) const fn began(&self) -> Option<Instant> {
        self.began
    }

    /// Does not wait for the thread at the end, because its write may never return.
    pub(crate) fn abandon(&mut self) {
        self.thread = None;
    }

    /// Starts a write. Must not be called while another one is running.
    pub(crate) fn begin(&mut self, request: WriteRequest) {
        debug_assert!(!self.is_busy(), "one write at a time");
        self.began = Some(request.moment.now);
        // If the thread has panicked, [`Self::finished`] finds its channel closed.
        if let Some(requests) = &self.requests {
            let _ = requests.try_send(request);
        }
    }

    /// Waits for the result of the current write. Never returns if there is none. The future can be dropped
    /// and created again.
    pub(crate) async fn finished(&mut self) -> Result<(), String> {
        if !self.is_busy() {
            return std::future::pending().await;
        }
        let result = self.results.recv().await;
        self.began = None;
        let Some(WriteOutcome { result, keyring, is_reserve_behind }) = result else {
            return Err("the thread that writes the state file has died".to_owned());
        };
        self.keyring = keyring;
        self.is_reserve_behind = is_reserve_behind;
        result
    }
}

impl Drop for StateWriter {
    /// Ends the thread and releases the lock on the directory, so that a new agent can start as soon as this
    /// one has ended.
    fn drop(&mut self) {
        self.requests = None;
        self.results.close();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
