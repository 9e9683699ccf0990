//! Delays a command whose port is still held by the default drain of its predecessor.
//!
//! A script that sends SIGTERM and starts the next version a second later does not know about the drain. The new server would find its
//! port in use and exit, and the host would be left with no instance. Delaying it as long as the old one restores the script's timing.

use shoal::client::Client;
use shoal::host::os::listeners::TcpListeners;
use shoal_protocol::model::HolderPhase;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(20);

/// Returns once no draining holder keeps `port` open, or the agent does not tell.
pub(super) async fn until_gone(client: &Client, port: u16) {
    while is_draining_at(client, port).await && is_open(port) {
        tokio::time::sleep(PAUSE).await;
    }
}

async fn is_draining_at(client: &Client, port: u16) -> bool {
    let held = client.held_ids().await.unwrap_or_default();
    let mut holders = held.iter().flat_map(|instance| &instance.holders);
    holders.any(|holder| holder.live && holder.port == port && holder.phase == HolderPhase::Draining.as_str())
}

/// Many servers close their port first, and then finish their requests.
fn is_open(port: u16) -> bool {
    TcpListeners::current().iter().any(|socket| socket.address.port() == port)
        || shoal::host::os::has_udp_socket(port)
}
