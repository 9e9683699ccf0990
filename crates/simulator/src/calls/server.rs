//! The capacity of one instance: a queue that is worked off at a certain rate.
//!
//! Only the time at which the queue will be empty is stored. A request whose caller has given up is still
//! worked off, as real servers do. So a long queue can keep an instance busy with useless work.

use super::{Cause, Service};
use crate::model::Instant;
use std::time::Duration;

/// Share of its capacity that an instance serves when it has just started.
const COLD: f64 = 0.1;

#[derive(Debug, Default)]
pub(super) struct SimServer {
    /// When its program started.
    since: Instant,
    /// When everything that waits will have been worked off.
    busy_until: Instant,
}

impl SimServer {
    /// Takes a request that comes in at `now`. Returns why it fails, if it does.
    pub(super) fn serve(
        &mut self,
        service: &Service,
        since: Instant,
        timeout: Duration,
        now: Instant,
    ) -> Option<Cause> {
        let capacity = service.capacity?;
        if self.since != since {
            *self = Self { since, busy_until: now };
        }
        let per_s = capacity * warmth(service.warm_up, since, now);
        let waits = self.busy_until.since(now);
        if waits.as_secs_f64() * per_s >= service.queue {
            return Some(Cause::Overloaded);
        }
        let takes = waits + Duration::from_secs_f64(1.0 / per_s);
        self.busy_until = now + takes;
        (takes > timeout).then_some(Cause::TimedOut)
    }
}

/// The share of its capacity that a program has which started at `since`. Programs that ran before the
/// simulation began are warm.
fn warmth(warm_up: Duration, since: Instant, now: Instant) -> f64 {
    let age = now.since(since);
    if since == Instant::START || age >= warm_up {
        return 1.0;
    }
    COLD + (1.0 - COLD) * age.as_secs_f64() / warm_up.as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(queue: f64, warm_up: Duration) -> Service {
        Service { name: "web".to_owned(), capacity: Some(10.0), queue, warm_up, heartbeat: None, cache: None }
    }

    fn outcomes(
        server: &mut SimServer,
        service: &Service,
        since: Instant,
        now: Instant,
    ) -> Vec<Option<Cause>> {
        (0..30).map(|_| server.serve(service, since, Duration::from_secs(1), now)).collect()
    }

    #[test]
    fn serves_its_capacity_then_answers_too_late_then_refuses() {
        let (mut server, service) = (SimServer::default(), service(20.0, Duration::ZERO));
        let all = outcomes(&mut server, &service, Instant::START, Instant::START);
        assert!(all[..10].iter().all(Option::is_none), "{all:?}");
        assert!(all[10..20].iter().all(|o| *o == Some(Cause::TimedOut)), "{all:?}");
        assert!(all[20..].iter().all(|o| *o == Some(Cause::Overloaded)), "{all:?}");
        let later = Instant::START + Duration::from_secs(2);
        assert_eq!(server.serve(&service, Instant::START, Duration::from_secs(1), later), None);
    }

    #[test]
    fn new_program_serves_a_tenth_at_first_and_has_an_empty_queue() {
        let service = service(20.0, Duration::from_secs(20));
        let mut server = SimServer::default();
        outcomes(&mut server, &service, Instant::START, Instant::START);
        let start = Instant::START + Duration::from_millis(1);
        let served = |server: &mut SimServer, now| {
            outcomes(server, &service, start, now).iter().filter(|o| o.is_none()).count()
        };
        assert_eq!(served(&mut server, start), 1);
        assert_eq!(served(&mut server, start + Duration::from_secs(60)), 10);
    }
}
