//! Saying goodbye: an agent that leaves, or ends for a restart, tells several members. It repeats this until
//! enough of them have confirmed it or the time for it is over.
//!
//! Confirmations can arrive sooner than the next round of gossip. So the agent also waits until its last news has been
//! sent once, because nobody else can spread it.

use crate::core::config::Config;
use crate::core::members::swim::Peers;
use crate::model::{Instant, NodeKey};
use crate::wire::Frame;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// Time between two rounds.
const ROUND: Duration = Duration::from_millis(150);
/// How often each member is asked before fewer confirmations are enough.
const TRIES: usize = 5;

/// What the caller has to do for the announcement.
pub(crate) enum LeaveOutput {
    /// Send the message to these addresses.
    Send(Frame, Vec<SocketAddr>),
    /// End the agent.
    Done { acknowledged_by: usize },
}

/// The announcement of an agent that ends. Call [`Self::poll`] at the start, after each `handle_*` method and at [`Self::next_deadline`].
pub(crate) struct LeaveAnnouncement {
    message: Frame,
    /// The members that receive the message, in this order.
    targets: Vec<NodeKey>,
    acks: BTreeSet<NodeKey>,
    wanted: usize,
    round_at: Instant,
    ends_at: Instant,
    round: usize,
    done: bool,
}

impl LeaveAnnouncement {
    /// `targets` are live members in random order.
    pub(crate) fn new(
        message: Frame,
        targets: Vec<NodeKey>,
        config: &Config,
        timeout: Duration,
        now: Instant,
    ) -> Self {
        let wanted = config.leave_acks.min(targets.len());
        Self {
            message,
            targets,
            acks: BTreeSet::new(),
            wanted,
            round_at: now,
            ends_at: now + timeout,
            round: 0,
            done: false,
        }
    }

    /// `has_news` says whether this node has news that it has not sent yet.
    pub(crate) fn next_deadline(&self, has_news: bool, now: Instant) -> Option<Instant> {
        let at = if self.is_confirmed() && !has_news { now } else { self.round_at.min(self.ends_at) };
        (!self.done).then_some(at)
    }

    pub(crate) fn poll(&mut self, peers: &Peers, has_news: bool, now: Instant) -> LeaveOutput {
        let round = self.round(now);
        if self.finished(has_news, now) {
            return LeaveOutput::Done { acknowledged_by: self.acks.len() };
        }
        let addrs = round.into_iter().filter_map(|key| peers.get(key)).map(|peer| peer.addr);
        LeaveOutput::Send(self.message.clone(), addrs.collect())
    }

    pub(crate) fn handle_ack(&mut self, by: NodeKey) {
        if self.targets.contains(&by) {
            self.acks.insert(by);
        }
    }

    /// The member has crashed, so it will not confirm.
    pub(crate) fn handle_closed_port(&mut self, key: NodeKey) {
        if !self.acks.contains(&key) {
            self.targets.retain(|target| *target != key);
            self.wanted = self.wanted.min(self.targets.len());
        }
    }

    fn is_confirmed(&self) -> bool {
        // A member that has confirmed spreads the news. The silent ones have probably failed.
        let are_others_silent = !self.acks.is_empty()
            && self.round * self.wanted * 2 > TRIES * self.targets.len().max(self.wanted * 2);
        self.acks.len() >= self.wanted || are_others_silent
    }

    /// Whether leaving is over. Returns `true` only once.
    fn finished(&mut self, has_news: bool, now: Instant) -> bool {
        let over = !self.done && ((self.is_confirmed() && !has_news) || now >= self.ends_at);
        self.done |= over;
        over
    }

    /// The members that receive the message in the round that is due. Members that have not received it yet
    /// come first, so that members that do not answer do not hold it up.
    fn round(&mut self, now: Instant) -> Vec<NodeKey> {
        if self.done || now < self.round_at {
            return Vec::new();
        }
        // Time in which this agent did not run does not count.
        self.ends_at += now.since(self.round_at);
        self.round_at = now + ROUND;
        let open: Vec<NodeKey> = self.targets.iter().filter(|k| !self.acks.contains(k)).copied().collect();
        if open.is_empty() {
            return open;
        }
        let count = (self.wanted * 2).min(open.len());
        let start = self.round * count;
        self.round += 1;
        (start..start + count).map(|n| open[n % open.len()]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Found by swarm seed 7243: the process was blocked for longer than `leave_timeout`, sent one message afterwards,
    /// and that one was lost.
    #[test]
    fn agent_that_did_not_run_still_has_time_to_say_goodbye() {
        let (start, timeout) = (Instant::START, Duration::from_secs(4));
        let member = NodeKey(1);
        let mut leave =
            LeaveAnnouncement::new(Frame::Padding(0), vec![member], &Config::default(), timeout, start);
        assert_eq!(leave.round(start), [member]);
        let resumed = start + Duration::from_secs(60);
        assert_eq!(leave.round(resumed), [member]);
        assert!(!leave.finished(false, resumed) && leave.finished(false, resumed + timeout));
    }
}
