//! Resolves the host names that some instances have as their address.

use super::endpoints::WantedRecords;
use super::lookup::{self, Lookup};
use super::name::QueryName;
use super::query::rtype;
use super::responder::DnsContext;
use super::service::{RECORD_BYTES_MIN, records_to_choose};
use domain::base::Message;
use domain::base::iana::{Rcode, Rtype};
use domain::rdata::{A, Aaaa, Cname};
use rand::rngs::SmallRng;
use std::net::IpAddr;

/// Maximum number of aliases that are followed in the agent's own zone.
const LEVELS_MAX: usize = 3;
/// Maximum number of records that are used from a recursor's response.
const RECORDS_MAX: usize = 256;

/// A record of a resolved alias chain.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Chased {
    /// The owner name in wire format.
    pub(super) owner: Box<[u8]>,
    pub(super) ttl: u32,
    pub(super) target: ChaseTarget,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ChaseTarget {
    Ip(IpAddr),
    Cname(Box<[u8]>),
}

/// Where a host name is defined.
pub(super) enum HostDefinition {
    /// In the agent's own zone, with its records.
    InZone(Vec<Chased>),
    OutsideZone,
}

/// Resolves `host` while the names are in the agent's own zone.
pub(super) fn chase(
    context: &DnsContext<'_>,
    host: &[u8],
    wanted: WantedRecords,
    rng: &mut SmallRng,
) -> HostDefinition {
    let mut records = Vec::new();
    let mut host: Box<[u8]> = Box::from(host);
    for level in 0..LEVELS_MAX {
        let Some(name) = lookup::parse_host(&host, context.options, context.datacenter) else {
            return if level == 0 { HostDefinition::OutsideZone } else { HostDefinition::InZone(records) };
        };
        let address = |ip, ttl| Chased { owner: host.clone(), ttl, target: ChaseTarget::Ip(ip) };
        let Lookup::Service { service, tag } = &name else {
            let ip = address_of(context, &name).filter(|ip| wanted.accepts(*ip));
            records.extend(ip.map(|ip| address(ip, context.options.node_ttl)));
            break;
        };
        context.note_service(service.clone(), tag, "");
        let Some(found) = context.records_of(service, tag, wanted) else { break };
        let addresses =
            found.choose_ips(records_to_choose(context, RECORD_BYTES_MIN), rng, |ip| address(ip, found.ttl));
        let (true, Some(next)) = (addresses.is_empty(), found.hosts.first().map(|host| &host.name)) else {
            records.extend(addresses);
            break;
        };
        records.push(Chased { owner: host, ttl: found.ttl, target: ChaseTarget::Cname(Box::from(&**next)) });
        host = Box::from(&**next);
    }
    HostDefinition::InZone(records)
}

/// The address of a name in the agent's own zone that stands for one host.
pub(super) fn address_of(context: &DnsContext<'_>, name: &Lookup) -> Option<IpAddr> {
    match name {
        Lookup::Addr(ip) => Some(*ip),
        Lookup::Node(name) => context.view.node(name).map(|node| node.record.addr.ip()),
        Lookup::NameServer => context.view.own_member().map(|own| own.record.addr.ip()),
        Lookup::Invalid
        | Lookup::EmptyNonTerminal
        | Lookup::Service { .. }
        | Lookup::ServiceBySrv { .. }
        | Lookup::Query(_) => None,
    }
}

/// Builds the query for the addresses of `host`, with the id 0, to be sent to a recursor.
pub(super) fn question(host: &[u8], wanted: WantedRecords) -> Vec<u8> {
    let rtype = if wanted == WantedRecords::Ipv6 { rtype::AAAA } else { rtype::A };
    // The flag "recursion desired" and one question.
    let mut out = vec![0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    out.extend_from_slice(host);
    out.extend_from_slice(&rtype.to_be_bytes());
    out.extend_from_slice(&[0, 1]);
    out
}

/// Whether a recursor's response says that the name exists, even if it has no address of the requested type.
pub(super) fn knows_name(message: &[u8]) -> bool {
    Message::from_slice(message).is_ok_and(|message| message.header().rcode() == Rcode::NOERROR)
}

/// Returns the addresses and aliases in a recursor's response about `host`.
pub(super) fn records_about(host: &[u8], message: &[u8], wanted: WantedRecords) -> Vec<Chased> {
    let mut records = Vec::new();
    let about = Message::from_slice(message).ok().and_then(|m| m.question().next()?.ok());
    let about = about.and_then(|question| QueryName::new(question.qname()));
    if !about.is_some_and(|name| name.wire().eq_ignore_ascii_case(host)) {
        return records;
    }
    let Some(answer) = Message::from_slice(message).ok().and_then(|m| m.answer().ok()) else {
        return records;
    };
    for record in answer.take(RECORDS_MAX).flatten() {
        let Some(owner) = QueryName::new(&record.owner()) else { continue };
        let target = match record.rtype() {
            Rtype::A => {
                record.to_record::<A>().ok().flatten().map(|r| ChaseTarget::Ip(r.data().addr().into()))
            }
            Rtype::AAAA => {
                record.to_record::<Aaaa>().ok().flatten().map(|r| ChaseTarget::Ip(r.data().addr().into()))
            }
            Rtype::CNAME => record.to_record::<Cname<_>>().ok().flatten().and_then(|r| {
                QueryName::new(r.data().cname()).map(|name| ChaseTarget::Cname(Box::from(name.wire())))
            }),
            _ => None,
        };
        let Some(target) = target else { continue };
        if matches!(target, ChaseTarget::Ip(ip) if !wanted.accepts(ip)) {
            continue;
        }
        records.push(Chased { owner: Box::from(owner.wire()), ttl: record.ttl().as_secs(), target });
    }
    records
}
