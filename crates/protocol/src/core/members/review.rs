//! Gathers the evidence about a member for [`super::availability`], and shows the result to readers.

use super::availability::{
    Availability, CheckedMember, HostSign, MemberEvidence, OwnerState, RestartGrace, ReturnFacts, ReturnStep,
};
use super::{Evidence, MemberList};
use crate::core::context::Cx;
use crate::core::event::Event;
use crate::core::saved::{SavedMember, SavedStatus};
use crate::core::signal::Signal;
use crate::model::{Instant, Member, MemberStatus, NodeKey, OnAgentFailure, Silence};
use crate::wire::frame::{Liveness, MemberUpdate};
use std::sync::Arc;
use std::time::Duration;

/// How long before the end of a restart grace deputies take over, so that callers see no gap.
const HANDOVER: Duration = Duration::from_secs(2);

impl MemberList {
    /// What readers see of a member, which may come from the saved catalog.
    pub(crate) fn get(&self, key: NodeKey, cx: &Cx) -> Option<Member> {
        if key == cx.own.key() {
            return Some(self.own_member(cx));
        }
        let (known, evidence) = self.evidence(key, cx)?;
        let availability = evidence.availability();
        let of_live =
            if known.state == Liveness::Alive { MemberStatus::Alive } else { MemberStatus::Suspect };
        let vouched = || self.port_checks.open(key).cloned();
        let (status, silence, open_ports) = match availability {
            Availability::Left => (MemberStatus::Left, None, None),
            Availability::Replaced => (MemberStatus::Failed, None, Some(Arc::default())),
            Availability::Failed => (MemberStatus::Failed, None, vouched()),
            Availability::Quarantined => (MemberStatus::Failed, evidence.silence, vouched()),
            Availability::HostSilent => (of_live, Some(Silence::Host), None),
            Availability::AgentSilent => (of_live, Some(Silence::Agent), None),
            Availability::Restarting => (MemberStatus::Suspect, None, None),
            Availability::Responsive => (of_live, None, None),
        };
        let (generation, rtt, is_flapping) = match self.restored.saved(key) {
            Some(saved) => (saved.generation, saved.rtt, saved.is_flapping),
            None => {
                let generation = self.returns.gone_in(key).unwrap_or(known.epoch.generation());
                (generation, self.peers().rtt(key), self.damping.is_flapping(key))
            }
        };
        Some(Member {
            incarnation: known.incarnation,
            rtt,
            coordinate: self.coordinates.of(key),
            held: availability == Availability::Quarantined,
            flapping: is_flapping && availability > Availability::Failed,
            restarting: evidence.grace == RestartGrace::Running && availability.is_live(),
            silence,
            open_ports,
            ..Member::new(key, generation, status, known.addr)
        })
    }

    /// A node that is no member counts as left.
    pub(super) fn availability(&self, key: NodeKey, cx: &Cx) -> Availability {
        self.evidence(key, cx).map_or(Availability::Left, |(_, evidence)| evidence.availability())
    }

    fn evidence(&self, key: NodeKey, cx: &Cx) -> Option<(MemberUpdate, MemberEvidence)> {
        let sign = self.port_checks.sign(key);
        if let Some(saved) = self.restored.saved(key) {
            return Some((saved.as_update(), saved_evidence(saved, sign)));
        }
        let peer = self.peers().get(key)?;
        let mut silence = None;
        if self.is_reported_silent(key, peer, &cx.config) && self.avoidance.is_believed(key) {
            let host_runs =
                self.swim.was_refused(key) || matches!(sign, HostSign::Reached | HostSign::Awaited);
            silence = Some(if host_runs { Silence::Agent } else { Silence::Host });
        }
        let evidence = MemberEvidence {
            liveness: peer.state,
            grace: grace(self.restarts.is_restarting(key, peer), sign),
            silence,
            is_replaced: self.swim.is_replaced(key),
            is_quarantined: self.damping.is_quarantined(key),
            before_return: self.returns.shown(key),
        };
        Some((peer.as_update(key), evidence))
    }

    /// The member, its table or other evidence about it has changed.
    pub(crate) fn note_changed(&mut self, key: NodeKey) {
        self.changed.insert(key);
    }

    /// Draws the conclusions from all changes. Call this at the end of each input, because readers never see the states in
    /// between.
    pub(crate) fn review(&mut self, sources: Evidence<'_>, cx: &mut Cx) {
        let mut affected = std::collections::BTreeSet::new();
        for key in std::mem::take(&mut self.changed) {
            self.review_ports(key, sources, cx);
            self.review_return(key, sources, cx);
            self.port_checks.follow_author(key, self.availability(key, cx), &mut affected);
        }
        for key in affected {
            self.review_ports(key, sources, cx);
        }
    }

