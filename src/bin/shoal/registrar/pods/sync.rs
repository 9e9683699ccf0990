//! Follows the API server and keeps the agent's registrations equal to the plan.

use super::inventory::{Inventory, ObjectChange};
use super::objects::{KubeResource, KubeService, Pod};
use super::plan::{NodePlan, PodRules};
use super::reflector::{Reflection, Reflector};
use super::server::{KubernetesApi, OBJECTS_MAX, ObjectScope};
use super::{no_pods, scopes};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::registrar::{Outage, Registrar, RegistrarPlan, ticks};
use futures_util::future::join_all;
use shoal::client::Client;
use shoal_protocol::model::RegistrarKind;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// How often refused registrations are tried again.
const RETRY_REFUSED_INTERVAL: Duration = Duration::from_secs(60);
/// Changes that wait, and that go into one plan.
const WAITING_MAX: usize = 256;

/// The reflectors of one kind, one for each scope.
struct Reflectors<T> {
    reflections: mpsc::Receiver<(usize, Reflection<T>)>,
    relists: watch::Sender<u64>,
    /// For each: which request its last list has answered, and its problem.
    states: Vec<(Option<u64>, Option<String>)>,
}

impl<T: KubeResource> Reflectors<T> {
    /// The future runs them.
    fn new(server: &KubernetesApi, scopes: Vec<ObjectScope>) -> (Self, impl Future<Output = impl Sized>) {
        let ((to, reflections), (relists, asked)) = (mpsc::channel(WAITING_MAX), watch::channel(0));
        let states = vec![(None, None); scopes.len()];
        let run = |(number, scope)| {
            Reflector { server, scope, relists: asked.clone(), to: to.clone(), number }.run()
        };
        (Self { reflections, relists, states }, join_all(scopes.into_iter().enumerate().map(run)))
    }

    /// Waits for reflections, and returns the changes among them. Cancel-safe.
    async fn next(&mut self, notes: &mut Vec<String>) -> Vec<ObjectChange<T>> {
        let (mut received, mut changes) = (Vec::new(), Vec::new());
        self.reflections.recv_many(&mut received, WAITING_MAX).await;
        for (number, reflection) in received {
            match reflection {
                Reflection::Changed(change) => changes.push(change),
                Reflection::Fresh(round) => self.states[number].0 = Some(round),
                Reflection::Problem(problem) => self.states[number].1 = problem,
                Reflection::Note(text) => notes.push(text),
            }
        }
        changes
    }

    /// Whether this one has listed since the last [`Self::list_again`].
    fn is_fresh(&self, number: usize) -> bool {
        self.states[number].0 == Some(*self.relists.borrow())
    }

    /// Whether each has listed since then, or has failed to.
    fn have_tried(&self) -> bool {
        (0..self.states.len()).all(|number| self.is_fresh(number) || self.states[number].1.is_some())
    }

    fn list_again(&self) {
        self.relists.send_modify(|round| *round += 1);
    }

    fn problem(&self) -> Option<&str> {
        self.states.iter().find_map(|(_, problem)| problem.as_deref())
    }
}

pub(crate) async fn keep(
    server: &KubernetesApi,
    rules: &PodRules,
    client: &Client,
    output: &mut Output<'_>,
) -> Result<Infallible, CliFailure> {
    let (pods, following_pods) = Reflectors::new(server, scopes(rules, Some(&rules.node)));
    let (services, following_services) = Reflectors::new(server, scopes(rules, None));
    tokio::select! {
        _ = async { tokio::join!(following_pods, following_services) } => unreachable!("reflectors never end"),
        ended = register(pods, services, rules, client, output) => ended,
    }
}

async fn register(
    mut pods: Reflectors<Pod>,
    mut services: Reflectors<KubeService>,
    rules: &PodRules,
    client: &Client,
    output: &mut Output<'_>,
) -> Result<Infallible, CliFailure> {
    let mut registrar = Registrar::new(client, rules.mark()).reporting_as(RegistrarKind::Pods);
    let (mut outage, mut retries) = (Outage::new("the API server"), ticks(RETRY_REFUSED_INTERVAL));
    let (mut inventory, mut contested) = (Inventory::default(), BTreeSet::new());
    let (mut plan, mut is_outdated) = (None, true);
    // How the ids in each scope begin.
    let prefix = |scope: ObjectScope| scope.namespace.map(|namespace| namespace + "/").unwrap_or_default();
    let prefixes: Vec<String> = scopes(rules, None).into_iter().map(prefix).collect();
    loop {
        let (mut pod_notes, mut service_notes, mut is_due) = (Vec::new(), Vec::new(), false);
        tokio::select! {
            changes = pods.next(&mut pod_notes) => for change in changes {
                is_outdated |= inventory.change_pods(change);
            },
            changes = services.next(&mut service_notes) => for change in changes {
                is_outdated |= inventory.change_services(change, &contested);
            },
            _ = retries.tick() => registrar.registrations.retry_refused(),
            () = registrar.due() => is_due = true,
        }
        pod_notes.into_iter().chain(service_notes).for_each(|text| output.error(text));
        if inventory.len() > 2 * OBJECTS_MAX {
            return Err(CliFailure::no(server_has_too_many(inventory.len())));
        }
        let problem = pods.problem().or_else(|| services.problem());
        match problem {
            Some(problem) => {
                outage.begin(format_args!("{problem}; the registrations remain, retrying"), output);
            }
            None => outage.end(output),
        }
        // A namespace that cannot be read must not hold up the others.
        let unread =
            prefixes.iter().enumerate().filter(|(at, _)| !(pods.is_fresh(*at) && services.is_fresh(*at)));
        let unread: Vec<String> = unread.map(|(_, prefix)| prefix.clone()).collect();
        let has_listed = unread.len() < prefixes.len() && pods.have_tried() && services.have_tried();
        if has_listed && (registrar.registrations.is_doubted() || registrar.registrations.spared != unread) {
            registrar.registrations.spared = unread;
            registrar.registrations.confirm();
            is_due = true;
        }
        if has_listed && std::mem::take(&mut is_outdated) {
            if plan.is_none() && inventory.pods().is_empty() {
                output.note(no_pods(rules));
            }
            let mut planned = rules.plan(&inventory);
            contested = std::mem::take(&mut planned.contested);
            (plan, is_due) = (Some(wanted(planned)), true);
        }
        registrar.report(has_listed && problem.is_none()).await;
        match plan.as_ref().filter(|_| has_listed) {
            Some(plan) if is_due => {
                registrar.update(plan, output).await?;
                if registrar.registrations.is_doubted() {
                    pods.list_again();
                }
            }
            Some(_) => {}
            None => registrar.postpone(),
        }
    }
}

fn server_has_too_many(count: usize) -> String {
    format!(
        "the API server has sent {count} objects: expected at most {OBJECTS_MAX} of a kind; use --namespace"
    )
}

fn wanted(planned: NodePlan) -> RegistrarPlan {
    let mut plan = RegistrarPlan::default();
    for pod in planned.pods {
        plan.wanted.extend(pod.instances.into_iter().map(|instance| (instance.id.clone(), instance)));
        plan.warnings.extend(pod.warnings);
        if !pod.left_out.is_empty() {
            plan.left_out.insert(pod.name, Vec::from_iter(pod.left_out).join("; "));
        }
    }
    plan
}
