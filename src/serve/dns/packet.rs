//! Writes responses in wire format and truncates them to the size that the client accepts.
//!
//! This includes the message layout (RFC 1035, section 4), name compression, and the choice of records to
//! omit. The library's message builder compresses too little. The most frequent names are the targets of SRV
//! records. They must not be compressed themselves (RFC 2782), but the owner names of their address records
//! may point to them. The library does not use this.
//!
//! With the library's builder, a datagram would hold 10 % fewer instances.

use super::query::{DnsQuery, Rcode, rtype};
use std::net::IpAddr;

/// The size of UDP messages that this server accepts, sent to clients with EDNS.
const OWN_UDP_BYTES: u16 = 1_232;
const CLASS_IN: u16 = 1;
const HEADER_BYTES: usize = 12;
/// The last offset to which a compression pointer can refer.
const POINTER_MAX: usize = 0x3fff;
/// In the third byte of the header.
const TC_BIT: u8 = 0x02;
const OPTION_SUBNET: u16 = 8;
const OPTION_EXTENDED_ERROR: u16 = 15;

/// Why a response fails, or may be outdated (RFC 8914).
#[derive(Debug, Clone, Copy)]
pub(super) enum ExtendedError {
    StaleAnswer = 3,
    NotReady = 14,
}

/// A name in a response.
#[derive(Debug, Clone, Copy)]
pub(super) enum NameRef<'a> {
    /// The name in the query.
    Asked,
    /// The zone.
    Zone,
    /// A single label in the zone.
    InZone(&'static str),
    /// Labels below the datacenter's part of the zone.
    InDatacenter { labels: &'a [u8], slot: usize },
    /// A complete name with its root label.
    Whole { wire: &'a [u8], slot: usize },
}

/// The data of a record.
#[derive(Debug, Clone, Copy)]
pub(super) enum Data<'a> {
    Ip(IpAddr),
    Srv {
        weight: u16,
        port: u16,
        target: NameRef<'a>,
    },
    /// Character strings, each preceded by its length.
    Txt(&'a [u8]),
    Ptr(NameRef<'a>),
    Ns(NameRef<'a>),
    Cname(NameRef<'a>),
    /// Serial, refresh, retry, expire and minimum.
    Soa([u32; 5]),
}

/// A resource record.
#[derive(Debug, Clone, Copy)]
pub(super) struct DnsRecord<'a> {
    pub(super) owner: NameRef<'a>,
    pub(super) ttl: u32,
    pub(super) data: Data<'a>,
    /// The address of the host that `data` names, for the additional section.
    pub(super) glue: Option<IpAddr>,
    /// The node of the record, as an index into [`ResponsePlan::nodes`].
    pub(super) node: Option<usize>,
}

impl<'a> DnsRecord<'a> {
    pub(super) const fn new(owner: NameRef<'a>, ttl: u32, data: Data<'a>) -> Self {
        Self { owner, ttl, data, glue: None, node: None }
    }
}

/// The TXT records of a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeTexts<'a> {
    pub(super) owner: NameRef<'a>,
    pub(super) ttl: u32,
    pub(super) texts: &'a [Box<[u8]>],
}

/// The complete response, before truncation.
#[derive(Debug)]
pub(super) struct ResponsePlan<'a> {
    pub(super) rcode: Rcode,
    pub(super) authoritative: bool,
    pub(super) answers: Vec<DnsRecord<'a>>,
    pub(super) authority: Vec<DnsRecord<'a>>,
    pub(super) additional: Vec<DnsRecord<'a>>,
    /// Added once for each node in the answers, if there is space.
    pub(super) nodes: Vec<NodeTexts<'a>>,
    /// Added if there is space.
    pub(super) extra: Vec<DnsRecord<'a>>,
    /// The number of slots that names use.
    pub(super) slots: usize,
}

impl ResponsePlan<'_> {
    pub(super) const fn new(rcode: Rcode) -> Self {
        Self {
            rcode,
            authoritative: true,
            answers: Vec::new(),
            authority: Vec::new(),
            additional: Vec::new(),
            nodes: Vec::new(),
            extra: Vec::new(),
            slots: 0,
        }
    }
}

/// The data that all responses share: base names and header flags.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseBase<'a> {
    /// The zone in wire format with the root label.
    pub(super) zone: &'a [u8],
    /// The offset of the zone in the name of the query, if it is in the zone.
    pub(super) zone_in_name: Option<usize>,
    /// The labels of the datacenter. Empty if names are written without it.
    pub(super) datacenter: &'a [u8],
    pub(super) recursion_available: bool,
    pub(super) extended_error: Option<ExtendedError>,
}

