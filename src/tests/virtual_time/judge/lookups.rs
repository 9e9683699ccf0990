//! Applies the simulator's judge to real agents: its deadlines to what callers get, and its rules without a deadline to
//! every view that an agent publishes.
//!
//! As in the simulator, an instance serves if its port is open and its own agent has it as passing. Whether that agent is
//! right is judged by the ledger, after the recovery, and here for ports that it has seen fail.

use super::DayRule;
use crate::core::Agent;
use crate::model::{CheckKind, CheckStatus, Incarnation, Instant, LocalState, NodeName};
use crate::sim::HostId;
use crate::sim::parts::{
    DefinedInstance, DoubtReason, GoneReason, NetworkSample, NodeKnowledge, RecentFaults, ServedAddress,
    TrueHistory, TrueInstances, TrueStanding, judge_preference,
};
use crate::view::ViewReader;
use crate::virtual_time::host::DayHost;
use crate::virtual_time::machine::{host_at, ip_of, machine, site};
use crate::virtual_time::plan::{DayPlan, OutageKind, Workload};
use crate::virtual_time::requests::Addresses;
use crate::virtual_time::timeline::{excuse, exercise, fail, now, require};
use crate::wire::frame::Epoch;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const CLUSTER: &str = "east";
/// Hosts count as separated if a smaller share of their datagrams arrives.
const DELIVERY_MIN: f64 = 0.75;
/// How long a serving instance may be missing. Its host may be considered silent, and the response may be
/// coalesced.
const MISSING_MAX: Duration = Duration::from_millis(2_500);
/// How long an instance may be returned whose port was already closed when its agent was killed. The first port check
/// finds that, and takes effect when the agent is declared failed.
const REFUSED_MAX: Duration = Duration::from_secs(12);
/// How much later than its own cluster a linked cluster may learn of a change.
const LINK_DELAY: Duration = Duration::from_secs(4);
/// An agent that is killed sooner after a change, or after its start, may have told nobody.
const SENT_AFTER: Duration = Duration::from_millis(100);
/// A check that has changed this often in one run may be damped, for this long after its last change.
const FLAPS_MIN: u32 = 4;
const DAMPED_MAX: Duration = Duration::from_secs(61);
const RESTART_GRACE: Duration = Duration::from_secs(30);
/// How long a closed port of a restored member may be returned: a restart grace, and one port check.
const RESTORED_MAX: Duration = Duration::from_secs(45);
/// How soon a failed check is on the disk, and how soon the lapse of a holder.
const CHECK_SAVED_AFTER: Duration = Duration::from_millis(1_100);
const LAPSE_SAVED_AFTER: Duration = Duration::from_millis(100);

/// An instance as its own agent has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct OwnInstance {
    port: u16,
    is_healthy: bool,
    is_drained: bool,
}

/// What the agent on a host last said about that host.
#[derive(Default, PartialEq, Eq)]
struct OwnClaims {
    instances: [Option<OwnInstance>; 4],
    epoch: Option<(Epoch, Incarnation)>,
    has_left: bool,
}

impl OwnClaims {
    fn instances_of(local: &LocalState) -> [Option<OwnInstance>; 4] {
        Workload::ALL.map(|workload| {
            let service = local.services.get(workload.name())?;
            let mut instance = OwnInstance { port: service.port, is_healthy: true, is_drained: false };
            for check in local.checks.of(Some(&service.id)).chain(local.checks.of(None)) {
                match check.definition.kind {
                    CheckKind::Maintenance => instance.is_drained = true,
                    _ => instance.is_healthy &= check.status == CheckStatus::Passing,
                }
            }
            Some(instance)
        })
    }

    fn of(agent: &Agent, instances: [Option<OwnInstance>; 4]) -> Self {
        let own = agent.identity().name.key();
        let has_left = agent.member(own).is_some_and(|member| !member.status.is_live());
        Self { instances, epoch: agent.epoch_of(own), has_left }
    }
}

/// What one run of an agent has shown.
struct JudgedRun {
    view: ViewReader,
    started_at: Duration,
    index: u64,
    /// Its registrations after the last turn. Most turns change none, and reading them is slow.
    local: Option<LocalState>,
    /// The host's instances as the previous run left them.
    inherited: [Option<OwnInstance>; 4],
    /// When it first had a catalog.
    ready_at: Option<Duration>,
    /// Up to when it must have learned each host's changes. A later fault does not excuse forgetting them.
    informed_until: BTreeMap<HostId, Duration>,
    /// The hosts that it shows from its saved catalog.
    restored: Vec<HostId>,
    nodes: BTreeMap<HostId, NodeKnowledge>,
    /// When it last had an excuse for not knowing each host.
    strangers: BTreeMap<HostId, Duration>,
    missing_since: [BTreeMap<SocketAddr, Duration>; 4],
    /// Since when it has returned each closed port of a restored member.
    closed_since: [BTreeMap<SocketAddr, Duration>; 4],
}

