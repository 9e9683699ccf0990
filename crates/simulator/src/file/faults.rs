//! Reads `[[faults]]`: the kind of each fault and its nodes. [`FaultSchedule`] reads when it begins and ends.

use super::error::ScenarioFault;
use super::idle::IdleParts;
use super::network::conditions;
use super::nodes::{Nodes, Start, text_table};
use super::reader::{TableReader, value_fault};
use super::schedule::{Effect, FaultSchedule, Timeline};
use super::target::Draw;
use super::tree::TomlValue;
use crate::model::{CheckStatus, InstanceId, LocalCommand, ValueKey, parse_duration};
use crate::scenario::{Stimulus, service_without_check};
use crate::world::ROLE_CHECK;
use crate::{Action, Conditions, HostId, HostileKind, Impairment, Links};
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

const HOSTILE: [(&str, HostileKind); 4] = [
    ("random", HostileKind::Random),
    ("mutated", HostileKind::Mutated),
    ("replayed", HostileKind::Replayed),
    ("other_cluster", HostileKind::OtherCluster),
];

const KINDS: &[&str] = &[
    "crash",
    "power_off",
    "crash_and_lose_disk",
    "restart",
    "start",
    "leave",
    "force_leave",
    "end_program",
    "fail_checks",
    "unreadable_record",
    "pause",
    "resume",
    "freeze",
    "drain",
    "promote",
    "block",
    "clog",
    "starve",
    "slow_cpu",
    "partition",
    "isolate",
    "cut",
    "cut_one_way",
    "loss_in",
    "loss_out",
    "loss",
    "delay",
    "heal",
    "readdress",
    "step_clock",
    "clone_disk",
    "set_tags",
    "put_value",
    "hostile",
    "network",
];

/// The sandbox's word for each of these faults, which the manual uses.
const SANDBOX_WORDS: [(&str, &str); 7] = [
    ("power-off", "power_off"),
    ("power-on", "start"),
    ("kill-agent", "crash"),
    ("start-agent", "start"),
    ("restart-agent", "restart"),
    ("lose", "loss"),
    ("slow", "delay"),
];

/// Faults that can affect one node after the other, `apart` from each other.
const ONE_BY_ONE: &[&str] = &[
    "crash",
    "power_off",
    "crash_and_lose_disk",
    "restart",
    "leave",
    "readdress",
    "pause",
    "freeze",
    "drain",
    "block",
    "clog",
    "starve",
    "slow_cpu",
    "step_clock",
    "end_program",
    "fail_checks",
];

/// Reads faults and builds the timeline.
pub(super) struct Faults<'a> {
    nodes: &'a Nodes,
    base: &'a Conditions,
    lasts: Duration,
    /// The run can go on after `lasts`, until it has converged.
    can_run_on: bool,
    seed: u64,
    /// Hosts whose agent is down at some time, so that it can be started.
    down: BTreeSet<HostId>,
    paused: BTreeSet<HostId>,
    /// The label of each impairment that belongs to a freeze.
    frozen: Vec<(HostId, String)>,
    impaired: bool,
    /// The source of random selections for the fault that is being read.
    draw: Draw,
    /// The number of nodes in its last selection.
    selected: Cell<usize>,
    timeline: Timeline,
    /// Descriptions of what the run is too short for.
    cut_short: Vec<String>,
}

impl<'a> Faults<'a> {
    pub(super) fn new(
        nodes: &'a Nodes,
        base: &'a Conditions,
        lasts: Duration,
        can_run_on: bool,
        seed: u64,
    ) -> Self {
        let never = (0..).map(HostId).zip(&nodes.starts).filter(|(_, start)| **start == Start::Never);
        Self {
            nodes,
            base,
            lasts,
            can_run_on,
            seed,
            down: never.map(|(host, _)| host).collect(),
            paused: BTreeSet::new(),
            frozen: Vec::new(),
            impaired: false,
            draw: Draw::new(seed, "", 0),
            selected: Cell::new(0),
            timeline: Vec::new(),
            cut_short: Vec::new(),
        }
    }

    /// Reads all faults. Returns the actions with their times.
    pub(super) fn read(
        mut self,
        readers: Vec<TableReader<'_>>,
        parts: &mut IdleParts,
    ) -> Result<(Timeline, Vec<String>), ScenarioFault> {
        for (number, mut reader) in (0..).zip(readers) {
            self.fault(&mut reader, number, parts)?;
            reader.finish()?;
        }
        Ok((self.timeline, self.cut_short))
    }

