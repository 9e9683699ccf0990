//! Leads ports of this machine to the hosts, so that a bookmark survives the sandbox.

use super::file::{SystemFile, WantedForward};
use crate::sandbox::directory::{ForwardDescription, SandboxDescription};
use crate::sandbox::isolation::loopback;
use anyhow::Context as _;
use serde_json::json;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpStream};

/// An address on this machine whose traffic goes from a host to a port of the host with the name or address `to`.
pub(super) async fn path(
    sandbox: &SandboxDescription,
    from: usize,
    to: &str,
    port: u16,
) -> anyhow::Result<SocketAddr> {
    if !sandbox.isolated {
        return Ok((sandbox.host_at(to)?.ip, port).into());
    }
    let request = format!("hosts/{}/forward", sandbox.hosts[from].name);
    Ok(sandbox.ask(&request, &json!({"to": to, "port": port})).await?.trim().parse()?)
}

/// The file's fixed ports. They are taken before anything starts, so that a second start of the same file fails at once.
pub(super) struct FixedPorts {
    forwards: Vec<Option<TcpListener>>,
    dashboard: Option<TcpListener>,
    is_test: bool,
}

impl FixedPorts {
    /// A test takes none, because it runs alongside others.
    pub(super) async fn take(system: &SystemFile, is_test: bool) -> anyhow::Result<Self> {
        let take = async |what: &str, port: u16| {
            if is_test || port == 0 {
                return Ok(None);
            }
            let listener = TcpListener::bind(loopback(port)).await.map(Some);
            listener.with_context(|| format!("{what} {port}: expected a port that is free on this machine"))
        };
        let mut forwards = Vec::new();
        for forward in &system.forwards {
            forwards.push(take("forward", if is_shared(system, forward) { 0 } else { forward.local }).await?);
        }
        Ok(Self {
            is_test,
            forwards,
            dashboard: take("dashboard", system.dashboard.map_or(0, Into::into)).await?,
        })
    }

    /// Returns the forwards, and the address of the dashboard.
    pub(super) async fn open(
        self,
        system: &SystemFile,
        sandbox: &SandboxDescription,
    ) -> anyhow::Result<(Vec<ForwardDescription>, SocketAddr)> {
        let mut forwards = Vec::new();
        for (wanted, listener) in system.forwards.iter().zip(self.forwards) {
            let (host, port) = (system.name(wanted.host).to_owned(), wanted.port);
            let target = path(sandbox, wanted.host, &host, port).await?;
            let address = if self.is_test || !is_shared(system, wanted) {
                relay(listener, target)?
            } else {
                // Unless the application has the port on every address.
                relay(TcpListener::bind(loopback(port)).await.ok(), target)?;
                loopback(port)
            };
            forwards.push(ForwardDescription { host, port, address });
        }
        Ok((forwards, relay(self.dashboard, sandbox.hosts[0].http)?))
    }
}

/// Whether the application itself may need the local port.
const fn is_shared(system: &SystemFile, forward: &WantedForward) -> bool {
    !system.isolate && forward.local == forward.port
}

/// Returns the address that now leads to `target`.
fn relay(listener: Option<TcpListener>, target: SocketAddr) -> std::io::Result<SocketAddr> {
    let Some(mut listener) = listener else { return Ok(target) };
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        loop {
            let (mut caller, _) = axum::serve::Listener::accept(&mut listener).await;
            tokio::spawn(async move {
                let mut server = TcpStream::connect(target).await?;
                caller.set_nodelay(true)?;
                server.set_nodelay(true)?;
                tokio::io::copy_bidirectional(&mut caller, &mut server).await
            });
        }
    });
    Ok(address)
}
