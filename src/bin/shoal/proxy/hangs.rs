//! Tells a host that hangs from one whose agent has crashed while its server is busy.
//!
//! Port checks find both hung, because a server that handles one connection at a time shows them no sign of life. Its open
//! connection still works, though. A host that hangs keeps its agent's socket, whereas the kernel of a healthy host refuses a datagram
//! to a crashed agent.

use futures_util::future::join_all;
use shoal::client::{Client, RankedInstance};
use shoal_types::InstanceCause;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// A round trip. It delays the failover from a host that hangs.
const REFUSAL_WITHIN: Duration = Duration::from_millis(200);

/// For each node with a hung instance, whether its agent has crashed.
#[derive(Debug, Default)]
pub(super) struct HungNodes(BTreeMap<String, bool>);

impl HungNodes {
    /// Tests the nodes whose instances have begun to hang.
    pub(super) async fn update(&mut self, instances: &[RankedInstance], client: &Client) {
        let hung = instances.iter().filter(|ranked| ranked.cause == Some(InstanceCause::Hung));
        let hung =
            BTreeMap::from_iter(hung.map(|ranked| (&ranked.instance.node.name, &ranked.instance.node)));
        self.0.retain(|name, _| hung.contains_key(name));
        if hung.len() == self.0.len() {
            return;
        }
        let members = client.members().await.unwrap_or_default();
        let tests = hung.values().filter(|node| !self.0.contains_key(&node.name)).map(async |node| {
            // A node of a linked cluster is no member, but may have a member's name.
            let member = members.iter().find(|member| member.name == node.name);
            let address = member.and_then(|member| member.address.parse::<SocketAddr>().ok());
            let has_crashed = match address.filter(|address| node.address.parse() == Ok(address.ip())) {
                Some(address) => refuses(address).await.unwrap_or(false),
                None => false,
            };
            (node.name.clone(), has_crashed)
        });
        let results = join_all(tests).await;
        self.0.extend(results);
    }

    pub(super) fn has_crashed_agent(&self, node: &str) -> bool {
        self.0.get(node) == Some(&true)
    }
}

async fn refuses(address: SocketAddr) -> io::Result<bool> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(address).await?;
    socket.send(&[]).await?;
    tokio::time::timeout(REFUSAL_WITHIN, socket.ready(Interest::ERROR)).await??;
    Ok(socket.take_error()?.is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused))
}
