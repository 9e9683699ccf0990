//! When an open connection is reset. This is the table in `docs/proxy.md`, and everything else leaves a connection alone.
//!
//! A verdict can be wrong or old: a firewall may block only gossip, and a host may return without its agent. So a silent peer needs
//! the connection's own evidence. A reset also helps nobody without a *replacement*, an instance that a new connection would go to,
//! and that accepts one. A former single writer needs none, because a write there may be lost. Nor does a connection that can
//! never work again: its peer accepts new ones, or a direct connection would have ended by now.

use super::flaws::InstanceFlaw;
use super::routes::{PeerAddress, PeerStanding, ServiceRoutes, WriterRole};
use super::silence::PeerSilence;
use shoal::client::format_duration;
use std::time::Duration;
use tokio::time::Instant;

const EXCLUDED_SILENCE: Duration = Duration::from_secs(3);
const ANY_SILENCE: Duration = Duration::from_secs(15);
/// A little longer than a kernel repeats unacknowledged bytes.
const FINAL_SILENCE: Duration = Duration::from_mins(16);
/// For how long a peer must have had both a flaw and a replacement, and the time over which its resets are then spread.
const FLAW_WAIT: Duration = Duration::from_secs(30);
const FLAW_SPREAD_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResetCause {
    SilentAndExcluded,
    Silent,
    /// The peer is its own replacement, as behind a firewall that has forgotten the connection.
    Severed,
    Abandoned,
    Hung,
    Flawed(InstanceFlaw),
    OtherWriter,
    DrainedWriter,
    UnlinkedWriter,
    WriterConflict,
}

impl ResetCause {
    pub(super) const fn needs_replacement(self) -> bool {
        match self {
            Self::SilentAndExcluded | Self::Silent | Self::Hung | Self::Flawed(_) => true,
            Self::Severed
            | Self::Abandoned
            | Self::OtherWriter
            | Self::DrainedWriter
            | Self::UnlinkedWriter
            | Self::WriterConflict => false,
        }
    }

    /// One of `RESET_CAUSES`.
    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::SilentAndExcluded | Self::Silent | Self::Severed | Self::Abandoned => "silent",
            Self::Hung => "hung",
            Self::Flawed(InstanceFlaw::Critical) => "critical",
            Self::Flawed(InstanceFlaw::Standby) => "standby",
            Self::Flawed(InstanceFlaw::Untagged) => "untagged",
            Self::Flawed(InstanceFlaw::Relieved) | Self::DrainedWriter => "drained",
            Self::OtherWriter | Self::UnlinkedWriter | Self::WriterConflict => "former-writer",
        }
    }

    pub(super) const fn rests_on_silence(self) -> bool {
        matches!(self, Self::SilentAndExcluded | Self::Silent)
    }

    /// Whether a silence is long enough to count whatever lookups say.
    pub(super) fn is_silent_for_long(silence: &PeerSilence, patience: Duration) -> bool {
        silence.has_lasted(ANY_SILENCE + patience)
    }

    /// Completes "because".
    pub(super) fn describe(self, patience: Duration) -> String {
        let silent_for =
            |wait: Duration| format!("it has acknowledged nothing for {}", format_duration(wait + patience));
        match self {
            Self::SilentAndExcluded => {
                format!("lookups do not return it, and {}", silent_for(EXCLUDED_SILENCE))
            }
            Self::Silent => silent_for(ANY_SILENCE),
            Self::Severed => format!("{} on them, although it accepts new ones", silent_for(ANY_SILENCE)),
            Self::Abandoned => silent_for(FINAL_SILENCE),
            Self::Hung => "its agent is down and its server hangs".to_owned(),
            Self::Flawed(flaw) => flaw.describe().to_owned(),
            Self::OtherWriter => "another instance is the writer now".to_owned(),
            Self::DrainedWriter => "it was the writer, and is in maintenance".to_owned(),
            Self::UnlinkedWriter => "it was the writer of a linked cluster, and has left it".to_owned(),
            Self::WriterConflict => "it was the writer, and several instances pass".to_owned(),
        }
    }
}

/// What the agent has said about one peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerVerdict {
    pub(super) standing: PeerStanding,
    /// Since when the agent has said so. `None` while the agent fails, because the standing may have changed.
    since: Option<Instant>,
    /// With the time since when it has had any. `None` while the agent fails.
    flaw: Option<(InstanceFlaw, Instant)>,
    was_writer: bool,
    deposed: Option<ResetCause>,
}

