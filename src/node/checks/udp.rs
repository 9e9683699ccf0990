//! UDP checks.
//!
//! Most UDP services, such as statsd, syslog and DNS, do not answer an empty datagram. So silence passes by default, and
//! only the report of a closed port (ICMP) fails.

use super::net::CheckAddress;
use super::{CheckFault, Context, Finding};
use crate::host::os::connect::{is_itself, refused};
use crate::host::os::shortage::is_shortage;
use crate::model::ActiveCheck;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;

/// How long a check that needs no answer waits for the report of a closed port. That takes one round trip, and a new
/// instance is not returned meanwhile.
const REPORT_WITHIN: Duration = Duration::from_secs(1);

/// Sends an empty datagram and waits for an answer, an ICMP error or the timeout.
pub(super) async fn run(address: &str, check: &ActiveCheck, context: &Context) -> Finding {
    let mut sent = None;
    let asked = tokio::time::timeout(check.timeout, ask(address, context, &mut sent)).await;
    let is_sent = sent.is_some();
    if let Some((endpoint, peer, socket)) = sent {
        context.spares.prepare_udp(&endpoint, peer, socket);
    }
    let passing = || Finding::passing(format!("UDP connect {address}: Success"));
    match asked {
        Ok(Ok(())) => passing(),
        Ok(Err(fault)) => Finding::critical(fault),
        Err(_) if is_sent && !context.udp_needs_answer => passing(),
        Err(_) => {
            let what = if is_sent { "read" } else { "dial" };
            Finding::critical(format!("{what} udp {address}: {}", CheckFault::timeout(check.timeout)))
        }
    }
}

async fn ask(
    address: &str,
    context: &Context,
    sent: &mut Option<(CheckAddress, SocketAddr, Arc<UdpSocket>)>,
) -> Result<(), CheckFault> {
    let endpoint = CheckAddress::parse(address)?;
    let (socket, peer) = connect(&endpoint, context).await?;
    let failed =
        |what: &str, error: &std::io::Error| CheckFault::at(format_args!("{what} udp {peer}"), error);
    // The kernel may have chosen the port of the target, and the socket would answer itself.
    if is_itself(socket.local_addr(), socket.peer_addr()) {
        return Err(failed("read", &refused()));
    }
    socket.send(&[]).await.map_err(|e| failed("write", &e))?;
    *sent = Some((endpoint, peer, Arc::clone(&socket)));
    let mut answer = [0; 1];
    tokio::select! {
        biased;
        read = socket.recv(&mut answer) => read.map(drop).map_err(|e| failed("read", &e)),
        () = tokio::time::sleep(REPORT_WITHIN), if !context.udp_needs_answer => Ok(()),
    }
}

/// Only a connected socket reports a closed port.
async fn connect(
    endpoint: &CheckAddress,
    context: &Context,
) -> Result<(Arc<UdpSocket>, SocketAddr), CheckFault> {
    if context.uses_spares {
        let spare = context.spares.connect_udp(endpoint).await;
        context.note_failure(spare.is_none());
        return spare.ok_or_else(|| CheckFault::new("dial udp: no spare socket"));
    }
    let found = endpoint.addresses(context).await;
    let peer = found.map_err(|fault| CheckFault::new(format!("dial udp: {fault}")))?[0];
    let any: SocketAddr =
        if peer.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let failed = |error: std::io::Error| CheckFault::at(format_args!("dial udp {peer}"), &error);
    let socket = UdpSocket::bind(any)
        .await
        .inspect_err(|error| context.note_failure(is_shortage(error)))
        .map_err(failed)?;
    socket.connect(peer).await.map_err(failed)?;
    Ok((Arc::new(socket), peer))
}