struct JudgedNode {
    name: NodeName,
    claims: OwnClaims,
    claimed_at: Duration,
    /// How often each instance has changed, and when it last did.
    flaps: [(u32, Duration); 4],
    /// Whether a start has renewed the TTL of its dead holder.
    has_renewed_holder: bool,
    /// The closed ports that the agent has seen fail, and when that is on its disk.
    seen_dead: BTreeMap<u16, Duration>,
    /// While the agent is down after a kill: the ports that it left as passing, and that have been closed ever since.
    refusing: Vec<u16>,
    run: Option<JudgedRun>,
    ended_at: Duration,
    grace_until: Duration,
}

pub(in crate::virtual_time) struct LookupJudge {
    /// Empty once hosts change their cluster.
    nodes: Vec<JudgedNode>,
    truth: TrueInstances,
    history: TrueHistory,
    faults: RecentFaults,
    /// How the instances stood when the truth was last updated, and whether their ports were open.
    standings: Vec<(HostId, Workload, u16, TrueStanding, bool)>,
    /// Since when the linked cluster has lacked each serving instance.
    linked_missing_since: [BTreeMap<SocketAddr, Duration>; 4],
}

fn instant() -> Instant {
    Instant::START + now()
}

fn listens(host: HostId, port: u16) -> bool {
    machine(host, |machine| machine.listens(port))
}

fn place(workload: Workload, addr: SocketAddr) -> ServedAddress {
    ServedAddress { cluster: CLUSTER.to_owned(), service: workload.name().to_owned(), addr }
}

/// Whether `answer` may omit a serving instance, because it has better ones.
fn is_optional(workload: Workload, owner: HostId, doubt: Option<DoubtReason>, answer: &Addresses) -> bool {
    let is_standby =
        workload == Workload::Db && answer.iter().any(|other| host_at(other.ip()) <= Some(owner));
    is_standby || doubt.is_some() && !answer.is_empty()
}

impl LookupJudge {
    pub(in crate::virtual_time) fn new(plan: &DayPlan) -> Self {
        let node = |HostId(number)| JudgedNode {
            name: NodeName::new(format!("h{number}")).expect("is valid"),
            claims: OwnClaims::default(),
            claimed_at: Duration::ZERO,
            flaps: Default::default(),
            has_renewed_holder: false,
            seen_dead: BTreeMap::new(),
            refusing: Vec::new(),
            run: None,
            ended_at: Duration::ZERO,
            grace_until: Duration::ZERO,
        };
        let (truth, history, faults) = Default::default();
        Self {
            nodes: plan.east().map(node).collect(),
            truth,
            history,
            faults,
            standings: Vec::new(),
            linked_missing_since: Default::default(),
        }
    }

    pub(in crate::virtual_time) fn retire(&mut self) {
        self.nodes.clear();
    }

