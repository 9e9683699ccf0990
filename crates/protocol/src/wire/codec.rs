//! Encodes and decodes all values of the wire format with bincode, always with a limit.
//!
//! The encoding is bincode 2 with little-endian, variable-length integers. Decoding never allocates more than
//! `DECODE_BYTES_MAX` and never panics. Trailing bytes are allowed, because a newer version may have
//! appended fields.

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum memory that decoding one value may claim, in bytes.
pub(crate) const DECODE_BYTES_MAX: usize = 64 * 1024;

const CONFIG: Configuration<LittleEndian, Varint, Limit<DECODE_BYTES_MAX>> =
    bincode::config::standard().with_limit::<DECODE_BYTES_MAX>();

/// The bytes do not encode a value of the expected type, are truncated, or exceed the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed bytes")]
pub struct Malformed;

/// Appends `value` to `out`.
pub fn encode_into<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    bincode::serde::encode_into_std_write(value, out, bincode::config::standard())
        .expect("a wire type always encodes into memory");
}

/// Encodes `value`.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut out = Vec::new();
    encode_into(value, &mut out);
    out
}

/// Decodes one value from the start of `bytes`. Ignores further bytes, which a newer version may have
/// appended.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    bincode::serde::decode_from_slice(bytes, CONFIG).map(|(value, _)| value).map_err(|_| Malformed)
}

/// Encodes an eight-byte hash or key with a fixed length. The variable-length form would take nine bytes.
pub mod fixed64 {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// For `#[serde(with)]`.
    pub fn serialize<S: Serializer>(v: &u64, s: S) -> Result<S::Ok, S::Error> {
        v.to_le_bytes().serialize(s)
    }

    /// For `#[serde(with)]`.
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<u64, D::Error> {
        <[u8; 8]>::deserialize(d).map(u64::from_le_bytes)
    }
}