/// The limits of a response.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseLimits {
    pub(super) bytes: usize,
    pub(super) answers: usize,
    /// Whether to set the TC bit if answers are omitted.
    pub(super) set_tc: bool,
}

/// The offset at which a name was written, and whether its address and texts were added.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NameSlot {
    at: u16,
    address_written: bool,
    texts_written: bool,
}

/// Writes as much of `plan` as the limits permit. Returns whether answers were omitted. `slots` is reusable
/// working memory.
pub(super) fn write(
    out: &mut Vec<u8>,
    slots: &mut Vec<NameSlot>,
    query: &DnsQuery,
    frame: &ResponseBase<'_>,
    plan: &ResponsePlan<'_>,
    limits: ResponseLimits,
) -> bool {
    out.clear();
    slots.clear();
    slots.resize(plan.slots, NameSlot::default());
    let zone_at = frame.zone_in_name.map_or(0, |at| HEADER_BYTES + at);
    PacketWriter { out, slots, query, frame, plan, zone_at, datacenter_at: 0 }.write_message(limits)
}

struct PacketWriter<'w, 'a> {
    out: &'w mut Vec<u8>,
    slots: &'w mut Vec<NameSlot>,
    query: &'w DnsQuery,
    frame: &'w ResponseBase<'a>,
    plan: &'w ResponsePlan<'a>,
    zone_at: usize,
    datacenter_at: usize,
}

