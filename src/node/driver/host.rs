//! Follows changes of this host's addresses while the agent runs, and explains failed attempts to join.

use super::Driver;
use crate::model::{Instant, JoinFacts};
use crate::node::StartError;
use crate::node::host::Purpose;
use crate::node::program::NodeProgram;
use crate::node::udp::{self, without_zone};
use std::net::SocketAddr;

impl Driver {
    /// Moves to new addresses where the host has lost those in use.
    pub(super) fn follow_host(&mut self, program: &mut impl NodeProgram, now: Instant) {
        if self.leave_by.is_some() {
            return;
        }
        let is_alone = || self.agent.members().filter(|member| member.status.is_live()).nth(1).is_none();
        for (purpose, addr) in self.host.check(now, &is_alone) {
            let moved = match purpose {
                Purpose::Bind => self.rebind(addr, now).map_err(|error| error.to_string()),
                Purpose::Advertise => {
                    self.announce_address(addr, now);
                    Ok(())
                }
                Purpose::Http | Purpose::Xds | Purpose::Dns => program.move_server(purpose, addr),
            };
            match moved {
                Ok(()) => {
                    tracing::warn!(key = purpose.key(), %addr, "this host's address has changed; the agent uses the new one");
                    self.host.moved_to(purpose, addr);
                }
                Err(error) => {
                    tracing::debug!(key = purpose.key(), %addr, %error, "the new address cannot be used yet")
                }
            }
        }
    }

    /// Receives gossip at another address. Unless `advertise` is configured, the agent announces this address
    /// as well.
    fn rebind(&mut self, addr: SocketAddr, now: Instant) -> Result<(), StartError> {
        self.socket.replace(udp::bind(addr, false)?)?;
        if !self.has_own_advertise {
            self.announce_address(without_zone(addr), now);
        }
        Ok(())
    }

    fn announce_address(&mut self, addr: SocketAddr, now: Instant) {
        self.agent.move_to(addr, now);
        self.drain(now);
        if let Some(resolve) = self.joiner.moved(addr) {
            self.resolve(resolve);
        }
        (self.status_stale, self.status_at) = (true, now);
    }

    /// Marks members with this host's former names as left once they have failed.
    pub(super) fn remove_former_names(&mut self, now: Instant) {
        if self.former_names.is_empty() || self.leave_by.is_some() {
            return;
        }
        let before = self.former_names.to_keep().len();
        for name in self.former_names.check(|key| self.agent.member(key), now) {
            match self.agent.force_leave(&name, false, now) {
                Ok(()) => {
                    tracing::info!(%name, "marked the failed member with this host's former name as left")
                }
                Err(error) => {
                    tracing::debug!(%name, %error, "cannot mark the member with this host's former name as left")
                }
            }
            self.drain(now);
        }
        let names = self.former_names.to_keep();
        if names.len() != before {
            self.commits.set_former_names(names, now);
        }
    }

    /// Explains why a join address gave no answer.
    pub(super) fn why_no_answer(&self, addr: SocketAddr) -> String {
        let setting = if self.is_embedded { "Builder::" } else { "--" };
        if let Some((_, seen)) = self.agent.unreached_by().filter(|(asked, _)| *asked == addr) {
            let advertised = self.agent.identity().addr;
            return format!(
                "it gets requests of this agent from {seen}, and does not reach it at {advertised}, which it advertises; \
                 set {setting}advertise to an address at which other hosts reach this one"
            );
        }
        let dropped = self.agent.unknown_senders().find(|sender| sender.addr == addr);
        match dropped.map(|sender| sender.why) {
            Some("unknown_key" | "forged") => "it encrypts its datagrams with another key".to_owned(),
            Some("unsealed") => "it does not encrypt its datagrams, but this agent does".to_owned(),
            Some("other_cluster") => "it belongs to another cluster".to_owned(),
            Some("name_taken") | None if self.joiner.is_closed(addr) => {
                "the network reports that no process listens there".to_owned()
            }
            Some("name_taken") | None if self.is_out_of_reach(addr) => {
                format!(
                    "this agent is bound to a loopback address, which other hosts cannot reach: expected {setting}bind"
                )
            }
            Some("name_taken") | None => "nothing came back".to_owned(),
            Some(why) => format!("its datagrams are dropped ({why})"),
        }
    }

    fn is_out_of_reach(&self, addr: SocketAddr) -> bool {
        !addr.ip().is_loopback() && self.socket.addr().is_some_and(|own| own.ip().is_loopback())
    }

    pub(in crate::node) fn join_facts(&self) -> Vec<JoinFacts> {
        self.joiner.facts(self.agent.unanswered_joins().collect(), |addr| self.why_no_answer(addr))
    }
}
