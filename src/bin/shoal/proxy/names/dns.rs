//! The proxy's name server. It does not need the agent, so a name also resolves at boot and while the agent is down.
//!
//! It answers only with IPv4 addresses, because an unreachable IPv6 address breaks some clients.

use super::directory::NameDirectory;
use super::name::{NameMeaning, VirtualName};
use super::range::NameRange;
use domain::base::iana::{Class, Opcode, Rcode, Rtype};
use domain::base::{Message, MessageBuilder, Name};
use domain::rdata::A;
use shoal_types::api::PROXY_TEST_LABEL;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// An address never changes, but a query also tells the proxy which names are in use.
const TTL_SECONDS: u32 = 60;
const UDP_BYTES: u16 = 1_232;
/// Queries that wait for the disk or another server. Further ones are dropped, but names in use are still answered.
const SLOW_QUERIES_MAX: usize = 512;
const CONNECTIONS_MAX: usize = 64;
const RESPOND_WITHIN: Duration = Duration::from_secs(5);
const ERROR_PAUSE: Duration = Duration::from_millis(50);

/// What a query needs.
enum QueryPlan {
    Respond(Option<Vec<u8>>),
    /// With whether the table is read even if the name is known.
    Reserve(VirtualName, bool),
    Relay(SocketAddr),
}

/// Answers queries until the process retires. A process that stops goes on, because the addresses stay valid.
pub(super) async fn serve(names: &Rc<NameDirectory>, udp: UdpSocket, tcp: TcpListener) {
    let (udp, mut buffer) = (Rc::new(udp), vec![0; usize::from(UDP_BYTES)]);
    let (queries, connections) =
        (Arc::new(Semaphore::new(SLOW_QUERIES_MAX)), Arc::new(Semaphore::new(CONNECTIONS_MAX)));
    let mut orders = names.services.orders();
    loop {
        tokio::select! {
            Ok((length, client)) = udp.recv_from(&mut buffer) => match plan(names, &buffer[..length]) {
                QueryPlan::Respond(None) => {}
                QueryPlan::Respond(Some(response)) => drop(udp.send_to(&response, client).await),
                slow => {
                    let Ok(permit) = Arc::clone(&queries).try_acquire_owned() else { continue };
                    let (own, udp, query) = (Rc::clone(names), Rc::clone(&udp), buffer[..length].to_vec());
                    names.services.errands.spawn_local(async move {
                        if let Some(response) = carry_out(&own, slow, &query, false).await {
                            udp.send_to(&response, client).await.ok();
                        }
                        drop(permit);
                    });
                }
            },
            accepted = tcp.accept() => match (accepted, Arc::clone(&connections).try_acquire_owned()) {
                (Ok((stream, _)), Ok(permit)) => {
                    let own = Rc::clone(names);
                    names.services.errands.spawn_local(async move {
                        serve_connection(&own, stream).await.ok();
                        drop(permit);
                    });
                }
                (Ok(_), Err(_)) => {}
                (Err(_), _) => sleep(ERROR_PAUSE).await,
            },
            Ok(()) = orders.changed() => if names.services.is_retired() {
                return;
            },
        }
    }
}

async fn serve_connection(names: &Rc<NameDirectory>, mut stream: TcpStream) -> io::Result<()> {
    socket2::SockRef::from(&stream).set_linger(None)?;
    loop {
        let query = timeout(RESPOND_WITHIN, read_message(&mut stream)).await??;
        let response =
            carry_out(names, plan(names, &query), &query, true).await.ok_or(io::ErrorKind::InvalidData)?;
        timeout(RESPOND_WITHIN, write_message(&mut stream, &response)).await??;
        if !names.services.is_serving() {
            return Ok(());
        }
    }
}

fn plan(names: &NameDirectory, query: &[u8]) -> QueryPlan {
    let reply = |rcode, address| QueryPlan::Respond(response_to(query, rcode, address));
    let Some((text, kind)) = question_of(query) else { return reply(Rcode::FORMERR, None) };
    let wants_address = [Rtype::A, Rtype::ANY].contains(&kind);
    match names.settings.domain.meaning_of(&text) {
        // That is how `--hosts-line` announces its change of the table.
        NameMeaning::Virtual(name) if kind == Rtype::ANY => QueryPlan::Reserve(name, true),
        NameMeaning::Virtual(name) if wants_address => match names.address_if_awake(&name) {
            Some(address) => reply(Rcode::NOERROR, Some(address)),
            None => QueryPlan::Reserve(name, false),
        },
        NameMeaning::EmptyNonTerminal if wants_address && is_test(&text) => {
            match names.settings.range.name_server().ip() {
                IpAddr::V4(own) => reply(Rcode::NOERROR, Some(own)),
                IpAddr::V6(_) => reply(Rcode::NOERROR, None),
            }
        }
        NameMeaning::Virtual(_) | NameMeaning::EmptyNonTerminal => reply(Rcode::NOERROR, None),
        NameMeaning::Foreign => {
            names.settings.other_names.map_or_else(|| reply(Rcode::REFUSED, None), QueryPlan::Relay)
        }
    }
}

/// The doctor asks for this name, which takes no place in the table.
fn is_test(name: &str) -> bool {
    name.split('.').next().is_some_and(|label| label.eq_ignore_ascii_case(PROXY_TEST_LABEL))
}

