//! Decides whether the certificate of a peer is trusted, in both directions.
//!
//! rustls trusts a certificate only through an issuer, and never one that may issue others (`CA:TRUE`), which is what
//! `openssl req -x509` makes. Go, and so Consul, also accepts a certificate that is itself among the trusted ones. So do the
//! verifiers here. The time of validity, a server's name and the peer's signature are verified in any case.

use super::certificate::{CertificateRole, is_authority, lacks_role};
use crate::host::os;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use std::sync::{Arc, Mutex, PoisonError};

const UNLISTED_AUTHORITY: &str = "the peer's certificate is marked as a CA (basicConstraints CA:TRUE), as `openssl req \
    -x509` makes it, and is not among the trusted ones: expected this very certificate in the CA file, or one with CA:FALSE";

/// Verifies servers, and through [`Self::for_clients`] clients.
#[derive(Debug)]
pub(crate) struct TrustedCertificates {
    certificates: Vec<CertificateDer<'static>>,
    /// Those that can be read, as issuers.
    anchors: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl TrustedCertificates {
    /// Why [`Self::of_host`] has failed.
    pub(crate) const UNREAD: &str = "cannot read the host's trusted certificates: too many open files";

    pub(crate) fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(certificates.iter().cloned());
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        Self { certificates, anchors: Arc::new(anchors), algorithms }
    }

    /// Reads the host's trust store. `None` if the process lacks the descriptors for that.
    ///
    /// A read that finds nothing or has a new error can only add certificates, because the store may be half written.
    pub(crate) fn of_host() -> Option<Self> {
        /// The certificates and errors of the last good read.
        static LAST: Mutex<(Vec<CertificateDer<'static>>, Vec<String>)> =
            Mutex::new((Vec::new(), Vec::new()));
        let (mut found, errors) = os::trusted_certificates();
        let no_descriptor = std::io::Error::from(nix::errno::Errno::EMFILE).to_string();
        if errors.iter().any(|error| error.contains(&no_descriptor)) {
            return None;
        }
        let (known, usual_errors) = &mut *LAST.lock().unwrap_or_else(PoisonError::into_inner);
        let error = errors.iter().find(|error| !usual_errors.contains(error));
        if !known.is_empty() && (found.is_empty() || error.is_some()) {
            tracing::warn!(error, "cannot read the host's trusted certificates; keeping the previous ones");
            found.extend_from_slice(known);
        } else {
            tracing::debug!(?errors, "read the host's trust store");
            (*known, *usual_errors) = (found.clone(), errors);
        }
        Some(Self::new(found))
    }

    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.certificates == other.certificates
    }

    /// How many of them can be read.
    pub(crate) fn usable(&self) -> usize {
        self.anchors.len()
    }

    pub(crate) fn for_clients(self) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let by_issuer =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.anchors), provider).build()?;
        Ok(Arc::new(TrustedClients { trusted: self, by_issuer }))
    }

    /// Overrules the verdict of rustls, `by_issuer`, for a certificate that is itself trusted.
    fn overrule(&self, peer: &CertificateDer<'_>, by_issuer: Result<(), Error>) -> Result<(), Error> {
        // The time is verified first, so the certificate is valid now. `Other` includes webpki's `CaUsedAsEndEntity`.
        let Err(Error::InvalidCertificate(
            cause @ (CertificateError::UnknownIssuer | CertificateError::Other(_)),
        )) = &by_issuer
        else {
            return by_issuer;
        };
        if self.certificates.iter().any(|trusted| trusted == peer) {
            Ok(())
        } else if matches!(cause, CertificateError::Other(_)) && is_authority(peer) {
            Err(Error::General(UNLISTED_AUTHORITY.to_owned()))
        } else {
            by_issuer
        }
    }
}

/// Removes the words with which rustls introduces the explanations of this module.
pub(crate) fn plain_error(error: std::io::Error) -> std::io::Error {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::General(text)) => std::io::Error::new(error.kind(), text.clone()),
        _ => error,
    }
}

impl ServerCertVerifier for TrustedCertificates {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let by_issuer = verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.anchors,
            intermediates,
            now,
            self.algorithms.all,
        );
        self.overrule(end_entity, by_issuer)?;
        verify_server_name(&parsed, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[derive(Debug)]
struct TrustedClients {
    trusted: TrustedCertificates,
    by_issuer: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for TrustedClients {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let by_issuer = self.by_issuer.verify_client_cert(end_entity, intermediates, now);
        self.trusted.overrule(end_entity, by_issuer.map(drop))?;
        // rustls gives up on a CA before it reads the purposes.
        if lacks_role(end_entity, CertificateRole::Client) {
            return Err(CertificateError::InvalidPurpose.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.by_issuer.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_issuer.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_issuer.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_issuer.supported_verify_schemes()
    }
}
