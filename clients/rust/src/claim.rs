//! Keeps an instance registered for one of its holders, by repeating a claim.
//!
//! The agent decides everything: which instance the holder belongs to, whether it counts, and why not. The client only
//! returns the agent's last receipt with each claim.

use super::{Client, Error, Service};
use crate::model::CheckStatus;
use bytes::Bytes;
use http::Method;
use serde::Serialize;
use serde_json::json;
pub use shoal_types::api::{ClaimStanding, HeldId, ListedHolder};
use std::convert::Infallible;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// One heartbeat may be late and another may be lost.
const HEARTBEATS_PER_TTL: u32 = 3;
/// Maximum pause after a failed heartbeat, so that the holder notices a restarted agent soon.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The response of an agent that stops before it has saved a change.
const SHUTTING_DOWN: &str = "the agent is shutting down";
const SHUTDOWN_PAUSE: Duration = Duration::from_millis(20);
const SHUTDOWN_TRIES: u32 = 50;

/// What a holder asks for.
#[derive(Debug, Clone)]
pub struct ClaimTerms {
    /// The instance. Its TTL is the holder's.
    pub service: Service,
    /// Lets the agent choose the id.
    pub chooses_id: bool,
    /// Serves the registered instance unchanged, if it exists.
    pub attaches: bool,
    /// How far the holder has come at first.
    pub phase: ClaimPhase,
    /// The status of the heartbeats.
    pub status: CheckStatus,
    /// Their note.
    pub note: String,
}

/// How far a holder has come. It never goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ClaimPhase {
    /// It cannot serve requests yet.
    Starting,
    /// It can.
    Ready,
    /// It must get no new ones.
    Draining,
}

/// What a holder knows about the socket that listens at its port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerOwner {
    /// Nothing.
    Unknown,
    /// One of its own processes has it open.
    Holder,
    /// There is none, but the holder has opened a UDP socket at the port.
    HolderWithUdp,
    /// It was there before the holder.
    Stranger,
}

/// Why lookups exclude the instance, whatever the holder does.
fn obstacle_in(standing: &ClaimStanding) -> Option<HeartbeatChange<'_>> {
    match (standing.role.as_str(), standing.receipt["Dismissed"].as_str()) {
        (_, Some("critical-too-long")) => Some(HeartbeatChange::CriticalTooLong(standing.id())),
        ("dismissed", _) => Some(HeartbeatChange::Deregistered(standing.id())),
        ("undefined", _) => Some(HeartbeatChange::Undefined(standing.id())),
        _ => Some(HeartbeatChange::InMaintenance(standing.id(), standing.maintenance.as_deref()?)),
    }
}

