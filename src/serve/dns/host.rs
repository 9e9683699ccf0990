//! Reads queries for the addresses of a host, and builds their responses.

use domain::base::iana::{Rcode, Rtype};
use domain::base::{Message, MessageBuilder, Name, ToName as _};
use domain::rdata::{A, Aaaa};
use std::net::IpAddr;

/// Returns the host whose addresses `question` requests.
pub fn asked_host(question: &[u8]) -> Option<String> {
    let name: Name<Vec<u8>> =
        Message::from_octets(question).ok()?.first_question()?.qname().try_to_name().ok()?;
    Some(name.to_string())
}

/// Builds the response to `question` from those of `addrs` that have the requested type. The TTL is 0,
/// because the resolver does not report one.
pub fn answer_with(question: &[u8], addrs: impl Iterator<Item = IpAddr>) -> Option<Vec<u8>> {
    let question = Message::from_octets(question).ok()?;
    let asked = question.first_question()?;
    let name = asked.qname();
    let mut answer = MessageBuilder::new_vec().start_answer(&question, Rcode::NOERROR).ok()?;
    for ip in addrs {
        match ip {
            IpAddr::V4(ip) if asked.qtype() == Rtype::A => answer.push((name, 0, A::new(ip))).ok()?,
            IpAddr::V6(ip) if asked.qtype() == Rtype::AAAA => answer.push((name, 0, Aaaa::new(ip))).ok()?,
            IpAddr::V4(_) | IpAddr::V6(_) => {}
        }
    }
    Some(answer.finish())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, Ipv6Addr};

    /// A query for `localhost` with the given type.
    fn question(rtype: u8) -> Vec<u8> {
        let mut message = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 9];
        message.extend(b"localhost");
        message.extend([0, 0, rtype, 0, 1]);
        message
    }

    #[test]
    fn answers_with_addresses_of_the_requested_type() {
        let all = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
        for (rtype, want) in [(1, vec![all[0]]), (28, vec![all[1]]), (16, vec![])] {
            let question = question(rtype);
            assert_eq!(asked_host(&question).as_deref(), Some("localhost"));
            let answer = answer_with(&question, all.into_iter()).expect("is a question");
            assert!(crate::serve::dns::is_answer_to(&answer, &question));
            let message = Message::from_octets(answer).expect("is a message");
            let section = message.answer().expect("has one");
            let v4 = section.limit_to::<A>().map(|r| IpAddr::from(r.expect("is one").data().addr()));
            let v6 = section.limit_to::<Aaaa>().map(|r| IpAddr::from(r.expect("is one").data().addr()));
            assert_eq!(v4.chain(v6).collect::<Vec<_>>(), want);
        }
        assert_eq!((asked_host(b"nonsense"), answer_with(b"", std::iter::empty())), (None, None));
    }
}