impl<'a> PacketWriter<'_, 'a> {
    /// Writes each record once, and takes back what does not fit: first data that was not requested, then the last answers.
    fn write_message(&mut self, limits: ResponseLimits) -> bool {
        let (query, plan) = (self.query, self.plan);
        self.opt();
        let room = limits.bytes - self.out.len();
        self.out.clear();
        self.header();
        self.out.extend_from_slice(query.name.wire());
        self.put_u16(query.rtype);
        self.put_u16(query.class);

        let (total, mut glue) = (plan.answers.len(), Vec::new());
        let (answers, glued) = self.answers(&plan.answers[..total.min(limits.answers)], room, &mut glue);
        let (answers_end, mut counts) = (self.out.len(), [1, answers, 0, glued]);
        let further = if answers == total { self.further_sections(&glue, room) } else { None };
        if let Some(additional) = further {
            counts[2] = plan.authority.len();
            counts[3] += additional;
        } else {
            self.out.truncate(answers_end);
            self.out.extend_from_slice(&glue);
        }
        counts[3] += self.opt();
        for (i, count) in counts.into_iter().enumerate() {
            // The message size limits the number of records far below 65,536.
            let count = u16::try_from(count).unwrap_or(u16::MAX);
            self.out[4 + 2 * i..6 + 2 * i].copy_from_slice(&count.to_be_bytes());
        }
        // An empty response would mean that there are no records, so it must have the TC bit.
        let lacks_glue = glued == 0 && plan.answers.first().is_some_and(|first| first.glue.is_some());
        if (answers < total || lacks_glue) && (limits.set_tc || answers == 0) {
            self.out[2] |= TC_BIT;
        }
        answers < total
    }

    /// Writes the answers that fit into `room` with their addresses, which go to `glue`. The first may lack its address. Returns the
    /// numbers of both.
    fn answers(&mut self, answers: &[DnsRecord<'a>], room: usize, glue: &mut Vec<u8>) -> (usize, usize) {
        let mut glued = 0;
        for (written, record) in answers.iter().enumerate() {
            let start = self.out.len();
            self.record(record);
            let end = self.out.len();
            // An address record can be moved: it only repeats a name, so no pointer leads into it.
            let added = self.glue(record);
            if self.out.len() + glue.len() > room {
                let stays = written == 0 && end <= room;
                self.out.truncate(if stays { end } else { start });
                return (written + usize::from(stays), glued);
            }
            if added > 0 {
                glue.reserve((answers.len() - written) * (self.out.len() - end));
                glue.extend_from_slice(&self.out[end..]);
                self.out.truncate(end);
                glued += added;
            }
        }
        (answers.len(), glued)
    }

    /// Writes all that follows the answers. Returns the number of additional records besides `glue`, or `None` if they do not fit. A
    /// negative response always keeps its authority section.
    fn further_sections(&mut self, glue: &[u8], room: usize) -> Option<usize> {
        let plan = self.plan;
        plan.authority.iter().for_each(|record| self.record(record));
        self.out.extend_from_slice(glue);
        let glued: usize = plan.authority.iter().map(|record| self.glue(record)).sum();
        plan.additional.iter().for_each(|record| self.record(record));
        let (needed, needed_end) = (glued + plan.additional.len(), self.out.len());
        let texts: usize = plan.answers.iter().map(|record| self.texts(record)).sum();
        plan.extra.iter().for_each(|record| self.record(record));
        if self.out.len() <= room {
            return Some(needed + texts + plan.extra.len());
        }
        self.out.truncate(needed_end);
        plan.answers.is_empty().then_some(needed)
    }

    fn header(&mut self) {
        let (query, plan) = (self.query, self.plan);
        let bit = |on: bool, n: u16| u16::from(on) << n;
        let flags = 1 << 15
            | bit(plan.authoritative, 10)
            | bit(query.recursion_desired, 8)
            | bit(self.frame.recursion_available, 7)
            | bit(query.checking_disabled, 4)
            | (plan.rcode as u16 & 0xf);
        self.put_u16(query.id);
        self.put_u16(flags);
        self.out.extend_from_slice(&[0; 8]);
    }

    fn put_u16(&mut self, n: u16) {
        self.out.extend_from_slice(&n.to_be_bytes());
    }

    fn put_u32(&mut self, n: u32) {
        self.out.extend_from_slice(&n.to_be_bytes());
    }

    fn put_pointer(&mut self, at: usize) {
        self.put_u16(0xc000 | u16::try_from(at).unwrap_or(0) & 0x3fff);
    }

    fn name(&mut self, name: NameRef<'a>, compress: bool) {
        match name {
            NameRef::Asked if compress => self.put_pointer(HEADER_BYTES),
            NameRef::Asked => self.out.extend_from_slice(self.query.name.wire()),
            NameRef::Zone => self.zone(compress),
            NameRef::InZone(label) => {
                self.out.push(u8::try_from(label.len()).unwrap_or(0));
                self.out.extend_from_slice(label.as_bytes());
                self.zone(compress);
            }
            NameRef::InDatacenter { labels, slot } => {
                if self.write_pointer(slot, compress) {
                    return;
                }
                self.out.extend_from_slice(labels);
                self.datacenter(compress);
            }
            NameRef::Whole { wire, slot } => {
                if !self.write_pointer(slot, compress) {
                    self.out.extend_from_slice(wire);
                }
            }
        }
    }

    /// Writes a pointer to an earlier occurrence of the name. If there is none, remembers the current offset
    /// and returns false.
    fn write_pointer(&mut self, slot: usize, compress: bool) -> bool {
        let at = usize::from(self.slots[slot].at);
        if at != 0 {
            if compress {
                self.put_pointer(at);
            }
            return compress;
        }
        if self.out.len() <= POINTER_MAX {
            self.slots[slot].at = u16::try_from(self.out.len()).unwrap_or(0);
        }
        false
    }

    fn datacenter(&mut self, compress: bool) {
        if !self.frame.datacenter.is_empty() {
            if compress && self.datacenter_at != 0 {
                self.put_pointer(self.datacenter_at);
                return;
            }
            if self.datacenter_at == 0 && self.out.len() <= POINTER_MAX {
                self.datacenter_at = self.out.len();
            }
            self.out.extend_from_slice(self.frame.datacenter);
        }
        self.zone(compress);
    }

    fn zone(&mut self, compress: bool) {
        if compress && self.zone_at != 0 {
            self.put_pointer(self.zone_at);
            return;
        }
        if self.zone_at == 0 && self.out.len() <= POINTER_MAX {
            self.zone_at = self.out.len();
        }
        self.out.extend_from_slice(self.frame.zone);
    }

    fn record(&mut self, record: &DnsRecord<'a>) {
        self.name(record.owner, true);
        let rtype = match record.data {
            Data::Ip(IpAddr::V4(_)) => rtype::A,
            Data::Ip(IpAddr::V6(_)) => rtype::AAAA,
            Data::Srv { .. } => rtype::SRV,
            Data::Txt(_) => rtype::TXT,
            Data::Ptr(_) => rtype::PTR,
            Data::Ns(_) => rtype::NS,
            Data::Cname(_) => rtype::CNAME,
            Data::Soa(_) => rtype::SOA,
        };
        // Type, class, TTL, and space for the length.
        let mut head = [0; 10];
        head[..2].copy_from_slice(&rtype.to_be_bytes());
        head[2..4].copy_from_slice(&CLASS_IN.to_be_bytes());
        head[4..8].copy_from_slice(&record.ttl.to_be_bytes());
        self.out.extend_from_slice(&head);
        let length_at = self.out.len() - 2;
        match record.data {
            Data::Ip(IpAddr::V4(ip)) => self.out.extend_from_slice(&ip.octets()),
            Data::Ip(IpAddr::V6(ip)) => self.out.extend_from_slice(&ip.octets()),
            Data::Srv { weight, port, target } => {
                let [[w, e], [p, o]] = [weight, port].map(u16::to_be_bytes);
                self.out.extend_from_slice(&[0, 1, w, e, p, o]);
                self.name(target, false);
            }
            Data::Txt(strings) => self.out.extend_from_slice(strings),
            Data::Ptr(name) | Data::Ns(name) | Data::Cname(name) => self.name(name, true),
            Data::Soa(numbers) => {
                self.name(NameRef::InZone("ns"), true);
                self.name(NameRef::InZone("hostmaster"), true);
                numbers.into_iter().for_each(|n| self.put_u32(n));
            }
        }
        let length = self.out.len() - length_at - 2;
        let length = u16::try_from(length).unwrap_or(u16::MAX);
        self.out[length_at..length_at + 2].copy_from_slice(&length.to_be_bytes());
    }

    /// Adds the address of the name in a record. Each SRV record gets its own address record, even if the
    /// name is the same: HAProxy assigns each address record to one instance, and uses only as many instances
    /// of a host as there are address records.
    fn glue(&mut self, record: &DnsRecord<'a>) -> usize {
        let (name, is_shared) = match record.data {
            Data::Srv { target, .. } => (target, false),
            Data::Ns(name) => (name, true),
            _ => return 0,
        };
        let Some(ip) = record.glue else { return 0 };
        if let NameRef::InDatacenter { slot, .. } | NameRef::Whole { slot, .. } = name
            && std::mem::replace(&mut self.slots[slot].address_written, true)
            && is_shared
        {
            return 0;
        }
        self.record(&DnsRecord::new(name, record.ttl, Data::Ip(ip)));
        1
    }

    /// Adds the TXT records of the record's node, unless they were already added.
    fn texts(&mut self, record: &DnsRecord<'a>) -> usize {
        let plan = self.plan;
        let Some(node) = record.node.and_then(|node| plan.nodes.get(node)) else { return 0 };
        if let NameRef::InDatacenter { slot, .. } | NameRef::Whole { slot, .. } = node.owner
            && std::mem::replace(&mut self.slots[slot].texts_written, true)
        {
            return 0;
        }
        for text in node.texts {
            self.record(&DnsRecord::new(node.owner, node.ttl, Data::Txt(text)));
        }
        node.texts.len()
    }

    fn opt(&mut self) -> usize {
        let Some(edns) = self.query.edns else { return 0 };
        self.out.push(0);
        self.put_u16(rtype::OPT);
        self.put_u16(OWN_UDP_BYTES);
        let extended = u32::from(self.plan.rcode as u16 >> 4) << 24;
        self.put_u32(extended | u32::from(edns.dnssec_ok) << 15);
        self.put_u16(0);
        let start = self.out.len();
        if let Some((ip, prefix)) = edns.subnet {
            self.subnet_option(ip, prefix);
        }
        if let Some(error) = self.frame.extended_error {
            self.put_u16(OPTION_EXTENDED_ERROR);
            self.put_u16(2);
            self.put_u16(error as u16);
        }
        let length = u16::try_from(self.out.len() - start).expect("two options are short");
        self.out[start - 2..start].copy_from_slice(&length.to_be_bytes());
        1
    }

    /// The response is valid for all networks, so the scope is 0 (RFC 7871).
    fn subnet_option(&mut self, ip: IpAddr, prefix: u8) {
        let (family, bytes): (u16, Vec<u8>) = match ip {
            IpAddr::V4(ip) => (1, ip.octets().to_vec()),
            IpAddr::V6(ip) => (2, ip.octets().to_vec()),
        };
        let used = usize::from(prefix).div_ceil(8).min(bytes.len());
        let length = u16::try_from(4 + used).unwrap_or(4);
        self.put_u16(OPTION_SUBNET);
        self.put_u16(length);
        self.put_u16(family);
        self.out.extend_from_slice(&[prefix, 0]);
        self.out.extend_from_slice(&bytes[..used]);
    }
}

/// Writes a response that consists only of a header, for a message that cannot be parsed.
pub(super) fn write_header(out: &mut Vec<u8>, id: u16, recursion_desired: bool, opcode: u8, rcode: Rcode) {
    out.clear();
    let flags =
        1 << 15 | u16::from(opcode & 0xf) << 11 | u16::from(recursion_desired) << 8 | (rcode as u16 & 0xf);
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&flags.to_be_bytes());
    out.extend_from_slice(&[0; 8]);
}
