//! Finds out who made a change on this host.
//!
//! A request to the loop cannot carry its caller, because its type is public and exhaustive. But the loop publishes a change
//! before it responds. So the API lists each request here for as long as it waits, and a change belongs to the
//! listed request that explains it most directly. If several do, the history names only what their authors share.
//!
//! So the program's name is omitted if the agent cannot tell concurrent requests apart, and also if it cannot see the process. A change
//! can also be attributed to a definition file, a reload, a `force-leave`, or a process exit that `shoal run` reports.

use crate::model::{HolderCommand, LocalCommand, shorten_output, without_passwords};
use crate::node::request::Request;
use crate::view::{ChangeKind, EventName, Observation};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Requests that are listed at a time. The oldest one is dropped.
const PENDING_MAX: usize = 4_096;
/// How long the loop may still carry out a request whose caller has hung up.
const ABANDONED_FOR: Duration = Duration::from_secs(5);
/// Processes whose names are remembered, and for how long. A process can send thousands of requests a second.
const PROGRAMS_MAX: usize = 256;
const PROGRAM_KNOWN_FOR: Duration = Duration::from_secs(5);
const REASON_BYTES_MAX: usize = 200;

/// Who made a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ChangeAuthor {
    Process {
        uid: u32,
        pid: Option<i32>,
        program: Option<String>,
    },
    /// A caller over TCP, with the name of its token.
    Remote(IpAddr, Option<String>),
    /// One of the others, with what the change itself does not show, such as the exit code of a process.
    WithReason(Arc<Self>, String),
    /// Requests of different users explain the change equally well.
    Ambiguous,
}

impl ChangeAuthor {
    /// What is known of an author that is either this one or `other`.
    fn shared_with(&self, other: &Self) -> Self {
        match (self, other) {
            _ if self == other => self.clone(),
            (Self::WithReason(author, _), other) | (other, Self::WithReason(author, _)) => {
                author.shared_with(other)
            }
            (Self::Process { uid, .. }, Self::Process { uid: other, .. }) if uid == other => {
                Self::Process { uid: *uid, pid: None, program: None }
            }
            _ => Self::Ambiguous,
        }
    }
}

/// What a request can change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChangeTarget {
    /// An instance with its checks, by ID.
    Instance(String),
    /// The maintenance of an instance, or with `None` of the node.
    Maintenance(Option<String>),
    Check(String),
    /// The instances of this service, in lower case. The agent may choose a holder's ID.
    Holder(String),
    /// Whatever the configuration files define.
    Configuration,
    /// The run of this agent.
    Agent,
    /// The membership of another node, in lower case.
    Member(String),
}

impl ChangeTarget {
    pub(crate) fn of_request(request: &Request) -> Option<Self> {
        match request {
            Request::Local(command, _) => Some(Self::of_command(command)),
            Request::Leave(_) | Request::Stop(_) => Some(Self::Agent),
            Request::ForceLeave { node, .. } => Some(Self::Member(node.as_str().to_lowercase())),
            Request::Reload(_) => Some(Self::Configuration),
            _ => None,
        }
    }

    /// `held` is the instance of the holder that a release names.
    pub(crate) fn of_holder(
        command: &HolderCommand,
        held: impl FnOnce(u64) -> Option<String>,
    ) -> Option<Self> {
        match command {
            HolderCommand::Claim(claim) => {
                Some(Self::Holder(claim.service.service.name.as_str().to_lowercase()))
            }
            HolderCommand::Release(number) | HolderCommand::Crash(number, _) => {
                held(*number).map(Self::Instance)
            }
        }
    }

    fn of_command(command: &LocalCommand) -> Self {
        match command {
            LocalCommand::RegisterService { definition, .. } => {
                Self::Instance(definition.service.id.as_str().to_owned())
            }
            LocalCommand::DeregisterService(id) => Self::Instance(id.as_str().to_owned()),
            LocalCommand::RegisterCheck(check) => Self::Check(check.id.as_str().to_owned()),
            LocalCommand::DeregisterCheck(id) | LocalCommand::UpdateCheck { id, .. } => {
                Self::Check(id.as_str().to_owned())
            }
            LocalCommand::ServiceMaintenance { id, .. } => Self::Maintenance(Some(id.as_str().to_owned())),
            LocalCommand::NodeMaintenance { .. } => Self::Maintenance(None),
            LocalCommand::TakeFiles(_) => Self::Configuration,
        }
    }

