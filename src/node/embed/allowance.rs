//! Limits the rate of a node's own messages.
//!
//! [`Node::broadcast`](super::Node::broadcast) returns before the loop sees the message, so the loop could not tell the
//! caller of a refusal. The handle therefore applies the limit, and the loop sends whatever the handle has accepted.

use crate::model::{USER_EVENTS_PER_MINUTE_MAX, UserEventError};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(60);

/// When the messages of the last minute were sent.
#[derive(Debug, Default)]
pub(super) struct MessageAllowance(VecDeque<Instant>);

impl MessageAllowance {
    pub(super) fn check(&mut self, now: Instant) -> Result<(), UserEventError> {
        while self.0.pop_front_if(|sent| now.duration_since(*sent) > WINDOW).is_some() {}
        let known = USER_EVENTS_PER_MINUTE_MAX;
        if self.0.len() < known { Ok(()) } else { Err(UserEventError::TooMany { known }) }
    }

    pub(super) fn spend(&mut self, now: Instant) {
        self.0.push_back(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn allowance_of_messages_returns_after_a_minute() {
        let (mut allowance, start) = (MessageAllowance::default(), Instant::now());
        (0..USER_EVENTS_PER_MINUTE_MAX).for_each(|_| allowance.spend(start));
        assert!(allowance.check(start + WINDOW).is_err());
        assert_eq!(allowance.check(start + WINDOW + Duration::from_millis(1)), Ok(()));
    }
}
