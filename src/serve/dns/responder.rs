//! Computes the response to a message.
//!
//! This module determines the limits of the response and the kind of name. [`super::service`] answers queries
//! for services, and [`super::zone`] all others.

use super::cache::{DnsCache, OverBudget};
use super::endpoints::{DATACENTER_BYTES_MAX, ServiceRecords, WantedRecords, request_for};
use super::lookup::{self, DatacenterLabel, Lookup, NameParser};
use super::metrics::{Dropped, Outcome};
use super::options::{Options, Zone};
use super::packet::{self, ExtendedError, NameSlot, ResponseBase, ResponseLimits, ResponsePlan};
use super::query::{self, DnsQuery, InvalidQuery, Rcode, rtype};
use super::reverse::Reverse;
use super::zone;
use crate::model::{CatalogState, ClusterPart, PreparedQuery};
use crate::view::{LookupRequest, PreferenceScope, ReadKind, View};
use domain::base::Message;
use domain::base::iana;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum size of a UDP response to a client without EDNS, in bytes.
const UDP_BYTES: usize = 512;
/// Number of bytes that UDP responses leave unused.
const UDP_BYTES_SPARE: usize = 8;
/// The maximum value that is accepted as a client's UDP size.
const UDP_BYTES_MAX: usize = 65_467;
/// The maximum size of a TCP response in bytes.
const TCP_BYTES_MAX: usize = 65_523;
/// The maximum number of records in a TCP response, for SRV records and for others.
const TCP_SRV_MAX: usize = 1_024;
const TCP_ANSWERS_MAX: usize = 4_096;

/// The name that stands for the nearest cluster with usable instances.
const ANY: &str = "any";

/// The transport of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// UDP.
    Udp,
    /// TCP.
    Tcp,
}

/// A message and the data that its response depends on.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    /// The message as received, without the length prefix of TCP.
    pub message: &'a [u8],
    /// The transport on which it was received.
    pub transport: Transport,
    /// The current view.
    pub view: &'a View,
    /// The index for reverse lookups, if it is recent enough.
    pub reverse: Option<&'a Reverse>,
    /// The response of a recursor to the query in [`Reply::Resolve`].
    pub resolved: Option<&'a [u8]>,
    /// The current time in seconds since 1970.
    pub unix_seconds: u32,
    /// Determines the order of the records. Must stay the same when a query is answered again after a lookup.
    pub seed: u64,
}

/// What the caller must do with a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Send the response that was written.
    Answer {
        /// The type of the query, or 0 if it could not be parsed.
        rtype: u16,
        /// How the query was answered.
        outcome: Outcome,
        /// Whether records were omitted because of a limit.
        cut: bool,
    },
    /// Forward the query to the recursors.
    Forward {
        /// The type of the query.
        rtype: u16,
    },
    /// Send this query to a recursor, and answer the original message again with the response.
    Resolve(Vec<u8>),
    /// Answer the message again with an index for reverse lookups.
    Reverse,
    /// Answer the message with a responder and the view of this linked cluster. `any` stands for the nearest one with
    /// usable instances.
    Cluster {
        /// The name of the cluster.
        cluster: String,
        /// The part of the cluster that the answer needs.
        part: ClusterPart,
    },
    /// Answer the message again with the result of this prepared query.
    Query(Arc<PreparedQuery>),
    /// Do not respond.
    Drop(Dropped),
}

/// Answers queries. It caches results, so each thread should have its own.
#[derive(Debug)]
pub struct Responder {
    pub(super) options: Arc<Options>,
    datacenter: DatacenterLabel,
    /// The name of the datacenter in queries, if it is another one.
    asked_as: Option<DatacenterLabel>,
    /// What to answer, if the name in the query refers to a prepared query, and its key in the cache.
    prepared: Option<(LookupRequest, String)>,
    cache: DnsCache,
    slots: Vec<NameSlot>,
    asked_services: Vec<AskedService>,
}