    /// What tells a request for this target from others with the same effect.
    const fn reason(&self) -> Option<&'static str> {
        match self {
            Self::Configuration => Some("reload of the configuration"),
            Self::Member(_) => Some("force-leave"),
            _ => None,
        }
    }

    /// The targets whose requests can cause an observation, the most direct one first.
    fn explaining(observation: &Observation, is_own: bool) -> Vec<Self> {
        use EventName as Name;
        let (change, event) = (&observation.change, observation.event);
        let (instance, check) = match &change.kind {
            ChangeKind::InstanceAdded(it, _)
            | ChangeKind::InstanceChanged(it, _)
            | ChangeKind::InstanceRemoved(it) => (Some(it.record.id()), None),
            ChangeKind::CheckChanged { check, .. } | ChangeKind::CheckRemoved { check, .. } => {
                (check.record.service_id(), Some(check.record.id()))
            }
            ChangeKind::MemberChanged(_) | ChangeKind::MemberRemoved(_) => (None, None),
        };
        let is_maintenance = matches!(event, Name::MaintenanceOn | Name::MaintenanceOff);
        let is_result = matches!(event, Name::CheckPassing | Name::CheckWarning | Name::CheckCritical);
        let mut targets = Vec::new();
        if matches!(event, Name::MemberLeft | Name::MemberRemoved) {
            targets.push(Self::Member(change.node.as_str().to_lowercase()));
        }
        if !is_own || matches!(event, Name::InstanceHealth | Name::InstanceWithdrawn) {
            return targets;
        }
        if is_maintenance {
            targets.push(Self::Maintenance(instance.map(str::to_owned)));
        }
        targets.extend(check.map(|id| Self::Check(id.to_owned())));
        targets.extend(instance.map(|id| Self::Instance(id.to_owned())));
        targets.extend(change.service.as_deref().map(|service| Self::Holder(service.to_owned())));
        if event == Name::MemberLeft {
            targets.push(Self::Agent);
        } else if !is_maintenance && !is_result {
            targets.push(Self::Configuration);
        }
        targets
    }
}

