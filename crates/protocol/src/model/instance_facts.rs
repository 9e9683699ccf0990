//! The three facts behind an instance that processes hold: its definition, its holders, and an operator's decisions.
//!
//! These are plain data. [`crate::core::local::holders`] has the rules that change them and derive the instance.

use super::{
    CheckDefinition, CheckId, CheckStatus, FileDefinitions, HolderRole, InstanceId, Instant,
    ServiceDefinition, ServiceRecord,
};
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Dismissals that are remembered. A holder learns of its dismissal with its next heartbeat, and remembers it from then on.
const DISMISSALS_MAX: usize = 1_024;
/// Released holders that are remembered, so that a heartbeat that their release has overtaken has no effect.
const RELEASED_MAX: usize = 256;

/// How far a holder has come. It never goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HolderPhase {
    /// Its port does not respond yet.
    Starting,
    /// It can serve requests.
    Ready,
    /// It still serves requests, but must get no new ones.
    Draining,
}

impl HolderPhase {
    /// As the API writes it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Draining => "draining",
        }
    }
}

/// A process that keeps an instance alive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// A random number that the process has chosen.
    pub number: u64,
    /// Greater for newer holders.
    pub order: u64,
    /// The instance as this holder serves it, without the check for heartbeats. `None` if it serves the definition.
    pub description: Option<Arc<ServiceDefinition>>,
    /// How it came to the instance.
    pub traits: HolderTraits,
    /// The longest time between two heartbeats.
    pub ttl: Duration,
    /// How long the instance stays critical after this holder has expired, if there is nothing else to it.
    pub removed_after: Duration,
    /// How far it has come.
    pub phase: HolderPhase,
    /// Whether the socket that listens at its port is known to be its own.
    pub owns_port: bool,
    /// The status of its last heartbeat.
    pub status: CheckStatus,
    /// The note of its last heartbeat.
    pub note: Arc<str>,
    /// When it expires without another heartbeat; `None` once it has.
    pub deadline: Option<Instant>,
    /// The deadline that a start of the agent has granted it since its last heartbeat, in Unix milliseconds.
    pub granted_until_ms: Option<u64>,
}

/// How a holder came to its instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderTraits {
    /// It serves what others have described, and must not make up an instance if that is gone.
    pub is_attached: bool,
    /// The agent chose the instance's id.
    pub has_chosen_id: bool,
    /// It registered before it was ready.
    pub reports_start: bool,
    /// Its process id, as it sees it; 0 if it has not said.
    pub pid: u32,
    /// Something else listened at its port before it started, and may still do so.
    pub has_foreign_port: bool,
    /// Its server has opened only a UDP socket. The file `holders` lacks this, because every claim repeats it.
    #[serde(skip)]
    pub serves_udp: bool,
}

impl Holder {
    /// Whether its last heartbeat is still valid.
    pub const fn is_live(&self) -> bool {
        self.deadline.is_some()
    }

    pub(crate) fn note_heartbeat(&mut self, now: Instant) {
        self.deadline = Some(now + self.ttl);
        self.granted_until_ms = None;
    }

    /// Whether both are the same apart from what every heartbeat changes.
    fn has_same_facts(&self, other: &Self) -> bool {
        let without_heartbeat = Self {
            note: Arc::clone(&other.note),
            deadline: self.deadline.and(other.deadline),
            ..self.clone()
        };
        self.is_live() == other.is_live() && without_heartbeat == *other
    }
}

/// A check that exists because of a holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DerivedCheck {
    /// Its current id.
    pub id: CheckId,
    /// The check as it was described; `None` for one that reports the holder's own state.
    pub source: Option<Arc<CheckDefinition>>,
}

/// A check of a definition that the agent runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefinedCheck {
    /// The check.
    pub definition: Arc<CheckDefinition>,
    /// Whether a definition file has it.
    pub is_from_file: bool,
}

/// Everything about one instance id that the instance itself does not say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceFacts {
    /// The instance as it was defined; `None` if holders created it.
    pub definition: Option<Arc<ServiceRecord>>,
    /// The definition's checks while the instance has another port than the one that they check.
    pub set_aside: Vec<DefinedCheck>,
    /// The holders, in any order.
    pub holders: Vec<Holder>,
    /// The reason of the operator's maintenance.
    pub maintenance: Option<String>,
    /// The greatest order of any holder so far.
    pub newest: u64,
    /// The instance as it was last derived. It reserves the id for that port while maintenance outlasts the instance.
    pub last: Arc<ServiceRecord>,
    /// The number and phase of the holder that the instance shows.
    pub shown: Option<(u64, HolderPhase)>,
    /// The checks that exist because of holders.
    pub derived: Vec<DerivedCheck>,
}