/// A service that a query has looked up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AskedService {
    pub(crate) service: String,
    /// Whether `service` is the name of a prepared query instead.
    pub(crate) is_query: bool,
    /// The linked cluster, or `any`. Empty for the cluster of the responder.
    pub(crate) cluster: String,
}

/// The query, the view and the options, from which the parts of a response are built.
pub(super) struct DnsContext<'a> {
    pub(super) options: &'a Options,
    pub(super) view: &'a View,
    pub(super) scope: PreferenceScope,
    pub(super) query: &'a DnsQuery,
    pub(super) zone: &'a Zone,
    pub(super) datacenter: &'a DatacenterLabel,
    prepared: Option<&'a (LookupRequest, String)>,
    pub(super) resolved: Option<&'a [u8]>,
    pub(super) unix_seconds: u32,
    pub(super) limits: ResponseLimits,
    asked_services: &'a RefCell<Vec<AskedService>>,
    cache: &'a DnsCache,
    /// The instances that a lookup may read, or the failure of one that needed more.
    budget: &'a Cell<Result<usize, OverBudget>>,
}

impl DnsContext<'_> {
    /// The records of a service, or `None` if there is no such service.
    pub(super) fn records_of(
        &self,
        service: &str,
        tag: &str,
        wanted: WantedRecords,
    ) -> Option<Arc<ServiceRecords>> {
        // No name of a cluster or a service contains a control character.
        let key = [self.view.datacenter(), service, tag].join("\n");
        self.records(key, wanted, || request_for(service, tag, self.scope, self.options))
    }

    /// The same for the responder's prepared query.
    pub(super) fn prepared_records(&self, wanted: WantedRecords) -> Option<Arc<ServiceRecords>> {
        let (request, key) = self.prepared?;
        self.records([self.view.datacenter(), key].join("\t"), wanted, || {
            let mut request = request.clone();
            request.scope = Some(self.scope);
            request
        })
    }

    fn records(
        &self,
        key: String,
        wanted: WantedRecords,
        request: impl Fn() -> LookupRequest,
    ) -> Option<Arc<ServiceRecords>> {
        let found = self.cache.get(
            self.view,
            (wanted, self.scope, key),
            request,
            self.options,
            self.budget.get().ok()?,
        );
        found.inspect_err(|over| self.budget.set(Err(*over))).ok()?
    }

    /// Notes that the query looks up the services that these labels may stand for.
    pub(super) fn note_service(&self, service: String, tag: &str, cluster: &str) {
        let mut asked = self.asked_services.borrow_mut();
        let mut note =
            |service| asked.push(AskedService { service, is_query: false, cluster: cluster.to_owned() });
        match tag {
            // `_tcp` is the end of a longer name, which a resolver asks for label by label (RFC 9156).
            "" if service.starts_with('_') && self.view.service(&service).is_none() => {}
            "" => note(service),
            _ if service == "_tcp" && self.view.service(&service).is_none() => {}
            // A resolver has appended its search domain to a whole name.
            tag if tag.ends_with(".service") && self.view.service(&service).is_none() => {}
            tag => {
                let request = request_for(&service, tag, self.scope, self.options);
                self.view.services_meant(&request).map(str::to_owned).for_each(note);
            }
        }
    }

    /// Notes that the query names a prepared query, which may not be defined.
    fn note_query(&self, name: String, query: Option<&PreparedQuery>) {
        let cluster = if query.is_some_and(PreparedQuery::fails_over) { ANY } else { "" };
        query.into_iter().for_each(|query| self.note_service(query.service.clone(), "", cluster));
        self.asked_services.borrow_mut().push(AskedService {
            service: name,
            is_query: true,
            cluster: cluster.to_owned(),
        });
    }
}

/// The result of a query: the plan of a response, or something else that the caller must do.
pub(super) enum Resolution<'a> {
    Plan(ResponsePlan<'a>),
    Reply(Reply),
}

impl Responder {
    /// Creates a responder for the cluster `datacenter`.
    pub fn new(options: Arc<Options>, datacenter: &str) -> Self {
        let datacenter = DatacenterLabel::new(datacenter, DATACENTER_BYTES_MAX);
        Self {
            options,
            datacenter,
            asked_as: None,
            prepared: None,
            cache: DnsCache::default(),
            slots: Vec::new(),
            asked_services: Vec::new(),
        }
    }

