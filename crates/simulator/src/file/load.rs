//! Reads `[[load]]`: streams and bursts of commands.

use super::error::ScenarioFault;
use super::idle::IdleParts;
use super::nodes::Nodes;
use super::reader::TableReader;
use super::target::Draw;
use crate::scenario::Stimulus;
use crate::{HostId, Load, LoadKind};
use std::time::Duration;

const KINDS: [(&str, LoadKind); 7] = [
    ("register", LoadKind::Register),
    ("register_bare", LoadKind::RegisterBare),
    ("deregister", LoadKind::Deregister),
    ("flap", LoadKind::Flap),
    ("heartbeat", LoadKind::Heartbeat),
    ("change", LoadKind::Change),
    ("tags", LoadKind::Tags),
];
/// Largest number of commands in a burst.
const BURST_MAX: u64 = 1_000_000;
/// Largest number of commands per second.
const RATE_MAX: u64 = 1_000_000;

/// Reads every `[[load]]`. Returns each load with its start time, and with its name unless it is idle.
/// `can_run_on` says that the run can go on after `lasts`.
pub(super) fn loads(
    mut readers: Vec<TableReader<'_>>,
    nodes: &Nodes,
    (lasts, can_run_on): (Duration, bool),
    seed: u64,
    parts: &mut IdleParts,
) -> Result<Vec<(Duration, Load, Option<Stimulus>)>, ScenarioFault> {
    let mut loads = Vec::new();
    for (number, reader) in (0..).zip(&mut readers) {
        let (from, load) = load(reader, nodes, lasts, Draw::new(seed, "file loads", number))?;
        reader.finish()?;
        loads.push((from, load, None));
    }
    for (number, reader) in readers.iter().enumerate() {
        let (from, load, _) = &loads[number];
        let idle = if load.hosts.is_empty() {
            Some(reader.fault("nodes", "at least one node"))
        } else if *from >= lasts && (load.lasts.is_zero() || !can_run_on) {
            Some(reader.fault("from", format!("a time before the end of the run ({lasts:?})")))
        } else if load.lasts.is_zero() {
            Some(reader.fault("lasts", "a duration of more than zero"))
        } else {
            lack(load, nodes, loads.iter().map(|(_, load, _)| load.kind)).map(|want| reader.fault("do", want))
        };
        let name = format!("load {} (line {})", number + 1, reader.line());
        loads[number].2 = idle.is_none().then(|| name.into());
        parts.record(format!("load {number}"), idle);
    }
    Ok(loads)
}

/// What the nodes of a load lack for its commands, if none of the `all` loads can supply it.
fn lack(load: &Load, nodes: &Nodes, mut all: impl Iterator<Item = LoadKind>) -> Option<&'static str> {
    let mut instances = load.hosts.iter().flat_map(|host| &nodes.specs[host.index()].services);
    match load.kind {
        LoadKind::Register | LoadKind::RegisterBare | LoadKind::Tags => None,
        LoadKind::Deregister | LoadKind::Change => {
            let registers = |kind| matches!(kind, LoadKind::Register | LoadKind::RegisterBare);
            (instances.next().is_none() && !all.any(registers))
                .then_some("instances to act on: give its nodes services = 1, or add a load that registers")
        }
        LoadKind::Flap | LoadKind::Heartbeat => (instances.all(|it| it.checks.is_empty())
            && !all.any(|kind| kind == LoadKind::Register))
        .then_some(r#"checks to act on: give its nodes services = { ttl = "1h" }, or add a load register"#),
    }
}

fn load(
    reader: &mut TableReader<'_>,
    nodes: &Nodes,
    run_lasts: Duration,
    draw: Draw,
) -> Result<(Duration, Load), ScenarioFault> {
    let words = KINDS.map(|(word, _)| word);
    let word = reader.word("do", &words)?;
    let Some((_, kind)) = KINDS.iter().find(|(w, _)| Some(*w) == word) else {
        return Err(reader.fault("do", format!("one of {}", words.join(", "))));
    };
    let from = reader.duration("from")?.unwrap_or_default();
    if from > run_lasts {
        return Err(reader.fault("from", format!("at most lasts ({run_lasts:?})")));
    }
    let path = reader.path_of("nodes");
    let hosts = match reader.item("nodes") {
        Some(item) => nodes.directory.hosts(item, &path, draw)?,
        None => (0..nodes.specs.len()).map(HostId).collect(),
    };
    let every = reader.duration("every")?;
    let rate = reader.whole("rate", 1, RATE_MAX)?;
    let lasts = reader.duration("lasts")?;
    let count = reader.whole("count", 1, BURST_MAX)?;
    let every = match (every, rate) {
        (Some(_), Some(_)) => return Err(reader.fault("rate", "either every or rate")),
        (Some(every), None) if every.is_zero() => {
            return Err(reader.fault("every", "a duration of more than zero"));
        }
        (every, rate) => every.or_else(|| rate.map(|rate| Duration::from_secs(1).div_f64(rate as f64))),
    };
    let (every, lasts, count) = match (every, lasts, count) {
        (Some(every), lasts, count) => {
            (every, lasts.unwrap_or(run_lasts.saturating_sub(from)), count.unwrap_or(1))
        }
        // A burst: all commands at the same moment.
        (None, None, Some(count)) => (Duration::from_secs(1), Duration::from_micros(1), count),
        (None, Some(_), Some(_)) => {
            return Err(reader.fault("lasts", "every or rate as well; count alone is a single burst"));
        }
        (None, _, None) => {
            return Err(reader.fault("every", "the time between commands, or rate, or count for a burst"));
        }
    };
    let at_once = usize::try_from(count).expect("a burst is small");
    Ok((from, Load { hosts, kind: *kind, every, lasts, at_once }))
}
