//! A list of instances that follows a service, for programs that choose one for each request.

use super::choices::ChoiceGroups;
use super::{Client, Endpoint, Error, RankedInstance};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Changes within this time share one request for the list.
const COALESCE: Duration = Duration::from_millis(5);
/// After a change, the pause grows with the list, so that a deployment cannot take a core.
const PAUSE_PER_INSTANCE: Duration = Duration::from_micros(50);
/// An address that no call has tried for this long after its avoidance is forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

type EndpointKey = (String, u16);

/// Addresses and ports, each with since when and for how long it is avoided. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct AvoidedEndpoints(Arc<Mutex<BTreeMap<EndpointKey, (Instant, Duration)>>>);

impl AvoidedEndpoints {
    pub(super) fn contains(&self, endpoint: &Endpoint) -> bool {
        let avoided = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        !avoided.is_empty()
            && avoided.get(&key(endpoint)).is_some_and(|(since, time)| since.elapsed() < *time)
    }

    pub(super) fn insert(&self, endpoint: &Endpoint, time: Duration) {
        let mut avoided = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        avoided.retain(|_, (since, time)| since.elapsed() < time.saturating_add(FORGET_AFTER));
        avoided.insert(key(endpoint), (Instant::now(), time));
    }

    /// Avoids the endpoint again if it was avoided lately, and returns whether it was.
    pub(super) fn renew(&self, endpoint: &Endpoint, time: Duration) -> bool {
        let mut avoided = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        avoided.get_mut(&key(endpoint)).map(|entry| *entry = (Instant::now(), time)).is_some()
    }

    pub(super) fn remove(&self, endpoint: &Endpoint) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&key(endpoint));
    }
}

fn key(endpoint: &Endpoint) -> EndpointKey {
    (endpoint.address.clone(), endpoint.port)
}

/// The usable instances of one service, kept up to date in the background; see [`Client::follow`].
///
/// Its methods read from memory. While the agent is away, the last list stays. Clones share everything, and the last one
/// ends the background task.
#[derive(Debug, Clone)]
pub struct Balancer {
    pub(super) service: Arc<str>,
    pub(super) groups: watch::Receiver<ChoiceGroups>,
    pub(super) avoided: AvoidedEndpoints,
    /// The failures of [`Self::call`]. [`Self::choose`] ignores them, because they would send its caller to a standby.
    pub(super) failed: AvoidedEndpoints,
}

/// A [`Balancer`] whose first list may not have arrived yet; see [`Client::follow_eventually`].
#[derive(Debug, Clone)]
pub struct PendingBalancer(watch::Receiver<Result<Balancer, Arc<Error>>>);

impl PendingBalancer {
    /// Returns the list from memory, or the latest reason why there is none yet. After one success, it never fails again.
    pub fn get(&self) -> Result<Balancer, Arc<Error>> {
        self.0.borrow().clone()
    }
}

impl Client {
    /// Like [`Self::follow`], for a program that may start before its agent. After a failure, it keeps trying in the background.
    pub async fn follow_eventually(&self, name: &str) -> PendingBalancer {
        let (sender, latest) = watch::channel(self.follow(name).await.map_err(Arc::new));
        let (client, name) = (self.clone(), name.to_owned());
        tokio::spawn(async move {
            while !sender.is_closed() && sender.borrow().is_err() {
                sleep(RETRY_PAUSE).await;
                sender.send(client.follow(&name).await.map_err(Arc::new)).ok();
            }
        });
        PendingBalancer(latest)
    }

    /// Returns the usable instances of a service as a list that follows all changes.
    pub async fn follow(&self, name: &str) -> Result<Balancer, Error> {
        let (groups, index) = self.groups_after(0, name).await?;
        let (sender, groups) = watch::channel(groups);
        let balancer = Balancer::new(name, groups);
        let (client, name) = (self.clone(), name.to_owned());
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = client.keep_current(&name, index, &sender) => {}
            }
        });
        Ok(balancer)
    }

    async fn keep_current(&self, name: &str, mut known: u64, list: &watch::Sender<ChoiceGroups>) {
        loop {
            sleep(if known == 0 { RETRY_PAUSE } else { COALESCE }).await;
            match self.groups_after(known, name).await {
                Ok((groups, index)) => {
                    let pause = PAUSE_PER_INSTANCE * u32::try_from(groups.listed).unwrap_or(u32::MAX);
                    list.send_replace(groups);
                    if ![0, index].contains(&known) {
                        sleep(pause).await;
                    }
                    known = index;
                }
                Err(error) if known != 0 => {
                    tracing::warn!(service = name, %error, "cannot watch the service; keeping the last known instances");
                    known = 0;
                }
                Err(_) => {}
            }
        }
    }
}

impl Balancer {
    pub(super) fn new(service: &str, groups: watch::Receiver<ChoiceGroups>) -> Self {
        Self {
            service: service.into(),
            groups,
            avoided: AvoidedEndpoints::default(),
            failed: AvoidedEndpoints::default(),
        }
    }

    /// A list that never changes, for a caller that follows the service itself.
    #[doc(hidden)]
    pub fn fixed(service: &str, instances: &[RankedInstance]) -> Self {
        Self::new(service, watch::channel(ChoiceGroups::new(instances)).1)
    }

    /// The next version of a [`fixed`](Self::fixed) list. Both remember the same failures.
    #[doc(hidden)]
    #[must_use]
    pub fn with_instances(&self, instances: &[RankedInstance]) -> Self {
        Self { groups: watch::channel(ChoiceGroups::new(instances)).1, ..self.clone() }
    }

    /// The instances that [`Client::resolve`] would return.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.groups.borrow().preferred.clone()
    }

    /// Chooses an instance as [`Client::choose`] does. An avoided one is chosen only if there is no other, not even a standby
    /// or one in another zone.
    pub fn choose(&self) -> Option<Endpoint> {
        self.groups.borrow().pick(true, |endpoint| self.avoided.contains(endpoint).into()).cloned()
    }

    /// Leaves out an instance for some time, because a request to it has failed. Its checks may need seconds to notice.
    pub fn avoid(&self, endpoint: &Endpoint, time: Duration) {
        self.avoided.insert(endpoint, time);
    }
}
