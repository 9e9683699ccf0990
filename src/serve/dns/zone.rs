//! Answers queries for the zone itself, nodes and addresses.

use super::endpoints::{Name, node_name, node_texts};
use super::lookup::ReverseName;
use super::packet::{Data, DnsRecord, NameRef, ResponsePlan};
use super::query::{Rcode, rtype};
use super::responder::{DnsContext, Reply, Resolution};
use super::reverse::Reverse;
use crate::view::{Health, Node};
use std::net::IpAddr;

/// Maximum number of name servers in a response.
const SERVERS_MAX: usize = 3;

/// Owns data that the records of a response borrow.
#[derive(Debug, Default)]
pub(super) struct Workspace {
    pub(super) names: Vec<Name>,
    pub(super) texts: Vec<Box<[u8]>>,
    pub(super) records: Option<std::sync::Arc<super::endpoints::ServiceRecords>>,
    pub(super) chased: Vec<super::chase::Chased>,
}

/// A negative response. The SOA record contains its TTL (RFC 2308).
pub(super) fn negative<'a>(context: &DnsContext<'_>, rcode: Rcode) -> ResponsePlan<'a> {
    let mut plan = ResponsePlan::new(rcode);
    plan.authority.push(soa_record(context));
    plan
}

fn soa_record<'a>(context: &DnsContext<'_>) -> DnsRecord<'a> {
    let soa = context.options.soa;
    let numbers = [context.unix_seconds, soa.refresh, soa.retry, soa.expire, soa.minimum];
    DnsRecord::new(NameRef::Zone, soa.minimum, Data::Soa(numbers))
}

/// Returns the zone's SOA record for any name in the zone.
pub(super) fn soa<'a>(context: &DnsContext<'_>, work: &'a mut Workspace) -> ResponsePlan<'a> {
    let mut plan = servers(context, work);
    plan.authority = std::mem::replace(&mut plan.answers, vec![soa_record(context)]);
    plan
}

/// The name servers of the zone: this agent and other healthy ones.
pub(super) fn servers<'a>(context: &DnsContext<'_>, work: &'a mut Workspace) -> ResponsePlan<'a> {
    let view = context.view;
    let own = view.own_member().map(|member| member.record.name.as_str());
    let own = own.and_then(|name| view.node(name));
    let is_own = |node: &Node| own.is_some_and(|own| own.key == node.key);
    let others = view.nodes().filter(|node| !is_own(node) && node.serf.health() == Health::Passing);
    let nodes = own.into_iter().chain(others).take(SERVERS_MAX);
    let mut ips = Vec::new();
    for node in nodes {
        work.names.push(node_name(node));
        ips.push(node.record.addr.ip());
    }
    let mut plan = ResponsePlan::new(Rcode::NoError);
    plan.slots = work.names.len();
    plan.answers = work
        .names
        .iter()
        .zip(ips)
        .enumerate()
        .map(|(slot, (name, ip))| {
            let server = DnsRecord::new(NameRef::Zone, context.options.node_ttl, Data::Ns(name.at(slot)));
            DnsRecord { glue: Some(ip), ..server }
        })
        .collect();
    if plan.answers.is_empty() {
        return negative(context, Rcode::NoError);
    }
    plan
}

fn accepts(rtype: u16, ip: IpAddr) -> bool {
    match rtype {
        rtype::A => ip.is_ipv4(),
        rtype::AAAA => ip.is_ipv6(),
        rtype::ANY => true,
        _ => false,
    }
}

/// Answers queries for `ns`, the name server in the SOA record.
pub(super) fn name_server<'a>(context: &DnsContext<'_>) -> ResponsePlan<'a> {
    match context.view.own_member() {
        Some(own) => one_address(context, own.record.addr.ip(), false),
        None => negative(context, Rcode::NxDomain),
    }
}

/// Answers a query for a name that contains an address. If another type is requested, the address is in the
/// additional section.
pub(super) fn address<'a>(context: &DnsContext<'_>, ip: IpAddr) -> ResponsePlan<'a> {
    one_address(context, ip, true)
}

fn one_address<'a>(context: &DnsContext<'_>, ip: IpAddr, in_additional: bool) -> ResponsePlan<'a> {
    let record = DnsRecord::new(NameRef::Asked, context.options.node_ttl, Data::Ip(ip));
    if accepts(context.query.rtype, ip) {
        return ResponsePlan { answers: vec![record], ..ResponsePlan::new(Rcode::NoError) };
    }
    let mut plan = negative(context, Rcode::NoError);
    if in_additional {
        plan.additional.push(record);
    }
    plan
}

/// Answers a query for a node, whether it is alive or not.
pub(super) fn node<'a>(context: &DnsContext<'_>, name: &str, work: &'a mut Workspace) -> ResponsePlan<'a> {
    let Some(node) = context.view.node(name) else { return negative(context, Rcode::NxDomain) };
    let asked = context.query.rtype;
    let (ip, ttl) = (node.record.addr.ip(), context.options.node_ttl);
    let texts_wanted = matches!(asked, rtype::TXT | rtype::ANY);
    if texts_wanted || context.options.node_meta_txt {
        work.texts = node_texts(node);
    }
    let texts = work.texts.iter().map(|text| DnsRecord::new(NameRef::Asked, ttl, Data::Txt(text)));
    let mut plan = ResponsePlan::new(Rcode::NoError);
    if accepts(asked, ip) {
        plan.answers.push(DnsRecord::new(NameRef::Asked, ttl, Data::Ip(ip)));
    }
    match asked {
        rtype::TXT | rtype::ANY => plan.answers.extend(texts),
        rtype::A | rtype::AAAA => plan.extra.extend(texts),
        _ => {}
    }
    if plan.answers.is_empty() {
        plan.authority.push(soa_record(context));
    }
    plan
}

/// Answers a reverse lookup.
pub(super) fn reverse_lookup<'a>(
    context: &DnsContext<'_>,
    name: ReverseName,
    reverse: Option<&Reverse>,
    work: &'a mut Workspace,
) -> Resolution<'a> {
    let forward = || Resolution::Reply(Reply::Forward { rtype: context.query.rtype });
    let recursors = !context.options.recursors.is_empty();
    let ip = match name {
        _ if recursors && !matches!(context.query.rtype, rtype::PTR | rtype::ANY) => return forward(),
        ReverseName::EmptyNonTerminal | ReverseName::Invalid if recursors => return forward(),
        ReverseName::EmptyNonTerminal => return Resolution::Plan(negative(context, Rcode::NoError)),
        ReverseName::Invalid => return Resolution::Plan(negative(context, Rcode::NxDomain)),
        ReverseName::Whole(ip) => ip,
    };
    let Some(reverse) = reverse else { return Resolution::Reply(Reply::Reverse) };
    let Some(name) = reverse.name_of(context.view, ip) else {
        return if recursors { forward() } else { Resolution::Plan(negative(context, Rcode::NxDomain)) };
    };
    if !matches!(context.query.rtype, rtype::PTR | rtype::ANY) {
        return Resolution::Plan(negative(context, Rcode::NoError));
    }
    work.names.push(name);
    let mut plan = ResponsePlan::new(Rcode::NoError);
    plan.slots = 1;
    let names = work.names.iter().map(|name| name.at(0));
    plan.answers.extend(names.map(|name| DnsRecord::new(NameRef::Asked, 0, Data::Ptr(name))));
    Resolution::Plan(plan)
}
