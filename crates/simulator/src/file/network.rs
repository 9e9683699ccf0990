//! Reads `[network]`, the same keys in faults that change the network conditions, and `[[latencies]]`.

use super::error::ScenarioFault;
use super::reader::{TableReader, as_duration};
use super::target::{Draw, NodeGroups};
use super::tree::{LocatedValue, TomlValue};
use crate::{Conditions, GroupLatency, Latency};
use std::time::Duration;

const LATENCY_WANT: &str =
    r#""lan", "wan", a duration, { min, max } or { min, median, max }, shortest first"#;
const JITTER_WANT: &str = "a latency that is a single duration, because { min, max } sets the range itself";
/// Largest MTU that a file may set: the longest UDP payload over IPv4, in bytes.
const MTU_MAX: u64 = 65_507;

/// Largest number of `[[latencies]]`: all pairs of 32 groups.
pub const LATENCIES_MAX: usize = 528;

/// Reads every `[[latencies]]`.
pub(super) fn latencies(
    readers: Vec<TableReader<'_>>,
    directory: &NodeGroups,
    seed: u64,
) -> Result<Vec<GroupLatency>, ScenarioFault> {
    const WANT: &str = r#"two groups of nodes, such as ["zone=a", "zone=b"]"#;
    let mut all = Vec::new();
    for (number, mut reader) in (0..).zip(readers) {
        if all.len() >= LATENCIES_MAX {
            return Err(reader.fault("between", format!("at most {LATENCIES_MAX} [[latencies]]")));
        }
        let (path, draw) = (reader.path_of("between"), Draw::new(seed, "file latencies", number));
        let between = match &reader.need("between", WANT)?.value {
            TomlValue::List(sides) if sides.len() == 2 => {
                [directory.hosts(&sides[0], &path, draw)?, directory.hosts(&sides[1], &path, draw)?]
            }
            _ => return Err(reader.fault("between", WANT)),
        };
        let latency = latency_with_jitter(&mut reader)?;
        all.push(GroupLatency {
            between,
            latency: latency.ok_or_else(|| reader.fault("latency", LATENCY_WANT))?,
        });
        reader.finish()?;
    }
    Ok(all)
}

/// Reads the keys in `reader`. Keys that are not set keep their values from `base`.
pub(super) fn conditions<'a>(
    reader: &mut TableReader<'a>,
    base: &Conditions,
) -> Result<Conditions, ScenarioFault> {
    let mut conditions = base.clone();
    conditions.latency = latency_with_jitter(reader)?.unwrap_or(base.latency);
    if let Some(share) = reader.share("loss")? {
        conditions.loss = share;
    }
    if let Some(share) = reader.share("duplicate")? {
        conditions.duplicate = share;
    }
    if let Some(share) = reader.share("reorder")? {
        conditions.reorder = share;
    }
    if let Some(delay) = reader.duration("reorder_delay")? {
        conditions.reorder_delay = delay;
    }
    if let Some(bytes) = reader.whole("bandwidth", 1_000, u64::from(u32::MAX) * 8)? {
        conditions.bandwidth = Some(bytes);
    }
    if let Some(bytes) = reader.whole("mtu", 64, MTU_MAX)? {
        conditions.mtu = usize::try_from(bytes).expect("an MTU is small");
    }
    if let Some(reports) = reader.flag("unreachable_reports")? {
        conditions.unreachable_reports = reports;
    }
    Ok(conditions)
}

fn latency_with_jitter(reader: &mut TableReader<'_>) -> Result<Option<Latency>, ScenarioFault> {
    let jitter = reader.duration("jitter")?;
    let item = reader.item("latency");
    match (item.and_then(|item| as_duration(&item.value)), jitter) {
        (Some(min), jitter) => Ok(Some(Latency::Uniform { min, max: min + jitter.unwrap_or_default() })),
        (None, Some(_)) => {
            item.map(|item| latency(reader, item)).transpose()?;
            Err(reader.fault("jitter", JITTER_WANT))
        }
        (None, None) => item.map(|item| latency(reader, item)).transpose(),
    }
}

fn latency(reader: &TableReader<'_>, item: &LocatedValue) -> Result<Latency, ScenarioFault> {
    let wrong = || reader.fault("latency", LATENCY_WANT);
    match &item.value {
        TomlValue::Text(word) if word == "lan" => Ok(Latency::LAN),
        TomlValue::Text(word) if word == "wan" => Ok(Latency::WAN),
        TomlValue::Table(table) => {
            let mut bounds = TableReader::new(table, reader.path_of("latency"));
            let (min, max) = (bounds.need_duration("min")?, bounds.need_duration("max")?);
            let median: Option<Duration> = bounds.duration("median")?;
            bounds.finish()?;
            let middle = median.unwrap_or(min);
            if min > middle || middle > max {
                return Err(wrong());
            }
            Ok(match median {
                Some(median) => Latency::Skewed { min, median, max },
                None => Latency::Uniform { min, max },
            })
        }
        TomlValue::Text(_)
        | TomlValue::Integer(_)
        | TomlValue::Float(_)
        | TomlValue::Flag(_)
        | TomlValue::List(_)
        | TomlValue::Other(_) => Err(wrong()),
    }
}
