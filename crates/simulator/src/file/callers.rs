//! Reads `[[programs]]`, what the programs behind a service can do, and `[[callers]]`, who sends them requests.

use super::error::ScenarioFault;
use super::idle::IdleParts;
use super::nodes::Nodes;
use super::reader::{TableReader, as_number};
use super::target::Draw;
use crate::{Cache, Caller, HostId, Service};
use std::time::Duration;

/// Largest number of `[[programs]]`, and of `[[callers]]`.
const TABLES_MAX: usize = 64;
/// Largest number of requests in a run, without retries.
const REQUESTS_MAX: f64 = 20_000_000.0;
/// Largest number of views: hosts with callers, times nodes.
const VIEWS_MAX: usize = 200_000;
/// Largest number of keys in a cache.
const KEYS_MAX: u64 = 10_000_000;
/// Largest rate and queue.
const NUMBER_MAX: f64 = 1e6;
const RETRIES_MAX: u64 = 10;

/// Reads every `[[programs]]`.
pub(super) fn programs(readers: Vec<TableReader<'_>>, nodes: &Nodes) -> Result<Vec<Service>, ScenarioFault> {
    let mut services: Vec<Service> = Vec::new();
    for (number, mut reader) in readers.into_iter().enumerate() {
        if number >= TABLES_MAX {
            return Err(reader.fault("service", format!("at most {TABLES_MAX} [[programs]]")));
        }
        let service = program(&mut reader, nodes)?;
        if services.iter().any(|other| other.name == service.name) {
            return Err(reader.fault("service", "a service that no [[programs]] above describes"));
        }
        services.push(service);
        reader.finish()?;
    }
    Ok(services)
}

fn program(reader: &mut TableReader<'_>, nodes: &Nodes) -> Result<Service, ScenarioFault> {
    let name = service(reader, nodes)?;
    let capacity = positive(reader, "capacity")?;
    let queue = positive(reader, "queue")?;
    let warm_up = reader.duration("warm_up")?;
    for (key, is_set) in [("queue", queue.is_some()), ("warm_up", warm_up.is_some())] {
        if is_set && capacity.is_none() {
            return Err(reader.fault(key, "capacity as well"));
        }
    }
    let heartbeat = reader.duration("heartbeat")?;
    let has_checks = || {
        nodes
            .instances()
            .any(|instance| instance.service.name.as_str() == name && !instance.checks.is_empty())
    };
    if heartbeat.is_some_and(|every| every.is_zero()) || heartbeat.is_some() && !has_checks() {
        let want = "more than zero, and nodes with services = { name, ttl }";
        return Err(reader.fault("heartbeat", want));
    }
    let cache = reader.table("cache")?.map(|keys| cache(keys, name, nodes)).transpose()?;
    Ok(Service {
        name: name.to_owned(),
        capacity,
        // One second's worth, unless the file says otherwise.
        queue: queue.or(capacity).unwrap_or(1.0).max(1.0),
        warm_up: warm_up.unwrap_or_default(),
        heartbeat,
        cache,
    })
}

fn cache(mut reader: TableReader<'_>, name: &str, nodes: &Nodes) -> Result<Cache, ScenarioFault> {
    let keys = reader.whole("keys", 1, KEYS_MAX)?;
    let keys = keys.ok_or_else(|| reader.fault("keys", format!("a whole number from 1 to {KEYS_MAX}")))?;
    let members = reader.whole("members", 1, keys)?;
    let behind = nodes.service(&mut reader, "behind")?.filter(|behind| *behind != name);
    let behind = behind.ok_or_else(|| reader.fault("behind", "another service, which has all keys"))?;
    let cache = Cache {
        keys: u32::try_from(keys).expect("it is at most KEYS_MAX"),
        members: members.map(|members| usize::try_from(members).unwrap_or(usize::MAX)),
        behind: behind.to_owned(),
    };
    reader.finish()?;
    Ok(cache)
}

