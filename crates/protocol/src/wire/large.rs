//! Splits services that are larger than one entry may be, and joins them again.
//!
//! Agents refuse entries of more than `max_record_bytes`, but they relay entries of unknown kinds. So the
//! owner writes a large service as a record that fits, which every agent can show, and as *parts*. Parts are
//! entries of kind 3. They contain the tags, tagged addresses and metadata that do not fit into the record.
//! Readers join the service again.
//!
//! The id of a part contains a hash of all parts, so the parts of a changed service have other ids. A reader
//! that has entries of two versions of the service never mixes them.

use super::codec::{self, Malformed};
use super::record;
use crate::model::{
    Entry, EntryKey, Extensions, InstanceId, PackedService, ServiceRecord, TaggedAddress, entry_kind,
    service_field,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of parts of one service.
pub(crate) const PARTS_MAX: usize = 7;
/// Length of the suffix that turns the service's id into that of a part: a colon, the hash and the part's
/// number, in hex.
const SUFFIX_BYTES: usize = 1 + 16 + 2;
/// Maximum number of bytes that the lengths of three lists, and [`service_field::PARTS`], add to a record or a part.
const LISTS_BYTES: usize = 3 * 3 + 16;

/// The content that does not fit into the record.
#[derive(Default, Serialize, Deserialize)]
struct PartBody {
    tags: Vec<String>,
    tagged_addresses: BTreeMap<String, TaggedAddress>,
    meta: BTreeMap<String, String>,
    extensions: Extensions,
}

/// The entries of a service, as its owner writes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Split {
    /// Body of the record.
    pub record: Vec<u8>,
    /// Id and body of each part.
    pub parts: Vec<(String, Vec<u8>)>,
}

/// A service that cannot be split into entries of the permitted size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge {
    /// Size of all entries of the service, or of the piece of it that does not fit into one.
    pub bytes: usize,
    /// Maximum size of either.
    pub max: usize,
}

impl Split {
    /// Encodes the service as one record, whatever its size.
    pub fn whole(service: &ServiceRecord) -> Self {
        Self { record: record::encode(&Entry::Service(service.clone())), parts: Vec::new() }
    }

    /// Encodes `service` as entries of at most `max` bytes. Fails if a single text is too large, or if more
    /// than `PARTS_MAX` parts are needed.
    pub fn new(service: &ServiceRecord, max: usize) -> Result<Self, TooLarge> {
        let whole = Self::whole(service);
        let bytes = whole.record.len();
        if bytes <= max {
            return Ok(whole);
        }
        let mut head = ServiceRecord {
            tags: Vec::new(),
            tagged_addresses: BTreeMap::new(),
            meta: BTreeMap::new(),
            ..service.clone()
        };
        let fixed = record::encode(&Entry::Service(head.clone())).len() + LISTS_BYTES;
        let Some(free_bytes) = max.checked_sub(fixed) else { return Err(TooLarge { bytes: fixed, max }) };
        let mut filler = Filler { max, free_bytes, first: PartBody::default(), parts: Vec::new() };
        for (tag, address) in &service.tagged_addresses {
            let body = filler.body_for(&(tag, address))?;
            body.tagged_addresses.insert(tag.clone(), address.clone());
        }
        for tag in &service.tags {
            filler.body_for(tag)?.tags.push(tag.clone());
        }
        for (key, value) in &service.meta {
            filler.body_for(&(key, value))?.meta.insert(key.clone(), value.clone());
        }
        if filler.parts.len() > PARTS_MAX {
            // Texts are not divided, so the unused ends of full parts count too.
            return Err(TooLarge {
                bytes: max * (1 + filler.parts.len()) - filler.free_bytes,
                max: max * (1 + PARTS_MAX),
            });
        }
        let bodies: Vec<Vec<u8>> = filler.parts.iter().map(codec::encode).collect();
        let hash = xxhash_rust::xxh3::xxh3_64(&bodies.concat());
        (head.tags, head.tagged_addresses, head.meta) =
            (filler.first.tags, filler.first.tagged_addresses, filler.first.meta);
        head.extensions
            .insert(service_field::PARTS, codec::encode(&(hash.to_le_bytes(), bodies.len() as u8)));
        let record = record::encode(&Entry::Service(head));
        let ids = part_ids(service.id.as_str(), hash, bodies.len() as u8);
        Ok(Self { record, parts: ids.zip(bodies).collect() })
    }
}

/// Fills the record first, and then one part after the other, in the order of the texts.
struct Filler {
    max: usize,
    /// Number of unused bytes in the last body.
    free_bytes: usize,
    /// Content of the record itself.
    first: PartBody,
    parts: Vec<PartBody>,
}

impl Filler {
    /// Returns the body to which `text` must be added. Begins a new part if the last body is full.
    fn body_for<T: Serialize>(&mut self, text: &T) -> Result<&mut PartBody, TooLarge> {
        let bytes = codec::encode(text).len();
        if bytes > self.free_bytes {
            let max = self.max.saturating_sub(LISTS_BYTES);
            if bytes > max {
                return Err(TooLarge { bytes, max });
            }
            self.parts.push(PartBody::default());
            self.free_bytes = max;
        }
        self.free_bytes -= bytes;
        Ok(self.parts.last_mut().unwrap_or(&mut self.first))
    }
}

fn part_ids(service: &str, hash: u64, count: u8) -> impl Iterator<Item = String> {
    (0..count).map(move |n| format!("{service}:{hash:016x}{n:02x}"))
}

