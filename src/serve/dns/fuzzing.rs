//! Properties that must hold for arbitrary DNS messages. See [`crate::fuzzing`].

use super::{Asked, Options, Reply, Responder, Transport, fits, is_answer_to};
use crate::model::{
    Generation, InstanceId, Member, MemberStatus, NodeId, NodeName, NodeRecord, ServiceName, ServiceRecord,
    Version,
};
use crate::view::{View, ViewBuilder};
use domain::base::Message;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

/// The maximum sizes of responses in bytes (RFC 1035, RFC 6891).
const UDP_BYTES_PLAIN: usize = 512;
const BYTES_MAX: usize = 65_535;

/// A view with one node and services with all kinds of addresses.
static VIEW: LazyLock<Arc<View>> = LazyLock::new(|| {
    let node = NodeName::new("n1").expect("is a name");
    let (mut builder, view) = ViewBuilder::new("dc1".to_owned(), node.key(), 1);
    let addr = SocketAddr::from(([10, 0, 0, 1], 7946));
    builder.set_member(Member::new(node.key(), Generation(1), MemberStatus::Alive, addr));
    let key = node.key();
    let tags = BTreeMap::from([("rack".to_owned(), "r1".to_owned())]);
    let record = NodeRecord { tags, ..NodeRecord::new(node, NodeId([1; 16]), addr) };
    builder.set_node(key, Some((Generation(1), Version(1), record)));
    for (n, address) in ["", "10.0.0.2", "fd00::1", "host.example.com"].into_iter().enumerate() {
        let id = InstanceId::new(format!("web{n}")).expect("is an id");
        let name = ServiceName::new(if n == 3 { "far" } else { "web" }).expect("is a name");
        let service = ServiceRecord {
            tags: vec!["a".to_owned(), "grpc.port".to_owned()],
            address: address.to_owned(),
            port: 80,
            ..ServiceRecord::new(id.clone(), name)
        };
        builder.set_service(key, &id, Some((Generation(1), Version(2), service)));
    }
    builder.publish();
    view.load()
});

/// Answers the message at the start of `data`. The rest is used as the response of a recursor.
pub(crate) fn message(data: &[u8]) {
    let Some((length, rest)) = data.split_first_chunk::<2>() else { return };
    let length = usize::from(u16::from_be_bytes(*length));
    let (message, resolved) = rest.split_at_checked(length).unwrap_or((rest, &[]));
    let recursors = vec![SocketAddr::from(([10, 0, 0, 9], 53))];
    let mut responder = Responder::new(Arc::new(Options { recursors, ..Options::default() }), "dc1");
    let mut out = Vec::new();
    for transport in [Transport::Udp, Transport::Tcp] {
        let asked = |resolved| Asked {
            message,
            transport,
            view: &VIEW,
            reverse: None,
            resolved,
            unix_seconds: 1,
            seed: 7,
        };
        for resolved in [None, Some(resolved)] {
            match responder.answer(&asked(resolved), &mut out) {
                Reply::Answer { .. } => assert_valid(message, transport, &out),
                Reply::Resolve(question) => {
                    assert!(Message::from_slice(&question).is_ok(), "the query to the recursor is invalid")
                }
                Reply::Forward { .. }
                | Reply::Reverse
                | Reply::Drop(_)
                | Reply::Cluster { .. }
                | Reply::Query(_) => {}
            }
        }
    }
    let _ = is_answer_to(resolved, message);
    let mut passed_on = resolved.to_vec();
    fits(message, &mut passed_on);
}

/// Asserts that a response belongs to the message, can be parsed, and has a size that the client accepts.
fn assert_valid(message: &[u8], transport: Transport, out: &[u8]) {
    let asked = Message::from_slice(message).expect("only valid messages get a response");
    let answer = Message::from_slice(out).expect("the response is a valid message");
    assert!(answer.header().qr() && answer.header().id() == asked.header().id());
    let udp_size = asked.opt().map_or(0, |opt| usize::from(opt.udp_payload_size()));
    let most = if transport == Transport::Udp { udp_size.max(UDP_BYTES_PLAIN) } else { BYTES_MAX };
    assert!(out.len() <= most, "{} bytes over {transport:?}, expected at most {most}", out.len());
    let sections = answer.sections().expect("the sections are valid");
    for section in [sections.1, sections.2, sections.3] {
        for record in section {
            record.expect("each record is valid");
        }
    }
}
