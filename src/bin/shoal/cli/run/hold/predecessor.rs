//! Delays a command whose port is still held by the default drain of its predecessor.
//!
//! A script that sends SIGTERM and starts the next version a second later does not know about the drain. The new server would find its
//! port in use and exit, and the host would be left with no instance. Delaying it as long as the old one restores the script's timing.

use super::substitutes;
use shoal::client::Client;
use shoal::host::os::listeners::TcpListeners;
use shoal_protocol::model::HolderPhase;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(20);

/// Returns once no holder drains at `port`, or the agent does not tell. A server that has closed its port can still hold a lock or
/// another port. But without a substitute for the instance `id`, there was no drain, and waiting for its exit would lengthen an outage.
pub(super) async fn until_gone(client: &Client, id: &str, port: u16) {
    if !is_draining_at(client, port).await {
        return;
    }
    let has_exited = async {
        while is_draining_at(client, port).await {
            tokio::time::sleep(PAUSE).await;
        }
    };
    let is_needed = async {
        if let Some(own) = client.local_services().await.unwrap_or_default().remove(id) {
            substitutes::until_none_remains(client, own).await;
        }
        while is_open(port) {
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        () = has_exited => {}
        () = is_needed => {}
    }
}

async fn is_draining_at(client: &Client, port: u16) -> bool {
    let held = client.held_ids().await.unwrap_or_default();
    let mut holders = held.iter().flat_map(|instance| &instance.holders);
    holders.any(|holder| holder.live && holder.port == port && holder.phase == HolderPhase::Draining.as_str())
}

fn is_open(port: u16) -> bool {
    TcpListeners::current().iter().any(|socket| socket.address.port() == port)
        || shoal::host::os::has_udp_socket(port)
}
