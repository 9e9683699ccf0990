//! Connects to the ports of a node whose agent does not answer. See `core::members::availability` for when and why.

use crate::core::PortCheck;
use crate::host::edge::{self, AwaitGreeting, Knock, task};
use crate::host::os::shortage;
use crate::model::{NodeKey, Port, PortSign};
use nix::sys::resource::{Resource, getrlimit};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// How long a port has to accept. It leaves time for one repetition of the first packet.
const CONNECT_MAX: Duration = Duration::from_millis(2_500);
/// When a kernel repeats the first packet of a connection.
const RETRANSMIT_AFTER: Duration = Duration::from_secs(1);
/// Handshakes that one check has in progress.
const AT_ONCE_MAX: usize = 64;
/// Connections of all checks that wait for a sign of life. Further ones check only the handshake.
const WAITING_MAX: usize = 4_096;
/// How long a local server has to respond to EOF. Deputies call a server hung after 7 s, and a server that merely closes idle
/// connections a little sooner would miss their deadline now and then.
const EOF_TEST_WAIT: Duration = Duration::from_secs(6);
/// Results within this time are reported together.
const TOGETHER: Duration = Duration::from_millis(10);

/// What a port check found since the last report.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PortsFound {
    pub(super) node: NodeKey,
    pub(super) number: u64,
    pub(super) signs: Vec<(Port, PortSign)>,
}

/// Slots for waiting connections.
pub(super) fn waiting_slots() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(WAITING_MAX))
}

/// Frozen hosts must not use up more than a quarter of the process's descriptors, whose limit can change.
pub(super) fn take_slot(slots: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    // Each permit holds a reference, and so does each running check.
    if Arc::strong_count(slots) as u64 > files / 4 {
        return None;
    }
    Arc::clone(slots).try_acquire_owned().ok()
}

/// Connects to all ports, waits for their servers, and reports each step. `is_reachable` is false while an
/// [`Interference`](super::Interference) cuts the way to the node.
pub(super) async fn run<T: From<PortsFound>>(
    check: PortCheck,
    slots: Arc<Semaphore>,
    is_reachable: impl Fn() -> bool + Clone + Send + 'static,
    reports: mpsc::Sender<T>,
) {
    let PortCheck { node, number, addr, ports } = check;
    let mut untried = ports.into_iter();
    let (mut connecting, mut waiting) = (JoinSet::new(), JoinSet::new());
    let mut signs = Vec::new();
    let mut lack = None;
    let mut report_at = Instant::now();
    loop {
        while connecting.len() < AT_ONCE_MAX
            && let Some(port) = untried.next()
        {
            let connection = connect(SocketAddr::new(addr, port), is_reachable.clone());
            connecting.spawn(task::inherit(async move { (port, connection.await) }));
        }
        if connecting.is_empty() && waiting.is_empty() {
            break;
        }
        let sign = task::select! {
            Some(tried) = connecting.join_next() => match (tried, take_slot(&slots)) {
                (Ok((port, Ok(knock))), Some(slot)) => {
                    waiting.spawn(task::inherit(async move {
                        let _slot = slot;
                        let is_alive = shows_life(knock, SocketAddr::new(addr, port), AwaitGreeting::FromKnownMysql, PortCheck::WAIT_MAX).await;
                        is_alive.then_some((port, PortSign::Alive))
                    }));
                    Some((port, PortSign::Accepted))
                }
                (Ok((port, Ok(_))), None) => Some((port, PortSign::Unwatched)),
                (Ok((port, Err(error))), _) if error.kind() == ErrorKind::ConnectionRefused => {
                    Some((port, PortSign::Refused))
                }
                // The server has accepted and reset the connection before this task could look.
                (Ok((port, Err(error))), _) if error.kind() == ErrorKind::ConnectionReset => {
                    Some((port, PortSign::Alive))
                }
                (Ok((port, Err(error))), _) if shortage::prevented_connection(&error, SocketAddr::new(addr, port)) => {
                    lack = Some(error);
                    Some((port, PortSign::NotTried))
                }
                _ => None,
            },
            Some(waited) = waiting.join_next() => waited.ok().flatten(),
            () = tokio::time::sleep_until(report_at), if !signs.is_empty() => {
                let found = PortsFound { node, number, signs: std::mem::take(&mut signs) };
                if reports.send(found.into()).await.is_err() {
                    return;
                }
                None
            }
        };
        if signs.is_empty() {
            report_at = Instant::now() + TOGETHER;
        }
        signs.extend(sign);
    }
    if let Some(error) = lack {
        tracing::warn!(%addr, %error, "cannot check the ports of an unresponsive member, and leaves that to others");
    }
    if !signs.is_empty() {
        // Sending fails only when the agent has ended.
        let _ = reports.send(PortsFound { node, number, signs }.into()).await;
    }
}

