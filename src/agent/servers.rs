//! The servers of an agent: the API and DNS.

use super::error::StartError;
use super::{dns, http};
use crate::callers::CallerRecorder;
use crate::clusters::ClusterReader;
use crate::dns::{Metrics, Options};
use crate::pools::PoolMeters;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::runtime::Handle;

/// The API server, and the DNS server if it is configured.
#[derive(Debug)]
pub(super) struct Servers {
    pub(super) api: http::ApiServer,
    /// Set if the API is served over TLS.
    pub(super) tls: Option<Arc<http::TlsTerminator>>,
    pub(super) metrics: http::MetricsServer,
    pub(super) dns: Option<Dns>,
}

/// A running DNS server with everything that is needed to start it again.
#[derive(Debug)]
pub(super) struct Dns {
    server: dns::DnsServer,
    runtime: Handle,
    options: Options,
    clusters: ClusterReader,
    metrics: Arc<Metrics>,
    pools: PoolMeters,
    recorder: Option<CallerRecorder>,
}

impl Dns {
    pub(super) fn start(
        runtime: &Handle,
        bound: dns::DnsSockets,
        options: Options,
        clusters: ClusterReader,
        metrics: Arc<Metrics>,
        pools: PoolMeters,
        recorder: Option<CallerRecorder>,
    ) -> std::io::Result<Self> {
        let server = dns::DnsServer::start(
            runtime,
            bound,
            options.clone(),
            clusters.clone(),
            Arc::clone(&metrics),
            &pools,
            recorder.clone(),
        )?;
        Ok(Self { server, runtime: runtime.clone(), options, clusters, metrics, pools, recorder })
    }
}

impl Servers {
    /// Moves the API over TCP to this address.
    pub(super) fn move_http(&mut self, addr: SocketAddr) -> Result<(), StartError> {
        Ok(self.api.move_tcp(http::bind(addr)?)?)
    }

    /// Moves the API over TLS to this address.
    pub(super) fn move_https(&mut self, addr: SocketAddr) -> Result<(), StartError> {
        let Some(tls) = &self.tls else { return Ok(()) };
        Ok(self.api.move_https(http::bind_https(addr)?, Arc::clone(tls))?)
    }

    /// Moves the address for xDS alone.
    pub(super) fn move_xds(&mut self, addr: SocketAddr) -> Result<(), StartError> {
        Ok(self.api.move_xds(http::bind_xds(addr)?)?)
    }

    /// Moves the address for metrics alone.
    pub(super) fn move_metrics(&mut self, addr: SocketAddr) -> Result<(), StartError> {
        Ok(self.metrics.serve(http::bind_metrics(addr)?)?)
    }

    /// Moves the DNS server to this address.
    pub(super) fn move_dns(&mut self, addr: SocketAddr) -> Result<(), StartError> {
        let Some(dns) = &mut self.dns else { return Ok(()) };
        let (options, clusters) = (dns.options.clone(), dns.clusters.clone());
        // The previous server ends when it is dropped.
        dns.server = dns::DnsServer::start(
            &dns.runtime,
            dns::bind(addr)?,
            options,
            clusters,
            Arc::clone(&dns.metrics),
            &dns.pools,
            dns.recorder.clone(),
        )?;
        Ok(())
    }

    /// Stops accepting requests, and gives running ones a moment to complete.
    pub(super) async fn stop(&self) {
        let dns = async {
            if let Some(dns) = &self.dns {
                dns.server.stop().await;
            }
        };
        tokio::join!(self.api.stop(), dns);
    }
}
