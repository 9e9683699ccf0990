//! TLS connections to targets.
//!
//! This module verifies the server's certificate against the certificates that the host trusts. Sessions are
//! never resumed, because each run checks whether a new client could connect.

use super::net::CheckAddress;
use super::spare::CheckStream;
use super::{CheckFault, Context};
use crate::host::outbound::{CachedFiles, TrustedCertificates, plain_error};
use crate::model::CheckTls;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A TCP connection with TLS.
pub(super) type Secured = TlsStream<CheckStream>;

/// The ALPN name of HTTP/2 (RFC 7540, section 3.1).
pub(super) const H2: &[u8] = b"h2";

/// The ALPN name of HTTP/1.1 (RFC 7301, section 6).
pub(super) const HTTP_1_1: &[u8] = b"http/1.1";

/// The shortest time between two reads of the trust store that rejected certificates cause.
const REREAD_AFTER: Duration = Duration::from_secs(5);

/// The certificates that the host trusts.
#[derive(Debug, Clone)]
pub(super) struct Roots(CachedFiles<Arc<TrustedCertificates>>);

impl Default for Roots {
    fn default() -> Self {
        let mut has_warned = false;
        Self(CachedFiles::new(None, move || {
            let trusted = TrustedCertificates::of_host()?;
            if trusted.usable() == 0 && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "this host trusts no certificate; checks over TLS fail unless they skip verification"
                );
            }
            tracing::debug!(usable = trusted.usable(), "read the certificates that this host trusts");
            Some(Arc::new(trusted))
        }))
    }
}

#[cfg(test)]
impl Roots {
    /// Trusts only the given certificates.
    pub(super) fn of(certificates: Vec<CertificateDer<'static>>) -> Self {
        Self(CachedFiles::new(Some(Arc::new(TrustedCertificates::new(certificates))), || None))
    }
}

/// Connects to `endpoint` with TLS. `protocols` are the ALPN names to offer, the preferred one first.
pub(super) async fn connect(
    endpoint: &CheckAddress,
    tls: &CheckTls,
    protocols: &[&[u8]],
    context: &Context,
) -> Result<Secured, CheckFault> {
    let failed = |error: std::io::Error| CheckFault::at("tls", &plain_error(error));
    let wanted = if tls.server_name.is_empty() { &endpoint.host } else { &tls.server_name };
    let name = ServerName::try_from(wanted.clone()).map_err(|_| {
        CheckFault::new(format!("tls: server name {wanted:?}: expected a host name or an address"))
    })?;
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder =
        builder.with_safe_default_protocol_versions().map_err(|error| CheckFault::at("tls", &error))?;
    let handshake = |stream, verifier: Arc<dyn ServerCertVerifier>| {
        let mut config =
            builder.clone().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
        config.resumption = Resumption::disabled();
        config.alpn_protocols = protocols.iter().map(|p| p.to_vec()).collect();
        TlsConnector::from(Arc::new(config)).connect(name.clone(), stream)
    };
    let stream = endpoint.connect(context).await?;
    if tls.skips_verification {
        return handshake(stream, Arc::new(AcceptAny(provider))).await.map_err(failed);
    }
    let Some(roots) = context.roots.0.get(Duration::MAX).await else {
        context.note_failure(true);
        return Err(CheckFault::new(format!("tls: {}", TrustedCertificates::UNREAD)));
    };
    let mut result = handshake(stream, roots.clone()).await;
    if result.as_ref().is_err_and(may_lack_issuer)
        && let Some(newer) = context.roots.0.get(REREAD_AFTER).await
        && !newer.is_same_as(&roots)
    {
        result = handshake(endpoint.connect(context).await?, newer).await;
    }
    result.map_err(|error| match remedy(&error) {
        Some(remedy) => CheckFault::new(format!("{}; {remedy}", failed(error))),
        None => failed(error),
    })
}

/// How to make a check accept the certificate that it has rejected. Commands have no flags for TLS, so this names the keys.
fn remedy(error: &std::io::Error) -> Option<&'static str> {
    use rustls::CertificateError::{NotValidForName, NotValidForNameContext};
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    if matches!(
        cause,
        Some(rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
    ) {
        Some("to expect another name, define the check in a file with tls_server_name")
    } else if may_lack_issuer(error) {
        Some(
            "add the certificate or its CA to the host's trust store or the agent's SSL_CERT_FILE, or define the check \
             in a file with tls_skip_verify = true",
        )
    } else {
        None
    }
}

/// Whether another trust store could make the handshake succeed. A renewed CA with the old name causes a bad signature, and
/// [`TrustedCertificates`] has its own error for a self-signed certificate.
fn may_lack_issuer(error: &std::io::Error) -> bool {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidForName, NotValidForNameContext};
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(cause)) => !matches!(
            cause,
            Expired | ExpiredContext { .. } | NotValidForName | NotValidForNameContext { .. }
        ),
        other => matches!(other, Some(rustls::Error::General(_))),
    }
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
