//! The sockets at which an agent answers requests: those of the API and of DNS.

use super::addresses::AgentAddresses;
use super::config::AgentConfig;
use super::error::StartError;
use super::passed::{PassedSockets, Serves, store};
use super::unix_socket::{self, SocketFile};
use super::{dns, http};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;

/// The open sockets.
#[derive(Debug)]
pub(super) struct Listeners {
    /// `None` on a simulated host.
    pub(super) api: Option<UnixListener>,
    /// The file of the API's socket, if this agent has created it.
    pub(super) socket_file: Option<SocketFile>,
    pub(super) http: Option<TcpListener>,
    pub(super) https: Option<TcpListener>,
    pub(super) xds: Option<TcpListener>,
    pub(super) dns: Option<dns::DnsSockets>,
}

impl Listeners {
    /// Takes the sockets of the service manager where they fit, and binds the others. The manager gets
    /// duplicates of those, if it keeps sockets for the next run.
    pub(super) fn open(
        passed: PassedSockets,
        config: &AgentConfig,
        addresses: &AgentAddresses,
    ) -> Result<Self, StartError> {
        #[cfg(test)]
        if let Some(process) = crate::edge::simulated() {
            let dns = addresses.dns.map(|addr| dns::DnsSockets::Simulated(process.bind(addr)));
            return Ok(Self { api: None, socket_file: None, http: None, https: None, xds: None, dns });
        }
        let (path, mode, group) = (config.socket(), config.socket_mode(), config.socket_group());
        let permit = || unix_socket::permit(path, mode, group);
        let passed = passed.select(path, addresses, permit)?;
        let (api, socket_file) = match passed.api {
            Some(listener) => (listener, None),
            None => {
                let (listener, mut file) = unix_socket::claim(path, mode, group)?;
                if store(Serves::Api, &[listener.as_fd()]) {
                    file.keep();
                }
                (listener, Some(file))
            }
        };
        let listener = |passed: Option<TcpListener>, what, addr: Option<SocketAddr>, bind: fn(_) -> _| {
            let bind_and_store = |addr| {
                let listener: Result<TcpListener, StartError> = bind(addr);
                listener.inspect(|listener| _ = store(what, &[listener.as_fd()]))
            };
            passed.map(Ok).or_else(|| addr.map(bind_and_store)).transpose()
        };
        let bind_dns = |addr| {
            let bound = dns::bind(addr)?;
            store(Serves::Dns, &bound.descriptors());
            Ok::<_, StartError>(bound)
        };
        let http = listener(passed.http, Serves::Http, addresses.http, http::bind)?;
        let https = listener(passed.https, Serves::Https, addresses.https, http::bind_https)?;
        let xds = listener(passed.xds, Serves::Xds, addresses.xds, http::bind_xds)?;
        let dns = passed.dns.map(Ok).or_else(|| addresses.dns.map(bind_dns)).transpose()?;
        Ok(Self { api: Some(api), socket_file, http, https, xds, dns })
    }
}
