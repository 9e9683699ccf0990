//! Planned restarts of agents, as an upgrade makes them.

use super::World;
use crate::node::ProcessStage;
use crate::{HostId, Mode};

impl World {
    /// Ends the agent for a restart. Its node announces that first, if its configuration says so. Start the next
    /// agent with [`World::start`]; it waits until the last one has ended.
    pub fn end_for_restart(&mut self, host: HostId) {
        let stage = self.node(host).stage;
        if !matches!(stage, ProcessStage::Running | ProcessStage::Displaced)
            || self.engine.host(host).is_frozen()
        {
            return;
        }
        // The protocols that Shoal is compared with know no such announcement.
        if self.mode != Mode::Shoal {
            return self.crash(host);
        }
        self.node_mut(host).stage = ProcessStage::Restarting;
        self.node_mut(host).grace_until = self.now() + self.node(host).spec.config.restart_grace;
        self.engine.call(host, |program, now| program.announce_restart(now));
        self.handle_events();
    }
}
