//! When an open connection is reset. This is the table in `docs/proxy.md`, and everything else leaves a connection alone.
//!
//! A verdict can be wrong or old: a firewall may block only gossip, and a host may return without its agent. So a silent peer needs
//! the connection's own evidence. A reset also helps nobody without a *replacement*, an instance that a new connection would go to,
//! and that accepts one. Only a former single writer needs none, because a write there may be lost.

use super::routes::{PeerAddress, PeerStanding, ServiceRoutes, WriterRole};
use super::silence::PeerSilence;
use shoal::client::format_duration;
use std::time::Duration;
use tokio::time::Instant;

const EXCLUDED_SILENCE: Duration = Duration::from_secs(3);
const ANY_SILENCE: Duration = Duration::from_secs(15);
/// For how long lookups must have returned the primary again.
const FAILBACK_AFTER: Duration = Duration::from_secs(30);
const FAILBACK_SPREAD_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResetCause {
    SilentAndExcluded,
    Silent,
    Hung,
    Standby,
    OtherWriter,
    DrainedWriter,
    WriterConflict,
    UnknownWriter,
}

impl ResetCause {
    pub(super) const fn needs_replacement(self) -> bool {
        match self {
            Self::SilentAndExcluded | Self::Silent | Self::Hung | Self::Standby => true,
            Self::OtherWriter | Self::DrainedWriter | Self::WriterConflict | Self::UnknownWriter => false,
        }
    }

    pub(super) const fn rests_on_silence(self) -> bool {
        matches!(self, Self::SilentAndExcluded | Self::Silent)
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
            Self::Hung => "its agent is down and its server hangs".to_owned(),
            Self::Standby => "it is a standby, and the primary is back".to_owned(),
            Self::OtherWriter => "another instance is the writer now".to_owned(),
            Self::DrainedWriter => {
                "it was the writer, and is in maintenance or has left a linked cluster".to_owned()
            }
            Self::WriterConflict => "it was the writer, and several instances pass".to_owned(),
            Self::UnknownWriter => "it was the writer, and the agent does not say who is now".to_owned(),
        }
    }
}

/// What the agent has said about one peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerVerdict {
    pub(super) standing: PeerStanding,
    /// Since when the agent has said so. `None` while the agent fails, because the standing may have changed.
    since: Option<Instant>,
    was_writer: bool,
    deposed: Option<ResetCause>,
}

impl PeerVerdict {
    pub(super) const fn new() -> Self {
        Self { standing: PeerStanding::Returned, since: None, was_writer: false, deposed: None }
    }

    pub(super) fn update(&mut self, peer: &PeerAddress, routes: &ServiceRoutes, now: Instant) {
        let standing = routes.standing_of(peer);
        if self.since.is_none() || standing != self.standing {
            (self.standing, self.since) = (standing, Some(now));
        }
        match &routes.writer {
            WriterRole::HeldBy(writer) if writer == peer => self.was_writer = true,
            WriterRole::NotApplicable if standing == PeerStanding::Returned => self.was_writer = false,
            _ => {}
        }
        self.deposed = match &routes.writer {
            _ if !self.was_writer => None,
            WriterRole::HeldBy(writer) => (writer != peer).then_some(ResetCause::OtherWriter),
            WriterRole::Conflict => Some(ResetCause::WriterConflict),
            WriterRole::Unknown => Some(ResetCause::UnknownWriter),
            WriterRole::Vacant | WriterRole::NotApplicable => {
                (standing == PeerStanding::Drained).then_some(ResetCause::DrainedWriter)
            }
        };
    }

    pub(super) const fn note_agent_failure(&mut self) {
        self.since = None;
    }