async fn carry_out(
    names: &Rc<NameDirectory>,
    plan: QueryPlan,
    query: &[u8],
    is_tcp: bool,
) -> Option<Vec<u8>> {
    let server = match plan {
        QueryPlan::Respond(response) => return response,
        QueryPlan::Relay(server) => server,
        QueryPlan::Reserve(name, reads_table) => {
            let address = names.resolve(name, reads_table).await;
            if !names.services.is_retired() {
                return response_to(
                    query,
                    if address.is_some() { Rcode::NOERROR } else { Rcode::SERVFAIL },
                    address,
                );
            }
            // The successor may have read the table before this name was in it.
            names.settings.range.name_server()
        }
    };
    exchange(server, query, is_tcp).await.ok().or_else(|| response_to(query, Rcode::SERVFAIL, None))
}

/// The name and the type of a query of the class IN. A name that is not text is empty.
fn question_of(query: &[u8]) -> Option<(String, Rtype)> {
    let message =
        Message::from_octets(query).ok().filter(|message| message.header().opcode() == Opcode::QUERY)?;
    let question = message.sole_question().ok().filter(|question| question.qclass() == Class::IN)?;
    let labels = question
        .qname()
        .iter()
        .map(|label| str::from_utf8(label.as_slice()).ok().filter(|text| !text.contains('.')));
    let text = labels.collect::<Option<Vec<_>>>().unwrap_or_default().join(".");
    Some((text, question.qtype()))
}

/// `None` if the message is not a query, because two servers could otherwise answer each other for ever.
fn response_to(query: &[u8], rcode: Rcode, address: Option<Ipv4Addr>) -> Option<Vec<u8>> {
    let message = Message::from_octets(query).ok().filter(|message| !message.header().qr())?;
    let question = message.sole_question().ok();
    let mut builder = MessageBuilder::new_vec().question();
    let header = builder.header_mut();
    header.set_id(message.header().id());
    header.set_opcode(message.header().opcode());
    header.set_rd(message.header().rd());
    header.set_rcode(rcode);
    header.set_qr(true);
    header.set_aa(rcode == Rcode::NOERROR);
    // Without this flag, Go and glibc take an empty answer for a referral, and ask the next server.
    header.set_ra(true);
    if let Some(question) = &question {
        builder.push(question).ok()?;
    }
    let mut answer = builder.answer();
    if let Some((question, address)) = question.zip(address) {
        answer.push((question.qname(), TTL_SECONDS, A::new(address))).ok()?;
    }
    let mut additional = answer.additional();
    if message.opt().is_some() {
        let set_size = |record: &mut domain::base::message_builder::OptBuilder<'_, Vec<u8>>| {
            record.set_udp_payload_size(UDP_BYTES);
            Ok(())
        };
        additional.opt(set_size).ok()?;
    }
    Some(additional.finish())
}

/// Makes a proxy that runs on this host serve a name that is new in its table. Returns the address that the proxy gives it.
pub(super) async fn announce(range: NameRange, name: &str) -> Option<Ipv4Addr> {
    if !super::is_routed(range) {
        return None;
    }
    let mut query = MessageBuilder::new_vec().question();
    query.push((Name::vec_from_str(name).ok()?, Rtype::ANY)).ok()?;
    let response =
        Message::from_octets(exchange(range.name_server(), &query.finish(), false).await.ok()?).ok()?;
    Some(response.answer().ok()?.limit_to::<A>().next()?.ok()?.data().addr())
}

async fn exchange(server: SocketAddr, query: &[u8], is_tcp: bool) -> io::Result<Vec<u8>> {
    let exchange = async {
        if is_tcp {
            let mut stream = TcpStream::connect(server).await?;
            write_message(&mut stream, query).await?;
            return read_message(&mut stream).await;
        }
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
        socket.connect(server).await?;
        socket.send(query).await?;
        let mut response = Vec::with_capacity(usize::from(u16::MAX));
        socket.recv_buf(&mut response).await.map(|_| response)
    };
    timeout(RESPOND_WITHIN, exchange).await?
}

async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut message).await.map(|_| message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(message.len() as u16).to_be_bytes(), message].concat()).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const QUERY: &[u8] = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\x01\x03WeB\x07virtual\x06consul\0\0\x01\0\x01\0\0\x29\x10\0\0\0\0\0\0\0";

    #[test]
    fn response_repeats_the_question_and_has_the_address() {
        let address = Ipv4Addr::new(244, 1, 2, 3);

        let response =
            Message::from_octets(response_to(QUERY, Rcode::NOERROR, Some(address)).unwrap()).unwrap();

        assert_eq!(question_of(QUERY), Some(("WeB.virtual.consul.".to_owned(), Rtype::A)));
        assert!(response.is_answer(&Message::from_octets(QUERY).unwrap()) && response.opt().is_some());
        assert_eq!(
            response.answer().unwrap().limit_to::<A>().next().unwrap().unwrap().data().addr(),
            address
        );
    }

    proptest! {
        #[test]
        fn damaged_query_gets_a_small_response_that_nobody_answers(
            changes in prop::collection::vec((0..QUERY.len(), any::<u8>()), 0..6),
            length in 0..2 * QUERY.len(),
        ) {
            let mut query = QUERY.to_vec();
            changes.into_iter().for_each(|(at, byte)| query[at] = byte);
            query.truncate(length);

            let address = question_of(&query).map(|_| Ipv4Addr::LOCALHOST);
            if let Some(response) = response_to(&query, Rcode::NOERROR, address) {
                prop_assert!(response.len() <= 2 * query.len() + 16);
                prop_assert_eq!(response_to(&response, Rcode::NOERROR, None), None);
            }
        }
    }
}
