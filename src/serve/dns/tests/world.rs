//! A small cluster and a DNS client.

use crate::model::{
    CheckId, CheckRecord, CheckStatus, Generation, InstanceId, Member, MemberStatus, NodeId, NodeKey,
    NodeName, NodeRecord, ServiceName, ServiceRecord, TaggedAddress, Version, Weights,
};
use crate::serve::dns::{Asked, Options, Reply, Responder, Reverse, Transport};
use crate::view::{ViewBuilder, ViewReader};
use domain::base::iana::{Class, Rtype};
use domain::base::{Message, MessageBuilder, Name};
use domain::rdata::AllRecordData;
use std::fmt::Write as _;
use std::str::FromStr;
use std::sync::Arc;

pub(in crate::serve::dns) fn key(node: &str) -> NodeKey {
    NodeName::new(node).expect("valid").key()
}

/// A service record with default values.
pub(in crate::serve::dns) fn service(id: &str, name: &str, address: &str, port: u16) -> ServiceRecord {
    let (id, name) = (InstanceId::new(id).expect("valid"), ServiceName::new(name).expect("valid"));
    ServiceRecord { address: address.to_owned(), port, ..ServiceRecord::new(id, name) }
}

pub(in crate::serve::dns) fn tagged(mut record: ServiceRecord, tags: &[&str]) -> ServiceRecord {
    record.tags = tags.iter().map(|t| (*t).to_owned()).collect();
    record
}

pub(in crate::serve::dns) struct World {
    pub(in crate::serve::dns) builder: ViewBuilder,
    pub(in crate::serve::dns) view: ViewReader,
    pub(in crate::serve::dns) responder: Responder,
    pub(in crate::serve::dns) seed: u64,
}

impl World {
    pub(in crate::serve::dns) fn empty(options: Options) -> Self {
        let (builder, view) = ViewBuilder::new("dc1".to_owned(), key("n1"), 1_000);
        let responder = Responder::new(Arc::new(options), "dc1");
        Self { builder, view, responder, seed: 0 }
    }

    /// The cluster for the tables: n1 (127.0.0.1, rack r1) and n2 (127.0.0.2, rack r2) with their services.
    pub(in crate::serve::dns) fn new(options: Options) -> Self {
        let mut world = Self::empty(options);
        world.node("n1", "127.0.0.1", MemberStatus::Alive, &[("rack", "r1")]);
        world.node("n2", "127.0.0.2", MemberStatus::Alive, &[("rack", "r2")]);
        let mut db = service("db1", "db", "fd00::5", 5432);
        db.weights.passing = 10;
        world.service("n1", db);
        world.service("n2", service("db2", "db", "", 5432));
        world.service("n2", tagged(service("web1", "web", "10.0.0.1", 9090), &["prom", "a"]));
        world.service("n2", tagged(service("web2", "web", "", 9091), &["b"]));
        world.service("n2", service("v6", "v6", "fd00::1", 1));
        world.service("n2", service("host", "host", "foo.example.com", 1));
        world.service("n2", service("crit", "crit", "127.0.0.8", 1));
        world.check("n2", "crit", CheckStatus::Critical);
        let mut warn = service("warn", "warn", "127.0.0.9", 1);
        warn.weights = Weights { passing: 7, warning: 3 };
        world.service("n2", warn);
        world.check("n2", "warn", CheckStatus::Warning);
        world
    }

    /// Adds `count` instances on n2 with the addresses 10.1.0.1 and following. Three of them have the tag
    /// `a.b`.
    pub(in crate::serve::dns) fn many(&mut self, count: u16) {
        for n in 1..=count {
            let port = format!("80{n}").parse().expect("a port");
            let record = service(&format!("many{n}"), "many", &format!("10.1.0.{n}"), port);
            let tags: &[&str] = if matches!(n, 1 | 2 | 7) { &["a.b"] } else { &[] };
            self.put_service("n2", tagged(record, tags));
        }
        self.builder.publish();
    }

    pub(in crate::serve::dns) fn node(
        &mut self,
        name: &str,
        ip: &str,
        status: MemberStatus,
        tags: &[(&str, &str)],
    ) {
        let addr = std::net::SocketAddr::new(ip.parse().expect("valid"), 7946);
        self.builder.set_member(Member::new(key(name), Generation(1), status, addr));
        let tags = tags.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let record = NodeRecord::new(NodeName::new(name).expect("valid"), NodeId([1; 16]), addr);
        let record = NodeRecord { tags, ..record };
        self.builder.set_node(key(name), Some((Generation(1), Version(1), record)));
        self.builder.publish();
    }

    fn put_service(&mut self, node: &str, record: ServiceRecord) {
        let id = record.id.clone();
        self.builder.set_service(key(node), &id, Some((Generation(1), Version(1), record)));
    }

    pub(in crate::serve::dns) fn service(&mut self, node: &str, record: ServiceRecord) {
        self.put_service(node, record);
        self.builder.publish();
    }

    pub(in crate::serve::dns) fn tagged_address(
        &mut self,
        node: &str,
        mut record: ServiceRecord,
        tag: &str,
        address: &str,
    ) {
        let address = TaggedAddress { address: address.to_owned(), port: 1 };
        record.tagged_addresses.insert(tag.to_owned(), address);
        self.service(node, record);
    }