    /// Why a connection to the peer should be reset. Connections with different `number`s leave a standby at different times.
    pub(super) fn reset_cause(
        &self,
        silence: &PeerSilence,
        number: usize,
        patience: Duration,
        now: Instant,
    ) -> Option<ResetCause> {
        let has_lasted = |wait: Duration| self.since.is_some_and(|since| now >= since + wait);
        // A step of the golden ratio spreads consecutive numbers evenly.
        let turn = Duration::from_millis(number as u64 * 6_181 % FAILBACK_SPREAD_MS);
        match self.standing {
            _ if self.deposed.is_some() => self.deposed,
            PeerStanding::Hung if has_lasted(patience) => Some(ResetCause::Hung),
            PeerStanding::Standby if has_lasted(FAILBACK_AFTER + turn) => Some(ResetCause::Standby),
            PeerStanding::Returned | PeerStanding::Doubted => {
                silence.has_lasted(ANY_SILENCE + patience).then_some(ResetCause::Silent)
            }
            PeerStanding::Standby | PeerStanding::Hung | PeerStanding::Drained | PeerStanding::Excluded => {
                silence.has_lasted(EXCLUDED_SILENCE + patience).then_some(ResetCause::SilentAndExcluded)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::hangs::HungNodes;
    use super::*;
    use ResetCause::{Hung, Silent, SilentAndExcluded, Standby};
    use serde_json::{Value, json};
    use shoal::client::{Endpoint, RankedInstance};
    use shoal::host::os::sock_diag::TcpProgress;

    const SECOND: Duration = Duration::from_secs(1);

    /// The verdict on a peer with one instance for each of `entries`, which are fields of `?ranked`.
    fn verdict(entries: &[Value], now: Instant) -> PeerVerdict {
        let instance = |fields: &Value| -> RankedInstance {
            let mut entry = json!({"Node": {"Address": "10.0.0.1"}, "Service": {"Service": "db", "Port": 1}});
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
    fn only_the_rows_of_the_table_reset_and_patience_lengthens_three_of_them() {
        let (now, returned) = (Instant::now(), json!({"Weight": 1}));
        let avoided = json!({"Weight": 1, "Rank": 1, "LeftOut": "silent", "Cause": "silent"});
        let (hung, drained) = (json!({"Cause": "hung"}), json!({"Cause": "maintenance"}));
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
            (vec![hung.clone()], 0, 0, Some(Hung)),
            (vec![hung, returned], 0, 999, None),
        ] {
            let (verdict, later) = (verdict(&entries, now), now + SECOND * age);
            let cause = |more: u32, patience: u32| {
                verdict.reset_cause(&silent_for(silence + more), 0, SECOND * patience, later + SECOND * more)
            };
            assert_eq!(cause(0, 0), expected, "{entries:?}");
            assert_eq!([cause(29, 30), cause(30, 30)], [None, expected], "{entries:?}");
        }
    }

    #[test]
    fn writer_loses_its_connections_when_the_agent_stops_naming_it() {
        let now = Instant::now();
        let mut verdict = verdict(&[json!({"Weight": 1, "Verdict": "usable", "SingleWriter": true})], now);
        let service =
            json!({"Service": "db", "Port": 1, "Meta": {shoal_protocol::model::SINGLE_WRITER_KEY: "true"}});
        let all: [RankedInstance; 1] = serde_json::from_value(
            json!([{"Node": {"Address": "10.0.0.1"}, "Service": service, "Weight": 1}]),
        )
        .unwrap();

        verdict.update(
            &PeerAddress::of(&Endpoint::from(&all[0])),
            &ServiceRoutes::empty("db").next(&all, &all, &HungNodes::default()),
            now,
        );

        assert_eq!(
            verdict.reset_cause(&PeerSilence::default(), 0, SECOND, now),
            Some(ResetCause::UnknownWriter)
        );
    }

    #[test]
    fn connections_leave_a_standby_evenly_unless_the_agent_fails() {
        let now = Instant::now();
        let mut verdict = verdict(&[json!({"Weight": 1, "Rank": 1, "LeftOut": "standby"})], now);
        let reset_by = |verdict: &PeerVerdict, seconds: u32| {
            let cause = |number| {
                verdict.reset_cause(&PeerSilence::default(), number, SECOND * 99, now + SECOND * seconds)
            };
            (1..=100).filter(|number| cause(*number) == Some(Standby)).count()
        };
        assert_eq!([30, 32, 35, 40].map(|seconds| reset_by(&verdict, seconds)), [0, 20, 49, 100]);

        verdict.note_agent_failure();

        assert_eq!(reset_by(&verdict, 999), 0);
    }
}
