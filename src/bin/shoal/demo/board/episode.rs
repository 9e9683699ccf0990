//! One action and its effects.

use crate::demo::sales::Sales;
use crate::demo::script::Act;
use crate::demo::shop::{DemoHost, listed};
use crate::demo::truth::{Opinions, Thing};
use shoal_protocol::model::MemberStatus;
use std::collections::BTreeSet;
use std::time::Duration;

use super::{BUSY_MAX, QUIET, QUIET_REQUESTS, Tone};

type ObservedSubject = (DemoHost, Thing);

/// Tracks the effects of an action.
#[derive(Debug)]
pub(super) struct Episode {
    /// `None` stands for the start of the demonstration.
    act: Option<Act>,
    at: Duration,
    /// The opinions that have to change.
    pairs: BTreeSet<ObservedSubject>,
    /// The first suspicion: by whom, of whom, and when.
    suspected: Option<(DemoHost, DemoHost, Duration)>,
    failed: Option<(DemoHost, DemoHost, Duration)>,
    known: Option<(Duration, usize)>,
    /// Whether a later action undid this one before all agents knew of it. `known` then has the time of that action.
    is_overtaken: bool,
    reported_long: bool,
}

impl Episode {
    /// The start: every agent has to learn everything.
    pub(super) fn start(now: Duration, expected: &Opinions) -> Self {
        Self::new(None, now, expected.keys().copied().collect())
    }

    /// An action that changes the expected opinions from `before` to `after`.
    pub(super) fn of(act: Act, now: Duration, before: &Opinions, after: &Opinions) -> Self {
        let changed = after.iter().filter(|(pair, want)| before.get(*pair) != Some(*want));
        Self::new(Some(act), now, changed.map(|(pair, _)| *pair).collect())
    }

    const fn new(act: Option<Act>, at: Duration, pairs: BTreeSet<ObservedSubject>) -> Self {
        Self {
            act,
            at,
            pairs,
            suspected: None,
            failed: None,
            known: None,
            is_overtaken: false,
            reported_long: false,
        }
    }

    /// Stops waiting for agreement if another action has changed what the agents have to agree on.
    pub(super) fn end_if_overtaken(&mut self, before: &Opinions, after: &Opinions, now: Duration) {
        let has_changed = |pair| after.get(pair).is_some_and(|want| before.get(pair) != Some(want));
        if self.known.is_none() && !self.is_start() && self.pairs.iter().any(has_changed) {
            (self.known, self.is_overtaken) = (Some((now.saturating_sub(self.at), 0)), true);
        }
    }

    pub(super) fn is_about(&self, pair: ObservedSubject) -> bool {
        self.known.is_none() && self.pairs.contains(&pair)
    }

    /// Handles a changed opinion. Returns a line if it is the first of its kind.
    pub(super) fn noticed(
        &mut self,
        observer: DemoHost,
        host: DemoHost,
        status: MemberStatus,
        now: Duration,
    ) -> Option<String> {
        let after = now.saturating_sub(self.at);
        let (first, verb) = match status {
            MemberStatus::Suspect => (&mut self.suspected, "suspects"),
            MemberStatus::Failed => (&mut self.failed, "marks"),
            MemberStatus::Alive | MemberStatus::Left => return None,
        };
        // Other members show an agent that restarts as suspect.
        let is_usual = match self.act {
            None | Some(Act::Heal(_)) => true,
            Some(Act::Restart(_)) => status == MemberStatus::Suspect,
            Some(_) => false,
        };
        if first.is_some() || is_usual {
            return None;
        }
        *first = Some((observer, host, after));
        let end = if status == MemberStatus::Failed { " as failed" } else { "" };
        Some(format!("{observer} {verb} {host}{end} after {}", seconds(after)))
    }

    /// Checks whether all agents that can know the effects of the action agree. Returns a line when they have
    /// just reached agreement.
    pub(super) fn known_to(
        &mut self,
        expected: &Opinions,
        views: &Opinions,
        now: Duration,
    ) -> Option<String> {
        if self.known.is_some() {
            return None;
        }
        let mut observers = BTreeSet::new();
        for pair in &self.pairs {
            // An agent that was killed since then has no opinion.
            let Some(want) = expected.get(pair) else { continue };
            if !views.get(pair).is_some_and(|seen| want.is_met_by(*seen)) {
                return None;
            }
            observers.insert(pair.0);
        }
        let after = now.saturating_sub(self.at);
        self.known = Some((after, observers.len()));
        (!observers.is_empty())
            .then(|| format!("all {} agents agree after {}", observers.len(), seconds(after)))
    }

