//! A list of instances that follows a service, for programs that choose one for each request.

use super::{Client, Endpoint, Error, Watch, random};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Changes within this time share one request for the list.
const COALESCE: Duration = Duration::from_millis(5);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Since when and for how long each address and port is avoided.
type Avoided = BTreeMap<(String, u16), (Instant, Duration)>;

/// The usable instances of one service, kept up to date in the background; see [`Client::follow`].
///
/// Its methods read from memory. While the agent is away, the last list stays. Clones share everything, and the last one
/// ends the background task.
#[derive(Debug, Clone)]
pub struct Balancer {
    endpoints: watch::Receiver<Vec<Endpoint>>,
    avoided: Arc<Mutex<Avoided>>,
}

impl Client {
    /// Returns the usable instances of a service as a list that follows all changes.
    pub async fn follow(&self, name: &str) -> Result<Balancer, Error> {
        let changes = self.watch(name).await?;
        let (sender, endpoints) = watch::channel(self.resolve(name).await?);
        let (client, name) = (self.clone(), name.to_owned());
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = client.keep_current(&name, changes, &sender) => {}
            }
        });
        Ok(Balancer { endpoints, avoided: Arc::default() })
    }

    async fn keep_current(&self, name: &str, mut changes: Watch, list: &watch::Sender<Vec<Endpoint>>) {
        loop {
            let is_open = matches!(changes.next().await, Some(Ok(_)));
            // The list that is read next contains these changes too.
            let _ = timeout(COALESCE, async { while changes.next().await.is_some() {} }).await;
            if is_open && let Ok(endpoints) = self.resolve(name).await {
                list.send_replace(endpoints);
                continue;
            }
            tracing::warn!(service = name, "cannot follow the service; keeping the last list");
            changes = loop {
                sleep(RETRY_PAUSE).await;
                if let Ok(changes) = self.watch(name).await {
                    break changes;
                }
            };
        }
    }
}

impl Balancer {
    /// All usable instances, in the order of [`Client::resolve`].
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.endpoints.borrow().clone()
    }

    /// Chooses an instance as [`Client::choose`] does. An avoided one is chosen only if there is no other.
    pub fn choose(&self) -> Option<Endpoint> {
        let (all, avoided) = (self.endpoints.borrow(), self.avoided());
        let others = all
            .iter()
            .filter(|it| avoided.is_empty() || !avoided.contains_key(&(it.address.clone(), it.port)));
        Endpoint::choose_by(others.collect(), random::bits()).or_else(|| Endpoint::choose(&all)).cloned()
    }

    /// Leaves out an instance for some time, because a request to it has failed. Its checks may need seconds to notice.
    pub fn avoid(&self, endpoint: &Endpoint, time: Duration) {
        self.avoided().insert((endpoint.address.clone(), endpoint.port), (Instant::now(), time));
    }

    fn avoided(&self) -> MutexGuard<'_, Avoided> {
        let mut avoided = self.avoided.lock().unwrap_or_else(PoisonError::into_inner);
        avoided.retain(|_, (since, time)| since.elapsed() < *time);
        avoided
    }
}
