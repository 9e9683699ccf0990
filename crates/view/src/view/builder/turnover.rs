//! Tells a deployment from a crash that costs capacity, by how the instances of a service on one host have just changed.
//!
//! The old and the new version run side by side for a while, and then one of them ends. That is no crash if the new one fails. It
//! is none either if the old one's heartbeats stop, because that is all that an agent sees of a process that SIGTERM kills without
//! any clean-up, as it kills Python. A signal handler in each client could tell more, but a Python handler does not run during a
//! C call, so the process would survive SIGTERM.

use crate::view::losses::EndKind;
use crate::view::table::{Folded, Instance};
use std::collections::BTreeMap;

/// The old and the new version of a deployment run side by side for at most this long.
const OVERLAP_MS: u64 = 120_000;
/// Instances that start closer together are the workers of one version.
const VERSION_GAP_MS: u64 = 1_000;
/// Versions run side by side for no longer than the old one had run alone, or than this. Otherwise they are workers that started
/// one after another.
const BRIEF_OVERLAP_MS: u64 = 5_000;
/// If a listener had gone before a newer instance started, the listener watch says so within this time after that start.
const WITHDRAWAL_DELAY_MS: u64 = 500;
/// The time from a process's death to the end of its heartbeats, with the default TTL.
const USUAL_TTL_MS: u64 = 10_000;
/// Further hosts and services are not tracked, so a deployment there can count as a crash.
const TURNOVERS_MAX: usize = 4_096;

/// Whether an instance can take the place of one that has ended on its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SuccessorFitness {
    Ready,
    /// It is not usable, or is a standby.
    NotReady,
    OtherRole,
}

/// When an instance became [established](Instance::is_established).
#[derive(Debug)]
struct InstanceStart {
    at_ms: u64,
    /// It has not taken the place of another instance yet.
    is_spare: bool,
    /// If it is a restart under a new ID, the ID with which that series of restarts began.
    first_id: Option<String>,
}

/// How the instances of one service on one host have changed within [`OVERLAP_MS`].
#[derive(Debug, Default)]
struct HostTurnover {
    /// Registrations minus removals.
    balance: i32,
    newest: String,
    /// By the IDs of instances that still run.
    starts: BTreeMap<String, InstanceStart>,
    /// Instances that have ended without a successor. As many starts are only restarts.
    vacancies: u32,
    changed_ms: u64,
}

impl HostTurnover {
    /// `None` unless a newer instance takes the place of the instance `id`. That needs a ready one of the same role.
    /// `withdrawn_ms` is when the listener of `id` was found gone.
    fn hand_over(
        &mut self,
        id: &str,
        withdrawn_ms: Option<u64>,
        fitness: impl Fn(&str) -> SuccessorFitness,
        now_ms: u64,
    ) -> Option<EndKind> {
        let own = self.starts.remove(id);
        let is_recent = |start: &InstanceStart| start.at_ms.abs_diff(now_ms) < OVERLAP_MS;
        let gone_ms = withdrawn_ms.unwrap_or(now_ms.saturating_sub(USUAL_TTL_MS));
        let is_newer = |start: &InstanceStart| {
            let head_start = own.as_ref().map_or(u64::MAX, |own| start.at_ms.saturating_sub(own.at_ms));
            is_recent(start)
                && head_start >= VERSION_GAP_MS
                && gone_ms.saturating_sub(start.at_ms) <= head_start.max(BRIEF_OVERLAP_MS)
        };
        // The next version may have been replaced in turn, so it need not be the one that is ready.
        let has_ready =
            self.starts.iter().any(|(id, start)| is_newer(start) && fitness(id) == SuccessorFitness::Ready);
        let spares = self.starts.iter_mut().filter(|(id, start)| {
            has_ready && start.is_spare && is_newer(start) && fitness(id) != SuccessorFitness::OtherRole
        });
        let Some((_, successor)) = spares.min_by_key(|(_, start)| start.at_ms) else {
            self.vacancies += u32::from(!own.is_some_and(|own| own.is_spare && is_recent(&own)));
            return None;
        };
        successor.is_spare = false;
        if withdrawn_ms.is_none_or(|at| at >= successor.at_ms + WITHDRAWAL_DELAY_MS) {
            return Some(EndKind::Replaced { restart_of: None });
        }
        let first_id = own.and_then(|own| own.first_id).unwrap_or_else(|| id.to_owned());
        successor.first_id = Some(first_id.clone());
        Some(EndKind::Replaced { restart_of: Some(first_id) })
    }
}

/// The turnover by service and host.
#[derive(Debug, Default)]
pub(super) struct RecentTurnover(BTreeMap<(Folded, Folded), HostTurnover>);

impl RecentTurnover {
    pub(super) fn note_added(&mut self, service: &Folded, instance: &Instance, now_ms: u64) {
        if let Some(turnover) = self.at(service, instance, now_ms) {
            turnover.balance += 1;
            instance.record.id().clone_into(&mut turnover.newest);
        }
    }

    /// The instance has become established. One that `replaces_crash` is no new version.
    pub(super) fn note_started(
        &mut self,
        service: &Folded,
        instance: &Instance,
        replaces_crash: bool,
        now_ms: u64,
    ) {
        let Some(turnover) = self.at(service, instance, now_ms) else { return };
        let is_spare = turnover.vacancies == 0 && !replaces_crash;
        let start = InstanceStart { at_ms: now_ms, is_spare, first_id: None };
        turnover.vacancies = turnover.vacancies.saturating_sub(1);
        turnover.starts.insert(instance.record.id().to_owned(), start);
    }

    /// The heartbeats of an established instance have stopped. `fitness` says whether the instance with an ID on the same host
    /// can take its place.
    pub(super) fn note_expired(
        &mut self,
        service: &Folded,
        instance: &Instance,
        withdrawn_ms: Option<u64>,
        fitness: impl Fn(&str) -> SuccessorFitness,
        now_ms: u64,
    ) -> Option<EndKind> {
        self.at(service, instance, now_ms)?.hand_over(instance.record.id(), withdrawn_ms, fitness, now_ms)
    }

    /// Returns whether the instance was a recent addition to its host, rather than a restart.
    pub(super) fn note_removed(&mut self, service: &Folded, instance: &Instance, now_ms: u64) -> bool {
        let Some(turnover) = self.at(service, instance, now_ms) else { return false };
        if instance.is_established() {
            turnover.hand_over(instance.record.id(), None, |_| SuccessorFitness::Ready, now_ms);
        } else {
            turnover.starts.remove(instance.record.id());
        }
        turnover.balance -= 1;
        turnover.balance >= 0 && turnover.newest == instance.record.id()
    }

    fn at(&mut self, service: &Folded, instance: &Instance, now_ms: u64) -> Option<&mut HostTurnover> {
        let key = (Folded::clone(service), Folded::clone(&instance.node));
        if self.0.len() >= TURNOVERS_MAX && !self.0.contains_key(&key) {
            return None;
        }
        let turnover = self.0.entry(key).or_default();
        if turnover.changed_ms.abs_diff(now_ms) >= OVERLAP_MS {
            *turnover = HostTurnover::default();
        }
        turnover.changed_ms = now_ms;
        Some(turnover)
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, turnover| turnover.changed_ms.abs_diff(now_ms) < OVERLAP_MS);
    }
}
