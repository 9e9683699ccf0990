//! Answers queries for services.

use super::chase::{self, Chased};
use super::endpoints::{DnsCache, ServiceRecords, WantedRecords};
use super::lookup::parse_host;
use super::packet::{Data, DnsRecord, NameRef, NodeTexts, ResponsePlan};
use super::query::{Rcode, rtype};
use super::responder::{DnsContext, Reply, Resolution};
use super::zone::{self, Workspace};
use crate::view::{LookupRequest, ReadKind};
use rand::RngExt;
use rand::rngs::SmallRng;

/// The minimum size of a record in bytes.
const RECORD_BYTES_MIN: usize = 16;

/// Whether the name of these records exists. Without its cluster's catalog, the agent turns a denial into a failure.
fn has_answer(context: &DnsContext<'_>, found: &ServiceRecords) -> bool {
    found.has_healthy && context.view.can_answer(|| ReadKind::Lookup { has_primary: found.has_primary })
}

/// Whether a service has healthy instances.
pub(super) fn exists(context: &DnsContext<'_>, service: &str, tag: &str, cache: &mut DnsCache) -> bool {
    let prepared =
        cache.get(context.view, service, tag, (WantedRecords::Srv, context.scope), context.options);
    prepared.is_some_and(|prepared| has_answer(context, prepared))
}

/// Answers a query for the instances of a service.
pub(super) fn answer<'a>(
    context: &'a DnsContext<'a>,
    service: &str,
    tag: &str,
    cache: &'a mut DnsCache,
    work: &'a mut Workspace,
    rng: &mut SmallRng,
) -> Resolution<'a> {
    let wanted = WantedRecords::of(context.query.rtype);
    let found = cache.get(context.view, service, tag, (wanted, context.scope), context.options);
    match found.filter(|found| has_answer(context, found)) {
        Some(found) => with_records(context, found, work, rng),
        None if is_empty_non_terminal(context, service, tag) => {
            Resolution::Plan(zone::negative(context, Rcode::NoError))
        }
        None => Resolution::Plan(zone::negative(context, Rcode::NxDomain)),
    }
}

/// Answers the name of a prepared query.
pub(super) fn answer_prepared<'a>(
    context: &'a DnsContext<'a>,
    request: &LookupRequest,
    cache: &'a mut DnsCache,
    work: &'a mut Workspace,
    rng: &mut SmallRng,
) -> Resolution<'a> {
    let mut request = request.clone();
    request.scope = Some(context.scope);
    let found =
        ServiceRecords::new(context.view, request, WantedRecords::of(context.query.rtype), context.options);
    match found.filter(|found| has_answer(context, found)) {
        Some(found) => with_records(context, cache.uncached.insert(found), work, rng),
        None => Resolution::Plan(zone::negative(context, Rcode::NxDomain)),
    }
}

fn with_records<'a>(
    context: &'a DnsContext<'a>,
    found: &'a mut ServiceRecords,
    work: &'a mut Workspace,
    rng: &mut SmallRng,
) -> Resolution<'a> {
    let wanted = WantedRecords::of(context.query.rtype);
    match context.query.rtype {
        rtype::SRV => Resolution::Plan(srv(context, found, rng)),
        rtype::A | rtype::AAAA | rtype::ANY if !found.ips.is_empty() => {
            Resolution::Plan(addresses(context, found, rng))
        }
        rtype::A | rtype::AAAA | rtype::ANY if !found.hosts.is_empty() => {
            let host = &found.hosts[rng.random_range(0..found.hosts.len())];
            alias(context, host, found.ttl, wanted, work, rng)
        }
        _ => Resolution::Plan(zone::negative(context, Rcode::NoError)),
    }
}

/// Whether the name exists only because there are names below it: `_tcp` because of `_web._tcp`, or `b`
/// because of the tag `a.b`.
fn is_empty_non_terminal(context: &DnsContext<'_>, service: &str, tag: &str) -> bool {
    if tag.is_empty() {
        return service.starts_with('_');
    }
    let Some(known) = context.view.service(service) else { return false };
    known.tags.keys().any(|known| {
        known.len().checked_sub(tag.len() + 1).is_some_and(|at| {
            known.is_char_boundary(at)
                && known[at..].strip_prefix('.').is_some_and(|end| end.eq_ignore_ascii_case(tag))
        })
    })
}

