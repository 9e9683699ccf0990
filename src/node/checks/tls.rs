//! TLS connections to targets.
//!
//! This module verifies the server's certificate against the certificates that the host trusts. Sessions are
//! never resumed, because each run checks whether a new client could connect.

use super::net::CheckAddress;
use super::{CheckFault, Context};
use crate::model::CheckTls;
use crate::os;
use crate::outbound::{TrustedCertificates, plain_error};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A TCP connection with TLS.
pub(super) type Secured = TlsStream<TcpStream>;

/// The ALPN name of HTTP/2 (RFC 7540, section 3.1).
pub(super) const H2: &[u8] = b"h2";

/// The ALPN name of HTTP/1.1 (RFC 7301, section 6).
pub(super) const HTTP_1_1: &[u8] = b"http/1.1";

/// The certificates that the host trusts.
#[derive(Debug, Default)]
pub(super) struct Roots(OnceCell<Arc<TrustedCertificates>>);

impl Roots {
    /// Returns the system's trusted certificates. They are read at the first call.
    async fn get(&self) -> Arc<TrustedCertificates> {
        let read = || async {
            // Reading fails only when the runtime is shutting down.
            let read = tokio::task::spawn_blocking(of_system).await;
            Arc::new(read.unwrap_or_else(|_| TrustedCertificates::new(Vec::new())))
        };
        Arc::clone(self.0.get_or_init(read).await)
    }

    /// Trusts only the given certificates.
    #[cfg(test)]
    pub(super) fn of(certificates: Vec<CertificateDer<'static>>) -> Self {
        Self(OnceCell::new_with(Some(Arc::new(TrustedCertificates::new(certificates)))))
    }
}

fn of_system() -> TrustedCertificates {
    let (found, errors) = os::trusted_certificates();
    let all = found.len();
    let trusted = TrustedCertificates::new(found);
    let added = trusted.usable();
    for error in &errors {
        tracing::debug!(%error, "cannot read trusted certificates");
    }
    if added == 0 {
        tracing::warn!("this host trusts no certificate; checks over TLS fail unless they skip verification");
    }
    tracing::debug!(added, ignored = all - added, "read the certificates that this host trusts");
    trusted
}

/// Connects to `endpoint` with TLS. `protocols` are the ALPN names to offer, the preferred one first.
pub(super) async fn connect(
    endpoint: &CheckAddress,
    tls: &CheckTls,
    protocols: &[&[u8]],
    context: &Context,
) -> Result<Secured, CheckFault> {
    let failed = |error: &(dyn std::error::Error + 'static)| CheckFault::at("tls", error);
    let wanted = if tls.server_name.is_empty() { &endpoint.host } else { &tls.server_name };
    let name = ServerName::try_from(wanted.clone()).map_err(|_| {
        CheckFault::new(format!("tls: server name {wanted:?}: expected a host name or an address"))
    })?;
    let stream = endpoint.connect(context).await?;
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions().map_err(|e| failed(&e))?;
    let verifier: Arc<dyn ServerCertVerifier> =
        if tls.skips_verification { Arc::new(AcceptAny(provider)) } else { context.roots.get().await };
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.alpn_protocols = protocols.iter().map(|p| p.to_vec()).collect();
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|e| failed(&plain_error(e)))
}

/// Whether client and server agreed on HTTP/2.
pub(super) fn negotiated_h2(stream: &Secured) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(H2)
}

/// Accepts any certificate. Signatures are not verified either. If any certificate is accepted, an attacker
/// can use one of their own, so verifying signatures would add nothing. It would only fail for certificates
/// in formats that are too old to parse.
#[derive(Debug)]
struct AcceptAny(Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAny {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
