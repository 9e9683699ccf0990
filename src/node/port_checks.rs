//! Connects to the ports of a node whose agent does not answer. See `core::members::availability` for when and why.

use crate::core::PortCheck;
use crate::edge::{self, task};
use crate::model::{NodeKey, Port};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// How long a port has to accept. It leaves time for one repetition of the first packet.
const CONNECT_MAX: Duration = Duration::from_millis(2_500);
/// When a kernel repeats the first packet of a connection.
const RETRANSMIT_AFTER: Duration = Duration::from_secs(1);
/// Connections that are opened at one time.
const AT_ONCE_MAX: usize = 64;
/// Open ports that are found within this time are reported together.
const TOGETHER: Duration = Duration::from_millis(10);

/// What a port check found since the last report.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PortsFound {
    pub(super) node: NodeKey,
    pub(super) number: u64,
    pub(super) open: Vec<Port>,
    pub(super) is_last: bool,
}

/// Connects to all ports and closes each connection at once. Reports open ports as they are found. `is_reachable` is false
/// while an [`Interference`](super::Interference) cuts the way to the node.
pub(super) async fn run<T: From<PortsFound>>(
    check: PortCheck,
    is_reachable: impl Fn() -> bool + Clone + Send + 'static,
    reports: mpsc::Sender<T>,
) {
    let PortCheck { node, number, addr, ports } = check;
    let mut waiting = ports.into_iter();
    let mut running = JoinSet::new();
    let mut open = Vec::new();
    let mut report_at = None;
    loop {
        while running.len() < AT_ONCE_MAX
            && let Some(port) = waiting.next()
        {
            running.spawn(task::inherit(accepts(SocketAddr::new(addr, port), is_reachable.clone())));
        }
        let at = report_at.unwrap_or_else(Instant::now);
        task::select! {
            tried = running.join_next() => match tried {
                Some(Ok(Some(port))) => {
                    open.push(port);
                    report_at.get_or_insert(Instant::now() + TOGETHER);
                }
                Some(_) => {}
                None => break,
            },
            () = tokio::time::sleep_until(at), if report_at.is_some() => {
                report_at = None;
                let found = PortsFound { node, number, open: std::mem::take(&mut open), is_last: false };
                if reports.send(found.into()).await.is_err() {
                    return;
                }
            }
        }
    }
    // Sending fails only when the agent has ended.
    let _ = reports.send(PortsFound { node, number, open, is_last: true }.into()).await;
}

async fn accepts(addr: SocketAddr, is_reachable: impl Fn() -> bool + Send) -> Option<Port> {
    let attempts = async move {
        while !is_reachable() {
            tokio::time::sleep(RETRANSMIT_AFTER).await;
        }
        edge::knock(addr).await
    };
    timeout(CONNECT_MAX, attempts).await.ok()?.ok()?;
    Some(addr.port())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{IpAddr, Ipv4Addr};

    #[tokio::test]
    async fn finds_the_ports_that_accept_connections() {
        let addr = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let listeners: Vec<_> =
            (0..100).map(|_| std::net::TcpListener::bind((addr, 0)).expect("a free port")).collect();
        let mut ports: Vec<Port> =
            listeners.iter().map(|l| l.local_addr().expect("is bound").port()).collect();
        let closed = {
            let listener = std::net::TcpListener::bind((addr, 0)).expect("a free port");
            listener.local_addr().expect("is bound").port()
        };
        ports.push(closed);
        ports.sort_unstable();
        let (reports, mut found) = mpsc::channel::<PortsFound>(1);
        let check = PortCheck { node: NodeKey(1), number: 7, addr, ports: ports.clone() };
        tokio::spawn(run(check, || true, reports));
        let mut open = Vec::new();
        while let Some(report) = found.recv().await {
            assert_eq!((report.node, report.number), (NodeKey(1), 7));
            open.extend(report.open);
            if report.is_last {
                break;
            }
        }
        open.sort_unstable();
        ports.retain(|port| *port != closed);
        assert_eq!(open, ports);
    }
}