impl PeerVerdict {
    pub(super) const fn new() -> Self {
        Self { standing: PeerStanding::Returned, since: None, flaw: None, was_writer: false, deposed: None }
    }

    pub(super) fn update(&mut self, peer: &PeerAddress, routes: &ServiceRoutes, now: Instant) {
        let standing = routes.standing_of(peer);
        if self.since.is_none() || standing != self.standing {
            (self.standing, self.since) = (standing, Some(now));
        }
        let flawed_since = self.flaw.map_or(now, |(_, since)| since);
        self.flaw = routes.flaw_of(peer).map(|flaw| (flaw, flawed_since));
        match &routes.writer {
            WriterRole::HeldBy(writer) if writer == peer => self.was_writer = true,
            WriterRole::NotApplicable if standing == PeerStanding::Returned => self.was_writer = false,
            _ => {}
        }
        self.deposed = match &routes.writer {
            _ if !self.was_writer => None,
            WriterRole::HeldBy(writer) => (writer != peer).then_some(ResetCause::OtherWriter),
            WriterRole::Conflict => Some(ResetCause::WriterConflict),
            WriterRole::Vacant | WriterRole::NotApplicable => match standing {
                PeerStanding::Drained => Some(ResetCause::DrainedWriter),
                PeerStanding::Unlinked => Some(ResetCause::UnlinkedWriter),
                _ => None,
            },
        };
    }

    pub(super) const fn note_agent_failure(&mut self) {
        (self.since, self.flaw) = (None, None);
    }

    pub(super) const fn has_flaw(&self) -> bool {
        self.flaw.is_some()
    }

    /// Why a connection to the peer should be reset. Connections with different `turn`s leave a flawed peer at different times.
    /// The peer has had a replacement since `replaced_since`.
    pub(super) fn reset_cause(
        &self,
        silence: &PeerSilence,
        turn: usize,
        replaced_since: Option<Instant>,
        patience: Duration,
        now: Instant,
    ) -> Option<ResetCause> {
        let is_returned = matches!(self.standing, PeerStanding::Returned | PeerStanding::Doubted);
        if self.deposed.is_some() {
            return self.deposed;
        }
        if silence.has_lasted(FINAL_SILENCE + patience) {
            return Some(ResetCause::Abandoned);
        }
        if self.standing == PeerStanding::Hung && self.since.is_some_and(|since| now >= since + patience) {
            return Some(ResetCause::Hung);
        }
        if is_returned && ResetCause::is_silent_for_long(silence, patience) {
            return Some(ResetCause::Silent);
        }
        if !is_returned && silence.has_lasted(EXCLUDED_SILENCE + patience) {
            return Some(ResetCause::SilentAndExcluded);
        }
        let (flaw, flawed_since) = self.flaw?;
        let wait = if flaw == InstanceFlaw::Critical { FLAW_WAIT + patience } else { FLAW_WAIT };
        // A step of the golden ratio spreads consecutive turns evenly.
        let spread = Duration::from_millis(turn as u64 * 6_181 % FLAW_SPREAD_MS);
        (now >= flawed_since.max(replaced_since?) + wait + spread).then_some(ResetCause::Flawed(flaw))
    }
}

#[cfg(test)]
mod tests {
    use super::super::hangs::HungNodes;
    use super::*;
    use ResetCause::{Abandoned, Flawed, Hung, Silent, SilentAndExcluded};
    use serde_json::{Value, json};
    use shoal::client::{Endpoint, RankedInstance};
    use shoal::host::os::sock_diag::TcpProgress;

    const SECOND: Duration = Duration::from_secs(1);

    /// The verdict on a peer with one instance for each of `entries`, which are fields of `?ranked`.
    fn verdict(entries: &[Value], now: Instant) -> PeerVerdict {
        let instance = |fields: &Value| -> RankedInstance {
            let mut entry = json!({"Node": {"Address": "10.0.0.1"}, "Service": {"Service": "db", "Port": 1}, "Verdict": "usable"});
            entry.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            serde_json::from_value(entry).unwrap()
        };
        let (all, mut verdict) = (Vec::from_iter(entries.iter().map(instance)), PeerVerdict::new());
        let peer = PeerAddress::of(&Endpoint::from(&instance(&json!({}))));
        verdict.update(&peer, &ServiceRoutes::empty("db").next(&all, &all, &HungNodes::default()), now);
        verdict
    }

