//! The keys of metadata with which a service's owner tells proxies how to treat its connections.

use crate::parse_duration;
use std::time::Duration;

/// A [`ConnectionPlacement`].
pub const PLACEMENT_KEY: &str = "shoal-placement";
/// A duration that lengthens a proxy's waits for a server that is silent, hangs or fails its check.
pub const PATIENCE_KEY: &str = "shoal-patience";
/// What [`parse_patience`] accepts, for errors.
pub const PATIENCE_WANTED: &str = "a duration of at most 24h, such as 30s";

/// How a proxy places connections that are open at the same time. If instances disagree, the greatest value applies, because
/// a program that needs `together` breaks without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectionPlacement {
    /// Each chooses its own instance, by weight.
    Spread,
    /// Each goes to the instance with the fewest open connections for its weight.
    LeastBusy,
    /// All go to one instance, for as long as lookups return it and it accepts them.
    Together,
}

impl ConnectionPlacement {
    /// Every placement.
    pub const ALL: [Self; 3] = [Self::Spread, Self::Together, Self::LeastBusy];

    /// Its word in flags and metadata.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Spread => "spread",
            Self::LeastBusy => "least-busy",
            Self::Together => "together",
        }
    }

    /// The reverse of [`Self::as_str`].
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|placement| placement.as_str() == word)
    }
}

/// Reads the value of [`PATIENCE_KEY`].
pub fn parse_patience(text: &str) -> Option<Duration> {
    parse_duration(text).filter(|patience| *patience <= Duration::from_hours(24))
}
