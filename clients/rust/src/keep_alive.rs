use super::claim::{ClaimPhase, ClaimTerms, Claimant};
use super::held::{HEARTBEATS_PER_TTL, HeartbeatChange, HeldInstance, REMOVED_AFTER};
use super::{Client, Error, Service};
use crate::model::CheckStatus;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The TTL of a service that sets none.
const TTL: Duration = Duration::from_secs(10);
/// An agent that does not answer delays [`KeepAlive::close`] by this time at most.
const CLOSE_MAX: Duration = Duration::from_secs(2);

/// A registered instance whose heartbeats are sent in the background, from [`Client::keep_alive`].
///
/// Call [`close`](Self::close) before the program ends. Dropping this value also deregisters the instance, but only
/// if the Tokio runtime continues to run. If neither happens, for example after a crash, the instance becomes
/// critical when its TTL is over, and the agent removes it an hour later.
#[derive(Debug)]
#[must_use = "dropping it deregisters the instance"]
pub struct KeepAlive {
    client: Client,
    id: String,
    /// The background task deregisters the instance when this sender is used or dropped.
    closing: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

impl Client {
    /// Registers an instance and keeps it registered until the result is closed or dropped.
    ///
    /// A background task sends three heartbeats per TTL, which is 10 s unless [`Service::ttl`] sets another. They
    /// report [`Service::status`], passing by default. The task continues while the agent does not answer. It
    /// registers the instance again if a restarted agent has lost it, but not if somebody deregistered it. It logs
    /// such events with `tracing`.
    ///
    /// Several processes can keep the same instance alive, for example while a new one replaces an old one. Lookups
    /// return the port of the newest one, and the previous one again when that closes or crashes. The agent deregisters
    /// the instance with the last of them, unless a definition file or [`Client::register`] has defined it.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), shoal_client::Error> {
    /// use shoal_client::{Client, Service};
    ///
    /// let shoal = Client::connect_default()?;
    /// let web = shoal.keep_alive(Service::new("web").port(8080)).await?;
    /// // ... serve requests ...
    /// web.close().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn keep_alive(&self, service: Service) -> Result<KeepAlive, Error> {
        let (service, ttl) = service.with_ttl(TTL, REMOVED_AFTER)?;
        let id = service.instance_id().to_owned();
        let terms = ClaimTerms {
            service: service.clone(),
            chooses_id: false,
            attaches: false,
            phase: ClaimPhase::Ready,
            status: service.first_heartbeat().unwrap_or(CheckStatus::Passing),
            note: String::new(),
        };
        let claimant = Claimant::new(self.clone(), terms);
        let mut earlier = HeldInstance::new(self.clone(), service, String::new());
        let is_agent_old = match claimant.claim().await {
            Err(error) if error.is_unknown() => earlier.begin().await.map(|()| true)?,
            claimed => claimed.map(|()| false)?,
        };
        let (closing, closed) = oneshot::channel();
        let task = tokio::spawn(async move {
            let (is_awaited, released) = hold((&claimant, &earlier), is_agent_old, ttl, closed).await;
            if let (Err(error), false) = (&released, is_awaited) {
                tracing::warn!(
                    "cannot deregister {}, so it will turn critical when its TTL expires: {error}",
                    earlier.id()
                );
            }
            released
        });
        Ok(KeepAlive { client: self.clone(), id, closing, task })
    }
}

/// Sends heartbeats until `closed` completes, and releases the instance. `earlier` takes over while the agent is too old for
/// `claimant`. Also returns whether somebody waits for the result.
async fn hold(
    (claimant, earlier): (&Claimant, &HeldInstance),
    mut is_agent_old: bool,
    ttl: Duration,
    mut closed: oneshot::Receiver<()>,
) -> (bool, Result<(), Error>) {
    loop {
        if is_agent_old {
            tokio::select! {
                closed = earlier.send_heartbeats(ttl / HEARTBEATS_PER_TTL, &mut closed, log) => {
                    return (closed.is_ok(), earlier.release().await);
                }
                () = claimant.take_over_from(|| earlier) => {}
            }
        } else {
            tokio::select! {
                closed = &mut closed => return (closed.is_ok(), claimant.release().await),
                () = claimant.send_heartbeats(None, log) => {}
            }
        }
        is_agent_old = !is_agent_old;
    }
}

fn log(change: HeartbeatChange<'_>) {
    match change {
        HeartbeatChange::Recovered(_) | HeartbeatChange::Registered(_) => tracing::info!("{change}"),
        _ => tracing::warn!("{change}"),
    }
}

impl KeepAlive {
    /// The instance's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Ends the heartbeats and deregisters the instance, unless other processes keep it alive. It succeeds if
    /// somebody else has deregistered the instance.
    ///
    /// If the agent does not answer within two seconds, this fails with [`Error::Timeout`]. The instance becomes
    /// critical when its TTL is over.
    pub async fn close(self) -> Result<(), Error> {
        // The task can only have ended already if its runtime did, which the next line reports.
        self.closing.send(()).ok();
        match tokio::time::timeout(CLOSE_MAX, self.task).await {
            Ok(Ok(released)) => released,
            Ok(Err(ended)) => Err(Error::Io {
                request: format!("deregistering {}", self.id),
                source: std::io::Error::other(ended),
            }),
            Err(_) => Err(Error::Timeout {
                request: format!("deregistering {}", self.id),
                path: self.client.address().to_string(),
                after: CLOSE_MAX,
            }),
        }
    }
}
