//! Finds what makes peers refuse a certificate of this host, whichever authority they trust.

use super::tls::certificates;
use rustls::pki_types::CertificateDer;
use std::path::PathBuf;
use x509_parser::prelude::{ASN1Time, FromDer as _, X509Certificate, X509Version};

/// The side of a connection that shows a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CertificateRole {
    Server,
    Client,
}

/// A file with a certificate that this host shows to others, followed by its issuers.
#[derive(Debug, Clone)]
pub(crate) struct OwnCertificate {
    /// The setting that names the file.
    pub(crate) key: &'static str,
    pub(crate) path: PathBuf,
    pub(crate) role: CertificateRole,
}

/// When a certificate is valid, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ValidityPeriod {
    from: i64,
    until: i64,
}

impl ValidityPeriod {
    /// Ends early if the chain has the certificate's issuer, and that expires first.
    pub(super) fn of(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let own = parse(chain.first()?)?;
        let end = |certificate: &X509Certificate<'_>| certificate.validity().not_after.timestamp();
        let until = issuer_in(chain, &own).map_or(i64::MAX, |issuer| end(&issuer)).min(end(&own));
        Some(Self { from: own.validity().not_before.timestamp(), until })
    }

    pub(crate) const fn lifetime_s(self) -> i64 {
        self.until - self.from
    }

    pub(crate) fn includes_now(self) -> bool {
        (0..=self.lifetime_s()).contains(&self.remaining_s())
    }

    pub(crate) fn remaining_s(self) -> i64 {
        self.until - ASN1Time::now().timestamp()
    }
}

impl OwnCertificate {
    /// Reads the file. Blocks.
    pub(crate) fn validity(&self) -> Option<ValidityPeriod> {
        ValidityPeriod::of(&certificates(&self.path).ok()?)
    }

    /// Reads the file, and says why peers refuse it now. Blocks.
    pub(crate) fn defect(&self) -> Option<String> {
        let defect = match certificates(&self.path) {
            Ok(chain) => {
                format!("{}: {}", self.path.display(), defect_of(&chain, self.role, ASN1Time::now())?)
            }
            Err(problem) => problem,
        };
        Some(format!("{}: {defect}", self.key))
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

/// Issuers further up are often expired cross-signatures, for which peers have a replacement.
fn issuer_in<'a>(chain: &'a [CertificateDer<'_>], own: &X509Certificate<'_>) -> Option<X509Certificate<'a>> {
    chain.iter().skip(1).filter_map(parse).find(|other| other.subject().as_raw() == own.issuer().as_raw())
}

/// Whether the certificate may issue others.
pub(super) fn is_authority(der: &CertificateDer<'_>) -> bool {
    parse(der).is_some_and(|certificate| certificate.is_ca())
}

/// Whether the certificate lists its purposes, and this is none of them.
pub(super) fn lacks_role(der: &CertificateDer<'_>, role: CertificateRole) -> bool {
    let Some(certificate) = parse(der) else { return false };
    let Ok(Some(purposes)) = certificate.extended_key_usage() else { return false };
    let has_role = match role {
        CertificateRole::Server => purposes.value.server_auth,
        CertificateRole::Client => purposes.value.client_auth,
    };
    !has_role && !purposes.value.any
}

fn defect_of(chain: &[CertificateDer<'_>], role: CertificateRole, now: ASN1Time) -> Option<String> {
    let der = chain.first()?;
    let Some(own) = parse(der) else {
        return Some("it cannot be parsed: expected an X.509 certificate".to_owned());
    };
    if let Some(defect) = untimely(&own, now) {
        return Some(format!("the certificate {defect}"));
    }
    if let Some(defect) = issuer_in(chain, &own).and_then(|issuer| untimely(&issuer, now)) {
        return Some(format!("the certificate of its issuer {defect}"));
    }
    let has_names = matches!(own.subject_alternative_name(), Ok(Some(_)));
    let defect = match role {
        CertificateRole::Server if lacks_role(der, role) => {
            "the certificate is not for servers: expected serverAuth in its extendedKeyUsage"
        }
        CertificateRole::Client if lacks_role(der, role) => {
            "the certificate is not for clients: expected clientAuth in its extendedKeyUsage"
        }
        CertificateRole::Server if own.version() != X509Version::V3 || !has_names => {
            "the certificate has no subjectAltName, and Consul's clients ignore the common name: expected the names or \
             addresses that clients use, as with `-addext subjectAltName=DNS:localhost,IP:127.0.0.1`"
        }
        CertificateRole::Server | CertificateRole::Client => return None,
    };
    Some(defect.to_owned())
}

/// The end of a sentence about a certificate that is not valid now.
fn untimely(certificate: &X509Certificate<'_>, now: ASN1Time) -> Option<String> {
    let (from, until) = (certificate.validity().not_before, certificate.validity().not_after);
    if now > until {
        Some(format!("expired on {until}: expected a renewed certificate"))
    } else if now < from {
        Some(format!(
            "is not valid before {from}: expected a certificate that is valid now, or a corrected clock"
        ))
    } else {
        None
    }
}
