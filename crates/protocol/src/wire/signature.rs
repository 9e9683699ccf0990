//! The signature of a [protected](crate::model::protection) instance, in an extension field of its record.
//!
//! It covers the whole record before that is split, and the node's IP address, which an instance without an address inherits. It
//! covers no version, and Ed25519 (RFC 8032) is deterministic, so a restart publishes the same bytes.

use super::{codec, record};
use crate::model::protection::{ServiceKey, ServicePublicKey};
use crate::model::{Entry, NodeKey, PackedService, ServiceRecord, service_field};
use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The field's length with an IPv6 address.
const FIELD_BYTES_MAX: usize = 6 + 17 + 65;
const LABEL: &str = "shoal instance 1";

/// What a record claims. Only [`Self::is_valid`] says whether that is true.
#[derive(Debug, Serialize, Deserialize)]
pub struct InstanceSignature {
    key_prefix: [u8; 6],
    /// The address of the node when it signed.
    pub ip: IpAddr,
    bytes: Vec<u8>,
}

impl InstanceSignature {
    /// `None` if the record has none.
    pub fn of(service: &PackedService) -> Option<Self> {
        codec::decode(&service.extension(service_field::SIGNATURE)?).ok()
    }

    /// Whether it claims to be from this key.
    pub fn names(&self, key: &ServicePublicKey) -> bool {
        key.0.starts_with(&self.key_prefix)
    }

    /// Whether `key` has signed exactly this record for `owner`.
    pub fn is_valid(&self, service: &PackedService, owner: NodeKey, key: &ServicePublicKey) -> bool {
        !key.has_small_order()
            && UnparsedPublicKey::new(&ED25519, key.0)
                .verify(&message(service.unpack(), owner, self.ip), &self.bytes)
                .is_ok()
    }
}

impl PackedService {
    /// The address of its node when it was signed, unverified.
    pub fn signed_ip(&self) -> Option<IpAddr> {
        Some(InstanceSignature::of(self)?.ip)
    }

    /// The beginning of the key that it claims to be signed with, as rules spell it.
    pub fn claimed_key(&self) -> Option<String> {
        Some(ServicePublicKey::show(&InstanceSignature::of(self)?.key_prefix))
    }
}

fn message(mut service: ServiceRecord, owner: NodeKey, ip: IpAddr) -> Vec<u8> {
    service.extensions.remove(&service_field::SIGNATURE);
    let mut message = codec::encode(&(LABEL, owner, ip, &service.id));
    message.extend(record::encode(&Entry::Service(service)));
    message
}

/// The record with a signature.
pub fn sign(service: &ServiceRecord, owner: NodeKey, ip: IpAddr, key: &ServiceKey) -> ServiceRecord {
    let bytes = key.0.sign(&message(service.clone(), owner, ip)).as_ref().to_vec();
    let key_prefix = *key.public().0.first_chunk().expect("a key is longer");
    with_field(service, codec::encode(&InstanceSignature { key_prefix, ip, bytes }))
}

/// The record at the largest size that a signature can give it.
pub(crate) fn padded(service: &ServiceRecord) -> ServiceRecord {
    with_field(service, vec![0; FIELD_BYTES_MAX])
}

fn with_field(service: &ServiceRecord, field: Vec<u8>) -> ServiceRecord {
    let mut service = service.clone();
    service.extensions.insert(service_field::SIGNATURE, field);
    service
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{EntryKey, InstanceId, ServiceName, TaggedAddress};

    #[test]
    fn no_change_of_a_bit_or_of_the_owner_gives_another_valid_record() {
        let key = ServiceKey::parse(&ServiceKey::line_of([1; 32])).expect("valid");
        let (id, ip) = (InstanceId::new("db-1").expect("valid"), IpAddr::from([1_u8; 16]));
        let service = ServiceRecord {
            port: 5432,
            tagged_addresses: [("lan".to_owned(), TaggedAddress { address: "db".to_owned(), port: 1 })]
                .into(),
            ..ServiceRecord::new(id.clone(), ServiceName::new("db").expect("valid"))
        };
        let signed = sign(&service, NodeKey(1), ip, &key);
        let is_valid = |record: &ServiceRecord, owner| {
            let (packed, key) = (PackedService::new(record), key.public());
            InstanceSignature::of(&packed)
                .is_some_and(|claim| claim.names(&key) && claim.is_valid(&packed, owner, &key))
        };
        assert_eq!(signed.extensions[&service_field::SIGNATURE].len(), FIELD_BYTES_MAX);
        assert!(is_valid(&signed, NodeKey(1)) && !is_valid(&signed, NodeKey(2)));

        let body = record::encode(&Entry::Service(signed.clone()));
        for bit in 0..body.len() * 8 {
            let mut body = body.clone();
            body[bit / 8] ^= 1 << (bit % 8);
            if let Ok(Entry::Service(changed)) = record::decode(&EntryKey::Service(id.clone()), &body) {
                assert!(changed == signed || !is_valid(&changed, NodeKey(1)), "{changed:?}");
            }
        }
    }
}