/// The keys of a service's parts, in their order. Most services have none.
pub fn parts_of(service: &PackedService) -> Vec<EntryKey> {
    let declared =
        service.extension(service_field::PARTS).and_then(|bytes| codec::decode::<([u8; 8], u8)>(&bytes).ok());
    let Some((hash, count)) = declared else { return Vec::new() };
    let count = count.min(PARTS_MAX as u8);
    let ids = part_ids(service.id(), u64::from_le_bytes(hash), count);
    ids.map(|id| EntryKey::Other(entry_kind::PART, Arc::from(id))).collect()
}

/// The service to which the part with this key belongs; `None` if it is not the key of a part.
pub fn service_of(key: &EntryKey) -> Option<InstanceId> {
    let EntryKey::Other(entry_kind::PART, id) = key else { return None };
    let (service, suffix) = id.split_at_checked(id.len().checked_sub(SUFFIX_BYTES)?)?;
    suffix.starts_with(':').then(|| InstanceId::new(service).ok())?
}

/// Joins a service with the content of its parts.
pub fn join<'a>(
    service: &PackedService,
    parts: impl Iterator<Item = &'a [u8]>,
) -> Result<ServiceRecord, Malformed> {
    let mut whole = service.unpack();
    whole.extensions.remove(&service_field::PARTS);
    for part in parts {
        let body: PartBody = codec::decode(part)?;
        whole.tags.extend(body.tags);
        whole.tagged_addresses.extend(body.tagged_addresses);
        whole.meta.extend(body.meta);
    }
    Ok(whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ServiceName;
    use proptest::prelude::*;

    const MAX: usize = 1_000;

    fn service(tags: Vec<String>, meta: BTreeMap<String, String>) -> ServiceRecord {
        let name = ServiceName::new("web").expect("valid");
        let tagged = TaggedAddress { address: "10.0.0.1".to_owned(), port: 80 };
        let tagged_addresses = [("lan".to_owned(), tagged)].into();
        ServiceRecord {
            tags,
            meta,
            tagged_addresses,
            ..ServiceRecord::new(InstanceId::new("web:1").expect("valid"), name)
        }
    }

    fn packed(service: &ServiceRecord, split: &Split) -> PackedService {
        let key = EntryKey::Service(service.id.clone());
        record::unpack_service(&record::pack(&key, &split.record).expect("readable")).expect("a service")
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn split_services_fit_and_join_unchanged(
            tags in prop::collection::vec("[a-zä]{0,60}", 0..120),
            meta in prop::collection::btree_map("[a-z]{1,8}", ".{0,200}", 0..20),
        ) {
            let service = service(tags, meta);
            let Ok(split) = Split::new(&service, MAX) else {
                prop_assert!(Split::whole(&service).record.len() > (PARTS_MAX - 1) * (MAX - 300));
                return Ok(());
            };
            prop_assert!(split.record.len() <= MAX && split.parts.len() <= PARTS_MAX);
            prop_assert!(split.parts.iter().all(|(_, body)| body.len() <= MAX));
            let main = packed(&service, &split);
            let keys = parts_of(&main);
            let ids: Vec<&str> = keys.iter().map(|key| record::key_parts(key).1).collect();
            prop_assert_eq!(ids, split.parts.iter().map(|(id, _)| id.as_str()).collect::<Vec<_>>());
            prop_assert!(keys.iter().all(|key| service_of(key).as_ref() == Some(&service.id)));
            prop_assert_eq!(join(&main, split.parts.iter().map(|(_, body)| body.as_slice())), Ok(service));
        }
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn refusal_names_a_limit_that_is_exceeded(
            address in "[a-z]{0,1500}",
            tags in prop::collection::vec("[a-z]{400,600}", 0..20),
        ) {
            if let Err(why) = Split::new(&ServiceRecord { address, ..service(tags, BTreeMap::new()) }, MAX) {
                prop_assert!(why.bytes > why.max, "{why:?}");
            }
        }
    }

    #[test]
    fn parts_of_a_changed_service_have_other_ids() {
        let tags = |last: &str| (0..100).map(|n| format!("{n:020}")).chain([last.to_owned()]).collect();
        let ids = |last| Split::new(&service(tags(last), BTreeMap::new()), MAX).expect("it fits").parts;
        assert!(ids("a").iter().all(|(id, _)| ids("b").iter().all(|(other, _)| id != other)));
    }

    #[test]
    fn refuses_a_text_larger_than_an_entry_and_more_than_7_parts() {
        let one = service(vec!["x".repeat(2_000)], BTreeMap::new());
        assert_eq!(Split::new(&one, MAX), Err(TooLarge { bytes: 2_003, max: MAX - LISTS_BYTES }));
        let many = service(vec!["x".repeat(500); 20], BTreeMap::new());
        assert_eq!(Split::new(&many, MAX).expect_err("it is too large").max, 8 * MAX);
    }

    #[test]
    fn other_entries_are_not_taken_for_parts() {
        for id in ["", "web", ":0123456789abcdef00", "web.0123456789abcdef00"] {
            assert_eq!(service_of(&EntryKey::Other(entry_kind::PART, Arc::from(id))), None, "{id}");
        }
        assert_eq!(service_of(&EntryKey::Other(4, Arc::from("web:0123456789abcdef00"))), None);
    }
}