impl InstanceFacts {
    /// No facts yet, for an instance like `last`.
    pub const fn new(last: Arc<ServiceRecord>) -> Self {
        Self {
            definition: None,
            set_aside: Vec::new(),
            holders: Vec::new(),
            maintenance: None,
            newest: 0,
            last,
            shown: None,
            derived: Vec::new(),
        }
    }

    /// The holder with this number.
    pub fn holder(&self, number: u64) -> Option<&Holder> {
        self.holders.iter().find(|holder| holder.number == number)
    }

    /// The holder with this number, to change it.
    pub(crate) fn holder_mut(&mut self, number: u64) -> Option<&mut Holder> {
        self.holders.iter_mut().find(|holder| holder.number == number)
    }

    /// The address and port at which a holder serves. The address is empty for that of the node.
    pub fn place_of<'a>(&'a self, holder: &'a Holder) -> (&'a str, u16) {
        let own = holder.description.iter().map(|description| &description.service);
        let layers = || own.clone().chain(self.definition.as_deref());
        let address = layers().map(|layer| layer.address.as_str()).find(|address| !address.is_empty());
        (address.unwrap_or_default(), layers().map(|layer| layer.port).find(|port| *port != 0).unwrap_or(0))
    }

    /// What one of its holders means to the instance.
    pub fn role_of(&self, holder: &Holder) -> HolderRole {
        match self.shown {
            Some((number, _)) if number == holder.number => HolderRole::Current,
            _ if holder.description.is_none() && self.definition.is_none() => HolderRole::Undefined,
            _ => HolderRole::Reserve,
        }
    }

    /// Whether both are the same apart from what every heartbeat changes.
    fn has_same_facts(&self, other: &Self) -> bool {
        let Self { definition, set_aside, holders, maintenance, newest, last, shown, derived } = self;
        (definition, set_aside, maintenance, newest)
            == (&other.definition, &other.set_aside, &other.maintenance, &other.newest)
            && (last, shown, derived) == (&other.last, &other.shown, &other.derived)
            && holders.len() == other.holders.len()
            && holders.iter().zip(&other.holders).all(|(one, other)| one.has_same_facts(other))
    }

    fn next_expiry(&self) -> Option<Instant> {
        self.holders.iter().filter_map(|holder| holder.deadline).min()
    }

    /// The memory that it takes beyond its instance, in entries.
    fn entries(&self) -> usize {
        self.holders.len().saturating_sub(1) + usize::from(self.shown.is_none())
    }
}

/// Why holders were dismissed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DismissalCause {
    /// Somebody deregistered the instance.
    Deregistered,
    /// One of its checks was critical for as long as its definition allows.
    CriticalTooLong,
}

/// The end of all holders that an instance had at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dismissal {
    /// The instance.
    pub instance: InstanceId,
    /// The greatest order that is dismissed.
    pub up_to: u64,
    /// Why.
    pub cause: DismissalCause,
}

/// The facts of one host, with indexes by holder and by the next expiry. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FactTable {
    table: OrdMap<InstanceId, Arc<InstanceFacts>>,
    by_holder: OrdMap<u64, InstanceId>,
    by_lapse: OrdSet<(Instant, InstanceId)>,
    entries: usize,
    dismissals: Arc<VecDeque<Dismissal>>,
    /// The number of each, and how it crashed.
    released: Arc<VecDeque<(u64, Option<super::CrashCause>)>>,
    /// The definition files as they were last read.
    files: Option<Arc<FileDefinitions>>,
}

impl FactTable {
    /// The facts of an instance.
    pub fn get(&self, id: &str) -> Option<&InstanceFacts> {
        self.table.get(id).map(|facts| &**facts)
    }

    /// All facts, by the id of their instance.
    pub fn iter(&self) -> impl Iterator<Item = (&InstanceId, &InstanceFacts)> {
        self.table.iter().map(|(id, facts)| (id, &**facts))
    }

    /// The instance of a holder, with its facts.
    pub fn of_holder(&self, number: u64) -> Option<(&InstanceId, &InstanceFacts)> {
        let id = self.by_holder.get(&number)?;
        Some((id, self.get(id.as_str())?))
    }

