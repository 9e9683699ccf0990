//! TLS for requests: which servers to trust, and the certificate to show them.

use super::CachedFiles;
use super::identity::RenewedIdentity;
use super::trust::{TrustedCertificates, plain_error};
use crate::model::read_text;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, InconsistentKeys};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Maximum size of a file in bytes. All public authorities together take 0.3 MB.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// A new connection reads the files again after this time, because certificates and authorities are renewed.
const REREAD_AFTER: Duration = Duration::from_secs(10);
/// A host's trust store has hundreds of files, and no earlier copy can stand in at first.
const FIRST_READ_MAX: Duration = Duration::from_secs(20);

/// What the user has set. All files are in PEM.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The authorities to trust, in place of those that the host trusts.
    pub ca: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    /// The name that the server's certificate must have, in place of that in its URL.
    pub server_name: Option<String>,
}

/// The default trusts what the host trusts, and reads that at the first connection.
#[derive(Debug, Clone)]
pub struct TlsSettings {
    config: CachedFiles<Arc<ClientConfig>>,
    shown: Arc<RenewedIdentity>,
    server_name: Option<String>,
}

impl Default for TlsSettings {
    fn default() -> Self {
        TlsFiles::default().cached(None, Arc::default())
    }
}

impl TlsFiles {
    /// Reads the files. The error names the file and what was expected.
    pub fn load(&self) -> Result<TlsSettings, String> {
        let has_files = self.ca.is_some() || self.cert.is_some() || self.key.is_some();
        let shown = Arc::default();
        let config = if has_files { Some(self.client_config(&shown)?) } else { None };
        Ok(self.clone().cached(config, shown))
    }

    fn cached(self, config: Option<Arc<ClientConfig>>, shown: Arc<RenewedIdentity>) -> TlsSettings {
        let renewed = Arc::clone(&shown);
        let server_name = self.server_name.clone();
        let read = move || {
            self.client_config(&renewed)
                .inspect_err(|error| tracing::warn!(%error, "cannot read the TLS files again"))
                .ok()
        };
        TlsSettings { config: CachedFiles::new(config, read), shown, server_name }
    }

    fn client_config(&self, shown: &Arc<RenewedIdentity>) -> Result<Arc<ClientConfig>, String> {
        let identity = match (&self.cert, &self.key) {
            (None, None) => None,
            (Some(cert), Some(key)) => Some(identity(cert, key)?),
            (Some(one), None) | (None, Some(one)) => {
                return Err(format!("{}: expected both a certificate and its key", one.display()));
            }
        };
        let builder = trusting(match &self.ca {
            Some(ca) => TrustedCertificates::new(certificates(ca)?),
            None => TrustedCertificates::of_host().ok_or(TrustedCertificates::UNREAD)?,
        });
        Ok(Arc::new(match identity {
            Some(identity) => {
                shown.renew(identity);
                builder.with_client_cert_resolver(shown.clone())
            }
            None => builder.with_no_client_auth(),
        }))
    }
}

impl TlsSettings {
    /// Keeps showing the certificate of `earlier` settings for as long as only that one is valid.
    pub(crate) fn succeed(&self, earlier: &Self) {
        self.shown.succeed(&earlier.shown);
    }

    pub(super) async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = self.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned()).map_err(|_| {
            io::Error::other(format!("server name {name:?}: expected a host name or an address"))
        })?;
        TlsConnector::from(self.config().await?).connect(name, stream).await.map_err(plain_error)
    }

    /// Reads the files unless they are cached.
    pub(super) async fn config(&self) -> io::Result<Arc<ClientConfig>> {
        let config = tokio::time::timeout(FIRST_READ_MAX, self.config.get(REREAD_AFTER)).await;
        let late = |_| {
            io::Error::other(format!("cannot read the host's trusted certificates within {FIRST_READ_MAX:?}"))
        };
        config.map_err(late)?.ok_or_else(|| io::Error::other(TrustedCertificates::UNREAD))
    }
}

/// Whether a handshake failed because no trusted authority has signed the server's certificate.
pub(super) fn is_unknown_issuer(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)))
}

fn trusting(
    trusted: TrustedCertificates,
) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has cipher suites for them")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trusted))
}

/// Reads a certificate chain and its key.
pub fn identity(cert: &Path, key: &Path) -> Result<CertifiedKey, String> {
    let private = PrivateKeyDer::from_pem_slice(read(key)?.as_bytes())
        .map_err(|_| format!("{}: expected a private key in PEM, without a password", key.display()))?;
    let signer = aws_lc_rs::sign::any_supported_type(&private)
        .map_err(|e| format!("{}: expected an RSA, ECDSA or Ed25519 key: {e}", key.display()))?;
    let identity = CertifiedKey::new(certificates(cert)?, signer);
    // Other errors mean that rustls cannot parse the certificate, as with X.509 version 1. The peer decides then.
    if identity.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
        return Err(format!("{}: expected the key of {}", key.display(), cert.display()));
    }
    Ok(identity)
}

pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_slice_iter(read(path)?.as_bytes()).collect::<Result<Vec<_>, _>>();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| format!("{}: expected certificates in PEM", path.display()))
}

fn read(path: &Path) -> Result<String, String> {
    let read = || {
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("expected a regular file"));
        }
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().map_err(|e: io::Error| format!("cannot read {}: {e}", path.display()))?;
    read_text(bytes).map_err(|error| format!("{}: expected PEM, but {error}", path.display()))
}