    /// The same responder for queries that call the cluster by another name.
    #[must_use]
    pub fn asked_as(self, name: &str) -> Self {
        Self { asked_as: Some(DatacenterLabel::new(name, DATACENTER_BYTES_MAX)), ..self }
    }

    /// The same responder for the name of a prepared query. The view that it gets has only the matching instances of
    /// `service`.
    #[must_use]
    pub fn for_query(self, service: &str) -> Self {
        let request = request_for(service, "", PreferenceScope::Zone, &self.options);
        self.for_request(request, service.to_owned())
    }

    /// The same responder for the name of a prepared query that stands for `request`. Different queries need different keys.
    pub(crate) fn for_request(self, request: LookupRequest, key: String) -> Self {
        Self { prepared: Some((request, key)), ..self }
    }

    /// The same responder with the cache of others that have the same options.
    pub(crate) fn sharing(self, cache: &DnsCache) -> Self {
        Self { cache: cache.clone(), ..self }
    }

    /// The request in a message, if it asks for a service.
    pub(crate) fn request_in(&self, message: &[u8]) -> Option<LookupRequest> {
        let (query, _) = query::read(message).ok()?;
        let (_, count) = zone_of(&self.options, &query)?;
        let datacenter = self.asked_as.as_ref().unwrap_or(&self.datacenter);
        let Lookup::Service { service, tag } = lookup::parse_any(&query.name, count, datacenter, true) else {
            return None;
        };
        Some(request_for(&service, &tag, PreferenceScope::Zone, &self.options))
    }

    /// Answers a message from this host. Writes the response to `out`, or returns what else must be done.
    pub fn answer(&mut self, asked: &Asked<'_>, out: &mut Vec<u8>) -> Reply {
        self.answer_to(None, asked, out)
    }

    /// Like [`Self::answer`], for a client at this address. It decides whether zones count.
    pub fn answer_to(&mut self, from: Option<IpAddr>, asked: &Asked<'_>, out: &mut Vec<u8>) -> Reply {
        self.answer_within(usize::MAX, from, asked, out).expect("no service exceeds that budget")
    }

