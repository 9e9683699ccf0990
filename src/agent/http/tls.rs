//! TLS for the API's `https` address.
//!
//! Certificates are renewed by programs that know nothing about Shoal. So a new connection first checks whether the files
//! have changed. A renewal writes two files, and until both fit the previous certificate stays in use.

use crate::host::outbound::{
    CachedFiles, CertificateRole, OwnCertificate, RenewedIdentity, TrustedCertificates, certificates,
    identity, plain_error,
};
use crate::serve::api::access::Caller;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::server::WebPkiClientVerifier;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// How long a connection may hold one of the API's slots without completing its handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Minimum time between two warnings about refused clients.
const WARNING_GAP: Duration = Duration::from_secs(10);

/// All are in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::agent) struct CertificateFiles {
    pub(in crate::agent) cert: PathBuf,
    pub(in crate::agent) key: PathBuf,
    /// If set, clients need a certificate from one of these authorities.
    pub(in crate::agent) client_ca: Option<PathBuf>,
}

/// What changes when a file is written or replaced: its inode, its size and the time of its last change.
type FileStamp = Option<(u64, u64, i64, i64)>;

impl CertificateFiles {
    pub(in crate::agent) fn paths(&self) -> impl Iterator<Item = &Path> {
        [&self.cert, &self.key].into_iter().chain(&self.client_ca).map(PathBuf::as_path)
    }

    pub(in crate::agent) fn own(&self) -> OwnCertificate {
        OwnCertificate { key: "https_cert_file", path: self.cert.clone(), role: CertificateRole::Server }
    }

    fn stamps(&self) -> Vec<FileStamp> {
        let stamp =
            |path: &Path| path.metadata().ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()));
        self.paths().map(stamp).collect()
    }

    /// The error names the file and what was expected.
    pub(in crate::agent) fn load(&self) -> Result<Arc<ServerConfig>, String> {
        self.load_into(Arc::default())
    }

    fn load_into(&self, shown: Arc<RenewedIdentity>) -> Result<Arc<ServerConfig>, String> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let clients = match &self.client_ca {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(path) => TrustedCertificates::new(certificates(path)?)
                .for_clients()
                .map_err(|e| format!("{}: expected CA certificates: {e}", path.display()))?,
        };
        shown.renew(identity(&self.cert, &self.key)?);
        // Without ALPN clients choose HTTP/1.1, which the API speaks. HTTP/2 is only for xDS.
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has cipher suites for them")
            .with_client_cert_verifier(clients)
            .with_cert_resolver(shown);
        Ok(Arc::new(config))
    }
}

/// Performs handshakes with the newest usable content of the files.
#[derive(Debug)]
pub(in crate::agent) struct TlsTerminator {
    config: CachedFiles<Arc<ServerConfig>>,
    warned_at: Mutex<Option<Instant>>,
}

impl TlsTerminator {
    pub(in crate::agent) fn new(files: CertificateFiles) -> Result<Self, String> {
        let (mut loaded, mut failed) = (files.stamps(), Vec::new());
        let shown = Arc::default();
        let config = files.load_into(Arc::clone(&shown))?;
        let read_if_changed = move || {
            let present = files.stamps();
            if present == loaded {
                return None;
            }
            match files.load_into(Arc::clone(&shown)) {
                Ok(config) => {
                    loaded = present;
                    tracing::info!("read the certificate files for https again");
                    if let Some(reason) = files.own().defect() {
                        tracing::warn!(%reason, "clients will refuse the certificate of https");
                    }
                    Some(config)
                }
                // The next connection tries again, because the agent may merely have lacked a descriptor.
                Err(error) => {
                    if present != failed {
                        tracing::warn!(%error, "https keeps its previous certificate files");
                    }
                    failed = present;
                    None
                }
            }
        };
        Ok(Self { config: CachedFiles::new(Some(config), read_if_changed), warned_at: Mutex::default() })
    }

    /// Returns `None` if the handshake fails.
    pub(super) async fn accept(
        self: Arc<Self>,
        stream: TcpStream,
        caller: Caller,
    ) -> Option<TlsStream<TcpStream>> {
        let handshake = async {
            let config = self.config.get(Duration::ZERO).await.expect("the files were read at the start");
            TlsAcceptor::from(config).accept(stream).await
        };
        let result = tokio::time::timeout(HANDSHAKE_MAX, handshake).await.ok()?;
        result.map_err(|error| self.log_failure(error, caller)).ok()
    }

    /// A client that only closes its connection, as a TCP check does, is not worth a warning.
    fn log_failure(&self, error: std::io::Error, caller: Caller) {
        let warned_at = &mut *self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        let Some(cause) = cause.filter(|_| warned_at.is_none_or(|at| at.elapsed() >= WARNING_GAP)) else {
            return tracing::debug!(%caller, %error, "a TLS handshake with the API failed");
        };
        *warned_at = Some(Instant::now());
        let expected = match cause {
            rustls::Error::InvalidCertificate(_)
            | rustls::Error::NoCertificatesPresented
            | rustls::Error::General(_) => {
                "a current client certificate of X.509 version 3 that is in https_client_ca_file, or from a CA in it"
            }
            rustls::Error::AlertReceived(_) => {
                "a client that trusts https_cert_file, which must not have expired"
            }
            _ => "a client that speaks TLS 1.2 or 1.3, not plain HTTP",
        };
        tracing::warn!(%caller, error = %plain_error(error), expected, "a TLS handshake with the API failed");
    }
}