/// The number of records to choose. It is slightly more than can fit, so that a truncated response is
/// recognised as such.
fn records_to_choose(context: &DnsContext<'_>) -> usize {
    context.limits.answers.min(context.limits.bytes / RECORD_BYTES_MIN) + 2
}

fn addresses<'a>(
    context: &DnsContext<'_>,
    found: &'a mut ServiceRecords,
    rng: &mut SmallRng,
) -> ResponsePlan<'a> {
    let most = if context.options.a_record_limit == 0 { usize::MAX } else { context.options.a_record_limit };
    found.shuffle(most.min(records_to_choose(context)), rng);
    let found = &*found;
    let mut plan = ResponsePlan::new(Rcode::NoError);
    let places = found.chosen(most.min(records_to_choose(context)));
    plan.answers =
        places.map(|place| DnsRecord::new(NameRef::Asked, found.ttl, Data::Ip(found.ips[place]))).collect();
    plan
}

fn srv<'a>(context: &DnsContext<'_>, found: &'a mut ServiceRecords, rng: &mut SmallRng) -> ResponsePlan<'a> {
    found.shuffle(records_to_choose(context), rng);
    let found = &*found;
    let mut plan = ResponsePlan::new(Rcode::NoError);
    plan.slots = found.names.len();
    plan.nodes = found
        .nodes
        .iter()
        .map(|node| NodeTexts {
            owner: found.names[node.name].at(node.name),
            ttl: found.ttl,
            texts: &node.texts,
        })
        .collect();
    plan.answers = found
        .chosen(records_to_choose(context))
        .map(|place| {
            let endpoint = &found.endpoints[place];
            let target = found.names[endpoint.name].at(endpoint.name);
            let data = Data::Srv { weight: endpoint.weight, port: endpoint.port, target };
            // Not cached, because the address of a named node changes independently of the service.
            let glue = endpoint.ip.or_else(|| {
                let NameRef::Whole { wire, .. } = target else { return None };
                chase::address_of(context, &parse_host(wire, context.options, context.datacenter)?)
            });
            DnsRecord { glue, node: endpoint.node, ..DnsRecord::new(NameRef::Asked, found.ttl, data) }
        })
        .collect();
    if plan.answers.is_empty() {
        return zone::negative(context, Rcode::NoError);
    }
    plan
}

/// Answers with an alias (CNAME) for an instance that has a host name as its address. Adds the records of
/// that host name if they are known.
fn alias<'a>(
    context: &'a DnsContext<'a>,
    host: &'a [u8],
    ttl: u32,
    wanted: WantedRecords,
    work: &'a mut Workspace,
    rng: &mut SmallRng,
) -> Resolution<'a> {
    match chase::chase(context, host, wanted, rng) {
        chase::HostDefinition::InZone(records) => work.chased = records,
        chase::HostDefinition::OutsideZone => match context.resolved {
            Some(message) => work.chased = chase::records_about(host, message, wanted),
            None => return Resolution::Reply(Reply::Resolve(chase::question(host, wanted))),
        },
    }
    let mut names: Vec<&'a [u8]> = vec![host];
    for record in &work.chased {
        let target = if let chase::ChaseTarget::Cname(target) = &record.target { Some(target) } else { None };
        for name in std::iter::once(&record.owner).chain(target) {
            if !names.iter().any(|known| known.eq_ignore_ascii_case(name)) {
                names.push(name);
            }
        }
    }
    let named = |wire: &'a [u8]| {
        let slot = names.iter().position(|name| name.eq_ignore_ascii_case(wire));
        NameRef::Whole { wire, slot: slot.unwrap_or(0) }
    };
    let mut plan = ResponsePlan::new(Rcode::NoError);
    plan.slots = names.len();
    plan.answers.push(DnsRecord::new(NameRef::Asked, ttl, Data::Cname(named(host))));
    for record in &work.chased {
        let data = match &record.target {
            chase::ChaseTarget::Ip(ip) => Data::Ip(*ip),
            chase::ChaseTarget::Cname(target) => Data::Cname(named(target)),
        };
        let Chased { owner, ttl, .. } = record;
        plan.answers.push(DnsRecord::new(named(owner), *ttl, data));
    }
    Resolution::Plan(plan)
}
