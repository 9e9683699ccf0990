//! Applications with a life of their own: they crash, start slowly after a reboot, are drained and are deployed.
//!
//! The agent derives their health, from a check that it runs or from the claims of holders. Those rules have model tests of
//! their own, so the [reference model](crate::reference) skips these instances, and the judge goes by the owner's state.

use super::{PlannedEvent, World, instance};
use crate::core::Agent;
use crate::model::{
    ActiveCheck, CheckId, CheckKind, CheckStatus, CheckTarget, HolderClaim, HolderCommand, HolderPhase,
    Instant, LocalCommand, PRIORITY_KEY, Port, ServiceDefinition, ServiceRecord,
};
use crate::node::SimNode;
use crate::reference::{APPLICATION_ID, ReferenceHealth};
use crate::{HostId, seed};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::time::Duration;

/// Time between two steps of an application, and between two runs of its check.
const STEP: Duration = Duration::from_secs(1);
const HOLDER_TTL: Duration = Duration::from_secs(10);
const FIRST_PORT: Port = 5_000;
/// With more crashes the agent would damp the check, which loads cover.
const CRASHES_MAX: u32 = 2;

/// An application of a scenario. A host has at most one.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct ApplicationSpec {
    pub(crate) host: HostId,
    pub(crate) priority: u16,
    /// Whether it holds its instance. Otherwise the agent checks its port.
    pub(crate) is_holder: bool,
    /// From this time on it only serves.
    pub(crate) calm_from: Duration,
}

/// A running application.
#[derive(Debug)]
pub(crate) struct Application {
    spec: ApplicationSpec,
    rng: SmallRng,
    /// Each version listens at the next port, which is also the number of its holder.
    port: Port,
    /// The former version has not exited yet.
    is_deploying: bool,
    is_drained: bool,
    crashes: u32,
    /// Whether it has listened since its host booted.
    has_started: bool,
    /// The run of its check that awaits a result.
    due_check: Option<(CheckId, u64)>,
}

impl Application {
    fn definition(&self, port: Port) -> ServiceDefinition {
        let mut definition = instance(APPLICATION_ID, "db", Some(HOLDER_TTL));
        definition.service.port = port;
        definition.service.meta.insert(PRIORITY_KEY.to_owned(), self.spec.priority.to_string());
        if !self.spec.is_holder {
            let check = ActiveCheck {
                target: CheckTarget::Tcp { address: format!("localhost:{port}"), tls: None },
                interval: STEP,
                timeout: STEP,
                successes_before_passing: 1,
                failures_before_warning: 1,
                failures_before_critical: 1,
                output_bytes_max: 0,
            };
            definition.checks[0].kind = CheckKind::ActiveCheck(check.into());
            definition.checks[0].initial_status = None;
        }
        definition
    }

    fn claim(&self, port: Port, phase: HolderPhase) -> HolderCommand {
        HolderCommand::Claim(Box::new(HolderClaim {
            number: port.into(),
            service: self.definition(port),
            chooses_id: false,
            attaches: false,
            phase,
            status: CheckStatus::Passing,
            note: String::new(),
            owns_port: true,
            has_foreign_port: false,
            has_default_id: false,
            serves_udp: false,
            pid: 0,
            found_port_closed: false,
            receipt: None,
            unix_us: port.into(),
        }))
    }

    /// What its processes and its operator ask of the agent in this step.
    fn requests(&mut self, agent: &Agent, listens: bool, is_calm: bool) -> Vec<ApplicationRequest> {
        let mut requests = Vec::new();
        let definition = Box::new(self.definition(self.port));
        let is_registered = agent.local().services.contains_key(APPLICATION_ID);
        if is_registered && !is_calm && self.rng.random_bool(0.05) {
            self.is_drained = !self.is_drained;
            let (id, enable) = (definition.service.id.clone(), self.is_drained);
            let command = LocalCommand::ServiceMaintenance { id, enable, reason: String::new() };
            requests.push(ApplicationRequest::Operator(command));
        }
        if let Some((id, number)) = self.due_check.take() {
            let status = if listens { CheckStatus::Passing } else { CheckStatus::Critical };
            requests.push(ApplicationRequest::CheckResult(id, number, status));
        }
        if !self.spec.is_holder && !is_registered {
            let command = LocalCommand::RegisterService { definition, replace_existing_checks: true };
            requests.push(ApplicationRequest::Operator(command));
        }
        if self.spec.is_holder && listens {
            let mut commands = vec![self.claim(self.port, HolderPhase::Ready)];
            if std::mem::take(&mut self.is_deploying) {
                commands.push(HolderCommand::Release((self.port - 1).into()));
            } else if !is_calm && self.rng.random_bool(0.03) {
                // Some deployments stop the old version first.
                if self.rng.random_bool(0.5) {
                    commands.push(self.claim(self.port, HolderPhase::Draining));
                }
                self.port += 1;
                self.is_deploying = true;
                commands.push(self.claim(self.port, HolderPhase::Starting));
            }
            requests.extend(commands.into_iter().map(ApplicationRequest::Holder));
        }
        requests
    }

