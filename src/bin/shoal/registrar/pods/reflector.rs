//! Follows the objects of one kind, as client-go's reflector does: a list, and then watches that continue at the version of
//! the last event. The timings follow client-go too: each watch lasts five to ten minutes, and retries back off
//! exponentially with up to 100% jitter.
//!
//! It differs in one point. After etcd was restored, the server keeps a watch at a version from the lost future open and
//! silent, and client-go stays stale until it is restarted. So this asks for the cluster's version before it continues, and
//! during a silence. If the version has decreased, the reflector lists all objects again. The request also detects a frozen
//! server, which client-go does with HTTP/2 pings.

use super::inventory::ObjectChange;
use super::objects::KubeResource;
use super::server::{ApiServerError, KubernetesApi, ObjectEvent, ObjectScope};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

/// Up to as much again is added at random to each of these, because all nodes lose the server at the same moment.
const WATCH_LASTS: Duration = Duration::from_secs(300);
const PAUSE_MIN: Duration = Duration::from_millis(800);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The pauses begin at their minimum again after this time without one.
const PAUSE_RESET_AFTER: Duration = Duration::from_secs(120);
/// A watch that the server ends sooner is followed by a pause.
const WATCH_MIN: Duration = Duration::from_millis(900);
/// A server that has anything to say sends a bookmark once a minute.
const SILENCE_MAX: Duration = Duration::from_secs(70);

/// What a reflector has found out.
#[derive(Debug)]
pub(super) enum Reflection<T> {
    Changed(ObjectChange<T>),
    /// The last list was begun after this request for one; see [`Reflector::relists`].
    Fresh(u64),
    /// Why the objects may be outdated, or `None` if they no longer are.
    Problem(Option<String>),
    /// Something for the log.
    Note(String),
}

pub(super) struct Reflector<'a, T> {
    pub(super) server: &'a KubernetesApi,
    pub(super) scope: ObjectScope,
    /// Counts the requests to list again.
    pub(super) relists: watch::Receiver<u64>,
    /// Gets each reflection with `number`.
    pub(super) to: mpsc::Sender<(usize, Reflection<T>)>,
    pub(super) number: usize,
}

impl<T: KubeResource> Reflector<'_, T> {
    pub(super) async fn run(self) -> Infallible {
        let (mut version, mut relists) = (None, self.relists.clone());
        let (mut pause, mut paused_at) = (PAUSE_MIN, Instant::now());
        let mut last_round = None;
        loop {
            let (round, began) = (*relists.borrow_and_update(), Instant::now());
            // A request can also come just as an attempt ends by itself.
            if last_round.replace(round) != Some(round) {
                version = None;
            }
            let attempt = async {
                match self.follow(&mut version, round).await {
                    Ok(()) if began.elapsed() >= WATCH_MIN => return,
                    Ok(()) => {}
                    Err(error) if error.lacks_version && version.take().is_some() => {}
                    Err(error) => self.send(Reflection::Problem(Some(error.text))).await,
                }
                if paused_at.elapsed() > PAUSE_RESET_AFTER {
                    pause = PAUSE_MIN;
                }
                sleep(with_jitter(pause)).await;
                (pause, paused_at) = (PAUSE_MAX.min(pause * 2), Instant::now());
            };
            tokio::select! {
                () = attempt => {}
                Ok(()) = relists.changed() => {}
            }
        }
    }

    /// Lists unless there is a `version` to continue at, and then follows one watch to its end.
    async fn follow(&self, version: &mut Option<String>, round: u64) -> Result<(), ApiServerError> {
        let version = match version {
            Some(version) => self.check_version(version).await.map(|()| version)?,
            None => {
                let (objects, listed) = self.server.list::<T>(&self.scope).await?;
                self.send(Reflection::Changed(ObjectChange::Listed(self.scope.namespace.clone(), objects)))
                    .await;
                self.send(Reflection::Fresh(round)).await;
                version.insert(listed)
            }
        };
        let lasts = with_jitter(WATCH_LASTS);
        let mut watch = self.server.watch::<T>(&self.scope, version, lasts).await?;
        let overdue_at = Instant::now() + lasts + SILENCE_MAX;
        self.send(Reflection::Problem(None)).await;
        while Instant::now() < overdue_at {
            let Ok(event) = timeout(SILENCE_MAX, watch.next::<T>()).await else {
                self.check_version(version).await?;
                continue;
            };
            let Some(ObjectEvent { version: reached, change }) = event? else { break };
            if let Some((key, object)) = change {
                self.send(Reflection::Changed(ObjectChange::Put(key, object))).await;
            }
            *version = reached;
        }
        Ok(())
    }

    /// Fails if the cluster's version is before `known`. Versions that are no numbers cannot be compared.
    async fn check_version(&self, known: &str) -> Result<(), ApiServerError> {
        let present = self.server.version::<T>(&self.scope).await?;
        if present
            .parse::<u128>()
            .ok()
            .zip(known.parse().ok())
            .is_none_or(|(present, known)| present >= known)
        {
            return Ok(());
        }
        let error = self.server.error(format_args!(
            "its version went back from {known} to {present}, as after a restore of etcd; listing all {} again",
            T::PLURAL
        ));
        self.send(Reflection::Note(error.text.clone())).await;
        Err(ApiServerError { lacks_version: true, ..error })
    }

    async fn send(&self, reflection: Reflection<T>) {
        // The receiver ends together with the reflectors.
        self.to.send((self.number, reflection)).await.ok();
    }
}

fn with_jitter(time: Duration) -> Duration {
    time.mul_f64(rand::random_range(1.0..2.0))
}
