//! Encryption keys for gossip, and their ids.

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Length of a key in bytes (AES-256).
pub const KEY_BYTES: usize = 32;
/// Describes the text form of a key, for error messages.
pub const KEY_WANT: &str = "a key of 32 bytes in base64, as `shoal keygen` prints it";

/// Identifies a key without revealing it: the first four bytes of the SHA-256 hash of the key. Displayed as
/// eight hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub u32);

impl KeyId {
    /// Parses eight hex digits.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.len() == 8 && text.bytes().all(|b| b.is_ascii_hexdigit());
        digits.then(|| u32::from_str_radix(text, 16).ok().map(Self)).flatten()
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{:08x}", self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Logs contain lists of ids, and people compare them with `shoal keyring list`.
        fmt::Display::fmt(self, f)
    }
}

/// A key that encrypts datagrams. `Debug` prints only its id.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyMaterial([u8; KEY_BYTES]);

impl KeyMaterial {
    /// Creates a key from its bytes.
    pub const fn from_bytes(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// Parses a key in base64. Returns `None` if the text is not a key of 32 bytes.
    pub fn parse(text: &str) -> Option<Self> {
        STANDARD.decode(text.trim()).ok()?.try_into().ok().map(Self)
    }

    /// Parses a key file: one base64 key per line, with comments from `#` on. Duplicate keys count once. The
    /// error is the number, from 1, of the first line without a valid key.
    pub fn parse_lines(text: &str) -> Result<Vec<Self>, usize> {
        let mut keys = Vec::new();
        for (number, line) in (1_usize..).zip(text.lines()) {
            let line = line.split('#').next().unwrap_or_default().trim();
            if line.is_empty() {
                continue;
            }
            let key = Self::parse(line).ok_or(number)?;
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    /// Encodes the key so that [`Self::parse`] reads it. This is the only way to write a key as text.
    pub fn to_base64(&self) -> String {
        STANDARD.encode(self.0)
    }

    /// The bytes of the key.
    pub const fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// The id of the key.
    pub fn id(&self) -> KeyId {
        let hash = digest::digest(&digest::SHA256, &self.0);
        let first = hash.as_ref().first_chunk::<4>().copied().unwrap_or_default();
        // In a datagram, key id 0 means "not encrypted".
        KeyId(u32::from_be_bytes(first).max(1))
    }
}

impl fmt::Debug for KeyMaterial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyMaterial({})", self.id())
    }
}

/// Encodes the bytes of the key, for encrypted datagrams and for the data directory of the agent.
impl Serialize for KeyMaterial {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        self.bytes().serialize(s)
    }
}

impl<'de> Deserialize<'de> for KeyMaterial {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        <[u8; KEY_BYTES]>::deserialize(d).map(Self::from_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_through_base64_and_debug_output_shows_only_ids() {
        let key = KeyMaterial::from_bytes([7; 32]);
        let text = key.to_base64();
        assert_eq!(KeyMaterial::parse(&format!(" {text}\n")), Some(key.clone()));
        let shown = format!("{key:?} {:?}", Some(&key));
        assert!(shown.contains(&key.id().to_string()) && !shown.contains(&text), "{shown}");
        for wrong in ["", "abc", "AAAA", &text[1..], &format!("{text}AAAA")] {
            assert_eq!(KeyMaterial::parse(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn key_ids_are_eight_hex_digits() {
        let id = KeyMaterial::from_bytes([0; 32]).id();
        // The SHA-256 hash of 32 zero bytes begins with 66687aad.
        assert_eq!((id.to_string(), format!("{:?}", [id])), ("66687aad".to_owned(), "[66687aad]".to_owned()));
        assert_eq!(KeyId::parse("66687AAD"), Some(id));
        for wrong in ["", "66687aa", "66687aad0", "+6687aad", "g6687aad"] {
            assert_eq!(KeyId::parse(wrong), None, "{wrong:?}");
        }
    }
}
