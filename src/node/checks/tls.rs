//! TLS connections to targets.
//!
//! This module verifies the server's certificate against the certificates that the host trusts. Sessions are
//! never resumed, because each run checks whether a new client could connect.

use super::net::CheckAddress;
use super::{CheckFault, Context};
use crate::model::CheckTls;
use crate::os;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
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
pub(super) struct Roots(OnceCell<Arc<Trusted>>);

#[derive(Debug)]
struct Trusted {
    /// Issuers of other certificates.
    anchors: RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
}

impl Trusted {
    /// Also returns how many of the certificates can be read.
    fn new(certificates: Vec<CertificateDer<'static>>) -> (Self, usize) {
        let mut anchors = RootCertStore::empty();
        let (added, _) = anchors.add_parsable_certificates(certificates.iter().cloned());
        (Self { anchors, certificates }, added)
    }
}

impl Roots {
    /// Returns the system's trusted certificates. They are read at the first call.
    async fn get(&self) -> Arc<Trusted> {
        let read = || async {
            // Reading fails only when the runtime is shutting down.
            let read = tokio::task::spawn_blocking(of_system).await;
            Arc::new(read.unwrap_or_else(|_| Trusted::new(Vec::new()).0))
        };
        Arc::clone(self.0.get_or_init(read).await)
    }

    /// Trusts only the given certificates.
    #[cfg(test)]
    pub(super) fn of(certificates: Vec<CertificateDer<'static>>) -> Self {
        Self(OnceCell::new_with(Some(Arc::new(Trusted::new(certificates).0))))
    }
}

fn of_system() -> Trusted {
    let (found, errors) = os::trusted_certificates();
    let all = found.len();
    let (trusted, added) = Trusted::new(found);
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
    let verifier: Arc<dyn ServerCertVerifier> = if tls.skips_verification {
        Arc::new(AcceptAny(provider))
    } else {
        Arc::new(AcceptTrusted { trusted: context.roots.get().await, provider })
    };
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.alpn_protocols = protocols.iter().map(|p| p.to_vec()).collect();
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|e| failed(&e))
}

/// Whether client and server agreed on HTTP/2.
pub(super) fn negotiated_h2(stream: &Secured) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(H2)
}

/// Accepts certificates that the host trusts, directly or through their issuer.
///
/// rustls refuses a server whose own certificate is trusted if that certificate may issue others (`CA:TRUE`, as
/// `openssl req -x509` makes it), or if its issuer is unknown. Other clients accept it, such as Go's. The name, the
/// time of validity and the server's signature are verified in any case.
#[derive(Debug)]
struct AcceptTrusted {
    trusted: Arc<Trusted>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for AcceptTrusted {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let (anchors, algorithms) =
            (&self.trusted.anchors, self.provider.signature_verification_algorithms.all);
        let issued =
            verify_server_cert_signed_by_trust_anchor(&certificate, anchors, intermediates, now, algorithms);
        match issued {
            // The time is verified first, so the certificate is valid now. `Other` is webpki's `CaUsedAsEndEntity`.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::Other(_),
            )) if self.trusted.certificates.iter().any(|trusted| trusted == end_entity) => {}
            issued => issued?,
        }
        verify_server_name(&certificate, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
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