    fn fault(
        &mut self,
        reader: &mut TableReader<'_>,
        number: u64,
        parts: &mut IdleParts,
    ) -> Result<(), ScenarioFault> {
        let words: Vec<&str> = SANDBOX_WORDS.iter().map(|(word, _)| word).chain(KINDS).copied().collect();
        let Some(word) = reader.word("do", &words)? else {
            return Err(reader.fault("do", format!("one of {}", words.join(", "))));
        };
        let kind = SANDBOX_WORDS.iter().find(|(known, _)| *known == word).map_or(word, |(_, kind)| kind);
        let mut schedule = FaultSchedule::read(reader, self.lasts, self.seed, number)?;
        self.draw = schedule.draw();
        let mut effect = self.effect(reader, kind, number)?;
        if schedule.apart.is_some() && (!ONE_BY_ONE.contains(&kind) || effect.is_instant()) {
            let want = format!(
                "no value, because only these faults affect one node after the other: {}",
                ONE_BY_ONE.join(", ")
            );
            return Err(reader.fault("apart", want));
        }
        schedule.check(reader, kind, &effect, self.timeline.len())?;
        let idle = self.why_idle(reader, kind, &effect, &schedule);
        let name = format!("fault {} ({kind}, line {})", number + 1, reader.line());
        let last = schedule.reaches_last_by(self.selected.get());
        if schedule.apart.is_some() && (last > self.lasts || last == self.lasts && !self.can_run_on) {
            let lasts = self.lasts;
            self.cut_short.push(format!("the last nodes of {name}, due by {last:?} in a run of {lasts:?}"));
        }
        let stimulus = idle.is_none().then(|| Stimulus::from(name));
        parts.record(format!("fault {number}"), idle);
        loop {
            let nodes = if ONE_BY_ONE.contains(&kind) { self.selected.get() } else { 1 };
            if nodes == 0 || !schedule.put(&effect, nodes, stimulus.as_ref(), &mut self.timeline) {
                return Ok(());
            }
            if schedule.draws_again() {
                self.draw = schedule.draw();
                effect = self.effect(reader, kind, number)?;
                if self.selected.get() == 0 {
                    return Ok(());
                }
            }
        }
    }

    /// An error if the fault cannot change anything, whatever happens in the run.
    fn why_idle(
        &self,
        reader: &TableReader<'_>,
        kind: &str,
        effect: &Effect,
        schedule: &FaultSchedule,
    ) -> Option<ScenarioFault> {
        let lack = |action: &Action| match action {
            Action::SetConditions(changed) if changed == self.base && self.keeps_conditions() => {
                Some("conditions that differ from [network]")
            }
            Action::EndPrograms { host, service } | Action::FailChecks { host, service, .. } => {
                let is_meant = |name: &str| service.as_ref().is_none_or(|wanted| wanted == name);
                let mut instances = self.nodes.specs[host.index()].services.iter();
                (!instances.any(|it| is_meant(it.service.name.as_str())))
                    .then_some("a node that has the service")
            }
            _ => action.why_inert(self.nodes.specs.len()),
        };
        // These last only between their two actions. A crash, for example, has an effect however short it is.
        let is_state = |action: &Action| {
            matches!(
                action,
                Action::Pause(_)
                    | Action::Block(_)
                    | Action::Clog(_)
                    | Action::Starve { .. }
                    | Action::SlowCpu(..)
                    | Action::Impair { .. }
                    | Action::FailChecks { .. }
                    | Action::SetConditions(_)
            )
        };
        let Some(first) = effect.begin.first() else {
            return Some(reader.fault("nodes", "at least one node"));
        };
        if let Some(lack) = lack(first).filter(|_| effect.begin.iter().all(|it| lack(it).is_some())) {
            return Some(reader.fault("do", format!("{lack}, or this {kind} has no effect")));
        }
        if schedule.has_no_duration() && effect.begin.iter().all(is_state) {
            return Some(reader.fault("for", "a duration of more than zero"));
        }
        let is_late = schedule.earliest >= self.lasts && !self.can_run_on;
        is_late.then(|| reader.fault("at", format!("a time before the end of the run ({:?})", self.lasts)))
    }

    /// Has no fault so far changed the conditions of the network?
    fn keeps_conditions(&self) -> bool {
        !self.timeline.iter().any(|(_, action, _)| matches!(action, Action::SetConditions(_)))
    }

