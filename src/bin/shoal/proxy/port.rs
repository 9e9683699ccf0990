//! The proxy of `--listen`: one port for one service.

use super::follower::ServiceFollower;
use super::forwarder::ForwardingRules;
use super::listener::ProxyListener;
use super::process::ProxyProcess;
use super::reporter::ProxyIdentity;
use super::services::PreparedService;
use super::store::{SocketKey, SocketStore};
use std::io;
use tokio::task::LocalSet;

/// Forwards until a signal ends the proxy. A successor has no `listener`, and takes the leader's.
pub(crate) async fn serve_port(
    mut process: ProxyProcess,
    listener: Option<ProxyListener>,
    mut follower: ServiceFollower,
    rules: ForwardingRules,
    on_start: impl FnOnce(),
) -> io::Result<()> {
    let own = listener.as_ref().map(ProxyListener::duplicate).transpose()?;
    let sockets = process.sockets(own.map(SocketStore::of_port))?;
    let listener = match listener {
        Some(listener) => listener,
        None => ProxyListener::adopt(sockets.get(SocketKey::Port)?, None)?,
    };
    let (services, address) = (process.services(rules, false)?, listener.addresses()[0]);
    follower.listen_port = address.port();
    let label = address.to_string();
    if services.inherited(&label).is_some_and(|service| service.has_instances) {
        follower.insist().await;
    }
    let identity = ProxyIdentity {
        client: follower.client().clone(),
        listen: label.clone(),
        complete: Box::new(|_| {}),
    };
    let service =
        PreparedService { label, listener, private_diag: None, follower, log: services.log.clone() };
    let serve =
        async { process.run((&services, identity), services.start(service, |_| {})?, on_start).await };
    LocalSet::new().run_until(serve).await
}