/// Reads every `[[callers]]`.
pub(super) fn callers(
    readers: Vec<TableReader<'_>>,
    nodes: &Nodes,
    lasts: Duration,
    seed: u64,
    parts: &mut IdleParts,
) -> Result<Vec<Caller>, ScenarioFault> {
    let mut callers: Vec<Caller> = Vec::new();
    for (number, mut reader) in (0..).zip(readers) {
        if callers.len() >= TABLES_MAX {
            return Err(reader.fault("service", format!("at most {TABLES_MAX} [[callers]]")));
        }
        let caller = caller(&mut reader, nodes, lasts, Draw::new(seed, "file callers", number))?;
        let idle = caller.lasts.is_zero().then(|| match caller.from < lasts {
            true => reader.fault("lasts", "a duration of more than zero"),
            false => reader.fault("from", format!("a time before the end of the run ({lasts:?})")),
        });
        parts.record(format!("callers {number}"), idle);
        callers.push(caller);
        let requests: f64 = callers.iter().map(|c| c.per_s * c.lasts.as_secs_f64()).sum();
        if requests > REQUESTS_MAX {
            return Err(reader.fault("rate", format!("at most {REQUESTS_MAX} requests in the whole run")));
        }
        let mut hosts: Vec<HostId> = callers.iter().flat_map(|caller| &caller.hosts).copied().collect();
        hosts.sort_unstable();
        hosts.dedup();
        if hosts.len().saturating_mul(nodes.specs.len()) > VIEWS_MAX {
            let want = format!("fewer: nodes with callers, times all nodes, at most {VIEWS_MAX}");
            return Err(reader.fault("nodes", want));
        }
        reader.finish()?;
    }
    Ok(callers)
}

fn caller(
    reader: &mut TableReader<'_>,
    nodes: &Nodes,
    run_lasts: Duration,
    draw: Draw,
) -> Result<Caller, ScenarioFault> {
    let service = service(reader, nodes)?.to_owned();
    let path = reader.path_of("nodes");
    let item = reader.need("nodes", "the nodes whose programs send the requests")?;
    let hosts = nodes.directory.hosts(item, &path, draw)?;
    if hosts.is_empty() {
        return Err(reader.fault("nodes", "at least one node"));
    }
    let per_s = positive(reader, "rate")?;
    let per_s =
        per_s.ok_or_else(|| reader.fault("rate", "requests a second, from all these nodes together"))?;
    let from = reader.duration("from")?.unwrap_or_default();
    if from > run_lasts {
        return Err(reader.fault("from", format!("at most lasts ({run_lasts:?})")));
    }
    let lasts = reader.duration("lasts")?.unwrap_or(run_lasts).min(run_lasts - from);
    let timeout = reader.duration("timeout")?.unwrap_or(Duration::from_secs(1));
    if timeout.is_zero() {
        return Err(reader.fault("timeout", "more than zero"));
    }
    let retries = reader.whole("retries", 0, RETRIES_MAX)?.unwrap_or(0);
    Ok(Caller {
        service,
        hosts,
        per_s,
        from,
        lasts,
        timeout,
        retries: u32::try_from(retries).expect("it is at most RETRIES_MAX"),
        retry_after: reader.duration("retry_after")?.unwrap_or(Duration::from_millis(100)),
        remembers: reader.duration("remembers")?.unwrap_or_default(),
    })
}

fn service<'r>(reader: &mut TableReader<'r>, nodes: &Nodes) -> Result<&'r str, ScenarioFault> {
    nodes.service(reader, "service")?.ok_or_else(|| reader.fault("service", "a service of some node"))
}

/// A number from a thousandth to a million.
fn positive<'r>(reader: &mut TableReader<'r>, key: &'r str) -> Result<Option<f64>, ScenarioFault> {
    let Some(item) = reader.item(key) else { return Ok(None) };
    let number = as_number(&item.value).filter(|number| (0.001..=NUMBER_MAX).contains(number));
    number.map(Some).ok_or_else(|| reader.fault(key, "a number from 0.001 to 1000000"))
}
