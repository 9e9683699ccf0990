//! Runs the health checks that the protocol schedules, and collects their outcomes.

use super::eof_survey::EofSurvey;
use super::registrars::RegistrarWatch;
use crate::core::{Agent, AgentTrouble};
use crate::model::{ActiveCheck, CheckId, CheckStatus, CheckTarget, EntryKey, Instant, Port, is_loopback};
use crate::node::checks::{Context, Finding, RunReport, Runner};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// Minimum time between two warnings about checks that could not run.
const WARNING_GAP: Duration = Duration::from_secs(10);

/// How this node runs checks. A script check may have been registered and saved while more was allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CheckRules {
    /// Whether script checks that callers have registered may run.
    pub(crate) scripts_from_callers: bool,
    /// The same for script checks from definition files.
    pub(crate) scripts_from_files: bool,
    /// Whether a UDP check fails without an answer.
    pub(crate) udp_needs_answer: bool,
}

/// The sources of this host's health: the checks that it runs, and the registrars that report states.
pub(super) struct HealthChecks {
    pub(super) registrars: RegistrarWatch,
    pub(super) eof_survey: EofSurvey,
    runner: Runner,
    outcomes: mpsc::Receiver<RunReport>,
    rules: CheckRules,
    next_warning: Instant,
}

impl HealthChecks {
    /// Checks run on `runtime`.
    pub(super) fn new(
        rules: CheckRules,
        registrars: RegistrarWatch,
        eof_survey: EofSurvey,
        runtime: Handle,
    ) -> Self {
        let context = Context::new().with_udp_needs_answer(rules.udp_needs_answer);
        let (runner, outcomes) = Runner::new(runtime, context, Runner::RUNS_MAX);
        Self { registrars, eof_survey, runner, outcomes, rules, next_warning: Instant::START }
    }

    /// Starts a run. If the rules forbid the check, the error is the finding to report instead.
    pub(super) fn start(
        &mut self,
        id: &CheckId,
        number: u64,
        check: Arc<ActiveCheck>,
        agent: &Agent,
    ) -> Result<(), Finding> {
        if matches!(check.target, CheckTarget::Script { .. }) && !self.allows_script(id, agent) {
            return Err(Finding::critical(
                "Scripts are disabled on this agent: expected enable_script_checks = true, or deregister this check",
            ));
        }
        let port = local_port(id, agent).filter(|_| !matches!(check.target, CheckTarget::Udp { .. }));
        self.runner.start(id.clone(), number, check, port);
        Ok(())
    }

    fn allows_script(&self, id: &CheckId, agent: &Agent) -> bool {
        let is_from_file = agent.local().from_files.contains(&EntryKey::Check(id.clone()));
        self.rules.scripts_from_callers || (is_from_file && self.rules.scripts_from_files)
    }

    pub(super) fn finish(&mut self, report: RunReport, agent: &mut Agent, now: Instant) {
        let RunReport { check: id, number, finding: Finding { status, output }, is_conclusive } = report;
        if !is_conclusive {
            if self.next_warning <= now {
                self.next_warning = now + WARNING_GAP;
                tracing::warn!(
                    check = id.as_str(),
                    error = output,
                    "cannot run a check, because the agent lacks a descriptor, port or process"
                );
            }
            return agent.handle_trouble(AgentTrouble::CheckNotRun(&id, number, &output), now);
        }
        tracing::debug!(check = id.as_str(), status = status.as_str(), "a check finished");
        if status == CheckStatus::Passing {
            self.eof_survey.handle_pass(&id, agent);
        }
        agent.handle_finding(&id, number, status, &output, now);
    }

    /// Ends the run of a check that was removed.
    pub(super) fn forget(&mut self, id: &CheckId) {
        self.runner.forget(id);
        self.eof_survey.forget_check(id);
    }

    /// Waits until a run has finished.
    pub(super) async fn next(&mut self) -> RunReport {
        self.outcomes.recv().await.expect("the runner holds a sender")
    }

    pub(super) fn poll_outcome(&mut self) -> Option<RunReport> {
        self.outcomes.try_recv().ok()
    }
}

/// The port of the check's instance, if that has one on this host.
fn local_port(id: &CheckId, agent: &Agent) -> Option<Port> {
    let local = agent.local();
    let service = local.services.get(local.checks.get(id)?.definition.service_id.as_ref()?)?;
    let address = &service.address;
    let is_local =
        address.is_empty() || is_loopback(address) || address.parse() == Ok(agent.identity().addr.ip());
    (is_local && service.port != 0).then_some(service.port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::LocalState;
    use crate::node::driver::testing::{NOW, lone_agent};

    #[tokio::test]
    async fn script_of_a_caller_needs_more_than_the_permission_for_files() {
        let (id, agent) = (CheckId::new("web").expect("valid"), lone_agent());
        let allows = |scripts_from_callers| {
            let rules =
                CheckRules { scripts_from_callers, scripts_from_files: true, udp_needs_answer: false };
            let registrars = RegistrarWatch::new(&mut LocalState::default(), None, Handle::current(), NOW);
            HealthChecks::new(rules, registrars, EofSurvey::default(), Handle::current())
                .allows_script(&id, &agent)
        };
        assert!(allows(true));
        assert!(!allows(false));
    }
}
