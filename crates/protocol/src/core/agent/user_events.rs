//! User events: firing them, spreading them as rumours, and delivering each one once.

use super::Agent;
use crate::core::event::Event;
use crate::core::outbox::rumours::Age;
use crate::core::user_events::{EventRefusal, KNOWN_MAX};
use crate::model::{Instant, UserEvent, UserEventContent, UserEventError};
use std::net::SocketAddr;
use std::sync::Arc;

impl Agent {
    /// Fires an event. This agent delivers it at once. Other agents receive it by gossip, on a best-effort
    /// basis: lost events are not repaired.
    pub fn fire(
        &mut self,
        content: UserEventContent,
        now: Instant,
    ) -> Result<Arc<UserEvent>, UserEventError> {
        self.cx.at(now);
        self.fire_within(content, true, now)
    }

    /// Like [`Self::fire`], for a caller that limits the rate of its events itself.
    #[doc(hidden)]
    pub fn fire_unlimited(
        &mut self,
        content: UserEventContent,
        now: Instant,
    ) -> Result<Arc<UserEvent>, UserEventError> {
        self.cx.at(now);
        self.fire_within(content, false, now)
    }

    fn fire_within(
        &mut self,
        content: UserEventContent,
        is_limited: bool,
        now: Instant,
    ) -> Result<Arc<UserEvent>, UserEventError> {
        if !self.cx.own.serves_host() {
            return Err(UserEventError::Leaving);
        }
        content.check()?;
        if self.user_events.is_full(now) && is_limited {
            return Err(UserEventError::TooMany { known: KNOWN_MAX });
        }
        let is_for_all = [&content.node_filter, &content.service_filter, &content.tag_filter]
            .iter()
            .all(|it| it.is_empty());
        let id = self.user_events.add_own(is_for_all, now);
        let event = Arc::new(UserEvent { id, from: self.cx.own.identity().name.clone(), content });
        self.cx.out.rumours.user_event(Arc::clone(&event), Age::none(now), None, now);
        self.cx.out.emit(Event::UserEventHeard(Arc::clone(&event)));
        self.settle(now);
        Ok(event)
    }

    pub(super) fn handle_user_event(&mut self, from: SocketAddr, event: UserEvent, age: u32, now: Instant) {
        if event.content.check().is_err() {
            return self.cx.out.count_drop("user_event_refused");
        }
        let sender = self.members.peers().live_at(from);
        let way = sender.and_then(|key| self.members.peers().rtt(key)).unwrap_or_default() / 2;
        let age = Age::from_wire(age).map(|age| age + way);
        match self.user_events.admit(event.id, age, now) {
            Ok(()) => {
                let event = Arc::new(event);
                self.cx.out.rumours.user_event(Arc::clone(&event), Age::new(age, now), sender, now);
                self.cx.out.emit(Event::UserEventHeard(event));
            }
            Err(EventRefusal::Known) => {}
            Err(EventRefusal::Old) => self.cx.out.count_drop("user_event_old"),
            Err(EventRefusal::Flood) => self.cx.out.count_drop("user_event_flood"),
        }
    }
}
