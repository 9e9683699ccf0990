//! Keeps an instance registered for one of its holders, by repeating a claim.
//!
//! The agent decides everything: which instance the holder belongs to, whether it counts, and why not. The client only
//! returns the agent's last receipt with each claim. Agents of earlier releases respond with 404, and the caller then
//! continues with [`super::held`] until the agent is upgraded.

use super::held::{HEARTBEATS_PER_TTL, HeartbeatChange, HeldInstance, RETRY_PAUSE_MAX};
use super::{Client, Error, Service};
use crate::model::CheckStatus;
use bytes::Bytes;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::ops::Deref;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Notify;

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
    /// It was there before the holder.
    Stranger,
}

/// The agent's response to a claim.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClaimStanding {
    /// Kept whole, because later agents may add to it.
    receipt: Value,
    role: String,
    #[serde(rename = "TTLSeconds")]
    ttl_seconds: f64,
    /// The address at which the holder has to serve; empty for the node's address.
    pub address: String,
    /// The port at which it has to serve; 0 for none.
    pub port: u16,
    /// Whether another holder's server listens at that port.
    pub port_taken: bool,
    maintenance: Option<String>,
}

impl ClaimStanding {
    fn id(&self) -> &str {
        self.receipt["ID"].as_str().unwrap_or_default()
    }

    /// Whether the instance shows another holder.
    pub fn is_in_reserve(&self) -> bool {
        self.role == "reserve"
    }

    fn is_dismissed(&self) -> bool {
        self.role == "dismissed"
    }

