//! Connects the parts that report members as silent with [`crate::core::members::avoidance`], which decides what callers avoid.

use super::Agent;
use crate::core::event::Event;
use crate::core::members::avoidance::{AvoidanceOutput, ReportFacts};
use crate::core::members::swim::Peer;
use crate::model::{Instant, NodeKey};
use crate::wire::Frame;
use crate::wire::frame::{Liveness, SwimMessage};

impl Agent {
    /// Whether a report about a live member stands, this agent's own or another one's.
    pub(super) fn is_reported_silent(&self, key: NodeKey, peer: &Peer) -> bool {
        let details = &self.details;
        self.cx.config.is_shoal()
            && peer.state.is_live()
            && (peer.state == Liveness::Suspect
                || details.notices.is_silent(key, peer)
                || details.headcount.is_absent(key))
            && !details.restarts.is_restarting(key, peer)
    }

    /// Whether the host of a member answers, although its agent may not.
    pub(super) fn is_host_reached(&self, key: NodeKey, peer: &Peer) -> bool {
        self.swim.was_refused(key) || self.details.port_checks.is_reached(key, peer)
    }

    /// Call this when a report about the member may have begun or ended.
    pub(super) fn review_reports(&mut self, key: NodeKey, now: Instant) {
        let Some(peer) = self.swim.peers().get(key) else { return };
        if self.is_reported_silent(key, peer) {
            self.details.avoidance.handle_report(key, (peer.epoch, peer.incarnation), &self.cx.config, now);
        } else {
            self.details.avoidance.handle_end(key, peer.state == Liveness::Alive, &self.cx.config, now);
        }
    }

    pub(super) fn run_avoidance(&mut self, now: Instant) {
        let (swim, details) = (&self.swim, &mut self.details);
        let (port_checks, headcount) = (&details.port_checks, &details.headcount);
        let facts = |key| ReportFacts {
            is_reached: swim.was_refused(key)
                || swim.peers().get(key).is_some_and(|peer| port_checks.is_reached(key, peer)),
            is_confirmed: swim.is_confirmed(key) || (headcount.is_absent(key) && swim.accusers_of(key) == 0),
        };
        details.avoidance.handle_timeout(facts, &self.cx.config, now);
    }

    pub(super) fn carry_out_avoidance(&mut self, output: AvoidanceOutput, now: Instant) {
        match output {
            AvoidanceOutput::Changed(key) => self.cx.out.emit(Event::MemberChanged(key)),
            AvoidanceOutput::TryPorts(key) if self.details.avoidance.needs_ports(key) => {
                let is_trying = self.with_port_checks(now, |checks, cx| checks.try_host(key, cx));
                self.details.avoidance.handle_ports_tried(key, is_trying, &self.cx.config, now);
            }
            AvoidanceOutput::TryPorts(_) => {}
            AvoidanceOutput::Ping(key) => {
                let Some(known) = self.swim.peers().as_update(key) else { return };
                let ping = Frame::Swim(self.swim.frame_to(key, known.epoch, SwimMessage::Ping(0)));
                let frames = [ping, Frame::Members(vec![known])];
                self.cx
                    .out
                    .datagrams
                    .send(known.addr, if known.state == Liveness::Suspect { &frames } else { &frames[..1] });
            }
        }
    }
}
