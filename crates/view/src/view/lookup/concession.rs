//! When a lookup lowers its standard, because the alternative is worse.
//!
//! Both concessions depend on which instances match the request, so they are no part of a [verdict](crate::view::verdict). An agent
//! makes a similar concession for its own checks that keep changing (`core::damping`).

use super::{LookupContender, LookupRequest};
use crate::model::{Health, InstanceCause};
use crate::view::{InstanceVerdict, View};

/// What a request accepts only for lack of something better. It makes one concession at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LookupConcession {
    /// Last resorts count as usable, with a warning.
    LastResort,
    /// A request for passing instances overlooks the warnings of nodes. Otherwise a disk that fills up would send its writes to
    /// a standby, while all other callers stay with the primary.
    NodeWarning,
}

impl LookupConcession {
    pub(super) const ALL: &[Self] = &[Self::LastResort, Self::NodeWarning];

    /// The concession that makes a difference to an instance.
    pub(super) fn needed(request: &LookupRequest, verdict: &InstanceVerdict) -> Option<Self> {
        if verdict.is_held {
            Some(Self::LastResort)
        } else if request.only_passing && verdict.cause == Some(InstanceCause::NodeWarning) {
            Some(Self::NodeWarning)
        } else {
            None
        }
    }
}

/// Whether a request needs its last resorts, given their priorities and the health and priority of its `usable` instances. It
/// does if none of those passes, unless a standby has taken over: a doubtful primary must not get its traffic back because the
/// standby has a warning.
pub(crate) fn needs_last_resorts(
    last_resorts: impl Iterator<Item = u16>,
    mut usable: impl Iterator<Item = (Health, u16)> + Clone,
) -> bool {
    let Some(best) = last_resorts.min() else { return false };
    usable.clone().map(|(_, priority)| priority).min() <= Some(best)
        && usable.all(|(health, _)| health != Health::Passing)
}

impl View {
    /// `all` are the contenders that the request would have with every concession.
    pub(super) fn choose_concession<'a>(
        &self,
        request: &LookupRequest,
        service: &str,
        all: impl Iterator<Item = &'a LookupContender> + Clone,
    ) -> Option<LookupConcession> {
        let needing = |needs| all.clone().filter(move |contender| contender.needs == needs);
        let priorities = |needs| needing(needs).map(|contender| contender.traits.priority);
        let usable = needing(None).map(|contender| (contender.traits.health, contender.traits.priority));
        let last_resorts = Some(LookupConcession::LastResort);
        let otherwise = last_resorts.filter(|_| needs_last_resorts(priorities(last_resorts), usable));
        let Some(warned) = priorities(Some(LookupConcession::NodeWarning)).min() else { return otherwise };
        let best_otherwise = priorities(None).chain(priorities(otherwise)).min();
        let has_standbys = request.scope.is_some() && self.applies_preference(service);
        if self.has_single_writer(service) || (has_standbys && best_otherwise > Some(warned)) {
            Some(LookupConcession::NodeWarning)
        } else {
            otherwise
        }
    }
}