    /// Like [`Self::answer_to`], unless that means reading more than `budget` instances. `out` is not a response then.
    pub(crate) fn answer_within(
        &mut self,
        budget: usize,
        from: Option<IpAddr>,
        asked: &Asked<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Reply, OverBudget> {
        let budget = Cell::new(Ok(budget));
        self.asked_services.clear();
        let asked_services = RefCell::new(std::mem::take(&mut self.asked_services));
        let reply = self.respond(from, asked, &asked_services, &budget, out);
        self.asked_services = asked_services.into_inner();
        budget.get().and(Ok(reply))
    }

    /// The services that the last query has looked up: those that aliases lead to, and then the one in its name.
    pub(crate) fn asked_services(&self) -> &[AskedService] {
        &self.asked_services
    }

    fn respond(
        &mut self,
        from: Option<IpAddr>,
        asked: &Asked<'_>,
        asked_services: &RefCell<Vec<AskedService>>,
        budget: &Cell<Result<usize, OverBudget>>,
        out: &mut Vec<u8>,
    ) -> Reply {
        out.clear();
        let query = match query::read(asked.message) {
            Ok((query, None)) => query,
            Ok((query, Some(rcode))) => return self.code(&query, rcode, None, asked.transport, out),
            Err(InvalidQuery::Unreadable { id, recursion_desired, opcode, rcode }) => {
                packet::write_header(out, id, recursion_desired, opcode, rcode);
                return Reply::Answer { rtype: 0, outcome: outcome(rcode, 0), cut: false };
            }
            Err(InvalidQuery::Dropped(why)) => return Reply::Drop(why),
        };
        let options = Arc::clone(&self.options);
        let in_zone = zone_of(&options, &query);
        let state = asked.view.catalog_state();
        if state.holds_lookups() && (in_zone.is_some() || lookup::parse_reverse(&query.name).is_some()) {
            return self.code(&query, Rcode::ServFail, Some(ExtendedError::NotReady), asked.transport, out);
        }
        let limits = limits(&query, asked.transport, &options);
        let mut context = DnsContext {
            options: &options,
            view: asked.view,
            scope: asked.view.scope_for(from),
            query: &query,
            zone: &options.zone,
            datacenter: self.asked_as.as_ref().unwrap_or(&self.datacenter),
            prepared: self.prepared.as_ref(),
            resolved: asked.resolved,
            unix_seconds: asked.unix_seconds,
            limits,
            asked_services,
            cache: &self.cache,
            budget,
        };
        let mut frame = frame_of(&options);
        let mut text = zone::Workspace::default();
        let resolution = match in_zone {
            Some((zone, count)) => {
                context.zone = zone;
                frame.zone = zone.wire();
                frame.zone_in_name = Some(query.name.start(count));
                let mut rng = SmallRng::seed_from_u64(asked.seed);
                in_own_zone(&context, count, &mut text, &mut rng)
            }
            None => match lookup::parse_reverse(&query.name) {
                Some(name) => zone::reverse_lookup(&context, name, asked.reverse, &mut text),
                None => Resolution::Reply(Reply::Forward { rtype: query.rtype }),
            },
        };
        let kind_of_denial = || match self
            .prepared
            .as_ref()
            .map(|(request, _)| request.clone())
            .or_else(|| self.request_in(asked.message))
        {
            Some(request) if request.services().any(|name| asked.view.knows_service(name)) => {
                ReadKind::Lookup { has_primary: false }
            }
            Some(_) | None => ReadKind::Unknown,
        };
        match resolution {
            Resolution::Plan(plan)
                if plan.rcode == Rcode::NxDomain && !asked.view.can_answer(kind_of_denial) =>
            {
                self.code(&query, Rcode::ServFail, Some(ExtendedError::NotReady), asked.transport, out)
            }
            Resolution::Plan(plan) => {
                frame.datacenter = &self.datacenter.wire;
                if state == CatalogState::Restored {
                    frame.extended_error = Some(ExtendedError::StaleAnswer);
                }
                let cut = packet::write(out, &mut self.slots, &query, &frame, &plan, limits);
                let outcome = outcome(plan.rcode, plan.answers.len());
                Reply::Answer { rtype: query.rtype, outcome, cut }
            }
            Resolution::Reply(Reply::Forward { .. }) if options.recursors.is_empty() => {
                self.code(&query, Rcode::Refused, None, asked.transport, out)
            }
            Resolution::Reply(reply) => reply,
        }
    }

    /// Writes a SERVFAIL response, for example because no recursor answered. Returns the type of the query.
    /// Writes nothing if the message must not be answered.
    pub fn fail(&mut self, message: &[u8], transport: Transport, out: &mut Vec<u8>) -> u16 {
        out.clear();
        let Ok((query, _)) = query::read(message) else { return 0 };
        self.code(&query, Rcode::ServFail, None, transport, out);
        query.rtype
    }

    fn code(
        &mut self,
        query: &DnsQuery,
        rcode: Rcode,
        extended_error: Option<ExtendedError>,
        transport: Transport,
        out: &mut Vec<u8>,
    ) -> Reply {
        let options = Arc::clone(&self.options);
        let plan = ResponsePlan { authoritative: false, ..ResponsePlan::new(rcode) };
        let limits = limits(query, transport, &options);
        let frame = ResponseBase { extended_error, ..frame_of(&options) };
        packet::write(out, &mut self.slots, query, &frame, &plan, limits);
        Reply::Answer { rtype: query.rtype, outcome: outcome(rcode, 0), cut: false }
    }
}

/// The agent's zone that contains the name of a query, and the number of labels before it.
fn zone_of<'a>(options: &'a Options, query: &DnsQuery) -> Option<(&'a Zone, usize)> {
    let zones = options.alt_zone.iter().chain([&options.zone]);
    zones.filter_map(|zone| Some((zone, zone.left_of(&query.name)?))).min_by_key(|(_, count)| *count)
}

