//! The membership protocol that a run uses: Shoal's own, or one to compare it with.
//!
//! Two published protocols run in the same agent as Shoal's, with parts switched off, so that simulations
//! measure what Shoal adds as a ratio. Both gossip every 200 ms and accept a `Down` from others unless the
//! member has refuted that suspicion.
//!
//! - *SWIM* (Das, Gupta, Motivala 2002): a fixed time to refute. Probes are not repeated, suspects are not
//!   notified, and a pause of the process moves no deadline.
//! - *Lifeguard* (Dadgar, Phillips, Currey 2018) adds local health and nacks (`core::members::swim::probing`), and
//!   suspicions that name their accusers (`core::members::swim::accuse`): up to three further accusers shorten the time
//!   to refute from six times the shortest to the shortest. An agent that sends to a suspect notifies it.
//!
//! Plain foca is a program of its own, with the library's queue, its timers, and the configuration that it
//! recommends.

use crate::core::Membership;

/// A membership protocol. Files and flags use [`Mode::word`] as its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Mode {
    /// The protocol that ships.
    #[default]
    Shoal,
    /// SWIM with suspicion and the Lifeguard extensions; updates spread by gossip at a fixed interval. See
    /// [`Membership::Lifeguard`].
    Lifeguard,
    /// SWIM with suspicion, without extensions. See [`Membership::Swim`].
    Swim,
    /// The foca library alone, with the configuration that it recommends. It has no catalog.
    Foca,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 4] = [Self::Shoal, Self::Lifeguard, Self::Swim, Self::Foca];

    /// Its name in files, flags and reports.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Shoal => "shoal",
            Self::Lifeguard => "lifeguard",
            Self::Swim => "swim",
            Self::Foca => "foca",
        }
    }

    /// Finds a mode by its name.
    pub fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.word() == word)
    }

    /// The agent's membership setting; `None` for [`Mode::Foca`], which runs no agent.
    pub(crate) const fn membership(self) -> Option<Membership> {
        match self {
            Self::Shoal => Some(Membership::Shoal),
            Self::Lifeguard => Some(Membership::Lifeguard),
            Self::Swim => Some(Membership::Swim),
            Self::Foca => None,
        }
    }
}