    pub(in crate::virtual_time) const fn is_retired(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(in crate::virtual_time) fn has_restored(&self, host: HostId) -> bool {
        self.nodes[host.index()].run.as_ref().is_some_and(|run| !run.restored.is_empty())
    }

    /// Reads the view of the host's agent, if that has started.
    pub(in crate::virtual_time) fn view_of(&self, host: HostId) -> Option<ViewReader> {
        Some(self.nodes[host.index()].run.as_ref()?.view.clone())
    }

    /// Whether the agent serves what it knows without its cluster's catalog.
    pub(in crate::virtual_time) fn is_partial(&self, host: HostId) -> bool {
        let run = self.nodes.get(host.index()).and_then(|node| node.run.as_ref());
        run.map(|run| run.view.load().catalog_state())
            .is_some_and(|state| state.is_ready() && !state.is_confirmed())
    }

    /// Whether the agent knows the service, or that it does not exist.
    pub(in crate::virtual_time) fn can_tell(&self, host: HostId, workload: Workload) -> bool {
        let run = self.nodes[host.index()].run.as_ref();
        !self.is_partial(host) || run.is_some_and(|run| run.view.load().knows_service(workload.name()))
    }

    /// Whether the agent had a catalog before this instant. It then keeps one for the rest of its run.
    pub(in crate::virtual_time) fn was_ready(&self, host: HostId) -> bool {
        self.nodes[host.index()].run.as_ref().and_then(|run| run.ready_at).is_some_and(|at| at < now())
    }

    pub(in crate::virtual_time) fn serving(&self, workload: Workload) -> Addresses {
        self.truth.serving(CLUSTER, workload.name(), instant()).map(|(addr, ..)| addr).collect()
    }

    fn hosts(&self) -> impl Iterator<Item = HostId> + Clone + use<> {
        (0..self.nodes.len()).map(HostId)
    }

    pub(in crate::virtual_time) fn note_start(&mut self, host: HostId, view: ViewReader) {
        let Some(node) = self.nodes.get_mut(host.index()) else { return };
        node.refusing.clear();
        node.flaps = Default::default();
        self.truth.unattended.remove(&host);
        if node.seen_dead.keys().any(|port| !listens(host, *port)) {
            exercise(DayRule::DeadPort);
        }
        node.run = Some(JudgedRun {
            view,
            started_at: now(),
            index: 0,
            local: None,
            inherited: node.claims.instances,
            ready_at: None,
            informed_until: BTreeMap::new(),
            restored: Vec::new(),
            nodes: BTreeMap::new(),
            strangers: BTreeMap::new(),
            missing_since: Default::default(),
            closed_since: Default::default(),
        });
        // The agent cannot know whether a holder has missed heartbeats only because it was down. That is an excuse once.
        if let Some(held) = &mut node.claims.instances[Workload::Api as usize] {
            held.is_drained |= !listens(host, held.port) && !node.has_renewed_holder;
        }
        self.learn(false);
    }

    pub(in crate::virtual_time) fn note_end(&mut self, host: &DayHost, kind: OutageKind) {
        let Some(node) = self.nodes.get_mut(host.id.index()) else { return };
        // A run that ends before its first turn has withdrawn nothing, not even a dead holder.
        if let Some(run) = node.run.take()
            && run.local.is_none()
        {
            node.claims.instances = run.inherited;
        }
        node.ended_at = now();
        if matches!(kind, OutageKind::Kill | OutageKind::PowerCut) && now() < node.claimed_at + SENT_AFTER {
            self.faults.unheard.insert(host.id);
        }
        // Only a run that others have heard of ends the grace of the one before.
        node.grace_until = match kind {
            OutageKind::Stop => now() + RESTART_GRACE,
            _ if self.faults.unheard.contains(&host.id) || now() < host.started_at.get() + SENT_AFTER => {
                node.grace_until.max(now())
            }
            _ => now(),
        };
        self.truth.unattended.insert(host.id, Instant::START + node.grace_until);
        node.seen_dead.retain(|_, saved_at| {
            *saved_at < now() && host.sound_from.get() + 2 * CHECK_SAVED_AFTER < *saved_at
        });
        if kind == OutageKind::Kill {
            let passing =
                node.claims.instances.iter().flatten().filter(|own| own.is_healthy && !own.is_drained);
            node.refusing = passing.map(|own| own.port).filter(|port| !listens(host.id, *port)).collect();
        }
        if kind == OutageKind::PowerCut {
            for instance in node.claims.instances.iter_mut().flatten() {
                instance.is_healthy = false;
                node.seen_dead.insert(instance.port, now());
            }
        }
        self.learn(true);
    }

    /// An application is about to crash.
    pub(in crate::virtual_time) fn note_crash(&mut self, host: HostId) {
        self.nodes[host.index()].has_renewed_holder = false;
        self.nodes[host.index()].seen_dead.retain(|port, _| !listens(host, *port));
    }

    /// The agent on `host` has published a view.
    pub(in crate::virtual_time) fn follow_turn(&mut self, host: &DayHost, agent: &Agent) {
        let Some(node) = self.nodes.get_mut(host.id.index()) else { return };
        let run = node.run.as_mut().expect("the agent has started");
        node.has_renewed_holder |= run.local.is_none() && host.sound_from.get() < run.started_at;
        let mut instances = node.claims.instances;
        if !run.local.as_ref().is_some_and(|local| agent.local().is_clone_of(local)) {
            instances = OwnClaims::instances_of(agent.local());
            run.local = Some(agent.local().clone());
        }
        let claims = OwnClaims::of(agent, instances);
        if claims != node.claims {
            // One turn can begin an epoch, and only then change an instance.
            if node.run.as_ref().is_some_and(|run| run.index > 0) && claims.epoch != node.claims.epoch {
                node.claims.epoch = claims.epoch;
                self.learn(true);
            }
            self.nodes[host.id.index()].follow_claims(host, claims);
            self.learn(true);
        }
        let mut run = self.nodes[host.id.index()].run.take().expect("the agent has started");
        let view = run.view.load();
        if view.catalog_state().is_ready() {
            run.ready_at.get_or_insert_with(now);
        }
        let is_restored =
            |owner: &HostId| agent.restored_members().any(|key| key == self.nodes[owner.index()].name.key());
        for owner in std::mem::replace(&mut run.restored, self.hosts().filter(is_restored).collect()) {
            self.faults.note_first_copy(host.id, owner, instant());
        }
        if std::mem::replace(&mut run.index, view.index()) != view.index() {
            exercise(DayRule::Resurrection);
            exercise(DayRule::Preference);
            for (owner, node) in self.hosts().zip(&self.nodes) {
                let known = run.nodes.entry(owner).or_default();
                if !known.was_shown() {
                    self.faults.note_first_copy(host.id, owner, instant());
                }
                if let Err(how) =
                    known.follow(&view, &node.name, agent.epoch_of(node.name.key()), &self.history)
                {
                    fail(host.id, DayRule::Resurrection, how);
                }
            }
            if let Err(how) = judge_preference(&view, Workload::Db.name()) {
                fail(host.id, DayRule::Preference, how);
            }
        }
        self.nodes[host.id.index()].run = Some(run);
    }

    fn learn(&mut self, has_new_claims: bool) {
        let mut standings = Vec::new();
        for (host, node) in self.hosts().zip(&self.nodes) {
            for workload in Workload::ALL {
                let Some(own) = node.claims.instances[workload as usize] else { continue };
                let listens = listens(host, own.port);
                let standing = if !machine(host, |machine| machine.has_power) {
                    TrueStanding::Gone(GoneReason::Silent)
                } else if node.claims.has_left || !own.is_healthy || own.is_drained {
                    TrueStanding::Gone(GoneReason::Withdrawn)
                } else if listens && machine(host, |machine| machine.hangs_until > now()) {
                    TrueStanding::Gone(GoneReason::Frozen)
                } else if listens {
                    let (flaps, last) = node.flaps[workload as usize];
                    // Only its own agent ends the delay.
                    let may_be_damped =
                        flaps >= FLAPS_MIN && (node.run.is_none() || now() < last + DAMPED_MAX);
                    TrueStanding::Serves { doubt: may_be_damped.then_some(DoubtReason::Flaps) }
                } else {
                    TrueStanding::Gone(GoneReason::Unnoticed)
                };
                standings.push((host, workload, own.port, standing, listens));
            }
        }
        if !has_new_claims && standings == self.standings {
            return;
        }
        let defined = standings.iter().map(|&(host, workload, port, standing, listens)| DefinedInstance {
            place: place(workload, (ip_of(host), port).into()),
            host,
            node: self.nodes[host.index()].name.key(),
            id: workload.name().to_owned(),
            listens,
            standing,
            is_checked: true,
        });
        let defined: Vec<_> = defined.collect();
        self.history.record(
            &defined,
            self.nodes.iter().filter_map(|node| Some((node.name.key(), node.claims.epoch?))),
        );
        self.truth.update(defined, |_, _, _| TrueStanding::Gone(GoneReason::Withdrawn), instant());
        self.standings = standings;
    }

    /// Takes note of the ports, and of what the faults prevent between each pair of hosts.
    pub(in crate::virtual_time) fn look(&mut self, is_calm: bool) {
        self.learn(false);
        let hosts = self.hosts();
        let is_broken = |from: HostId, to| {
            site(|site| {
                site.machines[from.index()].is_frozen()
                    || from != to
                        && (site.network.link(from, to).0 < DELIVERY_MIN
                            || site.machines[from.index()].gossip_cuts > 0)
            })
        };
        let are_separated = |a, b| is_broken(a, b) || is_broken(b, a);
        // An agent that hears nobody cannot tell dead hosts from a fault of its own network.
        let hears = |host, other: HostId| {
            host != other && self.nodes[other.index()].run.is_some() && !are_separated(host, other)
        };
        let is_lone = |host: &HostId| self.nodes.len() > 2 && !hosts.clone().any(|other| hears(*host, other));
        let lone: Vec<HostId> = hosts.clone().filter(is_lone).collect();
        let mut separated = Vec::new();
        let mut acquainted = Vec::new();
        for owner in hosts.clone() {
            self.nodes[owner.index()].refusing.retain(|port| !listens(owner, *port));
            let node = &self.nodes[owner.index()];
            let (name, generation) =
                (node.name.clone(), node.claims.epoch.map(|(epoch, _)| epoch.generation()));
            let (is_running, has_left) = (node.run.is_some(), node.claims.has_left);
            let has_closed_port = node.claims.instances.iter().flatten().any(|own| !listens(owner, own.port));
            let failed = machine(owner, |machine| std::mem::take(&mut machine.failed_connections));
            *self.faults.failed_connections.entry(owner).or_default() += failed;
            let mut is_hidden = false;
            let mut is_heard = false;
            for host in hosts.clone() {
                let run = self.nodes[host.index()].run.as_mut();
                let known = run
                    .as_ref()
                    .filter(|run| !run.restored.contains(&owner))
                    .and_then(|run| Some(run.view.load().member(name.as_str())?.member.generation));
                let is_apart = are_separated(host, owner);
                let is_stranger = known != generation && run.is_some() && !is_calm;
                is_hidden |= is_apart;
                if known.is_some() && known == generation {
                    acquainted.push((host, owner));
                }
                is_heard |= host != owner && !is_apart && known == generation;
                if is_apart
                    || is_stranger
                    || host != owner && (lone.contains(&host) || self.faults.unheard.contains(&owner))
                {
                    separated.push((host, owner));
                }
                if let (Some(run), true) = (run, self.faults.is_unchecked(owner, instant())) {
                    run.strangers.insert(owner, now());
                }
            }
            if is_running {
                self.faults.note_attended(owner);
                if !is_heard && !is_calm {
                    self.faults.unheard.insert(owner);
                } else if !has_left {
                    self.faults.unheard.remove(&owner);
                }
            } else {
                let since = Instant::START + self.nodes[owner.index()].grace_until;
                self.faults.note_unattended(owner, since, is_hidden, has_closed_port, instant());
            }
        }
        let lost = hosts.map(|host| machine(host, |machine| machine.lost)).collect();
        self.faults.note(
            NetworkSample { at: instant(), lost, lag: Duration::ZERO, blocks_a_join: false },
            separated.into_iter(),
        );
        for (host, owner) in acquainted {
            if let Some(run) = &mut self.nodes[host.index()].run
                && !self.faults.separate(host, owner)
            {
                run.informed_until.insert(owner, now().saturating_sub(self.faults.delay(host, owner)));
            }
        }
    }

    /// Judges what a caller on `host` has for a service.
    pub(in crate::virtual_time) fn judge_answer(
        &mut self,
        host: HostId,
        workload: Workload,
        answer: &Addresses,
        through: &str,
    ) {
        let Self { nodes, truth, faults, .. } = self;
        let Some(mut run) = nodes[host.index()].run.take() else { return };
        let delay = |owner| {
            if faults.separate(host, owner) {
                now() - run.informed_until.get(&owner).copied().unwrap_or_default()
            } else {
                faults.delay(host, owner)
            }
        };
        for addr in answer {
            match host_at(addr.ip()) {
                Some(owner) if owner == host => {}
                Some(owner) if delay(owner) == now() => excuse(DayRule::GoneInstance),
                _ => exercise(DayRule::GoneInstance),
            }
            if let Err(why) = truth.may_give_out(&place(workload, *addr), delay, instant()) {
                fail(
                    host,
                    DayRule::GoneInstance,
                    format!("{through} has {} at {addr}, {why}", workload.name()),
                );
            }
        }
        for (owner, node) in (0..).map(HostId).zip(nodes.iter()) {
            let Some(own) = node.claims.instances[workload as usize] else { continue };
            let killed_at = node.ended_at;
            if node.refusing.contains(&own.port)
                && now() > node.grace_until.max(run.started_at) + REFUSED_MAX + delay(owner)
            {
                let addr = SocketAddr::new(ip_of(owner), own.port);
                require(
                    host,
                    DayRule::RefusedPort,
                    !answer.contains(&addr),
                    format_args!("{through} has {addr}, which has been closed since {killed_at:?}"),
                );
            }
        }
        let before = std::mem::take(&mut run.closed_since[workload as usize]);
        for addr in answer {
            if host_at(addr.ip())
                .is_some_and(|owner| run.restored.contains(&owner) && !listens(owner, addr.port()))
            {
                let since = before.get(addr).copied().unwrap_or(now());
                let how = format_args!("{through} has {addr} from its saved catalog, closed since {since:?}");
                require(host, DayRule::RefusedPort, now() <= since + RESTORED_MAX + delay(host), how);
                run.closed_since[workload as usize].insert(*addr, since);
            }
        }
        let before = std::mem::take(&mut run.missing_since[workload as usize]);
        for (addr, owner, doubt) in truth.serving(CLUSTER, workload.name(), instant()) {
            let is_stranger =
                run.strangers.get(&owner).is_some_and(|at| now() < *at + Duration::from_secs(1));
            if is_stranger || faults.separate(host, owner) {
                excuse(DayRule::MissingInstance);
                continue;
            }
            let node = &nodes[owner.index()];
            let is_unchecked = owner != host && node.run.is_none() && now() >= node.grace_until;
            let doubt = doubt.or(is_unchecked.then_some(DoubtReason::Unchecked));
            if is_optional(workload, owner, doubt, answer) {
                continue;
            }
            exercise(DayRule::MissingInstance);
            if answer.contains(&addr) {
                continue;
            }
            let since = before.get(&addr).copied().unwrap_or(now());
            if now() > since + MISSING_MAX + delay(owner) {
                fail(
                    host,
                    DayRule::MissingInstance,
                    format!("{through} has lacked {} at {addr} since {since:?}", workload.name()),
                );
            }
            run.missing_since[workload as usize].insert(addr, since);
        }
        nodes[host.index()].run = Some(run);
    }

    /// Judges what a caller in the linked cluster has for a service. Any agent may be the one that exports it, so the
    /// deadlines apply only while all agents run undisturbed.
    pub(in crate::virtual_time) fn judge_linked_answer(
        &mut self,
        west: HostId,
        workload: Workload,
        answer: &Addresses,
        is_undisturbed: bool,
    ) {
        let name = workload.name();
        let before = std::mem::take(&mut self.linked_missing_since[workload as usize]);
        let delay = if is_undisturbed { LINK_DELAY } else { now() };
        for addr in answer {
            if let Err(why) = self.truth.may_give_out(&place(workload, *addr), |_| delay, instant()) {
                fail(west, DayRule::LinkedGoneInstance, format!("{name} is at {addr}, {why}"));
            }
        }
        if !is_undisturbed {
            return excuse(DayRule::LinkedGoneInstance);
        }
        exercise(DayRule::LinkedGoneInstance);
        for (addr, owner, doubt) in self.truth.serving(CLUSTER, name, instant()) {
            if is_optional(workload, owner, doubt, answer) {
                continue;
            }
            exercise(DayRule::LinkedMissingInstance);
            if answer.contains(&addr) {
                continue;
            }
            let since = before.get(&addr).copied().unwrap_or(now());
            if now() > since + MISSING_MAX + LINK_DELAY {
                fail(
                    west,
                    DayRule::LinkedMissingInstance,
                    format!("{name} has lacked {addr} since {since:?}"),
                );
            }
            self.linked_missing_since[workload as usize].insert(addr, since);
        }
    }
}

impl JudgedNode {
    fn follow_claims(&mut self, host: &DayHost, claims: OwnClaims) {
        for workload in Workload::ALL {
            let healthy_port = |claims: &OwnClaims| {
                claims.instances[workload as usize]
                    .filter(|own| own.is_healthy && !own.is_drained)
                    .map(|own| own.port)
            };
            let (before, after) = (healthy_port(&self.claims), healthy_port(&claims));
            if before == after {
                continue;
            }
            host.on_change.notify_waiters();
            self.flaps[workload as usize] = (self.flaps[workload as usize].0 + 1, now());
            let has_failed = claims.instances[workload as usize].is_none_or(|own| !own.is_healthy);
            if let Some(port) = before.filter(|port| {
                has_failed && !listens(host.id, *port) && host.writable_from.get() + CHECK_SAVED_AFTER < now()
            }) {
                self.seen_dead.insert(
                    port,
                    now() + if workload == Workload::Api { LAPSE_SAVED_AFTER } else { CHECK_SAVED_AFTER },
                );
            }
            if let Some(port) =
                after.filter(|port| self.seen_dead.remove(port).is_some() && !listens(host.id, *port))
            {
                fail(
                    host.id,
                    DayRule::DeadPort,
                    format!("{} passes again, although port {port} has stayed closed", workload.name()),
                );
            }
        }
        (self.claims, self.claimed_at) = (claims, now());
    }
}