    /// Replaces an instance's facts, or removes them with `None`.
    pub fn set(&mut self, id: &InstanceId, facts: Option<InstanceFacts>) {
        if let Some(old) = self.table.remove(id) {
            self.entries -= old.entries();
            old.next_expiry().iter().for_each(|at| drop(self.by_lapse.remove(&(*at, id.clone()))));
            for holder in &old.holders {
                // It may have moved to another instance.
                if self.by_holder.get(&holder.number) == Some(id) {
                    self.by_holder.remove(&holder.number);
                }
            }
        }
        if let Some(new) = facts {
            self.entries += new.entries();
            self.by_lapse.extend(new.next_expiry().map(|at| (at, id.clone())));
            self.by_holder.extend(new.holders.iter().map(|holder| (holder.number, id.clone())));
            self.table.insert(id.clone(), Arc::new(new));
        }
    }

    /// When the next holder expires, and its instance.
    pub fn next_expiry(&self) -> Option<&(Instant, InstanceId)> {
        self.by_lapse.get_min()
    }

    /// What the facts count against `max_entries_per_node`, besides their instances and checks.
    pub const fn entries(&self) -> usize {
        self.entries
    }

    /// The remembered dismissals, the oldest first.
    pub fn dismissals(&self) -> impl Iterator<Item = &Dismissal> {
        self.dismissals.iter()
    }

    /// The last dismissal at an instance.
    pub fn dismissal(&self, id: &InstanceId) -> Option<&Dismissal> {
        self.dismissals().find(|dismissal| dismissal.instance == *id)
    }

    /// Remembers a dismissal.
    pub fn add_dismissal(&mut self, dismissal: Dismissal) {
        let all = Arc::make_mut(&mut self.dismissals);
        all.retain(|known| known.instance != dismissal.instance);
        push_bounded(all, dismissal, DISMISSALS_MAX);
    }

    /// Whether this holder was released lately.
    pub fn is_released(&self, number: u64) -> bool {
        self.released.iter().any(|(released, _)| *released == number)
    }

    /// How its process had failed, if this holder was released lately because of that.
    pub fn crash_of(&self, number: u64) -> Option<super::CrashCause> {
        self.released.iter().find_map(|(released, crash)| crash.filter(|_| *released == number))
    }

    /// Remembers that a holder was released.
    pub(crate) fn add_released(&mut self, number: u64, crash: Option<super::CrashCause>) {
        push_bounded(Arc::make_mut(&mut self.released), (number, crash), RELEASED_MAX);
    }

    /// The instances of the definition files, including those that an operator has deregistered since.
    pub(crate) fn file_services(&self) -> &[ServiceDefinition] {
        self.files.as_ref().map_or(&[], |files| &files.services)
    }

    /// Remembers the definition files.
    pub(crate) fn set_files(&mut self, files: &Arc<FileDefinitions>) {
        self.files = (!files.services.is_empty()).then(|| Arc::clone(files));
    }

    /// Whether there is nothing to save.
    pub fn is_empty(&self) -> bool {
        self.table.is_empty() && self.dismissals.is_empty()
    }

    /// Whether `later` has facts that `self` lacks. Heartbeats are no facts.
    pub fn lacks_facts_of(&self, later: &Self) -> bool {
        let is_new = |item: DiffItem<'_, '_, InstanceId, Arc<InstanceFacts>>| match item {
            DiffItem::Add(..) => true,
            DiffItem::Update { old: (_, old), new: (_, new) } => !old.has_same_facts(new),
            DiffItem::Remove(..) => false,
        };
        self.dismissals != later.dismissals || self.table.diff(&later.table).any(is_new)
    }

    /// The facts that differ in `later`, each with its later form if it still exists.
    pub fn changed_in<'a>(
        &'a self,
        later: &'a Self,
    ) -> impl Iterator<Item = (&'a InstanceId, &'a InstanceFacts, Option<&'a InstanceFacts>)> {
        self.table.diff(&later.table).filter_map(|item| match item {
            DiffItem::Remove(id, old) => Some((id, &**old, None)),
            DiffItem::Update { old: (id, old), new: (_, new) } => Some((id, &**old, Some(&**new))),
            DiffItem::Add(..) => None,
        })
    }

    /// Whether `self` is a clone of `other`, without comparing the contents.
    pub(super) fn is_clone_of(&self, other: &Self) -> bool {
        self.table.ptr_eq(&other.table)
            && Arc::ptr_eq(&self.dismissals, &other.dismissals)
            && Arc::ptr_eq(&self.released, &other.released)
            && self.files.as_ref().map(Arc::as_ptr) == other.files.as_ref().map(Arc::as_ptr)
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(item);
}