    /// Adds a check of an instance (by its id), or of the whole node if `id` starts with `_node`.
    pub(in crate::serve::dns) fn check(&mut self, node: &str, id: &str, status: CheckStatus) {
        let service = (!id.starts_with("_node")).then(|| InstanceId::new(id).expect("valid"));
        let id = CheckId::new(format!("check:{id}")).expect("valid");
        let record = CheckRecord::new(id.clone(), service, status);
        self.builder.set_check(key(node), &id, Some((Generation(1), Version(1), record)));
        self.builder.publish();
    }

    /// Answers a message as if it had been received.
    pub(in crate::serve::dns) fn send(&mut self, message: &[u8], transport: Transport) -> (Reply, Vec<u8>) {
        self.send_with(message, transport, None)
    }

    pub(in crate::serve::dns) fn send_with(
        &mut self,
        message: &[u8],
        transport: Transport,
        resolved: Option<&[u8]>,
    ) -> (Reply, Vec<u8>) {
        let view = self.view.load();
        let reverse = Reverse::new(&view);
        self.seed += 1;
        let asked = Asked {
            message,
            transport,
            view: &view,
            reverse: Some(&reverse),
            resolved,
            unix_seconds: 1_795_355_242,
            seed: self.seed,
        };
        let mut out = Vec::new();
        let reply = self.responder.answer(&asked, &mut out);
        (reply, out)
    }

    /// Sends a query in the notation of `dig`: `NAME TYPE [+noedns] [+tcp] [+bufsize=N]`. The default is EDNS
    /// with 1232 bytes.
    pub(in crate::serve::dns) fn dig(&mut self, words: &str) -> Response {
        let (message, transport) = question(words);
        let (reply, out) = self.send(&message, transport);
        match reply {
            Reply::Answer { .. } => Response::new(&out),
            other => Response { text: format!("{other:?}"), ..Response::default() },
        }
    }
}

/// Builds the message that `dig` would send.
pub(in crate::serve::dns) fn question(words: &str) -> (Vec<u8>, Transport) {
    let mut words = words.split_whitespace();
    let name = Name::<Vec<u8>>::from_str(words.next().expect("a name")).expect("valid");
    let rtype = Rtype::from_str(words.next().expect("a type")).expect("valid");
    let (mut edns, mut transport) = (Some(1_232), Transport::Udp);
    for word in words {
        match word {
            "+noedns" => edns = None,
            "+tcp" => transport = Transport::Tcp,
            word => edns = Some(word.strip_prefix("+bufsize=").expect("known").parse().expect("a number")),
        }
    }
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_id(4_711);
    builder.header_mut().set_rd(true);
    let mut builder = builder.question();
    builder.push((&name, rtype, Class::IN)).expect("fits");
    let mut builder = builder.additional();
    if let Some(size) = edns {
        builder
            .opt(|opt| {
                opt.set_udp_payload_size(size);
                Ok(())
            })
            .expect("fits");
    }
    (builder.finish(), transport)
}

/// A response as text.
#[derive(Debug, Default)]
pub(in crate::serve::dns) struct Response {
    /// The response code and flags, then the sorted records of each section.
    pub(in crate::serve::dns) text: String,
    pub(in crate::serve::dns) counts: [u16; 3],
    pub(in crate::serve::dns) bytes: usize,
    pub(in crate::serve::dns) truncated: bool,
    pub(in crate::serve::dns) answers: Vec<String>,
}

impl Response {
    pub(in crate::serve::dns) fn new(bytes: &[u8]) -> Self {
        let message = Message::from_slice(bytes).expect("has a header");
        let header = message.header();
        assert!(header.qr(), "is an answer");
        let counts = message.header_counts();
        let mut text = format!("{}", header.rcode());
        for (on, flag) in [(header.aa(), "aa"), (header.tc(), "tc"), (header.ra(), "ra")] {
            if on {
                let _ = write!(text, " {flag}");
            }
        }
        let (questions, answer, authority, additional) = message.sections().expect("is whole");
        for question in questions {
            question.expect("is whole");
        }
        let mut answers = Vec::new();
        for (name, section) in [("answer", answer), ("authority", authority), ("additional", additional)] {
            let mut records = Vec::new();
            for record in section {
                let record = record.expect("is whole");
                let line = if record.rtype() == Rtype::OPT {
                    format!("OPT {}", record.class().to_int())
                } else {
                    let data =
                        record.to_record::<AllRecordData<_, _>>().expect("is whole").expect("is known");
                    let class = record.class();
                    let (owner, ttl, rtype) = (data.owner(), data.ttl().as_secs(), data.rtype());
                    // The library writes a trailing dot for some names only.
                    let data = data.data().to_string();
                    let data: Vec<&str> = data.split(' ').map(|w| w.trim_suffix('.')).collect();
                    format!("{owner} {ttl} {class} {rtype} {}", data.join(" "))
                };
                records.push(line);
            }
            if name == "answer" {
                answers.clone_from(&records);
            }
            records.sort();
            for line in records {
                let _ = write!(text, "\n{name}: {line}");
            }
        }
        Self {
            text,
            counts: [counts.ancount(), counts.nscount(), counts.arcount()],
            bytes: bytes.len(),
            truncated: header.tc(),
            answers,
        }
    }
}