async fn connect(addr: SocketAddr, is_reachable: impl Fn() -> bool + Send) -> io::Result<Knock> {
    let attempts = async move {
        while !is_reachable() {
            tokio::time::sleep(RETRANSMIT_AFTER).await;
        }
        edge::knock(addr).await
    };
    timeout(CONNECT_MAX, attempts).await?
}

/// Whether the server at a single port responds soon enough for deputies.
pub(super) async fn responds_to_eof(addr: SocketAddr) -> io::Result<bool> {
    Ok(shows_life(connect(addr, || true).await?, addr, AwaitGreeting::Always, EOF_TEST_WAIT).await)
}

async fn shows_life(knock: Knock, addr: SocketAddr, greeting: AwaitGreeting, within: Duration) -> bool {
    match timeout(within, knock.await_response(greeting)).await {
        Ok(Ok(())) => true,
        // The kernel also resets the queued connections of a frozen server that is killed, but then the port is closed.
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionReset => {
            connect(addr, || true).await.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionReset)
        }
        Ok(Err(_)) | Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use PortSign::{Accepted, Alive, Refused, Unwatched};
    use std::net::Ipv4Addr;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};

    async fn listen() -> (TcpListener, Port) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let port = listener.local_addr().expect("is bound").port();
        (listener, port)
    }

    fn check(ports: Vec<Port>, slots: usize) -> mpsc::Receiver<PortsFound> {
        let (reports, found) = mpsc::channel(1);
        let check = PortCheck { node: NodeKey(1), number: 7, addr: Ipv4Addr::LOCALHOST.into(), ports };
        tokio::spawn(run(check, Arc::new(Semaphore::new(slots)), || true, reports));
        found
    }

    #[tokio::test]
    async fn mute_ports_delay_no_handshake_and_hold_a_limited_number_of_connections() {
        let (mut listeners, mut ports) = (Vec::new(), Vec::new());
        for _ in 0..100 {
            let (listener, port) = listen().await;
            listeners.push(listener);
            ports.push(port);
        }
        let closed = TcpSocket::new_v4().expect("opens");
        closed.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
        ports.push(closed.local_addr().expect("is bound").port());

        let mut found = check(ports.clone(), 70);

        let mut signs = Vec::new();
        while signs.len() < ports.len() {
            let report = found.recv().await.expect("the check runs");
            assert_eq!((report.node, report.number), (NodeKey(1), 7));
            signs.extend(report.signs);
        }
        let count = |wanted| signs.iter().filter(|(_, sign)| *sign == wanted).count();
        assert_eq!([Accepted, Unwatched, Alive].map(count), [70, 30, 0]);
        assert!(signs.contains(&(ports[100], Refused)));
    }

    #[tokio::test]
    async fn late_byte_eof_and_reset_are_signs_of_life() {
        for response in ["byte", "EOF", "reset"] {
            let (listener, port) = listen().await;
            let mut found = check(vec![port], 1);
            assert_eq!(found.recv().await.expect("the check runs").signs, [(port, Accepted)]);

            let (mut stream, _) = listener.accept().await.expect("the check has connected");
            assert_eq!(stream.read(&mut [0]).await.expect("reads"), 0, "the check sends only EOF");
            match response {
                "byte" => stream.write_all(b"x").await.expect("writes"),
                "EOF" => drop(stream),
                _ => {
                    stream.set_zero_linger().expect("is supported");
                    drop(stream);
                }
            }

            assert_eq!(found.recv().await.expect(response).signs, [(port, Alive)]);
        }
    }

    #[tokio::test]
    async fn death_of_a_frozen_server_is_no_sign_of_life() {
        let (listener, port) = listen().await;
        let mut found = check(vec![port], 1);
        assert_eq!(found.recv().await.expect("the check runs").signs, [(port, Accepted)]);

        drop(listener);

        assert_eq!(found.recv().await, None);
    }
}
