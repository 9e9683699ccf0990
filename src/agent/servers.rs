//! The servers behind an agent's listeners.

use super::config::AgentConfig;
use super::dns::DnsServer;
use super::http::{ApiServer, Offer, TlsTerminator, serve_metrics};
use super::listeners::{ListenerKind, ListenerSocket, Listeners, PerListener};
use super::socket_keeper::SocketKeeper;
use crate::serve::api::Api;
use crate::serve::dns::{Metrics, Options};
use std::io;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio_util::sync::DropGuard;

pub(super) struct Servers {
    runtime: Handle,
    api: Api,
    http: ApiServer,
    /// Set if the API is served over TLS.
    tls: Option<Arc<TlsTerminator>>,
    /// Dropping an entry closes its listener.
    accepting: PerListener<DropGuard>,
    dns: Option<DnsServer>,
    dns_options: Options,
    dns_metrics: Arc<Metrics>,
    /// Dropped last, even if the loop panics: this agent owns the socket file until then.
    socket_keeper: Option<SocketKeeper>,
}

impl Servers {
    pub(super) fn start(
        runtime: &Handle,
        api: Api,
        listeners: Listeners,
        config: &AgentConfig,
        dns_metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        let tls = config.https().map(|https| TlsTerminator::new(https.files.clone()).map(Arc::new));
        let owns_socket = listeners.api.is_some() && !listeners.is_api_from_unit;
        let mut servers = Self {
            runtime: runtime.clone(),
            tls: tls.transpose().map_err(io::Error::other)?,
            http: ApiServer::start(runtime, api.clone(), listeners.api, api.pools())?,
            api,
            accepting: PerListener::new(),
            dns: None,
            dns_options: config.dns().options().clone(),
            dns_metrics,
            socket_keeper: None,
        };
        if owns_socket {
            let serve = Arc::clone(&servers.http.serve_unix);
            servers.socket_keeper = Some(SocketKeeper::start(runtime, listeners.socket_file, config, serve)?);
        }
        listeners.sockets.into_iter().try_for_each(|(kind, socket)| servers.serve(kind, socket))?;
        Ok(servers)
    }

    /// Serves at `socket`, instead of any earlier one of this kind.
    pub(super) fn serve(&mut self, kind: ListenerKind, socket: ListenerSocket) -> io::Result<()> {
        let Self { runtime, api, .. } = &*self;
        let tcp = match socket {
            ListenerSocket::Tcp(tcp) => tcp,
            ListenerSocket::Dns(sockets) => {
                let (options, metrics) = (self.dns_options.clone(), Arc::clone(&self.dns_metrics));
                let server = DnsServer::start(
                    runtime,
                    sockets,
                    options,
                    api.reader(),
                    metrics,
                    api.pools(),
                    api.recorder(),
                );
                self.dns = Some(server?);
                return Ok(());
            }
        };
        let accepting = match kind {
            ListenerKind::Http => self.http.serve(tcp, Offer::Everything, None),
            ListenerKind::Https => self.http.serve(tcp, Offer::Everything, self.tls.clone()),
            ListenerKind::Xds => self.http.serve(tcp, Offer::Xds, None),
            ListenerKind::Metrics => serve_metrics(runtime, api.clone(), tcp),
            ListenerKind::Dns => unreachable!("its row binds a pair of sockets"),
        };
        self.accepting.insert(kind, accepting?);
        Ok(())
    }

    /// Tells the clients of the Unix socket to wait for the next agent. Call it just before [`Self::stop`].
    pub(super) fn announce_restart(&self) {
        if let Some(keeper) = &self.socket_keeper {
            keeper.announce_restart();
        }
    }

    /// Stops accepting requests, and gives running ones a moment to complete.
    pub(super) async fn stop(&self) {
        tokio::join!(self.http.stop(), futures_util::future::join_all(self.dns.iter().map(DnsServer::stop)));
    }
}
