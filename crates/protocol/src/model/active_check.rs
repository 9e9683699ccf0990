use super::{HostPort, Port};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A health check that the agent runs itself, at regular intervals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveCheck {
    /// What to run or to connect to.
    pub target: CheckTarget,
    /// Time from the end of one run to the start of the next, at least one second.
    pub interval: Duration,
    /// A run that takes longer counts as failed.
    pub timeout: Duration,
    /// Consecutive successes until the status is passing again, at least 1.
    pub successes_before_passing: u32,
    /// Consecutive failures until the status is warning, at most `failures_before_critical`.
    pub failures_before_warning: u32,
    /// Consecutive failures until the status is critical, at least 1.
    pub failures_before_critical: u32,
    /// Maximum number of output bytes to keep.
    pub output_bytes_max: usize,
}

/// The kind of a check, with its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckTarget {
    /// An HTTP request. A 2xx response is passing, 429 is warning.
    Http(HttpCheck),
    /// A TCP connection, optionally with a TLS handshake.
    Tcp {
        /// `host:port`.
        address: String,
        /// TLS settings for a handshake after connecting; `None` without TLS.
        tls: Option<CheckTls>,
    },
    /// An empty UDP datagram. The check fails if the port is reported as closed.
    Udp {
        /// `host:port`.
        address: String,
    },
    /// A call of `grpc.health.v1.Health/Check`. The answer `SERVING` is passing.
    Grpc {
        /// `host:port`.
        address: String,
        /// The service to ask for; empty for the server as a whole.
        service: String,
        /// TLS settings; `None` without TLS.
        tls: Option<CheckTls>,
    },
    /// An HTTP/2 ping.
    H2Ping {
        /// `host:port`.
        address: String,
        /// TLS settings; `None` without TLS.
        tls: Option<CheckTls>,
    },
    /// A program. Exit code 0 is passing, 1 is warning.
    Script {
        /// The program and its arguments; not empty.
        args: Vec<String>,
    },
}

impl CheckTarget {
    /// The port that it connects to. A script has none.
    pub fn port(&self) -> Option<Port> {
        match self {
            #[cfg(feature = "http-checks")]
            Self::Http(request) => super::parse_http_url(&request.url, None).ok()?.port_or_known_default(),
            #[cfg(not(feature = "http-checks"))]
            Self::Http(_) => None,
            Self::Tcp { address, .. }
            | Self::Udp { address }
            | Self::Grpc { address, .. }
            | Self::H2Ping { address, .. } => Some(HostPort::parse(address).ok()?.port),
            Self::Script { .. } => None,
        }
    }

    /// The same target at another port.
    pub(crate) fn at_port(&self, port: Port) -> Option<Self> {
        let mut moved = self.clone();
        match &mut moved {
            #[cfg(not(feature = "http-checks"))]
            Self::Http(_) => return None,
            #[cfg(feature = "http-checks")]
            Self::Http(request) => {
                let mut url = super::parse_http_url(&request.url, None).ok()?;
                url.set_port(Some(port)).ok()?;
                request.url = url.into();
            }
            Self::Tcp { address, .. }
            | Self::Udp { address }
            | Self::Grpc { address, .. }
            | Self::H2Ping { address, .. } => {
                *address = format!("{}:{port}", address.rsplit_once(':')?.0);
            }
            Self::Script { .. } => return None,
        }
        Some(moved)
    }

    /// The texts that say what is checked.
    pub(super) fn subject(&self) -> Vec<&String> {
        match self {
            Self::Http(request) => vec![&request.url],
            Self::Tcp { address, .. } | Self::Udp { address } | Self::H2Ping { address, .. } => vec![address],
            Self::Grpc { address, service, .. } => vec![address, service],
            Self::Script { args } => args.iter().collect(),
        }
    }

    /// The name of the kind, as in [`CheckRecord::kind`](super::CheckRecord::kind).
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Http(_) => "http",
            Self::Tcp { .. } => "tcp",
            Self::Udp { .. } => "udp",
            Self::Grpc { .. } => "grpc",
            Self::H2Ping { .. } => "h2ping",
            Self::Script { .. } => "script",
        }
    }
}

/// The request of an HTTP check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpCheck {
    /// `http://` or `https://`.
    pub url: String,
    /// `GET`, `POST`, ...
    pub method: String,
    /// Request headers. `Host` replaces the host of the URL.
    pub headers: BTreeMap<String, Vec<String>>,
    /// The request body.
    pub body: String,
    /// Whether to follow redirects, up to ten.
    pub follows_redirects: bool,
    /// TLS settings for `https://`.
    pub tls: CheckTls,
}

/// How a check verifies the certificate of a server.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CheckTls {
    /// The expected name in the certificate; empty for the host name of the target.
    pub server_name: String,
    /// Accept any certificate.
    pub skips_verification: bool,
}