fn frame_of(options: &Options) -> ResponseBase<'_> {
    ResponseBase {
        zone: options.zone.wire(),
        zone_in_name: None,
        datacenter: &[],
        recursion_available: !options.recursors.is_empty(),
        extended_error: None,
    }
}

fn in_own_zone<'a>(
    context: &'a DnsContext<'a>,
    count: usize,
    text: &'a mut zone::Workspace,
    rng: &mut SmallRng,
) -> Resolution<'a> {
    match context.query.rtype {
        rtype::SOA => return Resolution::Plan(zone::soa(context, text)),
        // Only the zone itself has name servers.
        rtype::NS if count == 0 => return Resolution::Plan(zone::servers(context, text)),
        _ => {}
    }
    let srv = context.query.rtype == rtype::SRV;
    let mut asked = Lookup::Invalid;
    for parse in lookup::PARSERS {
        asked = in_own_cluster(context, parse, count, srv);
        if asked != Lookup::Invalid {
            break;
        }
        if let Some(resolution) = in_linked_cluster(context, parse, count, srv) {
            return resolution;
        }
    }
    match asked {
        Lookup::Invalid => in_unknown_cluster(context, count, srv),
        Lookup::Query(name) => match (context.prepared, context.view.query(&name)) {
            (Some(_), _) => super::service::answer_prepared(context, text, rng),
            (None, Some(query)) => {
                context.note_query(name, Some(query));
                Resolution::Reply(Reply::Query(Arc::clone(query)))
            }
            (None, None) => {
                context.note_query(name, None);
                Resolution::Plan(zone::negative(context, Rcode::NxDomain))
            }
        },
        Lookup::EmptyNonTerminal => Resolution::Plan(zone::negative(context, Rcode::NoError)),
        Lookup::NameServer => Resolution::Plan(zone::name_server(context)),
        Lookup::Addr(ip) => Resolution::Plan(zone::address(context, ip)),
        Lookup::Node(name) => Resolution::Plan(zone::node(context, &name, text)),
        Lookup::Service { service, tag } => {
            let resolution = super::service::answer(context, &service, &tag, text, rng);
            context.note_service(service, &tag, "");
            resolution
        }
        Lookup::ServiceBySrv { service, tag } => {
            // The name exists if it has SRV records.
            let plan = super::service::exists(context, &service, &tag);
            Resolution::Plan(zone::negative(context, if plan { Rcode::NoError } else { Rcode::NxDomain }))
        }
    }
}

fn in_own_cluster(context: &DnsContext<'_>, parse: NameParser, count: usize, srv: bool) -> Lookup {
    let asked = parse(&context.query.name, count, context.datacenter, srv);
    if asked == Lookup::Invalid && context.view.clusters().is_empty() {
        // Without linked clusters the nearest one is this one.
        let any = parse(&context.query.name, count, &DatacenterLabel::new(ANY, DATACENTER_BYTES_MAX), srv);
        if matches!(any, Lookup::Service { .. } | Lookup::ServiceBySrv { .. } | Lookup::EmptyNonTerminal) {
            return any;
        }
    }
    asked
}

/// The name has no meaning in this cluster. It may have one in a linked cluster.
fn in_linked_cluster<'a>(
    context: &DnsContext<'a>,
    parse: NameParser,
    count: usize,
    srv: bool,
) -> Option<Resolution<'a>> {
    let view = context.view;
    let any = (!view.clusters().is_empty()).then_some(ANY);
    let names = view.clusters().iter().map(|cluster| cluster.name.as_str());
    for name in names.chain(any) {
        let found = parse(&context.query.name, count, &DatacenterLabel::new(name, DATACENTER_BYTES_MAX), srv);
        let part = match found {
            Lookup::Service { service, tag } => {
                let part = ClusterPart::service(&service);
                context.note_service(service, &tag, name);
                part
            }
            Lookup::ServiceBySrv { service, .. } => ClusterPart::service(&service),
            Lookup::Node(_) | Lookup::Addr(_) if name != ANY => ClusterPart::Nodes,
            Lookup::EmptyNonTerminal => {
                return Some(Resolution::Plan(zone::negative(context, Rcode::NoError)));
            }
            _ => continue,
        };
        return Some(Resolution::Reply(Reply::Cluster { cluster: name.to_owned(), part }));
    }
    None
}

