//! What callers get while no instance accepts connections.

use super::{Proxy, ask, assert_is_reset, register, serve, start};
use crate::support::{PATIENCE, poll};
use serde_json::json;
use socket2::{Domain, Socket, Type};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

/// Has a port, and refuses connections until it listens.
struct StoppedServer(Socket);

impl StoppedServer {
    fn new() -> Self {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        Self(socket)
    }

    fn port(&self) -> u16 {
        self.0.local_addr().unwrap().as_socket().unwrap().port()
    }

    fn listen(self) -> TcpListener {
        self.0.listen(128).unwrap();
        self.0.set_read_timeout(Some(PATIENCE)).unwrap();
        self.0.into()
    }
}

/// All bytes of the next connection that has any.
fn receive(listener: &TcpListener) -> String {
    let mut text = String::new();
    while text.is_empty() {
        listener.accept().unwrap().0.read_to_string(&mut text).ok();
    }
    text
}

#[test]
fn caller_waits_for_an_instance() {
    let (place, agent) = start();
    let proxy = Proxy::start(&place, &agent, &[]);
    let waiting = Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None).unwrap();
    waiting.connect(&proxy.address.into()).expect_err("the handshake has only begun");
    assert!(waiting.peer_addr().is_err());

    register(&agent, 'a', serve('a'), json!({}));

    waiting.set_nonblocking(false).unwrap();
    assert_eq!(ask(&waiting.into()), Ok('a'));
    proxy.log_with("callers are served");
}

#[test]
fn callers_are_refused_after_five_seconds_and_the_port_stays_taken() {
    let (place, agent) = start();
    let proxy = Proxy::start(&place, &agent, &[]);

    assert_eq!(proxy.try_connect().err(), Some(ErrorKind::ConnectionRefused));

    proxy.log_with("accepting no new connections: lookups return no instance");
    assert_eq!(TcpListener::bind(proxy.address).unwrap_err().kind(), ErrorKind::AddrInUse);
    register(&agent, 'a', serve('a'), json!({}));
    proxy.connect_to('a');
}

#[test]
fn first_caller_of_a_dead_server_is_reset_if_it_awaits_a_response() {
    let ((place, agent), server) = (start(), StoppedServer::new());
    register(&agent, 'a', server.port(), json!({}));
    let proxy = Proxy::start(&place, &agent, &[]);
    let mut first = proxy.connect();

    first.write_all(b"request").unwrap();

    assert_is_reset(&first);
    proxy.wait_until_refused();
    proxy.log_with("accepting no new connections: cannot connect to");
}

#[test]
fn bytes_of_a_first_caller_that_only_writes_outlast_the_outage() {
    let ((place, agent), server) = (start(), StoppedServer::new());
    register(&agent, 'a', server.port(), json!({}));
    let proxy = Proxy::start(&place, &agent, &[]);
    let first = Socket::from(proxy.connect());
    // The line and the FIN then leave together, however busy the machine is.
    first.set_tcp_cork(true).unwrap();

    first.send(b"line").unwrap();
    drop(first);

    proxy.wait_until_refused();
    assert_eq!(receive(&server.listen()), "line");
}

#[test]
fn request_of_a_first_caller_that_half_closes_after_a_pause_is_delivered() {
    let ((place, agent), server) = (start(), StoppedServer::new());
    register(&agent, 'a', server.port(), json!({}));
    let proxy = Proxy::start(&place, &agent, &[]);
    let mut first = proxy.connect();
    first.write_all(b"request").unwrap();
    first.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    assert_eq!(first.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);

    first.shutdown(std::net::Shutdown::Write).unwrap();

    assert_eq!(receive(&server.listen()), "request");
}

#[test]
fn request_of_a_first_caller_that_gave_up_is_executed_only_once() {
    let ((place, agent), server) = (start(), StoppedServer::new());
    register(&agent, 'a', server.port(), json!({}));
    let proxy = Proxy::start(&place, &agent, &[]);
    let mut first = proxy.connect();
    first.write_all(b"first try").unwrap();
    first.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    assert_eq!(first.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);

    drop(first);
    proxy.log_with("a caller has given up its request");
    let listener = server.listen();
    poll(PATIENCE, || proxy.try_connect().ok()).unwrap().write_all(b"second try").unwrap();

    assert_eq!(receive(&listener), "second try");
}
