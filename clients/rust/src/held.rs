//! Keeps an instance registered with an agent of an earlier release, which does not know [`super::claim`].
//!
//! A holder registers the instance and sends heartbeats. If an agent restarted and lost the instance, the holder
//! registers it again. If somebody deregistered the instance, the holder leaves it alone. Both times the agent
//! answers a heartbeat with "unknown". So the holder remembers in which run of the agent the instance was last
//! registered: if the same run does not know it, somebody deregistered it.
//!
//! If the agent could not save the registration, each heartbeat tries it again.

use super::holding::HolderId;
use super::start_check::StartCheck;
use super::{Client, Error, Service};
use crate::model::CheckStatus;
use std::fmt;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Heartbeats per TTL. One may be late and another may be lost.
pub const HEARTBEATS_PER_TTL: u32 = 3;
/// Maximum pause after a failed heartbeat, so that the holder notices a restarted agent soon.
pub(super) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The maintenance reason of instances that a holder drains.
const DRAIN_REASON: &str = "the command is being stopped";
/// The agent removes the instance of a process that was killed when it got no heartbeat for this time.
pub(super) const REMOVED_AFTER: Duration = Duration::from_secs(3600);

/// An instance that this process keeps registered. Call [`begin`](Self::begin) first, then
/// [`send_heartbeats`](Self::send_heartbeats), and [`release`](Self::release) at the end. With
/// [`for_command`](Self::for_command), callers get the instance after [`set_started`](Self::set_started).
#[derive(Debug)]
pub struct HeldInstance {
    client: Client,
    id: String,
    /// Ids of the checks that get heartbeats.
    checks: Vec<String>,
    /// The registration; `None` if somebody else registered the instance.
    service: Option<Service>,
    status: CheckStatus,
    note: String,
    /// Identifies this holder to the agent, because several processes can hold the instance.
    holder: HolderId,
    /// Keeps callers away until the command has started.
    start: Option<StartCheck>,
    /// Whether earlier holders no longer count.
    takes_over: bool,
    /// The TTL to give to the checks of an instance that somebody else registered.
    ttl: Option<Duration>,
    /// Whether and where [`begin`](Self::begin) registered the instance.
    begun: Registered,
    /// Whether the last heartbeat that was answered found it deregistered.
    is_deregistered: AtomicBool,
}

/// What a holder knows about its registration.
#[derive(Debug, Clone, Copy)]
enum Registered {
    /// The agent could not save it.
    NotYet,
    /// It was there in this run of the agent.
    In(AgentRun),
    /// Somebody deregistered the instance.
    Removed,
}