    /// Why lookups exclude the instance, whatever the holder does.
    fn obstacle(&self) -> Option<HeartbeatChange<'_>> {
        match (self.role.as_str(), self.receipt["Dismissed"].as_str()) {
            (_, Some("critical-too-long")) => Some(HeartbeatChange::CriticalTooLong(self.id())),
            ("dismissed", _) => Some(HeartbeatChange::Deregistered(self.id())),
            ("undefined", _) => Some(HeartbeatChange::Undefined(self.id())),
            _ => Some(HeartbeatChange::InMaintenance(self.id(), self.maintenance.as_deref()?)),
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
    started: SystemTime,
    progress: Mutex<ClaimProgress>,
    /// Makes the next heartbeat happen at once.
    changed: Notify,
}

#[derive(Debug)]
struct ClaimProgress {
    phase: ClaimPhase,
    listener: ListenerOwner,
    standing: Option<ClaimStanding>,
    receipt: Option<Value>,
}

impl Claimant {
    /// A holder that the agent does not know yet.
    #[expect(clippy::disallowed_methods, reason = "agents order holders by the wall clock")]
    pub fn new(client: Client, terms: ClaimTerms) -> Self {
        let path = format!("/v1/shoal/holders/{}", super::random::bits().max(1));
        let progress = Mutex::new(ClaimProgress {
            phase: terms.phase,
            listener: ListenerOwner::Unknown,
            standing: None,
            receipt: None,
        });
        Self { client, path, terms, started: SystemTime::now(), progress, changed: Notify::new() }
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

    /// Sends the claim. If [`Error::is_unknown`] holds for the error, the agent is too old for it.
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
                "Attach": attaches,
                "Phase": progress.phase,
                "Status": status.as_str(),
                "Note": note,
                "PID": std::process::id(),
                "OwnsPort": progress.listener == ListenerOwner::Holder,
                "PortForeign": progress.listener == ListenerOwner::Stranger,
                "PortClosed": is_port_closed,
                "SetsWeight": service.has_weight(),
                "Receipt": progress.receipt,
            })
        };
        let answer = self.client.exchange(Method::PUT, &self.path, Bytes::from(body.to_string())).await?;
        let standing: ClaimStanding = serde_json::from_slice(&answer).map_err(|error| Error::Protocol {
            request: format!("PUT {}", self.path),
            problem: error.to_string(),
        })?;
        let mut progress = self.progress();
        // An earlier response can arrive later.
        if !progress.standing.as_ref().is_some_and(ClaimStanding::is_dismissed) {
            (progress.receipt, progress.standing) = (Some(standing.receipt.clone()), Some(standing));
        }
        Ok(())
    }

    /// Sends heartbeats, by default three per TTL, and tells `report` what changes. Returns only if the agent is replaced
    /// by one that is too old for claims, and the holder has to continue in another way.
    pub async fn send_heartbeats(
        &self,
        every: Option<Duration>,
        mut report: impl FnMut(HeartbeatChange<'_>),
    ) {
        let (mut id, mut obstacle) = (self.id(), None);
        let mut is_failing = self.standing().is_none();
        loop {
            let standing = self.standing();
            let found = standing.as_ref().and_then(ClaimStanding::obstacle);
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
            match result {
                Err(error)
                    if error.is_unknown() && standing.as_ref().is_some_and(ClaimStanding::is_dismissed) =>
                {
                    std::future::pending().await
                }
                Err(error) if error.is_unknown() => return,
                Err(_) if was_failing => {}
                Err(error) => report(HeartbeatChange::Failing(&id, error)),
                Ok(()) if standing.is_none() => report(HeartbeatChange::Registered(&id)),
                Ok(()) if id != former_id => report(HeartbeatChange::Renamed(&former_id, &id)),
                Ok(()) if was_failing => report(HeartbeatChange::Recovered(&id)),
                Ok(()) => {}
            }
        }
    }

    /// Returns once an upgraded agent has accepted the claim in place of `earlier`, which holds the instance until then.
    pub async fn take_over_from<T: Deref<Target = HeldInstance>>(&self, earlier: impl Fn() -> T) {
        // An upgrade ends the agent's connections.
        let mut refused_at = None;
        loop {
            tokio::time::sleep(RETRY_PAUSE_MAX).await;
            let earlier = earlier();
            if refused_at == Some(self.client.connections()) || earlier.is_deregistered() {
                continue;
            }
            if earlier.has_started() {
                self.advance(ClaimPhase::Ready, ListenerOwner::Unknown);
            }
            // With a receipt, the agent knows that the instance's holder of an earlier release is this one.
            let order = self
                .started
                .duration_since(UNIX_EPOCH)
                .ok()
                .and_then(|it| u64::try_from(it.as_micros()).ok());
            let name = self.terms.service.name();
            let attached = !earlier.registers(name);
            let receipt =
                json!({"ID": earlier.id(), "Name": name, "Order": order.unwrap_or(0), "Attached": attached});
            self.progress().receipt = Some(receipt);
            match self.claim().await {
                Ok(()) => return,
                Err(Error::Api { status: 400..500, .. }) => refused_at = Some(self.client.connections()),
                Err(_) => {}
            }
        }
    }

    /// Ends the claim. The instance falls back to an earlier holder or to its definition, or is deregistered.
    pub async fn release(&self) -> Result<(), Error> {
        self.client.exchange(Method::DELETE, &self.path, Bytes::new()).await.map(drop)
    }

    /// Like [`Self::release_because`], for a process that has failed. Agents before 0.5.0 ignore the difference.
    #[doc(hidden)]
    pub async fn release_after_crash(&self, reason: &str) -> Result<(), Error> {
        let path = format!("{}?crashed=true&reason={}", self.path, super::calls::encode(reason));
        self.client.exchange(Method::DELETE, &path, Bytes::new()).await.map(drop)
    }

    /// Like [`Self::release`], with a reason for the agent's history.
    pub async fn release_because(&self, reason: &str) -> Result<(), Error> {
        let path = format!("{}?reason={}", self.path, super::calls::encode(reason));
        self.client.exchange(Method::DELETE, &path, Bytes::new()).await.map(drop)
    }
}

/// An instance id with holders or with an operator's order.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HeldId {
    /// The id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The reason of the operator's maintenance.
    pub maintenance: Option<String>,
    /// Its holders.
    pub holders: Vec<ListedHolder>,
}

/// One of the holders of a [`HeldId`].
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListedHolder {
    /// Its process id; 0 if that is unknown.
    #[serde(rename = "PID")]
    pub pid: i64,
    /// `current` if the instance shows this holder.
    pub role: String,
    /// Whether something else listened at its port before it started.
    pub port_foreign: bool,
}

impl Client {
    /// The ids of this host that have holders or orders. `None` if the agent is too old to know.
    #[doc(hidden)]
    pub async fn held_ids(&self) -> Result<Option<Vec<HeldId>>, Error> {
        match self.get("/v1/shoal/holders").await {
            Err(error) if error.is_unknown() => Ok(None),
            answer => answer.map(Some),
        }
    }
}
