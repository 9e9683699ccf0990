//! Names and ids of nodes, services, instances and checks, and the numbers that order the writes of a node.
//! Constructors check each value, so that a value of these types is always valid.

use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

/// Why a name or an id is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} {value:?}: expected {want}")]
pub struct NameError {
    /// What kind of value was expected: `node name`, `service name`, ...
    pub what: &'static str,
    /// The invalid value, cut to 80 characters.
    pub value: String,
    /// Which values are accepted.
    pub want: &'static str,
}

impl NameError {
    /// Creates the error for `value`, which is not a valid `what`; `want` describes valid values.
    pub fn new(what: &'static str, value: &str, want: &'static str) -> Self {
        Self { what, value: value.chars().take(80).collect(), want }
    }
}

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident, $what:literal, $want:literal, $valid:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(Arc<str>);

        impl $name {
            /// Checks `value`. The error names the value and what was expected.
            pub fn new(value: impl AsRef<str>) -> Result<Self, NameError> {
                let value = value.as_ref();
                let valid: fn(&str) -> bool = $valid;
                if valid(value) {
                    Ok(Self(Arc::from(value)))
                } else {
                    Err(NameError::new($what, value, $want))
                }
            }

            /// The text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;
            fn try_from(value: String) -> Result<Self, NameError> {
                Self::new(value)
            }
        }
        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.as_str().to_owned()
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }
        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }
        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
        impl std::str::FromStr for $name {
            type Err = NameError;
            fn from_str(value: &str) -> Result<Self, NameError> {
                Self::new(value)
            }
        }
    };
}

fn printable(s: &str, max: usize) -> bool {
    !s.is_empty() && s.len() <= max && !s.chars().any(char::is_control)
}

text_id!(
    /// A node's name, unique in its cluster. It is displayed as given; [`NodeName::key`] ignores ASCII case.
    NodeName,
    "node name",
    "1 to 128 letters, digits, '-', '_' or '.', starting with a letter or digit",
    |s| s.len() <= 128
        && s.starts_with(|c: char| c.is_ascii_alphanumeric())
        && s.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
);
text_id!(
    /// The name of a service, shared by all its instances.
    ServiceName,
    "service name",
    "1 to 256 bytes without control characters",
    |s| printable(s, 256)
);
text_id!(
    /// The id of a service instance, unique on its node.
    InstanceId,
    "service id",
    "1 to 256 bytes without control characters",
    |s| printable(s, 256)
);
text_id!(
    /// The id of a check, unique on its node.
    CheckId,
    "check id",
    "1 to 512 bytes without control characters",
    |s| printable(s, 512)
);
text_id!(
    /// The key of a value, unique on its node.
    ValueKey,
    "value key",
    "1 to 256 bytes without control characters",
    |s| printable(s, 256)
);

impl NodeName {
    /// The key that represents this name on the network and in tables.
    pub fn key(&self) -> NodeKey {
        let lower = self.0.to_ascii_lowercase();
        NodeKey(xxhash_rust::xxh3::xxh3_64(lower.as_bytes()))
    }
}

/// A node's name as eight bytes: the XXH3-64 hash of the name in ASCII lower case. Membership compares keys
/// instead of names because that is cheaper.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeKey(pub u64);

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A node's identifier, a UUID that is created once per data directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub [u8; 16]);

impl NodeId {
    /// Creates a version-4 UUID (RFC 9562) from 128 random bits.
    pub fn from_random(bits: u128) -> Self {
        let mut b = bits.to_be_bytes();
        b[6] = (b[6] & 0x0f) | 0x40;
        b[8] = (b[8] & 0x3f) | 0x80;
        Self(b)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut text = [b'-'; 36];
        let mut at = 0;
        for (i, byte) in self.0.iter().enumerate() {
            at += usize::from(matches!(i, 4 | 6 | 8 | 10));
            text[at] = DIGITS[usize::from(byte >> 4)];
            text[at + 1] = DIGITS[usize::from(byte & 15)];
            at += 2;
        }
        f.write_str(std::str::from_utf8(&text).expect("hex digits are ASCII"))
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

const YEAR_MS: u64 = 365 * 24 * 3_600_000;
/// A wall clock beyond the year 2470 is taken to show that year.
const CLOCK_MAX_MS: u64 = 500 * YEAR_MS;

/// Distinguishes two runs of one node: `max(persisted + 1, unix milliseconds at start)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Generation(pub u64);

impl Generation {
    /// The highest valid generation (in milliseconds, about the year 6429). Higher values are rejected, so
    /// that nobody can exhaust the generations of a node name.
    pub const MAX: Self = Self((1 << 47) - 1);

    /// The generation of a new run, computed from the last persisted one (if any) and the wall clock.
    pub fn for_new_run(persisted: Option<Self>, unix_millis: u64) -> Self {
        let next = persisted.map_or(1, |g| g.0.saturating_add(1));
        Self(next.max(unix_millis).min(Self::MAX.0))
    }

    /// The highest generation that an agent accepts when its wall clock shows this time: a thousand years ahead. With a
    /// fixed limit, a run that reached it would block the name for good. This one rises, so the node can always overtake.
    pub fn max_at(unix_millis: u64) -> Self {
        Self(unix_millis.min(CLOCK_MAX_MS) + 1_000 * YEAR_MS)
    }

    /// Like [`Self::for_new_run`], but never a generation that others would reject.
    pub fn plausible_for_new_run(persisted: Option<Self>, unix_millis: u64) -> Self {
        let unix_millis = unix_millis.min(CLOCK_MAX_MS);
        Self::for_new_run(persisted.filter(|last| *last < Self::max_at(unix_millis)), unix_millis)
    }
}

/// Counts an owner's writes within one generation. The first write has version 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Version(pub u64);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_node_names() {
        assert!(NodeName::new("web-1.eu_west").is_ok());
        for bad in ["", "-x", "a b", "ä", &"x".repeat(129)] {
            let e = NodeName::new(bad).expect_err(bad);
            assert!(e.to_string().contains("node name"), "{e}");
        }
    }

    #[test]
    fn names_that_differ_only_in_case_share_a_key() {
        let a = NodeName::new("Web1").expect("valid");
        let b = NodeName::new("web1").expect("valid");
        assert_eq!(a.key(), b.key());
        assert_ne!(a, b);
    }

    #[test]
    fn generation_increases_even_if_the_clock_was_set_back() {
        let g = Generation::for_new_run(Some(Generation(1_000)), 10);
        assert_eq!(g, Generation(1_001));
        assert_eq!(Generation::for_new_run(Some(g), 5_000), Generation(5_000));
        assert_eq!(Generation::for_new_run(None, u64::MAX), Generation::MAX);
    }

    #[test]
    fn node_ids_are_version_4_uuids() {
        let id = NodeId::from_random(u128::MAX).to_string();
        assert_eq!(id, "ffffffff-ffff-4fff-bfff-ffffffffffff");
    }
}