    /// A connection whose probes have been unanswered for a little more than this.
    fn silent_for(seconds: u32) -> PeerSilence {
        let mut silence = PeerSilence::default();
        let progress =
            TcpProgress { unanswered: seconds + 1, since_ack: SECOND * 99, ..TcpProgress::default() };
        (0..2).for_each(|_| silence.note(progress, SECOND / 8));
        silence
    }

    #[test]
    fn only_the_rows_of_the_table_reset_and_patience_lengthens_their_waits() {
        let (now, returned) = (Instant::now(), json!({"Weight": 1}));
        let avoided = json!({"Weight": 1, "Rank": 1, "LeftOut": "silent", "Cause": "silent"});
        let (hung, drained) = (json!({"Cause": "hung"}), json!({"Cause": "maintenance"}));
        let checks = json!([{"CheckID": "http", "Status": "critical", "ServiceID": "db"}]);
        let critical = json!({"Cause": "critical", "Checks": checks});
        // The instances at the address, the silence and the age of the verdict in seconds, and the result.
        for (entries, silence, age, expected) in [
            (vec![returned.clone()], 14, 999, None),
            (vec![returned.clone()], 15, 0, Some(Silent)),
            (vec![json!({"Weight": 1, "Cause": "silent"})], 14, 999, None),
            (vec![avoided.clone()], 2, 999, None),
            (vec![avoided], 3, 0, Some(SilentAndExcluded)),
            (vec![], 0, 999, None),
            (vec![], 3, 0, Some(SilentAndExcluded)),
            (vec![drained.clone()], 0, 999, None),
            (vec![drained, returned.clone()], 14, 999, None),
            (vec![json!({"Cause": "host_failed"})], 0, 999, None),
            (vec![critical.clone()], 0, 29, None),
            (vec![critical.clone()], 0, 30, Some(Flawed(InstanceFlaw::Critical))),
            (vec![critical, returned.clone()], 0, 999, None),
            (vec![hung.clone()], 0, 0, Some(Hung)),
            (vec![hung, returned], 0, 999, None),
        ] {
            let (verdict, later) = (verdict(&entries, now), now + SECOND * age);
            let cause = |more: u32, patience: u32| {
                verdict.reset_cause(
                    &silent_for(silence + more),
                    0,
                    Some(now),
                    SECOND * patience,
                    later + SECOND * more,
                )
            };
            assert_eq!(cause(0, 0), expected, "{entries:?}");
            assert_eq!([cause(29, 30), cause(30, 30)], [None, expected], "{entries:?}");
        }
    }

    #[test]
    fn silent_connection_needs_no_replacement_once_a_direct_one_would_have_ended() {
        let now = Instant::now();
        let verdict = verdict(&[json!({"Weight": 1})], now);
        let cause = |seconds| verdict.reset_cause(&silent_for(seconds), 0, None, Duration::ZERO, now);

        assert_eq!([cause(959), cause(960)], [Some(Silent), Some(Abandoned)]);
        assert!(!Abandoned.needs_replacement());
    }

    #[test]
    fn connections_leave_a_standby_evenly_while_it_has_a_replacement_unless_the_agent_fails() {
        let now = Instant::now();
        let mut verdict = verdict(&[json!({"Weight": 1, "Rank": 1, "LeftOut": "standby"})], now);
        let reset_by = |verdict: &PeerVerdict, replaced_after: Option<u32>, seconds: u32| {
            let (replaced_since, at) =
                (replaced_after.map(|after| now + SECOND * after), now + SECOND * seconds);
            let cause =
                |turn| verdict.reset_cause(&PeerSilence::default(), turn, replaced_since, SECOND * 99, at);
            (1..=100).filter(|turn| cause(*turn) == Some(Flawed(InstanceFlaw::Standby))).count()
        };
        assert_eq!([30, 32, 35, 40].map(|seconds| reset_by(&verdict, Some(0), seconds)), [0, 20, 49, 100]);
        assert_eq!(
            [130, 132, 135, 140].map(|seconds| reset_by(&verdict, Some(100), seconds)),
            [0, 20, 49, 100]
        );
        assert_eq!(reset_by(&verdict, None, 999), 0);

        verdict.note_agent_failure();

        assert_eq!(reset_by(&verdict, Some(0), 999), 0);
    }
}
