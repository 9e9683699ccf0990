//! Detection of duplicate user events, so that each event is delivered once.
//!
//! An event is refused if it is older than [`AGE_MAX`]. Its id is remembered for longer than that, so a copy
//! that still circulates is not delivered again. At most [`KNOWN_MAX`] ids are remembered at a time. Further
//! events within a minute are dropped, which limits the cost of a flood. The caller decides which events
//! concern this node.

use crate::core::context::Cx;
use crate::core::dissemination::{Age, NewRumour};
use crate::core::event::Event;
use crate::core::members::Peers;
use crate::model::{
    Instant, USER_EVENTS_PER_MINUTE_MAX, UserEvent, UserEventContent, UserEventError, UserEventId,
};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Event ids that are remembered at a time.
pub(crate) const KNOWN_MAX: usize = USER_EVENTS_PER_MINUTE_MAX;
/// Older events are refused.
const AGE_MAX: Duration = Duration::from_secs(30);
/// How long the id of an event is remembered. Reported ages are too low by the time that datagrams spend in
/// the network.
const REMEMBERED: Duration = Duration::from_secs(60);

const _: () = assert!(REMEMBERED.as_secs() >= 2 * AGE_MAX.as_secs());

/// Why an event was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EventRefusal {
    /// It was received before. This is normal for most copies.
    Known,
    /// It is too old to tell whether it was received before.
    Old,
    /// Too many events arrived lately.
    Flood,
}

pub(crate) struct SeenEvents {
    known: BTreeSet<UserEventId>,
    /// The same ids, with the time at which they were received, in that order.
    order: VecDeque<(Instant, UserEventId)>,
    rng: SmallRng,
    /// The id of this node's last numbered event.
    last: Option<UserEventId>,
}

impl SeenEvents {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            known: BTreeSet::new(),
            order: VecDeque::new(),
            rng: SmallRng::seed_from_u64(seed),
            last: None,
        }
    }

    /// A random id.
    fn next_id(&mut self) -> UserEventId {
        UserEventId::from_random(self.rng.random())
    }

    /// Whether no further event can be accepted.
    fn is_full(&mut self, now: Instant) -> bool {
        while let Some((at, oldest)) = self.order.front()
            && now.since(*at) > REMEMBERED
        {
            self.known.remove(oldest);
            self.order.pop_front();
        }
        self.known.len() >= KNOWN_MAX
    }

    /// Remembers an event of this node, even beyond the limit, and returns its id. Only events for all nodes are
    /// numbered, because receivers would wait for the others.
    fn add_own(&mut self, is_for_all: bool, now: Instant) -> UserEventId {
        let random = self.next_id();
        let id = if is_for_all { self.last.unwrap_or(random).successor() } else { random };
        self.last = is_for_all.then_some(id).or(self.last);
        self.known.insert(id);
        self.order.push_back((now, id));
        id
    }

    /// Accepts an event if it is new, and remembers it.
    fn admit(&mut self, id: UserEventId, age: Option<Duration>, now: Instant) -> Result<(), EventRefusal> {
        let is_full = self.is_full(now);
        if age.is_none_or(|age| age > AGE_MAX) {
            return Err(EventRefusal::Old);
        }
        if self.known.contains(&id) {
            return Err(EventRefusal::Known);
        }
        if is_full {
            return Err(EventRefusal::Flood);
        }
        self.known.insert(id);
        self.order.push_back((now, id));
        Ok(())
    }

    /// Delivers an event of this host at once, and spreads it.
    pub(crate) fn fire(
        &mut self,
        content: UserEventContent,
        is_limited: bool,
        cx: &mut Cx,
    ) -> Result<Arc<UserEvent>, UserEventError> {
        if !cx.own.serves_host() {
            return Err(UserEventError::Leaving);
        }
        content.check()?;
        if self.is_full(cx.now) && is_limited {
            return Err(UserEventError::TooMany { known: KNOWN_MAX });
        }
        let filters = [&content.node_filter, &content.service_filter, &content.tag_filter];
        let id = self.add_own(filters.iter().all(|it| it.is_empty()), cx.now);
        let event = Arc::new(UserEvent { id, from: cx.own.identity().name.clone(), content });
        cx.dissemination.spread(NewRumour::UserEvent(Arc::clone(&event), Age::none(cx.now)), None, cx.now);
        cx.out.emit(Event::UserEventHeard(Arc::clone(&event)));
        Ok(event)
    }

    /// Delivers and spreads an event that arrives for the first time. `age` is as the sender gave it.
    pub(crate) fn handle_event(
        &mut self,
        from: SocketAddr,
        event: UserEvent,
        age: u32,
        peers: &Peers,
        cx: &mut Cx,
    ) {
        if event.content.check().is_err() {
            return cx.out.count_drop("user_event_refused");
        }
        let sender = peers.live_at(from);
        let way = sender.and_then(|key| peers.rtt(key)).unwrap_or_default() / 2;
        let age = Age::from_wire(age).map(|age| age + way);
        match self.admit(event.id, age, cx.now) {
            Ok(()) => {
                let event = Arc::new(event);
                cx.dissemination.spread(
                    NewRumour::UserEvent(Arc::clone(&event), Age::new(age, cx.now)),
                    sender,
                    cx.now,
                );
                cx.out.emit(Event::UserEventHeard(event));
            }
            Err(EventRefusal::Known) => {}
            Err(EventRefusal::Old) => cx.out.count_drop("user_event_old"),
            Err(EventRefusal::Flood) => cx.out.count_drop("user_event_flood"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id(n: u8) -> UserEventId {
        UserEventId([n; 16])
    }

    #[test]
    fn accepts_each_event_once() {
        let mut seen = SeenEvents::new(1);
        let mut now = Instant::START;
        assert_eq!(seen.admit(id(1), Some(Duration::ZERO), now), Ok(()));
        for second in 0..200 {
            let age = Some(Duration::from_secs(second));
            assert_ne!(seen.admit(id(1), age, now), Ok(()), "after {second} s");
            now += Duration::from_secs(1);
        }
        assert_eq!(seen.admit(id(2), None, now), Err(EventRefusal::Old), "of an unknown age");
    }

    #[test]
    fn drops_a_flood_until_remembered_events_expire() {
        let mut seen = SeenEvents::new(1);
        let mut admitted = 0;
        for _ in 0..3 * KNOWN_MAX {
            let id = seen.next_id();
            admitted += usize::from(seen.admit(id, Some(Duration::ZERO), Instant::START).is_ok());
        }
        assert_eq!(admitted, KNOWN_MAX);
        let later = Instant::START + REMEMBERED + Duration::from_secs(1);
        assert_eq!(seen.admit(id(9), Some(Duration::ZERO), later), Ok(()));
        assert_eq!((seen.known.len(), seen.order.len()), (1, 1));
    }
}