/// One run of the agent.
#[derive(Debug, Clone, Copy)]
struct AgentRun {
    /// When it began; `None` if the agent does not report it.
    started: Option<u64>,
    /// The client's number of connections then. The run is the same while this number is.
    connections: u64,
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
    /// Another registration gave the instance another address or port.
    Moved(&'a str),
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
            Self::Moved(id) => write!(f, "{id} was re-registered with a different address or port"),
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HeartbeatOutcome {
    Accepted,
    Failed,
    Moved,
    Deregistered,
}

impl HeldInstance {
    /// An instance that this holder registers. It needs a TTL.
    pub fn new(client: Client, service: Service, note: String) -> Self {
        Self {
            client,
            id: service.instance_id().to_owned(),
            checks: vec![service.ttl_check_id()],
            status: service.first_heartbeat().unwrap_or(CheckStatus::Passing),
            holder: HolderId::new(Some(service.place().1)),
            service: Some(service),
            note,
            start: None,
            takes_over: false,
            ttl: None,
            begun: Registered::NotYet,
            is_deregistered: AtomicBool::new(false),
        }
    }

    /// An instance like that of [`new`](Self::new), which callers get only after [`set_started`](Self::set_started).
    /// `waits_for` tells people why they do not get it before. `status` is that of the heartbeats.
    pub fn for_command(
        client: Client,
        service: Service,
        status: CheckStatus,
        note: String,
        waits_for: String,
    ) -> Self {
        let start = StartCheck::new(service.instance_id(), service.place().1, waits_for);
        Self { start: Some(start), status, ..Self::new(client, service.removed_after(REMOVED_AFTER), note) }
    }

    /// An instance that is already registered, with the ids of its TTL checks. With a `ttl`, they are registered first.
    pub fn existing(
        client: Client,
        id: String,
        checks: Vec<String>,
        ttl: Option<Duration>,
        status: CheckStatus,
        note: String,
    ) -> Self {
        Self {
            client,
            id,
            checks,
            service: None,
            status,
            note,
            holder: HolderId::new(None),
            start: None,
            takes_over: false,
            ttl,
            begun: Registered::NotYet,
            is_deregistered: AtomicBool::new(false),
        }
    }

    /// Makes this process the only holder when it registers the instance. Others that held it have ended, or hold
    /// another instance from now on.
    #[must_use]
    pub fn taking_over(mut self, takes_over: bool) -> Self {
        self.takes_over = takes_over;
        self
    }

    /// The instance's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whether this process registers an instance of this service.
    pub fn registers(&self, name: &str) -> bool {
        self.service.as_ref().is_some_and(|service| service.name().eq_ignore_ascii_case(name))
    }

    pub(super) fn is_deregistered(&self) -> bool {
        self.is_deregistered.load(Ordering::Relaxed)
    }

    pub(super) fn has_started(&self) -> bool {
        self.start.as_ref().is_none_or(|start| start.status() == CheckStatus::Passing)
    }

    /// The command serves callers, who get the instance from now on.
    pub fn set_started(&self) {
        if let Some(start) = &self.start {
            start.set_started();
        }
    }

    /// Registers the instance, or sends the first heartbeat if it is already registered. After an error,
    /// [`send_heartbeats`](Self::send_heartbeats) tries it again.
    pub async fn begin(&mut self) -> Result<(), Error> {
        let run = self.current_run().await?;
        self.register().await?;
        self.begun = Registered::In(run);
        Ok(())
    }

    async fn register(&self) -> Result<(), Error> {
        if let Some(start) = &self.start {
            // The agent keeps the status of a check that is registered again. After a crash, that is the one of the
            // former command.
            known(start.report(&self.client).await)?;
        }
        if let Some(service) = &self.service {
            let start = self.start.as_ref().map(StartCheck::definition);
            self.client.register_held(service, start, self.holder, self.takes_over).await?;
        } else if let Some(ttl) = self.ttl {
            for check in &self.checks {
                self.client.register_ttl_check(check, &self.id, ttl).await?;
            }
        }
        if self.service.is_some() {
            // The registration has named the holder. If others have replaced it by now, this process holds nothing.
            if let Some(start) = &self.start {
                start.report(&self.client).await?;
            }
            for check in &self.checks {
                self.client.heartbeat_check(check, self.status, &self.note).await?;
            }
        } else {
            self.update_checks().await?;
        }
        // A previous holder that is stopping may have drained the instance. It belongs to this holder now.
        let maintenance = format!("_service_maintenance:{}", self.id);
        let checks = self.client.local_checks().await?;
        if checks.get(&maintenance).is_some_and(|check| check.notes == DRAIN_REASON) {
            self.client.service_maintenance(&self.id, false, "").await?;
        }
        Ok(())
    }

    /// Sends heartbeats until `stop` completes, and returns its output. A heartbeat that has begun is completed
    /// before. `report` gets the changes.
    pub async fn send_heartbeats<T>(
        &self,
        every: Duration,
        stop: impl Future<Output = T>,
        mut report: impl FnMut(HeartbeatChange<'_>),
    ) -> T {
        let mut stop = pin!(stop);
        let mut registered = self.begun;
        let mut last = if matches!(registered, Registered::NotYet) {
            HeartbeatOutcome::Failed
        } else {
            HeartbeatOutcome::Accepted
        };
        loop {
            let pause = if last == HeartbeatOutcome::Failed { every.min(RETRY_PAUSE_MAX) } else { every };
            let started = async {
                match &self.start {
                    Some(start) => start.started().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                output = &mut stop => return output,
                () = started => {}
                () = tokio::time::sleep(pause) => {}
            }
            let was_missing = matches!(registered, Registered::NotYet);
            let (outcome, change) = match self.heartbeat(&mut registered).await {
                Ok(HeartbeatOutcome::Deregistered) => {
                    (HeartbeatOutcome::Deregistered, HeartbeatChange::Deregistered(&self.id))
                }
                Ok(HeartbeatOutcome::Moved) => (HeartbeatOutcome::Moved, HeartbeatChange::Moved(&self.id)),
                Ok(outcome) if was_missing => (outcome, HeartbeatChange::Registered(&self.id)),
                Ok(outcome) => (outcome, HeartbeatChange::Recovered(&self.id)),
                Err(error) => (HeartbeatOutcome::Failed, HeartbeatChange::Failing(&self.id, error)),
            };
            if outcome != HeartbeatOutcome::Failed {
                self.is_deregistered.store(outcome == HeartbeatOutcome::Deregistered, Ordering::Relaxed);
            }
            let before = std::mem::replace(&mut last, outcome);
            if before != outcome
                && !(before == HeartbeatOutcome::Moved && outcome == HeartbeatOutcome::Accepted)
            {
                report(change);
            }
        }
    }

    /// Sends a heartbeat, and registers the instance again if the agent restarted and lost it.
    async fn heartbeat(&self, registered: &mut Registered) -> Result<HeartbeatOutcome, Error> {
        // Read the run before the heartbeat: if the agent restarts between the two, the instance counts as
        // registered in the earlier run, and the next heartbeat corrects that.
        let run = match *registered {
            Registered::In(run) if run.connections == self.client.connections() => run,
            _ => self.current_run().await?,
        };
        if matches!(registered, Registered::NotYet) {
            match self.register().await {
                Ok(()) => {
                    *registered = Registered::In(run);
                    return Ok(HeartbeatOutcome::Accepted);
                }
                // Somebody removed or replaced it at the same time, which the next lines find out.
                Err(e) if e.is_unknown() => *registered = Registered::In(run),
                Err(error) => {
                    // An earlier registration of the same instance is as good, and heartbeats need no disk.
                    self.update_checks().await.ok();
                    return Err(error);
                }
            }
        }
        let unknown = match self.update_checks().await {
            Ok(()) => {
                *registered = Registered::In(run);
                return Ok(HeartbeatOutcome::Accepted);
            }
            Err(e) if e.is_unknown() => e,
            Err(e) => return Err(e),
        };
        if let (Some(start), Some(service)) = (&self.start, &self.service)
            && !start.is_removed()
            && let Some(known) = self.client.local_service(&self.id).await?
        {
            start.set_removed();
            if service.place() != (&known.address, known.port) {
                return Ok(HeartbeatOutcome::Moved);
            }
            return self.update_checks().await.map(|()| HeartbeatOutcome::Accepted);
        }
        let Registered::In(last) = *registered else { return Ok(HeartbeatOutcome::Deregistered) };
        let now = self.current_run().await?;
        if now.started.is_some() && now.started == last.started {
            *registered = Registered::Removed;
            return Ok(HeartbeatOutcome::Deregistered);
        }
        // This is another run of the agent, which lost its state and the registration with it.
        if self.service.is_none() {
            return Err(unknown);
        }
        self.register().await?;
        *registered = Registered::In(now);
        Ok(HeartbeatOutcome::Accepted)
    }

    async fn current_run(&self) -> Result<AgentRun, Error> {
        let connections = self.client.connections();
        Ok(AgentRun { started: self.client.agent_run().await?, connections })
    }

    async fn update_checks(&self) -> Result<(), Error> {
        // This one is first: if it is gone, the instance belongs to others, whose heartbeats are theirs.
        if let Some(start) = &self.start {
            start.report(&self.client).await?;
        }
        for check in &self.checks {
            self.client.heartbeat_held(check, self.status, &self.note, self.holder).await?;
        }
        Ok(())
    }

    /// Puts the instance into maintenance unless other holders remain.
    pub async fn drain(&self) -> Result<(), Error> {
        known(self.client.drain_held(&self.id, DRAIN_REASON, self.holder).await)
    }

    /// Releases the instance. The agent deregisters it unless other holders remain.
    pub async fn release(&self) -> Result<(), Error> {
        known(self.client.release_held(&self.id, self.holder).await)
    }
}

/// Accepts that somebody else has deregistered the instance.
fn known(answer: Result<(), Error>) -> Result<(), Error> {
    match answer {
        Err(e) if e.is_unknown() => Ok(()),
        answer => answer,
    }
}
