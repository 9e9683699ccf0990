//! The file format of the state file and the other saved files.
//!
//! ```text
//! magic "SHOALST\n" | format version u32 | payload length u64 | payload | XXH3-128 of everything before
//! ```
//!
//! Integers are little-endian. The payload is encoded by [`codec`].
//! Decoding arbitrary bytes returns a value or a [`Damage`] and never panics. [`super::journal`] describes the
//! journal's format.

use crate::wire::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

const MAGIC: [u8; 8] = *b"SHOALST\n";
/// Must be raised whenever a type of the payload changes. Version 1 lacks the last three fields: the node's
/// name and the two lists of ids from definition files.
const FORMAT_VERSION: u32 = 2;
const SHORT_VERSION: u32 = 1;
/// Encodes the fields that version 1 lacks: an empty name and two empty lists.
const LACKING: [u8; 3] = [0; 3];
const HEADER_BYTES: usize = 8 + 4 + 8;
const CHECKSUM_BYTES: usize = 16;
/// The largest file that is read, in bytes. 20,000 registrations of the maximum size stay far below it.
pub(super) const FILE_BYTES_MAX: u64 = PAYLOAD_BYTES_MAX as u64;
const PAYLOAD_BYTES_MAX: usize = 1 << 30;

/// Why a file cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Damage {
    #[error("it does not start like a state file")]
    NotAStateFile,
    #[error("it does not start like a journal")]
    NotAJournal,
    #[error("its format version is {0}, this agent reads {FORMAT_VERSION}")]
    OtherVersion(u32),
    #[error("it has {have} bytes, expected {want}")]
    Length { have: usize, want: u64 },
    #[error("its checksum does not match")]
    Checksum,
    #[error("it cannot be decoded: {0}")]
    Payload(String),
    #[error("it has {0} bytes, more than any state file")]
    TooLarge(u64),
}

/// Encodes `value` as a file.
pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, String> {
    Ok(file_of(&to_bytes(value)?))
}

/// Builds a file of the current version around an encoded payload.
pub(super) fn file_of(payload: &[u8]) -> Vec<u8> {
    around(FORMAT_VERSION, payload)
}

/// Adds header and checksum to a payload.
pub(super) fn around(version: u32, payload: &[u8]) -> Vec<u8> {
    let mut file = Vec::with_capacity(HEADER_BYTES + payload.len() + CHECKSUM_BYTES);
    file.extend_from_slice(&MAGIC);
    file.extend_from_slice(&version.to_le_bytes());
    file.extend_from_slice(&(payload.len() as u64).to_le_bytes());
    file.extend_from_slice(payload);
    let checksum = xxh3_128(&file);
    file.extend_from_slice(&checksum.to_le_bytes());
    file
}

/// The checksum at the end of a file that [`decode`] accepts.
pub(super) fn checksum(file: &[u8]) -> u128 {
    file.last_chunk().copied().map_or(0, u128::from_le_bytes)
}

/// Decodes the value in `file`.
pub(super) fn decode<T: DeserializeOwned>(file: &[u8]) -> Result<T, Damage> {
    let (magic, rest) = file.split_first_chunk::<8>().ok_or(Damage::NotAStateFile)?;
    if *magic != MAGIC {
        return Err(Damage::NotAStateFile);
    }
    let short = Damage::Length { have: file.len(), want: (HEADER_BYTES + CHECKSUM_BYTES) as u64 };
    let (version, rest) = rest.split_first_chunk::<4>().ok_or_else(|| short.clone())?;
    let (length, rest) = rest.split_first_chunk::<8>().ok_or_else(|| short.clone())?;
    let (body, checksum) = file.split_last_chunk::<CHECKSUM_BYTES>().ok_or(short)?;
    let want = u64::from_le_bytes(*length).saturating_add((HEADER_BYTES + CHECKSUM_BYTES) as u64);
    if file.len() as u64 != want {
        return Err(Damage::Length { have: file.len(), want });
    }
    if xxh3_128(body) != u128::from_le_bytes(*checksum) {
        return Err(Damage::Checksum);
    }
    // Check the version after the checksum, so that a flipped bit is not mistaken for another version.
    let version = u32::from_le_bytes(*version);
    let payload = &rest[..rest.len() - CHECKSUM_BYTES];
    match version {
        FORMAT_VERSION => from_bytes(payload),
        SHORT_VERSION => from_bytes(&[payload, &LACKING].concat()),
        other => Err(Damage::OtherVersion(other)),
    }
}

/// Encodes a value for a payload. The fields of a tuple or a struct follow each other without separators.
pub(super) fn to_bytes(value: &impl Serialize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    codec::try_encode_into(value, &mut bytes)?;
    Ok(bytes)
}

pub(super) fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Damage> {
    let (value, rest) =
        codec::decode_prefix::<T, PAYLOAD_BYTES_MAX>(bytes).map_err(|e| Damage::Payload(e.to_string()))?;
    if rest.is_empty() { Ok(value) } else { Err(Damage::Payload("bytes are left over".to_owned())) }
}
