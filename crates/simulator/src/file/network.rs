//! Reads `[network]`, and the same keys in faults that change the network conditions.

use super::error::ScenarioFault;
use super::reader::{TableReader, as_duration};
use super::tree::{LocatedValue, TomlValue};
use crate::{Conditions, Latency};
use std::time::Duration;

const LATENCY_WANT: &str =
    r#""lan", "wan", a duration, { min, max } or { min, median, max }, shortest first"#;
const JITTER_WANT: &str = "a latency that is a single duration, because { min, max } sets the range itself";
/// Largest MTU that a file may set: the longest UDP payload over IPv4, in bytes.
const MTU_MAX: u64 = 65_507;

/// Reads the keys in `reader`. Keys that are not set keep their values from `base`.
pub(super) fn conditions<'a>(
    reader: &mut TableReader<'a>,
    base: &Conditions,
) -> Result<Conditions, ScenarioFault> {
    let mut conditions = base.clone();
    let jitter = reader.duration("jitter")?;
    match reader.item("latency") {
        None if jitter.is_some() => return Err(reader.fault("jitter", JITTER_WANT)),
        None => {}
        Some(item) => {
            let single = as_duration(&item.value);
            conditions.latency = match (single, jitter) {
                (Some(least), jitter) => {
                    Latency::Uniform { min: least, max: least + jitter.unwrap_or_default() }
                }
                (None, Some(_)) => return Err(reader.fault("jitter", JITTER_WANT)),
                (None, None) => latency(reader, item)?,
            };
        }
    }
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
