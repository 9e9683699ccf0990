//! Answers queries for services.

use super::chase::{self, Chased};
use super::endpoints::{Name, ServiceRecords, WantedRecords};
use super::lookup::parse_host;
use super::packet::{Data, DnsRecord, NameRef, NodeTexts, ResponsePlan};
use super::query::{Rcode, rtype};
use super::responder::{DnsContext, Reply, Resolution};
use super::slots::SlotTable;
use super::zone::{self, Workspace};
use crate::view::ReadKind;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use std::sync::Arc;

/// The minimum size of a record in bytes.
pub(super) const RECORD_BYTES_MIN: usize = 16;
/// The size of an SRV record without its target.
const SRV_BYTES: usize = 18;

/// Whether the name of these records exists. Without its cluster's catalog, the agent turns a denial into a failure.
fn has_answer(context: &DnsContext<'_>, found: &ServiceRecords) -> bool {
    found.has_healthy && context.view.can_answer(|| ReadKind::Lookup { has_primary: found.has_primary })
}

/// Whether a service has healthy instances.
pub(super) fn exists(context: &DnsContext<'_>, service: &str, tag: &str) -> bool {
    context.records_of(service, tag, WantedRecords::Srv).is_some_and(|found| has_answer(context, &found))
}

/// Answers a query for the instances of a service.
pub(super) fn answer<'a>(
    context: &'a DnsContext<'a>,
    service: &str,
    tag: &str,
    work: &'a mut Workspace,
    rng: &mut SmallRng,
) -> Resolution<'a> {
    let wanted = WantedRecords::of(context.query.rtype);
    let found = context.records_of(service, tag, wanted);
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
    work: &'a mut Workspace,
    rng: &mut SmallRng,
) -> Resolution<'a> {
    let found = context.prepared_records(WantedRecords::of(context.query.rtype));
    match found.filter(|found| has_answer(context, found)) {
        Some(found) => with_records(context, found, work, rng),
        None => Resolution::Plan(zone::negative(context, Rcode::NxDomain)),
    }
}

fn with_records<'a>(
    context: &'a DnsContext<'a>,
    found: Arc<ServiceRecords>,
    work: &'a mut Workspace,
    rng: &mut SmallRng,
) -> Resolution<'a> {
    let wanted = WantedRecords::of(context.query.rtype);
    let found = &**work.records.insert(found);
    let plan = match context.query.rtype {
        rtype::SRV => srv(context, found, rng),
        rtype::A | rtype::AAAA | rtype::ANY => {
            let mut plan = addresses(context, found, rng);
            if plan.answers.is_empty()
                && let Some(host) = found.hosts.choose(rng)
            {
                let is_unknown = context.resolved.is_some_and(|message| !chase::knows_name(message));
                let Some(ip) = host.fallback.filter(|_| is_unknown) else {
                    return alias(context, &host.name, found.ttl, wanted, &mut work.chased, rng);
                };
                if wanted.accepts(ip) {
                    plan.answers.push(DnsRecord::new(NameRef::Asked, found.ttl, Data::Ip(ip)));
                }
            }
            plan
        }
        _ => ResponsePlan::new(Rcode::NoError),
    };
    Resolution::Plan(if plan.answers.is_empty() { zone::negative(context, Rcode::NoError) } else { plan })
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
pub(super) fn records_to_choose(context: &DnsContext<'_>, record_bytes: usize) -> usize {
    context.limits.answers.min(context.limits.bytes / record_bytes) + 2
}

fn addresses<'a>(context: &DnsContext<'_>, found: &ServiceRecords, rng: &mut SmallRng) -> ResponsePlan<'a> {
    let most = if context.options.a_record_limit == 0 { usize::MAX } else { context.options.a_record_limit };
    let count = most.min(records_to_choose(context, RECORD_BYTES_MIN));
    let answers = found.choose_ips(count, rng, |ip| DnsRecord::new(NameRef::Asked, found.ttl, Data::Ip(ip)));
    ResponsePlan { answers, ..ResponsePlan::new(Rcode::NoError) }
}

fn srv<'a>(context: &DnsContext<'_>, found: &'a ServiceRecords, rng: &mut SmallRng) -> ResponsePlan<'a> {
    let chosen = found.choose_targets(records_to_choose(context, SRV_BYTES), rng);
    let mut plan = ResponsePlan::new(Rcode::NoError);
    // Each record has two names at most.
    let mut slots = SlotTable::new(2 * chosen.len());
    plan.slots = slots.slots();
    plan.answers.reserve(chosen.len());
    let mut place = |name: &'a Name| name.at(slots.insert(name, name.digest()).0);
    for endpoint in chosen {
        let target = place(&endpoint.name);
        let data = Data::Srv { weight: endpoint.weight, port: endpoint.port, target };
        // Not cached, because the address of a named node changes independently of the service.
        let glue = endpoint.ip.or_else(|| {
            let NameRef::Whole { wire, .. } = target else { return None };
            chase::address_of(context, &parse_host(wire, context.options, context.datacenter)?)
        });
        let node = endpoint.texts.as_ref().map(|node| {
            plan.nodes.push(NodeTexts { owner: place(&node.name), ttl: found.ttl, texts: &node.texts });
            plan.nodes.len() - 1
        });
        plan.answers.push(DnsRecord { glue, node, ..DnsRecord::new(NameRef::Asked, found.ttl, data) });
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
    chased: &'a mut Vec<Chased>,
    rng: &mut SmallRng,
) -> Resolution<'a> {
    match chase::chase(context, host, wanted, rng) {
        chase::HostDefinition::InZone(records) => *chased = records,
        chase::HostDefinition::OutsideZone => match context.resolved {
            Some(message) => *chased = chase::records_about(host, message, wanted),
            None => return Resolution::Reply(Reply::Resolve(chase::question(host, wanted))),
        },
    }
    let mut names: Vec<&'a [u8]> = vec![host];
    for record in &*chased {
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
    for record in &*chased {
        let data = match &record.target {
            chase::ChaseTarget::Ip(ip) => Data::Ip(*ip),
            chase::ChaseTarget::Cname(target) => Data::Cname(named(target)),
        };
        let Chased { owner, ttl, .. } = record;
        plan.answers.push(DnsRecord::new(named(owner), *ttl, data));
    }
    Resolution::Plan(plan)
}
