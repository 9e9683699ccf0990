//! Counts requests by outcome.

use serde::{Deserialize, Serialize};

/// Why a request failed, at its last try.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The agent of the caller's host knew no usable instance, or did not run.
    NoInstance,
    /// The program of the instance had ended, or its host had no power.
    Dead,
    /// The instance refused the request, because too many waited.
    Overloaded,
    /// No answer came in time.
    TimedOut,
}

impl Cause {
    /// All causes, in the order of reports.
    pub const ALL: [Self; 4] = [Self::NoInstance, Self::Dead, Self::Overloaded, Self::TimedOut];

    /// Its name in reports and figures.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoInstance => "no_instance",
            Self::Dead => "dead",
            Self::Overloaded => "overloaded",
            Self::TimedOut => "timed_out",
        }
    }
}

/// Requests that have ended, by outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Requests {
    /// Requests that were answered.
    pub answered: u64,
    /// Failed requests: no usable instance was known.
    pub no_instance: u64,
    /// Failed requests: the instance did not run.
    pub dead: u64,
    /// Failed requests: the instance refused them.
    pub overloaded: u64,
    /// Failed requests: no answer came in time.
    pub timed_out: u64,
    /// Tries after the first, of all requests.
    pub retried: u64,
    /// Requests that a cache passed on to the database behind it, with their retries.
    pub behind: u64,
    /// Tries that went to another zone.
    #[serde(default)]
    pub left_zone: u64,
    /// Tries that went to a standby.
    #[serde(default)]
    pub to_standbys: u64,
}

impl Requests {
    pub(super) const fn add(&mut self, failed: Option<Cause>) {
        *match failed {
            None => &mut self.answered,
            Some(Cause::NoInstance) => &mut self.no_instance,
            Some(Cause::Dead) => &mut self.dead,
            Some(Cause::Overloaded) => &mut self.overloaded,
            Some(Cause::TimedOut) => &mut self.timed_out,
        } += 1;
    }

    /// Requests that failed for this reason.
    pub const fn of(&self, cause: Cause) -> u64 {
        match cause {
            Cause::NoInstance => self.no_instance,
            Cause::Dead => self.dead,
            Cause::Overloaded => self.overloaded,
            Cause::TimedOut => self.timed_out,
        }
    }

    /// All failed requests.
    pub const fn failed(&self) -> u64 {
        self.no_instance + self.dead + self.overloaded + self.timed_out
    }

    /// All requests.
    pub const fn all(&self) -> u64 {
        self.answered + self.failed()
    }

    /// The share that failed, 0 to 1; 0 if there were none.
    pub fn failed_share(&self) -> f64 {
        self.failed() as f64 / self.all().max(1) as f64
    }

    /// The share of all tries that this number is.
    pub(crate) fn share_of_tries(&self, tries: u64) -> f64 {
        tries as f64 / (self.all() + self.retried).max(1) as f64
    }

    /// What was added since `earlier`.
    #[must_use]
    pub const fn since(&self, earlier: &Self) -> Self {
        Self {
            answered: self.answered - earlier.answered,
            no_instance: self.no_instance - earlier.no_instance,
            dead: self.dead - earlier.dead,
            overloaded: self.overloaded - earlier.overloaded,
            timed_out: self.timed_out - earlier.timed_out,
            retried: self.retried - earlier.retried,
            behind: self.behind - earlier.behind,
            left_zone: self.left_zone - earlier.left_zone,
            to_standbys: self.to_standbys - earlier.to_standbys,
        }
    }

    /// The sum of both.
    #[must_use]
    pub const fn with(&self, other: &Self) -> Self {
        Self {
            answered: self.answered + other.answered,
            no_instance: self.no_instance + other.no_instance,
            dead: self.dead + other.dead,
            overloaded: self.overloaded + other.overloaded,
            timed_out: self.timed_out + other.timed_out,
            retried: self.retried + other.retried,
            behind: self.behind + other.behind,
            left_zone: self.left_zone + other.left_zone,
            to_standbys: self.to_standbys + other.to_standbys,
        }
    }
}