    fn hosts<'r>(&self, reader: &mut TableReader<'r>, key: &'r str) -> Result<Vec<HostId>, ScenarioFault> {
        let path = reader.path_of(key);
        let item = reader.need(key, "the affected nodes")?;
        let hosts = self.nodes.directory.hosts(item, &path, self.draw)?;
        self.selected.set(hosts.len());
        Ok(hosts)
    }

    fn host<'r>(&self, reader: &mut TableReader<'r>, key: &'r str) -> Result<HostId, ScenarioFault> {
        let path = reader.path_of(key);
        let item = reader.need(key, "a node")?;
        self.nodes.directory.host(item, &path, self.draw)
    }

    fn effect(
        &mut self,
        reader: &mut TableReader<'_>,
        kind: &str,
        number: u64,
    ) -> Result<Effect, ScenarioFault> {
        let each = |hosts: &[HostId], action: fn(HostId) -> Action| -> Vec<Action> {
            hosts.iter().copied().map(action).collect()
        };
        match kind {
            "crash" | "power_off" | "crash_and_lose_disk" | "restart" | "leave" | "readdress" => {
                let hosts = self.hosts(reader, "nodes")?;
                self.down.extend(&hosts);
                let first: fn(HostId) -> Action = match kind {
                    "power_off" => Action::PowerOff,
                    "leave" => Action::Leave,
                    "restart" => Action::EndForRestart,
                    _ => Action::Crash,
                };
                let mut begin = each(&hosts, first);
                match kind {
                    "crash_and_lose_disk" => begin.extend(each(&hosts, Action::LoseDisk)),
                    "readdress" => begin.extend(each(&hosts, Action::Readdress)),
                    _ => {}
                }
                Ok(Effect { begin, end: each(&hosts, Action::Start) })
            }
            "start" => {
                let hosts = self.hosts(reader, "nodes")?;
                if let Some(up) = hosts.iter().find(|host| !self.down.contains(host)) {
                    let want = format!(
                        "nodes that are down: no fault above this one stops {}",
                        self.nodes.directory.name_of(*up)
                    );
                    return Err(reader.fault("nodes", want));
                }
                Ok(Effect { begin: each(&hosts, Action::Start), end: Vec::new() })
            }
            "pause" => {
                let hosts = self.hosts(reader, "nodes")?;
                self.paused.extend(&hosts);
                Ok(Effect { begin: each(&hosts, Action::Pause), end: each(&hosts, Action::Resume) })
            }
            "resume" => {
                let hosts = self.hosts(reader, "nodes")?;
                if let Some(runs) = hosts.iter().find(|host| !self.paused.contains(host)) {
                    let want =
                        format!("nodes that are paused: {} is not", self.nodes.directory.name_of(*runs));
                    return Err(reader.fault("nodes", want));
                }
                let frozen = self.frozen.iter().filter(|(host, _)| hosts.contains(host));
                let lifted = frozen.map(|(_, label)| Action::Lift(label.clone()));
                Ok(Effect { begin: lifted.chain(each(&hosts, Action::Resume)).collect(), end: Vec::new() })
            }
            "freeze" => {
                let hosts = self.hosts(reader, "nodes")?;
                let label = |host: &HostId| format!("fault {number}, host {}", host.index());
                self.paused.extend(&hosts);
                self.frozen.extend(hosts.iter().map(|host| (*host, label(host))));
                let cut = hosts.iter().map(|host| Action::Impair {
                    label: label(host),
                    links: Links::Between(vec![vec![*host]]),
                    impairment: Impairment::CUT,
                });
                let lifted = hosts.iter().map(|host| Action::Lift(label(host)));
                Ok(Effect {
                    begin: each(&hosts, Action::Pause).into_iter().chain(cut).collect(),
                    end: lifted.chain(each(&hosts, Action::Resume)).collect(),
                })
            }
            "drain" => self.drain(reader),
            "promote" => self.promote(reader),
            "block" | "clog" | "starve" | "slow_cpu" => self.overload(reader, kind),
            "partition" | "isolate" | "cut" | "cut_one_way" | "loss_in" | "loss_out" | "loss" | "delay" => {
                self.impaired = true;
                let label = format!("fault {number}");
                let links = self.links(reader, kind)?;
                let impairment = impairment(reader, kind)?;
                let labelled = (0..).zip(links).map(|(part, links)| (format!("{label}.{part}"), links));
                let (begin, end) = labelled
                    .map(|(label, links)| {
                        (Action::Impair { label: label.clone(), links, impairment }, Action::Lift(label))
                    })
                    .unzip();
                Ok(Effect { begin, end })
            }
            "end_program" | "fail_checks" => self.programs(reader, kind),
            "heal" => {
                if !self.impaired {
                    return Err(
                        reader.fault("do", "an earlier fault that impairs links, such as a partition")
                    );
                }
                Ok(Effect { begin: vec![Action::Heal], end: Vec::new() })
            }
            "network" => {
                let changed = conditions(reader, self.base)?;
                let restored = Action::SetConditions(self.base.clone());
                Ok(Effect { begin: vec![Action::SetConditions(changed)], end: vec![restored] })
            }
            _ => self.operator(reader, kind),
        }
    }

    /// Faults that limit the processes of a host: block, clog, starve and slow CPU.
    fn overload(&self, reader: &mut TableReader<'_>, kind: &str) -> Result<Effect, ScenarioFault> {
        let hosts = self.hosts(reader, "nodes")?;
        let mut effect = Effect { begin: Vec::new(), end: Vec::new() };
        match kind {
            "block" => {
                effect.begin.extend(hosts.iter().map(|host| Action::Block(*host)));
                effect.end.extend(hosts.iter().map(|host| Action::Unblock(*host)));
            }
            "clog" => {
                effect.begin.extend(hosts.iter().map(|host| Action::Clog(*host)));
                effect.end.extend(hosts.iter().map(|host| Action::Unclog(*host)));
            }
            "starve" => {
                let share = reader.share("share")?.filter(|share| *share > 0.0);
                let share =
                    share.ok_or_else(|| reader.fault("share", "a share of a core, above 0 and at most 1"))?;
                let slice = reader.duration("slice")?.unwrap_or(Duration::from_millis(10));
                effect.begin.extend(hosts.iter().map(|host| Action::Starve { host: *host, share, slice }));
                effect.end.extend(hosts.iter().map(|host| Action::Feed(*host)));
            }
            _ => {
                let cost = reader.need_duration("cost")?;
                effect.begin.extend(hosts.iter().map(|host| Action::SlowCpu(*host, cost)));
                effect.end.extend(hosts.iter().map(|host| Action::SlowCpu(*host, Duration::ZERO)));
            }
        }
        Ok(effect)
    }

    /// Maintenance of hosts, or of their instances of one service.
    fn drain(&self, reader: &mut TableReader<'_>) -> Result<Effect, ScenarioFault> {
        let hosts = self.hosts(reader, "nodes")?;
        let service = self.nodes.service(reader, "service")?;
        let ids_of = |host: &HostId| -> Vec<Option<InstanceId>> {
            let Some(name) = service else { return vec![None] };
            let all = self.nodes.specs[host.index()].services.iter().map(|it| &it.service);
            all.filter(|it| it.name.as_str() == name).map(|it| Some(it.id.clone())).collect()
        };
        let ids: Vec<_> =
            hosts.iter().map(|host| (*host, ids_of(host))).filter(|it| !it.1.is_empty()).collect();
        if ids.is_empty() && !hosts.is_empty() && self.draw.round == 0 {
            return Err(reader.fault("nodes", "some node that has the service"));
        }
        self.selected.set(ids.len());
        let most = ids.iter().map(|(_, ids)| ids.len()).max().unwrap_or_default();
        let commands = |enable: bool| {
            // Each host gets the same number of actions. A repeated command has no effect.
            let all = (0..most)
                .flat_map(|n| ids.iter().map(move |(host, ids)| (*host, ids[n % ids.len()].clone())));
            let command = |id| match id {
                Some(id) => LocalCommand::ServiceMaintenance { id, enable, reason: String::new() },
                None => LocalCommand::NodeMaintenance { enable, reason: String::new() },
            };
            all.map(|(host, id)| Action::Command(host, command(id))).collect()
        };
        Ok(Effect { begin: commands(true), end: commands(false) })
    }

    /// Lets standbys pass their check, as a failover manager does.
    fn promote(&self, reader: &mut TableReader<'_>) -> Result<Effect, ScenarioFault> {
        let (hosts, service) = (self.hosts(reader, "nodes")?, self.nodes.service(reader, "service")?);
        let mut effect = Effect { begin: Vec::new(), end: Vec::new() };
        for &host in &hosts {
            let instances = self.nodes.specs[host.index()].services.iter();
            let meant = instances
                .filter(|instance| service.is_none_or(|name| instance.service.name.as_str() == name));
            for check in meant
                .flat_map(|instance| &instance.checks)
                .filter(|check| check.id.as_str().starts_with(ROLE_CHECK))
            {
                let set = |status| {
                    Action::Command(
                        host,
                        LocalCommand::UpdateCheck { id: check.id.clone(), status, output: String::new() },
                    )
                };
                effect.begin.push(set(CheckStatus::Passing));
                effect.end.push(set(CheckStatus::Critical));
            }
        }
        if effect.begin.is_empty() && !hosts.is_empty() {
            return Err(reader.fault("nodes", "a node whose service has standby = true"));
        }
        Ok(effect)
    }

    /// Faults of the programs on a host.
    fn programs(&self, reader: &mut TableReader<'_>, kind: &str) -> Result<Effect, ScenarioFault> {
        let hosts = self.hosts(reader, "nodes")?;
        let service = self.nodes.service(reader, "service")?.map(str::to_owned);
        let each = |action: &dyn Fn(HostId, Option<String>) -> Action| -> Vec<Action> {
            hosts.iter().map(|host| action(*host, service.clone())).collect()
        };
        Ok(if kind == "end_program" {
            Effect {
                begin: each(&|host, service| Action::EndPrograms { host, service }),
                end: each(&|host, service| Action::StartPrograms { host, service }),
            }
        } else {
            let fail = |failing| each(&|host, service| Action::FailChecks { host, service, failing });
            Effect { begin: fail(true), end: fail(false) }
        })
    }

    fn links(&self, reader: &mut TableReader<'_>, kind: &str) -> Result<Vec<Links>, ScenarioFault> {
        match kind {
            "partition" => Ok(vec![Links::Between(self.parts(reader)?)]),
            "isolate" => {
                let hosts = self.hosts(reader, "nodes")?;
                Ok(vec![Links::Into(hosts.clone()), Links::OutOf(hosts)])
            }
            "cut" => {
                let (from, to) = (self.hosts(reader, "from")?, self.hosts(reader, "to")?);
                Ok(vec![Links::OneWay(from.clone(), to.clone()), Links::OneWay(to, from)])
            }
            "loss_in" => Ok(vec![Links::Into(self.hosts(reader, "nodes")?)]),
            "loss_out" => Ok(vec![Links::OutOf(self.hosts(reader, "nodes")?)]),
            "loss" | "delay" if reader.has("nodes") => {
                let hosts = self.hosts(reader, "nodes")?;
                Ok(vec![Links::Into(hosts.clone()), Links::OutOf(hosts)])
            }
            _ => {
                let from = self.hosts(reader, "from")?;
                Ok(vec![Links::OneWay(from, self.hosts(reader, "to")?)])
            }
        }
    }

    /// The sides of a partition: `groups = [A, B, ...]`, or `nodes = A` against all other nodes.
    fn parts(&self, reader: &mut TableReader<'_>) -> Result<Vec<Vec<HostId>>, ScenarioFault> {
        if reader.has("nodes") && !reader.has("groups") {
            return Ok(vec![self.hosts(reader, "nodes")?]);
        }
        let path = reader.path_of("groups");
        let item = reader.need("groups", "the nodes on each side, or nodes = ... against all others")?;
        let TomlValue::List(list) = &item.value else {
            return Err(value_fault(&path, item.line, &item.value, "a list with the nodes of each side"));
        };
        let mut parts: Vec<Vec<HostId>> = Vec::new();
        for side in list {
            let hosts = self.nodes.directory.hosts(side, &path, self.draw)?;
            if let Some(twice) = hosts.iter().find(|host| parts.iter().flatten().any(|h| h == *host)) {
                let want =
                    format!("each node on one side: {} is on two", self.nodes.directory.name_of(*twice));
                return Err(value_fault(&path, item.line, &item.value, want));
            }
            parts.push(hosts);
        }
        Ok(parts)
    }

    /// Actions of operators and hostile senders.
    fn operator(&mut self, reader: &mut TableReader<'_>, kind: &str) -> Result<Effect, ScenarioFault> {
        let mut effect = Effect { begin: Vec::new(), end: Vec::new() };
        match kind {
            "force_leave" => {
                let at = self.host(reader, "by")?;
                let prune = reader.flag("prune")?.unwrap_or(false);
                for host in self.hosts(reader, "nodes")? {
                    let name = self.nodes.specs[host.index()].name.clone();
                    effect.begin.push(Action::ForceLeave { at, name, prune });
                }
            }
            "unreadable_record" => {
                let hosts = self.hosts(reader, "nodes")?;
                let name = self.nodes.service(reader, "service")?;
                let name = name.ok_or_else(|| reader.fault("service", "a service of some node"))?;
                let mut definition = service_without_check("unreadable", name);
                // A line break: other releases may write it, and this one does not show it.
                definition.service.address = "10.0.0.1;\nserver b".to_owned();
                let command = LocalCommand::RegisterService {
                    definition: Box::new(definition),
                    replace_existing_checks: false,
                };
                effect.begin.extend(hosts.into_iter().map(|host| Action::Command(host, command.clone())));
            }
            "step_clock" => {
                let hosts = self.hosts(reader, "nodes")?;
                let by_ms = reader.text("by")?.and_then(signed_ms);
                let by_ms = by_ms.ok_or_else(|| {
                    reader.fault("by", r#"a step such as "-1h" or "8760h", of less than 1,000 years"#)
                })?;
                self.down.extend(&hosts);
                // An agent reads the wall clock only when it starts.
                effect.begin.extend(hosts.iter().map(|host| Action::Crash(*host)));
                effect.begin.extend(hosts.iter().map(|host| Action::StepClock(*host, by_ms)));
                effect.end.extend(hosts.iter().map(|host| Action::Start(*host)));
            }
            "clone_disk" => {
                let from = self.host(reader, "from")?;
                let to = self.host(reader, "to")?;
                let names = [from, to].map(|host| &self.nodes.specs[host.index()].name);
                if from == to || names[0] != names[1] {
                    return Err(reader.fault("to", "another host with the same name, such as n1#2"));
                }
                if !self.down.contains(&to) {
                    return Err(
                        reader.fault("to", r#"a node that does not run, such as one with start = "never""#)
                    );
                }
                effect.begin.push(Action::CloneDisk { from, to });
                effect.begin.push(Action::Start(to));
            }
            "set_tags" => {
                let hosts = self.hosts(reader, "nodes")?;
                let Some(mut table) = reader.table("tags")? else {
                    return Err(reader.fault("tags", "a table of texts"));
                };
                let tags = text_table(&mut table)?;
                effect.begin.extend(hosts.into_iter().map(|host| Action::SetTags(host, tags.clone())));
            }
            "put_value" => {
                let hosts = self.hosts(reader, "nodes")?;
                let key = reader.text("key")?.and_then(|key| ValueKey::new(key).ok());
                let key =
                    key.ok_or_else(|| reader.fault("key", "1 to 256 bytes without control characters"))?;
                let value = reader.text("value")?.map(|value| Bytes::copy_from_slice(value.as_bytes()));
                let put = |host| Action::PutValue(host, key.clone(), value.clone());
                effect.begin.extend(hosts.into_iter().map(put));
            }
            _ => {
                let words = HOSTILE.map(|(word, _)| word);
                let word = reader.word("kind", &words)?;
                let kind = HOSTILE.into_iter().find(|(w, _)| Some(*w) == word);
                let Some((_, kind)) = kind else {
                    return Err(reader.fault("kind", format!("one of {}", words.join(", "))));
                };
                let every = reader.need_duration("every")?;
                let lasts = reader.need_duration("lasts")?;
                for target in self.hosts(reader, "nodes")? {
                    effect.begin.push(Action::Hostile { target, kind, every, lasts });
                }
            }
        }
        Ok(effect)
    }
}

fn impairment(reader: &mut TableReader<'_>, kind: &str) -> Result<Impairment, ScenarioFault> {
    match kind {
        "loss_in" | "loss_out" | "loss" => {
            let loss = reader.share("loss")?;
            let loss = loss.ok_or_else(|| reader.fault("loss", "the share of lost datagrams, 0 to 1"))?;
            Ok(Impairment::loss(loss))
        }
        "delay" => Ok(Impairment { loss: 0.0, delay: reader.need_duration("by")? }),
        _ => Ok(Impairment::CUT),
    }
}

/// Parses a signed duration such as `-1h`, in milliseconds.
fn signed_ms(text: &str) -> Option<i64> {
    let (sign, rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.trim_prefix('+')),
    };
    let ms = i64::try_from(parse_duration(rest.trim())?.as_millis()).ok()?;
    // A step is limited to about a thousand years.
    (ms < 32_000_000_000_000).then_some(sign * ms)
}
