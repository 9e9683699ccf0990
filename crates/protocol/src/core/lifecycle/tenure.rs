//! How well this node is entitled to its name.
//!
//! Members give a name to its latest epoch, so a replacement host needs nobody's consent. A misnamed host looks the same to them.
//! Only the node itself knows how it got the name. If the previous holder may merely be away, or was never asked, the node is on
//! *probation* for a restart grace. Meanwhile it makes only a newcomer's claim against a node that had the name before it. Both
//! sides still compare the same two claims, so this works with rivals of every version.
//!
//! So a new host is displaced again if the previous one returns within `restart_grace`, in either of these ways:
//!
//! - Its agent starts with its data directory, after an announced restart.
//! - It was frozen, hung or cut off, but not yet marked as failed when the new host joined.
//!
//! An agent that returns later, or after a crash, is refused like any other duplicate. When two clusters merge, the agent that
//! started last keeps the name.

use crate::core::context::Cx;
use crate::model::{Generation, Instant};
use crate::wire::frame::{Epoch, Restarting};
use std::net::SocketAddr;
use std::time::Duration;

/// Another node with this node's name.
#[derive(Debug, Clone, Copy)]
pub(super) struct NameRival {
    pub(super) addr: SocketAddr,
    pub(super) epoch: Epoch,
    /// The earliest generation in which it is known to have had the name.
    pub(super) since: Generation,
}

impl NameRival {
    /// A rival that members have reported.
    pub(super) fn reported(addr: SocketAddr, epoch: Epoch) -> Self {
        Self { addr, epoch, since: epoch.generation() }
    }
}

#[derive(Debug, Default)]
pub(super) struct Tenure {
    /// The run that saved this one's state, if it had peers.
    pub(super) last_run: Option<Generation>,
    /// Whether a member has responded to a join request, and so checks the name.
    pub(super) is_vetted: bool,
    /// The last rival that lost. It gets no second chance.
    pub(super) defeated: Option<SocketAddr>,
    /// The end of the probation towards a holder that was paused or cut off, but not marked as failed.
    yields_until: Instant,
    /// The same towards one whose agent has restarted. A crash gives no such right: the host may be broken, and this node its
    /// replacement.
    yields_to_restart_until: Instant,
}

impl Tenure {
    /// This node has met its first member.
    pub(super) fn note_first_member(&mut self, cx: &Cx) {
        if !self.is_vetted && self.last_run.is_none() {
            self.note_unanswered(cx);
            self.note_absent_holder(cx.config.restart_grace, cx.now);
        }
    }

    /// This node takes the name without a word from its holder.
    pub(super) fn note_unanswered(&mut self, cx: &Cx) {
        self.yields_until = cx.now + cx.config.restart_grace;
    }

    /// This node takes the name of a holder that may restart within `grace`.
    pub(super) fn note_absent_holder(&mut self, grace: Duration, now: Instant) {
        self.yields_to_restart_until = self.yields_to_restart_until.max(now + grace);
    }

    /// A member says that an agent with this node's name may be restarting.
    pub(super) fn handle_notice(&mut self, notice: Restarting, cx: &Cx) {
        let generation = notice.epoch.generation();
        if self.last_run < Some(generation) && generation < cx.own.generation() {
            self.note_absent_holder(Duration::from_millis(notice.grace_ms.into()), cx.now);
        }
    }

    /// Whether this node, in `epoch`, is on probation towards the rival.
    pub(super) fn yields_to(&self, rival: NameRival, epoch: Epoch, now: Instant) -> bool {
        let until = if rival.epoch > epoch { self.yields_to_restart_until } else { self.yields_until };
        now < until && rival.since < epoch.generation() && self.defeated != Some(rival.addr)
    }
}
