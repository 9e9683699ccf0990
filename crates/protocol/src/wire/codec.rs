//! Encodes and decodes all values of the wire format and of stored files with bincode, always with a limit.
//!
//! The encoding is bincode 2 with little-endian, variable-length integers. Decoding never allocates more than
//! its limit and never panics. On the wire, trailing bytes are allowed, because a newer version may have
//! appended fields.
//!
//! Only this module names bincode. It stays at 2.0.1, because its authors have stopped, and 3.0.0 is only a compile error. If it
//! ever needs a fix, switch to the maintained fork `cu-bincode`. `tests/vectors` and `tests/releases` show whether the bytes agree.

use bincode::config::standard;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum memory that decoding one value may claim, in bytes.
pub(crate) const DECODE_BYTES_MAX: usize = 64 * 1024;

/// The bytes do not encode a value of the expected type, are truncated, or exceed the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed bytes")]
pub struct Malformed;

/// Appends `value` to `out`. Fails with the reason if its `Serialize` does.
pub fn try_encode_into<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), String> {
    bincode::serde::encode_into_std_write(value, out, standard()).map(drop).map_err(|error| error.to_string())
}

/// Appends `value`, which has only plain fields, to `out`.
pub fn encode_into<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    try_encode_into(value, out).expect("plain fields always encode into memory");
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
    decode_prefix::<T, DECODE_BYTES_MAX>(bytes).map(|(value, _)| value).map_err(|_| Malformed)
}

/// Decodes one value of at most `BYTES_MAX` bytes of memory, and returns it with the bytes that follow.
pub fn decode_prefix<T: DeserializeOwned, const BYTES_MAX: usize>(
    bytes: &[u8],
) -> Result<(T, &[u8]), impl std::error::Error + use<T, BYTES_MAX>> {
    let decoded = bincode::serde::decode_from_slice(bytes, standard().with_limit::<BYTES_MAX>());
    decoded.map(|(value, read)| (value, &bytes[read..]))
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