    /// The agent begins a run of the check. The next step gives the result.
    pub(super) fn handle_check_due(&mut self, id: &CheckId, number: u64) {
        self.due_check = Some((id.clone(), number));
    }
}

enum ApplicationRequest {
    Operator(LocalCommand),
    Holder(HolderCommand),
    CheckResult(CheckId, u64, CheckStatus),
}

impl ApplicationRequest {
    fn send(&self, agent: &mut Agent, now: Instant) {
        match self {
            Self::Operator(command) => agent.apply(command, now).expect("the command is valid"),
            Self::Holder(command) => {
                let before = agent.local().clone();
                let after = agent.dry_run_holder(&before, command, now).expect("the claim is valid");
                agent.apply_checked(&before, after, now);
            }
            Self::CheckResult(id, number, status) => agent.handle_finding(id, *number, *status, "", now),
        }
    }
}

/// Puts an application on its host. It runs whenever the host has power.
pub(crate) fn install(world: &mut World, spec: ApplicationSpec) {
    let mut rng = seed::stream(world.seed, "application", spec.host.index() as u64);
    world.plan(world.now() + STEP.mul_f64(rng.random()), PlannedEvent::Application(spec.host));
    world.node_mut(spec.host).application = Some(Application {
        spec,
        rng,
        port: FIRST_PORT,
        is_deploying: false,
        is_drained: false,
        crashes: 0,
        has_started: false,
        due_check: None,
    });
}

/// An agent starts on the host. After a boot it is faster than the application.
pub(super) fn handle_start(node: &mut SimNode, has_booted: bool, now: Instant) {
    let Some(application) = &mut node.application else { return };
    application.due_check = None;
    if has_booted {
        application.has_started = false;
        node.programs.end(application.port, now);
    }
}

/// Runs one step of the host's application, and schedules the next.
pub(super) fn step(world: &mut World, host: HostId) {
    let now = world.now();
    world.plan(now + STEP, PlannedEvent::Application(host));
    let is_reachable = world.is_live(host) || world.is_displaced(host);
    let SimNode { application: Some(application), programs, .. } = &mut world.nodes[host.index()] else {
        return;
    };
    let is_calm = now.since_start() >= application.spec.calm_from;
    if programs.listening_since(application.port).is_none() {
        if programs.has_power() && (is_calm || application.rng.random_bool(0.2)) {
            programs.start(application.port, now);
            application.has_started = true;
        }
    } else if !is_calm && application.crashes < CRASHES_MAX && application.rng.random_bool(0.02) {
        application.crashes += 1;
        programs.end(application.port, now);
    }
    let listens = programs.listening_since(application.port).is_some();
    let machine = world.engine.host(host);
    let agent = machine.process.as_ref().and_then(|process| process.agent());
    let Some(agent) = agent.filter(|_| is_reachable && !machine.is_frozen()) else { return };
    for request in application.requests(agent, listens, is_calm) {
        world.call(host, |agent, now| request.send(agent, now));
        world.handle_events();
    }
}

/// The instance of the host's application, with what its checks say. A result from before the boot says nothing.
pub(super) fn health(node: &SimNode) -> Option<(&ServiceRecord, ReferenceHealth)> {
    let has_started = node.application.as_ref()?.has_started;
    let service = node.disk.local.services.get(APPLICATION_ID)?;
    let mut checks = node.disk.local.checks.of(Some(&service.id));
    let passes = has_started && checks.all(|check| check.status == CheckStatus::Passing);
    Some((service, ReferenceHealth { passes, flaps: false, is_checked: true }))
}

/// Whether the host has an application that does not listen.
pub(super) fn is_down(node: &SimNode) -> bool {
    node.application
        .as_ref()
        .is_some_and(|application| node.programs.listening_since(application.port).is_none())
}
