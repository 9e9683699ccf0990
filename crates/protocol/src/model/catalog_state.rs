//! Whether an agent has its cluster's catalog, and the times that go with that question.
//!
//! There are two questions. "May I serve what I know?" always becomes yes. "May I say that a name does not exist?" can stay no
//! for ever. So an agent is *waiting*, *partial* or *complete*, and never goes back; [`CatalogState::after`] has the transitions.
//! `core::lifecycle::bootstrap` supplies the events, and `view::startup` says what readers get in each state.

use super::NodeKey;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// How much an agent knows about its cluster's catalog. Once it [is ready](Self::is_ready), it stays so for the run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum CatalogState {
    /// The agent has just started, and its first requests are under way.
    Searching,
    /// The catalog is arriving.
    Pulling,
    /// The agent has reached nobody, or still waits for members. Services may exist that it does not know.
    Unreached,
    /// As for [`Self::Unreached`], but the agent answers from the catalog that it had before its restart.
    Restored,
    /// The same without a saved catalog, for an agent that has no reason to expect more: its last run had no known peers. It
    /// serves what it knows. Its name is `unreached`.
    Partial,
    /// The agent expects a cluster, has no saved catalog, and has waited long enough. It serves the names that it knows, but no
    /// lists. Its name is `unreached`.
    CutOff,
    /// The agent has the catalog.
    #[default]
    Complete,
    /// The agent had nobody to wait for, so the cluster began with its own entries.
    FirstHost,
}

/// What moves a [`CatalogState`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum CatalogEvent {
    /// The first requests are under way.
    Searches,
    /// A catalog is arriving.
    Pulls,
    /// Neither is the case.
    FindsTooFew,
    /// The saved catalog has been checked.
    SavedCatalogIsReady,
    /// What the agent knows is better than an error by now.
    WaitIsOver,
    /// The same for an agent that probably lacks most of the catalog.
    ClusterStaysSilent,
    /// A complete peer or a majority has sent its catalog, or the search has ended after any pull.
    HasPulledEnough,
    /// The search has ended without a pull.
    HasNobodyToAsk,
}

impl CatalogState {
    /// A state for each name.
    pub const ALL: [Self; 6] =
        [Self::Searching, Self::Pulling, Self::Unreached, Self::Restored, Self::Complete, Self::FirstHost];

    /// How long an agent is [`Self::Searching`], unless a join program needs longer.
    pub const SEARCH_TIME: Duration = Duration::from_secs(1);
    /// How long a lookup waits at most. The tools of cloud providers take a few seconds to list hosts.
    pub const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(8);
    /// The time within which hosts that boot together have normally found each other.
    pub const BOOT_TIME: Duration = Duration::from_secs(30);

    /// The next state.
    #[must_use]
    pub const fn after(self, event: CatalogEvent) -> Self {
        match (self, event) {
            (Self::Complete | Self::FirstHost, _) => self,
            (_, CatalogEvent::HasPulledEnough) => Self::Complete,
            (_, CatalogEvent::HasNobodyToAsk) => Self::FirstHost,
            (Self::Restored | Self::Partial | Self::CutOff, _) => self,
            (_, CatalogEvent::SavedCatalogIsReady) => Self::Restored,
            (_, CatalogEvent::WaitIsOver) => Self::Partial,
            (_, CatalogEvent::ClusterStaysSilent) => Self::CutOff,
            (_, CatalogEvent::Searches) => Self::Searching,
            (_, CatalogEvent::Pulls) => Self::Pulling,
            (_, CatalogEvent::FindsTooFew) => Self::Unreached,
        }
    }

    /// Whether the agent serves every name that it knows.
    pub const fn is_ready(self) -> bool {
        self.can_list() || matches!(self, Self::CutOff)
    }

    /// Whether the agent knows enough for readers that remove whatever a response lacks.
    pub const fn can_list(self) -> bool {
        self.is_confirmed() || matches!(self, Self::Restored | Self::Partial)
    }

    /// Whether this run has got its catalog from the cluster, so that a name that it does not know does not exist.
    pub const fn is_confirmed(self) -> bool {
        matches!(self, Self::Complete | Self::FirstHost)
    }

    /// Whether the catalog is expected in a moment, so that lookups wait for it.
    pub const fn holds_lookups(self) -> bool {
        matches!(self, Self::Searching | Self::Pulling)
    }

    /// Its name in the API and in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Searching => "searching",
            Self::Pulling => "pulling",
            Self::Unreached | Self::Partial | Self::CutOff => "unreached",
            Self::Restored => "restored",
            Self::Complete => "complete",
            Self::FirstHost => "first_host",
        }
    }

    /// The state with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.as_str() == name)
    }

    /// The state of an agent whose status has this name and these values of `catching_up` and `cut_off`.
    pub fn from_status(name: &str, is_catching_up: bool, is_cut_off: bool) -> Option<Self> {
        match Self::from_name(name)? {
            Self::Unreached if is_cut_off => Some(Self::CutOff),
            Self::Unreached if !is_catching_up => Some(Self::Partial),
            state => Some(state),
        }
    }

    /// What the agent does or has, to follow "the agent".
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Searching => "is still catching up: it is looking for its cluster",
            Self::Pulling => "is still catching up: it is receiving the catalog",
            Self::Unreached => "is still catching up: it has not reached its cluster, or waits for members",
            Self::Restored => {
                "answers from its saved catalog: it has not reached its cluster, or waits for members"
            }
            Self::Partial => "serves what it knows: it has not reached its cluster, or waits for members",
            Self::CutOff => {
                "is cut off from its cluster, so lists fail and rendered files keep the last instances of unknown \
                 services; if the other hosts are gone for good, run `shoal join --stop-waiting`"
            }
            Self::Complete => "has the catalog of its cluster",
            Self::FirstHost => "is the first host of its cluster",
        }
    }
}

/// A member that was live or had open ports in the last run, so that the next run waits for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RememberedMember {
    /// `None` if only its address is known. Any member there counts then.
    pub key: Option<NodeKey>,
    /// Where it was.
    pub addr: SocketAddr,
}

impl RememberedMember {
    /// Whichever member is at `addr`.
    pub const fn at(addr: SocketAddr) -> Self {
        Self { key: None, addr }
    }
}