    fn review_ports(&mut self, key: NodeKey, sources: Evidence<'_>, cx: &mut Cx) {
        let Some((known, evidence)) = self.evidence(key, cx) else { return self.port_checks.forget(key, cx) };
        let (state, until) = self.owner_state(&known, evidence, cx);
        let is_restored = self.restored.saved(key).is_some();
        let member = CheckedMember {
            known,
            state,
            until,
            shown: match evidence.before_return {
                Some(shown) => shown,
                None if is_restored || evidence.is_quarantined => evidence.availability(),
                None => Availability::Responsive,
            },
            may_connect: cx.own.is_running()
                && cx.config.checks_ports()
                && cx.config.on_agent_failure() == OnAgentFailure::Verify
                && self.port_checks.is_proven(&known, self.peers(), sources.proofs, cx.now),
            is_restored,
            is_own_job: is_restored
                || self.swim.accusers_of(key).contains(&cx.own.key())
                || self.swim.is_isolated(cx.now),
            is_one_of_many: evidence.silence.is_some() && self.avoidance.are_many(),
            deserves_patience: self.is_lossy() || self.swim.was_refused(key),
            peers: self.swim.peers(),
            catalog: sources.catalog,
        };
        if self.port_checks.review(&member, cx)
            && let Some((addr, ping)) = self.plain_ping(key)
        {
            cx.out.send(addr, &[ping]);
        }
    }

    /// Also returns when that state ends by itself.
    fn owner_state(
        &self,
        known: &MemberUpdate,
        evidence: MemberEvidence,
        cx: &Cx,
    ) -> (OwnerState, Option<Instant>) {
        let (key, now) = (known.key, cx.now);
        let lasting = |state, time: Duration, then| {
            if time.is_zero() { (then, None) } else { (state, Some(now + time)) }
        };
        if known.state == Liveness::Left || evidence.is_replaced {
            return (OwnerState::Gone, None);
        }
        let saved = self.restored.get(key, now);
        if evidence.grace != RestartGrace::None {
            let notice = saved.map_or_else(|| self.restarts.notice(key, now), |saved| saved.restart_notice());
            let left = Duration::from_millis(notice.map_or(0, |notice| notice.grace_ms).into());
            return lasting(OwnerState::Restarting, left.saturating_sub(HANDOVER), OwnerState::Unresponsive);
        }
        if let Some(failed_for) = self.failed_for(known, now) {
            return lasting(
                OwnerState::Unresponsive,
                cx.config.verify_max.saturating_sub(failed_for),
                OwnerState::Gone,
            );
        }
        let state = match known.state {
            Liveness::Suspect if saved.is_some() || self.swim.accusers_of(key).len() > 1 => {
                OwnerState::Unresponsive
            }
            Liveness::Suspect => OwnerState::Reported,
            _ if evidence.silence.is_some() => OwnerState::Reported,
            _ => OwnerState::Answers,
        };
        (state, None)
    }

    /// The age of the verdict on the member's present epoch.
    pub(super) fn failed_for(&self, known: &MemberUpdate, now: Instant) -> Option<Duration> {
        match self.restored.get(known.key, now) {
            Some(saved) => saved.status.is_gone().then(|| saved.absent_for()),
            None if known.state.is_live() => self.returns.verdict_age(known, now),
            None => self.peers().get(known.key).map(|peer| peer.in_state_for(now)),
        }
    }

    fn review_return(&mut self, key: NodeKey, sources: Evidence<'_>, cx: &mut Cx) {
        if !cx.config.ties_returns_to_tables() || self.restored.saved(key).is_some() {
            return;
        }
        let (Some((known, evidence)), Some(peer)) = (self.evidence(key, cx), self.swim.peers().get(key))
        else {
            return;
        };
        let facts = ReturnFacts {
            known,
            availability: MemberEvidence { before_return: None, ..evidence }.availability(),
            in_state_for: peer.in_state_for(cx.now),
            is_reported: self.is_reported_silent(key, peer, &cx.config),
            is_lossy: self.is_lossy(),
            catalog: sources.catalog,
        };
        match self.returns.review(&facts, cx) {
            Some(ReturnStep::Pull { from_member }) => {
                cx.out.signal(Signal::TableAwaited { owner: key, from: from_member.then_some(known.addr) });
            }
            Some(ReturnStep::Show) => cx.out.emit(Event::MemberChanged(key)),
            None => {}
        }
    }
}

fn grace(has_announced: bool, sign: HostSign) -> RestartGrace {
    match sign {
        _ if !has_announced => RestartGrace::None,
        HostSign::Off => RestartGrace::HostOff,
        _ => RestartGrace::Running,
    }
}

pub(super) fn saved_evidence(saved: &SavedMember, sign: HostSign) -> MemberEvidence {
    let silence = match (sign, saved.is_host_silent) {
        (HostSign::Unreached, _) => Some(Silence::Host),
        (_, None) => None,
        (HostSign::Reached, _) | (_, Some(false)) => Some(Silence::Agent),
        (_, Some(true)) => Some(Silence::Host),
    };
    MemberEvidence {
        liveness: saved.as_update().state,
        grace: grace(saved.status == SavedStatus::Restarting, sign),
        silence,
        is_replaced: saved.is_replaced(),
        is_quarantined: saved.status == SavedStatus::Quarantined,
        before_return: None,
    }
}
