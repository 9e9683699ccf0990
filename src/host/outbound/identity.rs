//! The certificate that this host shows in handshakes.
//!
//! A deployment can copy an expired certificate over a valid one, and a fresh one can be dated ahead of this host's clock.
//! So a handshake uses the newest certificate unless only the previous one is valid at that moment.

use super::certificate::ValidityPeriod;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

type DatedKey = (Arc<CertifiedKey>, Option<ValidityPeriod>);

#[derive(Debug, Default)]
pub(crate) struct RenewedIdentity {
    /// The newest certificate, and the one that was in use before.
    keys: Mutex<[Option<DatedKey>; 2]>,
}

impl RenewedIdentity {
    pub(crate) fn renew(&self, key: CertifiedKey) {
        let (period, previous) = (ValidityPeriod::of(&key.cert), self.current());
        *self.lock() = [Some((Arc::new(key), period)), previous];
    }

    /// Takes over from the identity of an earlier configuration.
    pub(super) fn succeed(&self, earlier: &Self) {
        let previous = earlier.current();
        self.lock()[1] = previous;
    }

    fn current(&self) -> Option<DatedKey> {
        let keys = self.lock();
        let valid = keys.iter().flatten().find(|(_, period)| period.is_none_or(ValidityPeriod::includes_now));
        valid.or(keys[0].as_ref()).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, [Option<DatedKey>; 2]> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ResolvesServerCert for RenewedIdentity {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current()?.0)
    }
}

impl ResolvesClientCert for RenewedIdentity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current()?.0)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use rustls::crypto::aws_lc_rs::sign::any_supported_type;

    fn certificate((from, until): (i32, i32)) -> CertifiedKey {
        let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
        (params.not_before, params.not_after) =
            (rcgen::date_time_ymd(from, 1, 1), rcgen::date_time_ymd(until, 1, 1));
        let signer = any_supported_type(&key.serialize_der().try_into().unwrap()).unwrap();
        CertifiedKey::new(vec![params.self_signed(&key).unwrap().der().clone()], signer)
    }

    #[test]
    fn last_valid_certificate_survives_any_renewals_and_reloads() {
        for seed in 0..10 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let (mut identity, mut last_valid) = (RenewedIdentity::default(), None);
            for _ in 0..10 {
                let kind = rng.random_range(0..3);
                let new = certificate([(2000, 2999), (2000, 2001), (2998, 2999)][kind]);
                if kind == 0 {
                    last_valid = Some(new.cert.clone());
                }
                let expected = last_valid.clone().unwrap_or_else(|| new.cert.clone());
                if rng.random() {
                    identity.renew(new);
                } else {
                    let earlier = std::mem::take(&mut identity);
                    identity.renew(new);
                    identity.succeed(&earlier);
                }
                assert_eq!(identity.current().unwrap().0.cert, expected, "seed {seed}");
            }
        }
    }
}