    /// Whether it has exceeded `long` without agreement.
    pub(super) fn is_late(&self, now: Duration, long: Duration) -> bool {
        self.known.is_none() && now.saturating_sub(self.at) >= long
    }

    /// Whether it has just exceeded `long` without agreement.
    pub(super) fn takes_long(&mut self, now: Duration, long: Duration) -> bool {
        self.is_late(now, long) && !std::mem::replace(&mut self.reported_long, true)
    }

    pub(super) const fn is_start(&self) -> bool {
        self.act.is_none()
    }

    pub(super) const fn is_return(&self) -> bool {
        matches!(self.act, Some(Act::Heal(_) | Act::Restart(_)))
    }

    pub(super) const fn is_heal(&self) -> bool {
        matches!(self.act, Some(Act::Heal(_)))
    }

    /// Whether the agents have agreed for long enough, and enough requests have ended since, to summarize the action.
    pub(super) fn is_over(&self, now: Duration, sales: &Sales) -> bool {
        let Some((after, _)) = self.known else { return false };
        let agreed_at = self.at + after;
        let has_requests = || self.is_start() || sales.since(agreed_at).requests >= QUIET_REQUESTS;
        now >= agreed_at + QUIET && (now >= agreed_at + QUIET + BUSY_MAX || has_requests())
    }

    /// Summarizes the action and its effects in one line.
    pub(super) fn summary(&self, sales: &Sales) -> (Tone, String) {
        let (after, observers) = self.known.unwrap_or_default();
        let (agree, end) = if self.is_overtaken {
            (
                format!("not all agents knew it when the next action came after {}", seconds(after)),
                self.at + after,
            )
        } else if observers == 0 && matches!(self.act, Some(Act::Crash(_))) {
            let why = "its agent is paused or cut off, and others check its port at most once a minute";
            (format!("no other agent knows it, because {why}"), Duration::MAX)
        } else if observers == 0 {
            ("no running agent has anything new to learn".to_owned(), Duration::MAX)
        } else {
            (format!("all {observers} agents agree after {}", seconds(after)), Duration::MAX)
        };
        let since = sales.between(self.at, end);
        let (requests, lost) = (since.requests, since.failed);
        let customers = match since.last {
            _ if requests == 0 => "no requests were sent".to_owned(),
            None => format!("0 of {requests} requests failed"),
            Some((last, fault)) if last > after => {
                format!("{lost} of {requests} requests failed ({}), and more keep failing", fault.words())
            }
            Some((last, fault)) => {
                let why = fault.words();
                format!("{lost} of {requests} requests failed ({why}), the last after {}", seconds(last))
            }
        };
        let tone = if lost == 0 { Tone::Good } else { Tone::Bad };
        let Some(act) = &self.act else {
            return (Tone::Good, format!("the shop is open: {agree} on 5 hosts and 14 instances"));
        };
        let mut parts = Vec::new();
        if let Some((by, host, when)) = self.suspected {
            parts.push(format!("{host} suspected by {by} after {}", seconds(when)));
        }
        if let Some((_, host, when)) = self.failed {
            parts.push(format!("{host} failed after {}", seconds(when)));
        }
        let what = match act {
            Act::Kill(host) => format!("{host}, host of {}, was killed", listed(host.instances())),
            Act::PowerOff(host) => format!("{host}, host of {}, lost power", listed(host.instances())),
            Act::Pause(host) => format!("{host}'s agent was paused"),
            Act::Restart(host) => format!("{host}'s agent was restarted"),
            Act::Unplug(host) => format!("{host} was unplugged"),
            Act::Partition(hosts) => format!("{} cut off", listed(hosts)),
            Act::Drain(target) => format!("{target} drained"),
            Act::Undrain(target) => format!("{target} back in service"),
            Act::Crash(instance) => format!("{instance} crashed"),
            Act::Heal(Some(host)) => format!("{host} healed"),
            Act::Heal(None) => "healed".to_owned(),
        };
        parts.extend([agree, customers]);
        (tone, format!("{what}: {}", parts.join(", ")))
    }
}

/// Formats a time as seconds with two decimals.
pub(super) fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}
