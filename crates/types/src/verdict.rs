//! Whether an instance is usable, and why not, in the words that every interface uses.
//!
//! The agent's view decides which cause applies. All that follows from a cause is in its row of the table below, so the health of
//! services, the API, the history, the commands and the dashboard need no change for a new one.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Whether lookups may return an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Usability {
    /// They return it unless they prefer another instance.
    Usable,
    /// They return it only while no other instance passes.
    LastResort,
    /// They never return it.
    #[default]
    Excluded,
}

macro_rules! causes {
    ($($(#[$meta:meta])* $name:ident = $word:literal, $usability:ident, $attention:ident, $label:literal, $because:literal;)*) => {
        /// What is wrong with an instance, or why a lookup prefers another one.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum InstanceCause {
            $(#[doc = concat!("Not returned, or not preferred, because ", $because, ".")] #[serde(rename = $word)] $(#[$meta])* $name,)*
        }

        impl InstanceCause {
            /// All causes, in the order of their numbers.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The word in JSON and in history files.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $word,)* }
            }

            /// The ID of the check that a response adds if no other check shows this cause.
            pub const fn check_id(self) -> &'static str {
                match self { $(Self::$name => concat!("_", $word),)* }
            }

            /// What the cause leaves of the instance.
            pub const fn usability(self) -> Usability {
                match self { $(Self::$name => Usability::$usability,)* }
            }

            /// Whether it needs attention, and so degrades the service.
            pub const fn is_problem(self) -> bool {
                match self { $(Self::$name => $attention,)* }
            }

            /// A few words for people that can follow a number of instances.
            pub const fn label(self) -> &'static str {
                match self { $(Self::$name => $label,)* }
            }

            /// Completes "it is not returned, because".
            pub const fn explanation(self) -> &'static str {
                match self { $(Self::$name => $because,)* }
            }
        }
    };
}

const PROBLEM: bool = true;
const EXPECTED: bool = false;

// The variant, its word, what it leaves of the instance, whether it needs attention, its label and its explanation.
causes! {
    Standby = "standby", Usable, EXPECTED, "on standby", "it is a standby, and an instance with a lower priority number is usable";
    Zone = "zone", Usable, EXPECTED, "in another zone", "lookups from this host prefer another zone";
    Overflow = "overflow", Usable, EXPECTED, "in a full zone", "this zone has too few passing instances for all its hosts, so this host is sent elsewhere";
    Warning = "warning", Usable, PROBLEM, "with a warning", "it has a warning, and the lookup asks for passing instances";
    NodeWarning = "node_warning", Usable, PROBLEM, "on a host with a warning", "its node has a warning, and the lookup asks for passing instances";
    Silent = "silent", Usable, PROBLEM, "on a silent host", "its node is silent";
    Unchecked = "unchecked", Usable, PROBLEM, "without its agent", "its agent is down, so nothing checks its health";
    Flapping = "flapping", Usable, PROBLEM, "on a flapping host", "its node is flapping";
    Hung = "hung", LastResort, PROBLEM, "hung", "its agent is down and its server hangs, so it is only a last resort";
    Quarantined = "quarantined", LastResort, PROBLEM, "on a host that keeps failing", "its agent keeps failing, so it is only a last resort";
    Unverified = "unverified", LastResort, PROBLEM, "on a failed host that nobody can check", "its agent is down and nobody can check its port, so it is only a last resort";
    Conflict = "conflict", Excluded, PROBLEM, "in conflict", "another instance passes too, so neither is the writer";
    NoCatalog = "no_catalog", Excluded, PROBLEM, "not confirmed yet", "this agent does not have its cluster's catalog yet";
    NotWriter = "not_writer", Excluded, EXPECTED, "not the writer", "it is not the writer";
    Critical = "critical", Excluded, PROBLEM, "critical", "it is critical";
    HostFailed = "host_failed", Excluded, PROBLEM, "on a failed host", "its node has failed";
    HostGone = "host_gone", Excluded, EXPECTED, "on a host that is gone", "its node has failed, and is one of many that come and go";
    Retired = "retired", Excluded, EXPECTED, "retired", "its heartbeats have stopped, and it is replaced or no longer missed";
    Maintenance = "maintenance", Excluded, EXPECTED, "in maintenance", "it is in maintenance";
    Loopback = "loopback", Excluded, EXPECTED, "on another host's loopback", "its address is on loopback, so only its own host can reach it";
    #[serde(other)]
    Unknown = "unknown", Excluded, PROBLEM, "excluded", "of a cause that only a later version knows";
}

impl InstanceCause {
    /// The inverse of [`Self::as_str`]. `None` for an empty word.
    pub fn parse(word: &str) -> Option<Self> {
        if word.is_empty() {
            return None;
        }
        Some(Self::ALL.iter().copied().find(|cause| cause.as_str() == word).unwrap_or(Self::Unknown))
    }
}

impl fmt::Display for InstanceCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_a_word_of_its_own_and_later_words_are_unknown() {
        for cause in InstanceCause::ALL {
            assert_eq!(InstanceCause::parse(cause.as_str()), Some(*cause));
            assert_eq!(serde_json::to_value(cause).unwrap(), cause.as_str());
        }
        assert_eq!(serde_json::from_str::<InstanceCause>(r#""later""#).unwrap(), InstanceCause::Unknown);
    }
}