/// The name does not exist, but the list of callers records who asks for it.
fn in_unknown_cluster<'a>(context: &DnsContext<'a>, count: usize, srv: bool) -> Resolution<'a> {
    if let Some(cluster) = lookup::unknown_cluster(&context.query.name, count) {
        let label = DatacenterLabel::new(&cluster, DATACENTER_BYTES_MAX);
        match lookup::parse_any(&context.query.name, count, &label, srv) {
            Lookup::Service { service, tag } => context.note_service(service, &tag, &cluster),
            Lookup::Query(service) => {
                context.asked_services.borrow_mut().push(AskedService { service, is_query: true, cluster });
            }
            _ => {}
        }
    }
    Resolution::Plan(zone::negative(context, Rcode::NxDomain))
}

fn outcome(rcode: Rcode, answers: usize) -> Outcome {
    match rcode {
        Rcode::NoError if answers > 0 => Outcome::Answered,
        Rcode::NoError => Outcome::NoData,
        Rcode::NxDomain => Outcome::NxDomain,
        Rcode::FormErr => Outcome::FormErr,
        Rcode::ServFail => Outcome::ServFail,
        Rcode::NotImp | Rcode::BadVers => Outcome::NotImp,
        Rcode::Refused => Outcome::Refused,
    }
}

fn udp_bytes(query: &DnsQuery) -> usize {
    query.edns.map_or(UDP_BYTES, |edns| usize::from(edns.size).clamp(UDP_BYTES, UDP_BYTES_MAX))
}

fn limits(query: &DnsQuery, transport: Transport, options: &Options) -> ResponseLimits {
    let (bytes, answers) = match transport {
        Transport::Udp => {
            let bytes = udp_bytes(query);
            let few = bytes <= UDP_BYTES && options.udp_answer_limit > 0;
            (bytes - UDP_BYTES_SPARE, if few { options.udp_answer_limit } else { usize::MAX })
        }
        Transport::Tcp if query.rtype == rtype::SRV => (TCP_BYTES_MAX, TCP_SRV_MAX),
        Transport::Tcp => (TCP_BYTES_MAX, TCP_ANSWERS_MAX),
    };
    ResponseLimits { bytes, answers, set_tc: options.enable_truncate && transport == Transport::Udp }
}

/// Truncates a recursor's response for a client that sent `message` over UDP. A response that is too long
/// keeps only its question and gets the TC bit, so that the client retries over TCP.
pub fn fits(message: &[u8], answer: &mut Vec<u8>) {
    let Ok((query, _)) = query::read(message) else { return };
    if answer.len() <= udp_bytes(&query) {
        return;
    }
    let end = 12 + query.name.wire().len() + 4;
    answer.truncate(end);
    let Some(head) = answer.get_mut(..12) else { return };
    head[2] |= 0x02;
    head[4..12].copy_from_slice(&[0, 1, 0, 0, 0, 0, 0, 0]);
}

/// Whether a recursor's message is a valid response to `question`: with records, without records, or
/// NXDOMAIN.
pub fn is_answer_to(answer: &[u8], question: &[u8]) -> bool {
    let (Ok(answer), Ok(question)) = (Message::from_slice(answer), Message::from_slice(question)) else {
        return false;
    };
    let header = answer.header();
    let usable = matches!(header.rcode(), iana::Rcode::NOERROR | iana::Rcode::NXDOMAIN);
    usable
        && header.qr()
        && header.id() == question.header().id()
        && match (answer.question().next(), question.question().next()) {
            (Some(Ok(a)), Some(Ok(q))) => a.qname() == q.qname() && a.qtype() == q.qtype(),
            _ => false,
        }
}
