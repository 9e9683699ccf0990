//! The thread that saves states, so that a slow disk never delays the protocol.
//!
//! The thread owns the [`DataDir`] while the agent runs. It performs one write at a time. The driver loop
//! collects the changes that arrive meanwhile and includes them in the next write.

use super::store::StateStore;
use super::{Content, DataDir, HoldersFile};
use crate::core::Keyring;
use crate::core::start::SavedMembership;
use crate::model::{Instant, RememberedMember};
use crate::node::clock::ClockReading;
use crate::node::former::FormerName;
use std::path::PathBuf;
use std::thread::JoinHandle;
use tokio::sync::mpsc;

/// A state to write. The writer's thread encodes it.
#[derive(Debug)]
pub(crate) struct WriteRequest {
    pub(crate) content: Content,
    pub(crate) moment: ClockReading,
    pub(crate) keyring: Option<Keyring>,
    pub(crate) passed_deadline: u64,
    pub(crate) members: Vec<RememberedMember>,
    pub(crate) former_names: Vec<FormerName>,
    /// Whether the agent ends after this write. Then everything is in the state file, which all releases read.
    pub(crate) is_last: bool,
}

/// The result of a write, and the keyring that is on disk afterwards.
type WriteOutcome = (Result<(), String>, Option<Keyring>);

/// Sends states to the writer's thread and receives the results.
#[derive(Debug)]
pub(crate) struct StateWriter {
    requests: Option<std::sync::mpsc::SyncSender<WriteRequest>>,
    results: mpsc::Receiver<WriteOutcome>,
    /// The keyring on disk, as of the last write.
    keyring: Option<Keyring>,
    thread: Option<JoinHandle<()>>,
    /// When the current write began.
    began: Option<Instant>,
    /// The data directory.
    pub(crate) path: PathBuf,
}

impl StateWriter {
    /// Starts the thread. `kept` and `former_names` must already be on disk.
    pub(crate) fn start(
        dir: DataDir,
        mut kept: SavedMembership,
        mut former_names: Vec<FormerName>,
        mut holders: HoldersFile,
    ) -> std::io::Result<Self> {
        let path = dir.path.clone();
        let (keyring, cluster) = (kept.keyring.clone(), kept.cluster.clone());
        let (requests, inbox) = std::sync::mpsc::sync_channel::<WriteRequest>(1);
        let (outbox, results) = mpsc::channel(1);
        let thread = std::thread::Builder::new().name("shoal-state".to_owned()).spawn(move || {
            let mut store = StateStore::new(dir);
            while let Ok(request) = inbox.recv() {
                let (keyring, passed_deadline) = (request.keyring.clone(), request.passed_deadline);
                let members = Some(request.members.clone());
                let membership =
                    SavedMembership { keyring, cluster: cluster.clone(), passed_deadline, members };
                let saved = store.dir().save_membership(&mut kept, &membership);
                let saved = saved.and_then(|()| {
                    if former_names != request.former_names {
                        store.dir().save_former_names(&request.former_names)?;
                        former_names.clone_from(&request.former_names);
                    }
                    Ok(())
                });
                let (holdings, generation) =
                    (request.content.local.holdings().clone(), request.content.author.generation);
                let result = saved.and_then(|()| {
                    holders.around(&store.dir(), (&holdings, generation), || store.write(request))
                });
                if outbox.blocking_send((result.map_err(|e| e.to_string()), kept.keyring.clone())).is_err() {
                    return;
                }
            }
        })?;
        Ok(Self { requests: Some(requests), results, keyring, thread: Some(thread), began: None, path })
    }

    /// The keyring on disk, which the next start will read.
    pub(crate) const fn keyring(&self) -> Option<&Keyring> {
        self.keyring.as_ref()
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
        let Some((result, keyring)) = result else {
            return Err("the thread that writes the state file has died".to_owned());
        };
        self.keyring = keyring;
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
