//! Lookups on simulated hosts, and the surveys that `shoal callers` runs.

use super::World;
use crate::HostId;
use crate::core::callers::{CallerQuery, CallerTable, MemberCallers, ServiceLookup, SurveyState};
use crate::process::HostProgram;
use std::time::Duration;

/// Records lookups on a host. Its agent records from the first call on, until its process ends.
pub fn record(world: &mut World, host: HostId, lookups: &[ServiceLookup<'_>]) {
    world.engine.call(host, |program, now| {
        if let HostProgram::Shoal(_, _, table) = program {
            let table = table.get_or_insert_with(|| Box::new(CallerTable::new(now)));
            lookups.iter().for_each(|lookup| table.record(lookup, now));
        }
    });
}

/// Runs the world until a survey by this host has ended. Returns how long that took, and what the other members said.
/// `None` if no agent runs there, or if it ends meanwhile.
pub fn survey(world: &mut World, host: HostId, query: CallerQuery) -> Option<(Duration, Vec<MemberCallers>)> {
    let began = world.now();
    let number = world.call(host, |agent, now| agent.callers(now).begin(query))??;
    loop {
        match world.call(host, |agent, now| agent.callers(now).poll(number))? {
            SurveyState::Running => world.run_for(Duration::from_millis(1)),
            SurveyState::Ended(members) => return Some((world.now().since(began), members)),
            SurveyState::Unknown => return None,
        }
    }
}
