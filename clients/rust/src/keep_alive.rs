use super::claim::{ClaimPhase, ClaimTerms, Claimant, HeartbeatChange};
use super::{Client, Error, Service};
use crate::model::CheckStatus;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The TTL of a service that sets none.
const TTL: Duration = Duration::from_secs(10);
/// The agent removes the instance of a killed process after this time without a heartbeat.
const REMOVED_AFTER: Duration = Duration::from_secs(3600);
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
        let service = service.with_ttl(TTL, REMOVED_AFTER);
        let terms = ClaimTerms {
            status: service.first_heartbeat().unwrap_or(CheckStatus::Passing),
            service,
            chooses_id: false,
            attaches: false,
            phase: ClaimPhase::Ready,
            note: String::new(),
        };
        let claimant = Claimant::new(self.clone(), terms);
        claimant.claim().await?;
        let id = claimant.id();
        let (closing, closed) = oneshot::channel();
        let task = tokio::spawn(hold(claimant, closed));
        Ok(KeepAlive { client: self.clone(), id, closing, task })
    }
}

/// Sends heartbeats until `closed` completes, and releases the instance.
async fn hold(claimant: Claimant, closed: oneshot::Receiver<()>) -> Result<(), Error> {
    let was_dropped = tokio::select! {
        closed = closed => closed.is_err(),
        never = claimant.send_heartbeats(None, log) => match never {},
    };
    let released = claimant.release().await;
    // Only `close` returns the error.
    if was_dropped && let Err(error) = &released {
        tracing::warn!(
            "cannot deregister {}, so it will turn critical when its TTL expires: {error}",
            claimant.id()
        );
    }
    released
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