#[derive(Debug)]
struct ListedRequest {
    number: u64,
    target: ChangeTarget,
    author: Arc<ChangeAuthor>,
    abandoned_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct RequestList {
    requests: VecDeque<ListedRequest>,
    count: u64,
    programs: BTreeMap<(u32, i32), (Instant, Arc<ChangeAuthor>)>,
}

impl RequestList {
    fn authors_by_target(&mut self) -> BTreeMap<&ChangeTarget, Arc<ChangeAuthor>> {
        self.requests.retain(|request| request.abandoned_at.is_none_or(|at| at.elapsed() < ABANDONED_FOR));
        let mut authors = BTreeMap::new();
        for ListedRequest { target, author, .. } in &self.requests {
            let known = authors.entry(target).or_insert_with(|| Arc::clone(author));
            if known != author {
                *known = Arc::new(author.shared_with(known));
            }
        }
        authors
    }
}

/// The requests that wait for the loop, oldest first.
#[derive(Debug, Default)]
pub(super) struct PendingChanges(Mutex<RequestList>);

impl PendingChanges {
    fn lock(&self) -> MutexGuard<'_, RequestList> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(
        &self,
        target: ChangeTarget,
        author: ChangeAuthor,
        reason: Option<&str>,
    ) -> PendingChange<'_> {
        let mut author = self.with_program(author);
        if let Some(reason) = reason.or_else(|| target.reason()) {
            author = Arc::new(ChangeAuthor::WithReason(
                author,
                shorten_output(&without_passwords(reason), REASON_BYTES_MAX),
            ));
        }
        let mut list = self.lock();
        if list.requests.len() >= PENDING_MAX {
            list.requests.pop_front();
        }
        list.count += 1;
        let number = list.count;
        list.requests.push_back(ListedRequest { number, target, author, abandoned_at: None });
        PendingChange { list: self, number, is_answered: false }
    }

    /// Adds the name of a process now, because a command exits as soon as it has its response.
    fn with_program(&self, author: ChangeAuthor) -> Arc<ChangeAuthor> {
        let ChangeAuthor::Process { uid, pid: Some(pid), program: None } = author else {
            return Arc::new(author);
        };
        let now = Instant::now();
        if let Some((_, known)) =
            self.lock().programs.get(&(uid, pid)).filter(|(at, _)| now < *at + PROGRAM_KNOWN_FOR)
        {
            return Arc::clone(known);
        }
        let author = Arc::new(ChangeAuthor::Process {
            uid,
            pid: Some(pid),
            program: crate::host::os::program_name(pid),
        });
        let programs = &mut self.lock().programs;
        if programs.len() >= PROGRAMS_MAX {
            programs.clear();
        }
        programs.insert((uid, pid), (now, Arc::clone(&author)));
        author
    }

    /// The author of each observation. `is_own` says whether one is about this node.
    pub(super) fn authors_of(
        &self,
        observations: &[Observation],
        is_own: impl Fn(&Observation) -> bool,
    ) -> Vec<Option<Arc<ChangeAuthor>>> {
        let mut list = self.lock();
        let authors = list.authors_by_target();
        let author_of = |observation: &Observation| {
            ChangeTarget::explaining(observation, is_own(observation))
                .iter()
                .find_map(|target| authors.get(target).cloned())
        };
        observations.iter().map(author_of).collect()
    }

    /// Who has asked this agent to leave or to stop.
    pub(super) fn author_of_end(&self) -> Option<Arc<ChangeAuthor>> {
        self.lock().authors_by_target().remove(&ChangeTarget::Agent)
    }
}

/// A listed request. Call [`Self::answered`] when the loop has responded.
#[derive(Debug)]
pub(crate) struct PendingChange<'a> {
    list: &'a PendingChanges,
    number: u64,
    is_answered: bool,
}

impl PendingChange<'_> {
    pub(crate) fn answered(mut self) {
        self.is_answered = true;
    }
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        let requests = &mut self.list.lock().requests;
        let Ok(at) = requests.binary_search_by_key(&self.number, |it| it.number) else { return };
        if self.is_answered {
            requests.remove(at);
        } else {
            requests[at].abandoned_at = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_requests_name_only_what_their_authors_share() {
        let pending = PendingChanges::default();
        let add = |uid, pid| {
            let author = ChangeAuthor::Process { uid, pid: Some(pid), program: Some("curl".to_owned()) };
            pending.add(ChangeTarget::Agent, author, Some("why"))
        };
        let _of_one_user = [add(7, 1), add(7, 2)];
        assert_eq!(
            *pending.author_of_end().unwrap(),
            ChangeAuthor::Process { uid: 7, pid: None, program: None }
        );
        let _of_another = add(8, 3);
        assert_eq!(*pending.author_of_end().unwrap(), ChangeAuthor::Ambiguous);
    }

    #[test]
    fn keeps_only_the_newest_of_many_abandoned_requests() {
        let (pending, author) = (PendingChanges::default(), ChangeAuthor::Remote([10, 0, 0, 1].into(), None));
        pending.add(ChangeTarget::Agent, author.clone(), None).answered();
        assert_eq!(pending.author_of_end(), None);
        drop(pending.add(ChangeTarget::Agent, author.clone(), None));
        assert_eq!(pending.author_of_end().as_deref(), Some(&author), "the loop may still carry it out");
        (0..PENDING_MAX).for_each(|_| drop(pending.add(ChangeTarget::Configuration, author.clone(), None)));
        assert_eq!(pending.lock().requests.len(), PENDING_MAX);
        assert_eq!(pending.author_of_end(), None);
    }
}