/// A change in the success of heartbeats. Displays as a sentence for people.
#[derive(Debug)]
pub enum HeartbeatChange<'a> {
    /// Heartbeats fail, and the holder retries.
    Failing(&'a str, Error),
    /// Heartbeats succeed again.
    Recovered(&'a str),
    /// The agent could not save the registration at first, and has done so now.
    Registered(&'a str),
    /// Somebody deregistered the instance.
    Deregistered(&'a str),
    /// The agent deregistered the instance, because a check was critical for as long as it may be.
    CriticalTooLong(&'a str),
    /// The definition that the holder serves is gone.
    Undefined(&'a str),
    /// An operator has put the instance into maintenance, for this reason.
    InMaintenance(&'a str, &'a str),
    /// The agent has moved the holder from the first id to the second.
    Renamed(&'a str, &'a str),
}

impl fmt::Display for HeartbeatChange<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failing(id, error) => write!(f, "heartbeats for {id} are failing: {error}; retrying"),
            Self::Recovered(id) => write!(f, "heartbeats for {id} have recovered"),
            Self::Registered(id) => write!(f, "{id} is now registered"),
            Self::Deregistered(id) => write!(f, "{id} was deregistered and will not be re-registered"),
            Self::CriticalTooLong(id) => {
                write!(f, "{id} was deregistered because a check was critical for too long")
            }
            Self::Undefined(id) => {
                write!(f, "{id} is no longer defined; restore its definition to register it again")
            }
            Self::InMaintenance(id, reason) => {
                write!(f, "{id} is in maintenance until an operator turns it off: {reason:?}")
            }
            Self::Renamed(from, to) => {
                write!(f, "{from} now belongs to another command; this command continues as {to}")
            }
        }
    }
}

/// A holder. Call [`claim`](Self::claim) first, then [`send_heartbeats`](Self::send_heartbeats), and
/// [`release`](Self::release) at the end. Calls may overlap and be cancelled: the agent accepts them in any order.
#[derive(Debug)]
pub struct Claimant {
    client: Client,
    path: String,
    terms: ClaimTerms,
    progress: Mutex<ClaimProgress>,
    /// Makes the next heartbeat happen at once.
    changed: Notify,
}

#[derive(Debug)]
struct ClaimProgress {
    phase: ClaimPhase,
    listener: ListenerOwner,
    standing: Option<ClaimStanding>,
}

impl Claimant {
    /// A holder that the agent does not know yet.
    pub fn new(client: Client, terms: ClaimTerms) -> Self {
        let path = format!("/v1/shoal/holders/{}", super::random::bits().max(1));
        let progress = Mutex::new(ClaimProgress {
            phase: terms.phase,
            listener: ListenerOwner::Unknown,
            standing: None,
        });
        Self { client, path, terms, progress, changed: Notify::new() }
    }

    fn progress(&self) -> MutexGuard<'_, ClaimProgress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The agent's last response, if there was one.
    pub fn standing(&self) -> Option<ClaimStanding> {
        self.progress().standing.clone()
    }

    /// The instance's id.
    pub fn id(&self) -> String {
        self.progress()
            .standing
            .as_ref()
            .map_or(self.terms.service.instance_id(), ClaimStanding::id)
            .to_owned()
    }

    /// How far the holder has come.
    pub fn phase(&self) -> ClaimPhase {
        self.progress().phase
    }

    /// Moves on to a later phase, which the heartbeats report at once.
    pub fn advance(&self, phase: ClaimPhase, listener: ListenerOwner) {
        let mut progress = self.progress();
        progress.phase = progress.phase.max(phase);
        if listener != ListenerOwner::Unknown {
            progress.listener = listener;
        }
        self.changed.notify_one();
    }

    /// Sends the claim.
    pub async fn claim(&self) -> Result<(), Error> {
        self.send(false).await
    }

    /// Like [`Self::claim`], and reports that nothing listens at the port, so that earlier holders no longer vouch for it.
    pub async fn report_closed_port(&self) -> Result<(), Error> {
        self.send(true).await
    }

    async fn send(&self, is_port_closed: bool) -> Result<(), Error> {
        let ClaimTerms { service, chooses_id, attaches, status, note, .. } = &self.terms;
        let body = {
            let progress = self.progress();
            json!({
                "Service": service.to_json()?,
                "ChooseID": chooses_id,
                "DefaultID": !service.has_id(),
                "UDP": progress.listener == ListenerOwner::HolderWithUdp,
                "Attach": attaches,
                "Phase": progress.phase,
                "Status": status.as_str(),
                "Note": note,
                "PID": std::process::id(),
                "OwnsPort": progress.listener == ListenerOwner::Holder,
                "PortForeign": progress.listener == ListenerOwner::Stranger,
                "PortClosed": is_port_closed,
                "SetsWeight": service.has_weight(),
                "Receipt": progress.standing.as_ref().map(|standing| &standing.receipt),
            })
        };
        let answer = self.exchange(Method::PUT, &self.path, Bytes::from(body.to_string())).await?;
        let standing: ClaimStanding = serde_json::from_slice(&answer).map_err(|error| Error::Protocol {
            request: format!("PUT {}", self.path),
            problem: error.to_string(),
        })?;
        let mut progress = self.progress();
        // An earlier response can arrive later.
        if !progress.standing.as_ref().is_some_and(ClaimStanding::is_dismissed) {
            progress.standing = Some(standing);
        }
        Ok(())
    }

    /// No heartbeat follows a release, so one that a stopping agent refuses is repeated. Once that agent has gone, the transport waits
    /// for its restart.
    async fn delete(&self, path: &str) -> Result<(), Error> {
        let mut tries = 1;
        loop {
            match self.exchange(Method::DELETE, path, Bytes::new()).await {
                Err(Error::Api { message, .. }) if message == SHUTTING_DOWN && tries < SHUTDOWN_TRIES => {
                    tries += 1;
                }
                result => return result.map(drop),
            }
            tokio::time::sleep(SHUTDOWN_PAUSE).await;
        }
    }

    /// An agent accepts any holder's number, so a 404 means that the server lacks the route.
    async fn exchange(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, Error> {
        match self.client.exchange(method, path, body).await {
            Err(error) if error.is_unknown() => Err(Error::Api {
                status: 404,
                message: format!(
                    "the server at {} responds to /v1/shoal/holders with 404: expected a Shoal agent of version 0.8.0 or later",
                    self.client.address()
                ),
            }),
            response => response,
        }
    }

    /// Sends heartbeats, by default three per TTL, and tells `report` what changes. It retries after any error.
    pub async fn send_heartbeats(
        &self,
        every: Option<Duration>,
        mut report: impl FnMut(HeartbeatChange<'_>),
    ) -> Infallible {
        let (mut id, mut obstacle) = (self.id(), None);
        let mut is_failing = self.standing().is_none();
        let mut lacks_route = false;
        loop {
            let standing = self.standing();
            let found = standing.as_ref().and_then(obstacle_in);
            let text = found.as_ref().map(ToString::to_string);
            if std::mem::replace(&mut obstacle, text) != obstacle {
                found.into_iter().for_each(&mut report);
            }
            let ttl = standing.as_ref().and_then(|it| Duration::try_from_secs_f64(it.ttl_seconds).ok());
            let every = every.or(ttl.map(|ttl| ttl / HEARTBEATS_PER_TTL)).unwrap_or(RETRY_PAUSE_MAX);
            let pause = if is_failing { every.min(RETRY_PAUSE_MAX) } else { every };
            tokio::time::timeout(pause, self.changed.notified()).await.ok();
            let result = self.claim().await;
            let (was_failing, former_id) = (is_failing, std::mem::replace(&mut id, self.id()));
            is_failing = result.is_err();
            let lacked_route =
                std::mem::replace(&mut lacks_route, result.as_ref().is_err_and(Error::is_unknown));
            // A server without the route usually appears after an outage, whose report must not hide it.
            let is_new_cause = lacks_route && !lacked_route;
            match result {
                Err(_) if was_failing && !is_new_cause => {}
                Err(error) => report(HeartbeatChange::Failing(&id, error)),
                Ok(()) if standing.is_none() => report(HeartbeatChange::Registered(&id)),
                Ok(()) if id != former_id => report(HeartbeatChange::Renamed(&former_id, &id)),
                Ok(()) if was_failing => report(HeartbeatChange::Recovered(&id)),
                Ok(()) => {}
            }
        }
    }

    /// Ends the claim. The instance falls back to an earlier holder or to its definition, or is deregistered.
    pub async fn release(&self) -> Result<(), Error> {
        self.delete(&self.path).await
    }

    /// Like [`Self::release_because`], for a process that has failed.
    pub async fn release_after_crash(
        &self,
        reason: &str,
        exit: Option<std::process::ExitStatus>,
    ) -> Result<(), Error> {
        use std::os::unix::process::ExitStatusExt as _;
        let cause = match exit.map(|exit| (exit.signal(), exit.code())) {
            Some((Some(signal), _)) => format!("&signal={signal}"),
            Some((None, Some(status))) => format!("&status={status}"),
            Some((None, None)) | None => String::new(),
        };
        let path = format!("{}?crashed=true{cause}&reason={}", self.path, super::calls::encode(reason));
        self.delete(&path).await
    }

    /// Like [`Self::release`], with a reason for the agent's history.
    pub async fn release_because(&self, reason: &str) -> Result<(), Error> {
        let path = format!("{}?reason={}", self.path, super::calls::encode(reason));
        self.delete(&path).await
    }
}

impl Client {
    /// The ids of this host that have holders or orders.
    #[doc(hidden)]
    pub async fn held_ids(&self) -> Result<Vec<HeldId>, Error> {
        self.get("/v1/shoal/holders").await
    }
}
