//! Parses queries.
//!
//! This module also decides which messages are dropped or rejected without looking at the name (RFC 1035, RFC
//! 6891). It never panics, whatever the input.

use super::metrics::Dropped;
use super::name::QueryName;
use domain::base::Message;
use domain::base::iana::Opcode;
use domain::base::opt::ClientSubnet;
use std::net::IpAddr;

/// The numbers of record types.
pub(super) mod rtype {
    pub(in crate::serve::dns) const A: u16 = 1;
    pub(in crate::serve::dns) const NS: u16 = 2;
    pub(in crate::serve::dns) const CNAME: u16 = 5;
    pub(in crate::serve::dns) const SOA: u16 = 6;
    pub(in crate::serve::dns) const PTR: u16 = 12;
    pub(in crate::serve::dns) const TXT: u16 = 16;
    pub(in crate::serve::dns) const AAAA: u16 = 28;
    pub(in crate::serve::dns) const SRV: u16 = 33;
    pub(in crate::serve::dns) const OPT: u16 = 41;
    pub(in crate::serve::dns) const IXFR: u16 = 251;
    pub(in crate::serve::dns) const AXFR: u16 = 252;
    pub(in crate::serve::dns) const ANY: u16 = 255;
}

/// Response codes, including the extended one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rcode {
    NoError = 0,
    FormErr = 1,
    ServFail = 2,
    NxDomain = 3,
    NotImp = 4,
    Refused = 5,
    BadVers = 16,
}

const CLASS_IN: u16 = 1;
const CLASS_ANY: u16 = 255;

/// The EDNS data of a client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Edns {
    /// The largest UDP response that the client accepts, in bytes.
    pub(super) size: u16,
    pub(super) dnssec_ok: bool,
    /// The client's network (RFC 7871): address and prefix length.
    pub(super) subnet: Option<(IpAddr, u8)>,
}

/// A query with the data that its response depends on.
#[derive(Clone, Copy)]
pub(super) struct DnsQuery {
    pub(super) id: u16,
    pub(super) recursion_desired: bool,
    pub(super) checking_disabled: bool,
    pub(super) name: QueryName,
    pub(super) rtype: u16,
    pub(super) class: u16,
    pub(super) edns: Option<Edns>,
}

/// A message that contains no valid query.
pub(super) enum InvalidQuery {
    /// Respond with a header and this code.
    Unreadable { id: u16, recursion_desired: bool, opcode: u8, rcode: Rcode },
    /// Do not respond.
    Dropped(Dropped),
}

/// Parses a message. Returns the query, and a response code if the query must be rejected.
pub(super) fn read(bytes: &[u8]) -> Result<(DnsQuery, Option<Rcode>), InvalidQuery> {
    let message = Message::from_slice(bytes).map_err(|_| InvalidQuery::Dropped(Dropped::Short))?;
    let header = message.header();
    if header.qr() {
        // Two servers could otherwise answer each other for ever.
        return Err(InvalidQuery::Dropped(Dropped::NotAQuery));
    }
    let unreadable = |rcode| InvalidQuery::Unreadable {
        id: header.id(),
        recursion_desired: header.rd(),
        opcode: header.opcode().to_int(),
        rcode,
    };
    if header.opcode() != Opcode::QUERY {
        return Err(unreadable(Rcode::NotImp));
    }
    // RFC 9619.
    if message.header_counts().qdcount() > 1 {
        return Err(unreadable(Rcode::FormErr));
    }
    let question = message.question().next().and_then(Result::ok);
    let question = question.ok_or_else(|| unreadable(Rcode::FormErr))?;
    let name = QueryName::new(question.qname()).ok_or_else(|| unreadable(Rcode::FormErr))?;
    let mut query = DnsQuery {
        id: header.id(),
        recursion_desired: header.rd(),
        checking_disabled: header.cd(),
        name,
        rtype: question.qtype().to_int(),
        class: question.qclass().to_int(),
        edns: None,
    };
    let record = (message.header_counts().arcount() > 0).then(|| message.opt()).flatten();
    if let Some(record) = record {
        let subnet = record.opt().first::<ClientSubnet>();
        query.edns = Some(Edns {
            size: record.udp_payload_size(),
            dnssec_ok: record.dnssec_ok(),
            subnet: subnet.map(|s| (s.addr(), s.source_prefix_len())),
        });
        if record.version() != 0 {
            return Ok((query, Some(Rcode::BadVers)));
        }
    }
    let refused = if matches!(query.rtype, rtype::AXFR | rtype::IXFR) {
        Some(Rcode::NotImp)
    } else if !matches!(query.class, CLASS_IN | CLASS_ANY) {
        Some(Rcode::Refused)
    } else {
        None
    };
    Ok((query, refused))
}
