//! The agent's side: changes its registrations until they are the wanted ones.

use super::definition::InstanceDefinition;
use super::instance::{ReportedState, WantedInstance};
use serde_json::Value;
use shoal::client::{Check, Client, Error, ServiceInstance};
use shoal_protocol::model::phrases::NODE_FULL;
use shoal_protocol::model::{REPLACED_OUTPUT, RegistrarKind};
use std::collections::{BTreeMap, BTreeSet};

/// The calls of an agent that registering needs. Shoal's and Consul's agents have the same.
pub(crate) trait Registry {
    /// What messages call it.
    const NAME: &'static str;

    /// Distinguishes the runs of the agent, if it tells them.
    async fn run(&self) -> Result<Option<u64>, Error>;
    async fn services(&self) -> Result<BTreeMap<String, ServiceInstance>, Error>;
    async fn checks(&self) -> Result<BTreeMap<String, Check>, Error>;
    /// Replaces the instance and its checks.
    async fn register(&self, definition: &Value) -> Result<(), Error>;
    async fn deregister(&self, id: &str) -> Result<(), Error>;
    async fn report(&self, check: &str, state: &ReportedState) -> Result<(), Error>;

    /// Says that the registrar runs. Returns whether the agent wants states confirmed, which only Shoal's does.
    async fn report_running(&self, _: RegistrarKind, _origin: &str, _is_following: bool) -> bool {
        false
    }
}

impl Registry for Client {
    const NAME: &'static str = "the agent";

    async fn run(&self) -> Result<Option<u64>, Error> {
        self.agent_run().await
    }

    async fn services(&self) -> Result<BTreeMap<String, ServiceInstance>, Error> {
        self.local_services().await
    }

    async fn checks(&self) -> Result<BTreeMap<String, Check>, Error> {
        self.local_checks().await
    }

    async fn register(&self, definition: &Value) -> Result<(), Error> {
        self.register_definition(definition).await
    }

    async fn deregister(&self, id: &str) -> Result<(), Error> {
        if id.starts_with("consul:") {
            // Without the parameter, the agent would have the original deregistered.
            let path = format!("/v1/agent/service/deregister/{}?copy", super::consul::encode(id));
            return self.put_json(&path, &Value::Null).await;
        }
        Self::deregister(self, id).await
    }

    async fn report(&self, check: &str, state: &ReportedState) -> Result<(), Error> {
        self.heartbeat_check(check, state.status, &state.output).await
    }

    async fn report_running(&self, kind: RegistrarKind, origin: &str, is_following: bool) -> bool {
        // An error needs no report here, because an outage shows in the other calls.
        self.report_registrar(kind.as_str(), origin, is_following)
            .await
            .is_ok_and(|unconfirmed| unconfirmed > 0)
    }
}

/// What is known about an instance of the agent.
#[derive(Debug)]
enum KnownInstance {
    /// Registered by this command: as it was sent last, or `None` if an earlier process sent it.
    Own(Option<WantedInstance>),
    /// Registered by somebody else. `is_told`: the user knows that this command wants the same id.
    Foreign { is_told: bool },
    /// Somebody deregistered it during this run of its program. It stays so until the next run.
    Removed { run: String },
    /// The agent refuses this definition. `for_room`: it has too many entries, so a deregistration may help.
    Refused { definition: InstanceDefinition, for_room: bool },
}

/// Whether the agent, after its node was down, waits for the source to be read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Confirmation {
    NotAsked,
    /// Nothing is applied meanwhile: what the command knows may be as old as what the agent has withdrawn.
    Asked,
    /// The source was just read.
    Given,
}

/// Something to tell the user.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RegistrarNotice {
    Registered(String),
    Deregistered(String),
    Problem(String),
}

pub(crate) struct OwnInstances<'a, R> {
    pub(super) agent: &'a R,
    /// The key and value in the metadata of own instances.
    pub(super) mark: (&'a str, &'a str),
    pub(super) second_key: Option<&'a str>,
    known: BTreeMap<String, KnownInstance>,
    /// The run of the agent that `known` is about; `None` before the first answer.
    agent_run: Option<Option<u64>>,
    /// The agent has to be asked for its registrations first.
    is_stale: bool,
    confirmation: Confirmation,
    /// Prefixes of the ids that the command knows nothing recent about. Those instances stay as they are.
    pub(crate) spared: Vec<String>,
    /// The same for single instances.
    pub(crate) spared_ids: BTreeSet<String>,
    /// The node names of earlier runs whose instances the agent has withdrawn.
    replaced: BTreeSet<String>,
    notices: Vec<RegistrarNotice>,
}

impl<'a, R: Registry> OwnInstances<'a, R> {
    pub(super) fn new(agent: &'a R, mark: (&'a str, &'a str)) -> Self {
        Self {
            agent,
            mark,
            second_key: None,
            known: BTreeMap::new(),
            agent_run: None,
            is_stale: true,
            confirmation: Confirmation::Given,
            spared: Vec::new(),
            spared_ids: BTreeSet::new(),
            replaced: BTreeSet::new(),
            notices: Vec::new(),
        }
    }

    /// What has happened since the last call.
    pub(super) fn take_notices(&mut self) -> Vec<RegistrarNotice> {
        std::mem::take(&mut self.notices)
    }

    /// Makes [`Self::apply`] try refused registrations again, because the agent's rules may have changed.
    pub(crate) fn retry_refused(&mut self) {
        self.known.retain(|_, known| !matches!(known, KnownInstance::Refused { .. }));
    }

    /// Makes [`Self::apply`] first ask the agent for its registrations, and send the heartbeats that are wanted.
    pub(super) fn distrust(&mut self) {
        self.is_stale = true;
    }

    /// Has the next plan registered in full, although the agent has it.
    pub(crate) fn register_again(&mut self) {
        self.known.clear();
        self.is_stale = true;
    }

    /// Whether the command has to read its source again, and then call [`Self::confirm`].
    pub(crate) fn is_doubted(&self) -> bool {
        self.confirmation == Confirmation::Asked
    }

    /// The next plan follows from a reading of the source that began after [`Self::is_doubted`] said so.
    pub(crate) const fn confirm(&mut self) {
        (self.confirmation, self.is_stale) = (Confirmation::Given, true);
    }

    fn is_spared(&self, id: &str) -> bool {
        self.spared_ids.contains(id) || self.spared.iter().any(|prefix| id.starts_with(prefix))
    }

    fn is_own(&self, service: &ServiceInstance) -> bool {
        service.meta.get(self.mark.0).is_some_and(|value| value == self.mark.1)
            && self.second_key.is_none_or(|key| service.meta.contains_key(key))
    }

    /// Compares what is known with the agent's registrations.
    async fn verify(&mut self) -> Result<(), Error> {
        let agent_run = self.agent.run().await?;
        let (services, checks) = (self.agent.services().await?, self.agent.checks().await?);
        let is_same_run = self.agent_run.is_some_and(|known| known == agent_run);
        let is_withdrawn = |check: &Check| {
            RegistrarKind::of_check_id(&check.id).is_some_and(|kind| kind.is_withdrawal(&check.output))
                && services.get(&check.service_id).is_some_and(|service| self.is_own(service))
                && !self.is_spared(&check.service_id)
        };
        if self.confirmation == Confirmation::NotAsked && checks.values().any(is_withdrawn) {
            self.confirmation = Confirmation::Asked;
        }
        self.note_replaced(&services, &checks);
        for (id, known) in std::mem::take(&mut self.known) {
            let known = match (known, services.get(&id)) {
                (KnownInstance::Own(Some(mut sent)), Some(service)) if self.is_own(service) => {
                    // Another run of the agent may have read an older state from its disk.
                    sent.states.retain(|check, state| {
                        let is_same = checks.get(check).is_some_and(|it| it.status == state.status);
                        is_same && is_same_run && !state.is_heartbeat
                    });
                    KnownInstance::Own(Some(sent))
                }
                (KnownInstance::Own(Some(WantedInstance { run: Some(run), .. })), None) if is_same_run => {
                    self.notices.push(RegistrarNotice::Problem(format!(
                        "somebody deregistered {id}: it stays so until its container starts again"
                    )));
                    KnownInstance::Removed { run }
                }
                (known @ (KnownInstance::Removed { .. } | KnownInstance::Refused { .. }), None) => known,
                (known @ KnownInstance::Foreign { .. }, Some(service)) if !self.is_own(service) => known,
                _ => continue,
            };
            self.known.insert(id, known);
        }
        for (id, service) in &services {
            let known = if self.is_own(service) {
                KnownInstance::Own(None)
            } else {
                KnownInstance::Foreign { is_told: false }
            };
            self.known.entry(id.clone()).or_insert(known);
        }
        self.agent_run = Some(agent_run);
        self.is_stale = false;
        Ok(())
    }

    /// Tells the user once about each earlier node name whose instances the agent has withdrawn.
    fn note_replaced(
        &mut self,
        services: &BTreeMap<String, ServiceInstance>,
        checks: &BTreeMap<String, Check>,
    ) {
        let (key, present) = self.mark;
        let withdrawn = checks.values().filter(|check| check.output == REPLACED_OUTPUT);
        let names = withdrawn.filter_map(|check| services.get(&check.service_id)?.meta.get(key));
        let names: BTreeSet<String> = names.filter(|name| *name != present).cloned().collect();
        for earlier in names.difference(&self.replaced) {
            self.notices.push(RegistrarNotice::Problem(format!(
                "the pods of an earlier run for the node {earlier:?} are critical, because this run follows {present:?}: \
                 restart it with --node-name {earlier}, or remove them with `shoal pods --deregister --node-name {earlier}`"
            )));
        }
        self.replaced = names;
    }

    /// Registers what is wanted and deregisters what else this command has registered. An error means that the
    /// agent did not answer; then the rest is left to the next call.
    pub(super) async fn apply(&mut self, wanted: &BTreeMap<String, WantedInstance>) -> Result<(), Error> {
        let verified = if self.is_stale { self.verify().await } else { Ok(()) };
        if self.is_doubted() {
            return verified;
        }
        self.confirmation = Confirmation::NotAsked;
        verified?;
        // What adds to the answers comes first, so that they are never empty in between.
        let is_own = |id| matches!(self.known.get(id), Some(KnownInstance::Own(_)));
        let mut ordered: Vec<&WantedInstance> =
            wanted.values().filter(|it| !self.is_spared(&it.id)).collect();
        ordered.sort_by_cached_key(|wanted| (!wanted.is_passing(), is_own(&wanted.id)));
        for wanted in ordered {
            self.apply_one(wanted).await?;
        }
        let is_gone = |(id, known): (&String, &KnownInstance)| {
            let is_kept = wanted.contains_key(id) || self.is_spared(id);
            (!is_kept && !matches!(known, KnownInstance::Foreign { .. })).then(|| id.clone())
        };
        for id in self.known.iter().filter_map(is_gone).collect::<Vec<_>>() {
            if matches!(self.known[&id], KnownInstance::Own(_)) {
                self.deregister(&id).await?;
                self.known.retain(|_, known| !matches!(known, KnownInstance::Refused { for_room: true, .. }));
            }
            self.known.remove(&id);
        }
        Ok(())
    }

    async fn apply_one(&mut self, wanted: &WantedInstance) -> Result<(), Error> {
        let id = &wanted.id;
        let is_known = match self.known.get_mut(id) {
            Some(KnownInstance::Removed { run }) if Some(&*run) == wanted.run.as_ref() => return Ok(()),
            Some(KnownInstance::Refused { definition, .. }) if *definition == wanted.definition => {
                return Ok(());
            }
            Some(KnownInstance::Foreign { is_told }) => {
                if !std::mem::replace(is_told, true) {
                    self.notices.push(RegistrarNotice::Problem(format!(
                        "{id} is not registered: somebody else registered an instance with this id"
                    )));
                }
                return Ok(());
            }
            Some(KnownInstance::Own(Some(sent)))
                if sent.definition == wanted.definition && sent.run == wanted.run =>
            {
                match report_changes(self.agent, sent, wanted).await {
                    // The agent lost the check: register the instance again.
                    Err(Error::Api { status: 404 | 500, .. }) => true,
                    result => return result,
                }
            }
            Some(KnownInstance::Own(_)) => true,
            Some(KnownInstance::Removed { .. } | KnownInstance::Refused { .. }) | None => false,
        };
        // The command may be interrupted before the answer.
        self.known.insert(id.clone(), KnownInstance::Own(None));
        match self.agent.register(&wanted.registration()).await {
            Ok(()) => {}
            // A refusal of one instance must not stop the others. `429` and `503` mean that the agent is busy.
            Err(Error::Api { status, message }) if !matches!(status, 429 | 503) => {
                self.notices.push(RegistrarNotice::Problem(format!("{id} is not registered: {message}")));
                if is_known && status < 500 {
                    // The earlier definition is no longer true.
                    self.deregister(id).await?;
                }
                let (definition, for_room) = (wanted.definition.clone(), message.contains(NODE_FULL));
                self.known.insert(id.clone(), KnownInstance::Refused { definition, for_room });
                return Ok(());
            }
            Err(e) => return Err(e),
        }
        // An agent keeps the status of a check that was registered before, and Consul saves only what was reported.
        let mut sent = WantedInstance { states: BTreeMap::new(), ..wanted.clone() };
        report_changes(self.agent, &mut sent, wanted).await?;
        self.notices.push(RegistrarNotice::Registered(id.clone()));
        self.known.insert(id.clone(), KnownInstance::Own(Some(sent)));
        Ok(())
    }

    async fn deregister(&mut self, id: &str) -> Result<(), Error> {
        match self.agent.deregister(id).await {
            Err(e) if !e.is_unknown() => return Err(e),
            Ok(()) | Err(_) => self.notices.push(RegistrarNotice::Deregistered(id.to_owned())),
        }
        Ok(())
    }
}

/// Reports the worse states first, so that the instance never passes in between.
async fn report_changes(
    agent: &impl Registry,
    sent: &mut WantedInstance,
    wanted: &WantedInstance,
) -> Result<(), Error> {
    let mut changes: Vec<_> =
        wanted.states.iter().filter(|(id, state)| sent.states.get(*id) != Some(state)).collect();
    changes.sort_by_key(|(_, state)| std::cmp::Reverse(state.status));
    for (id, state) in changes {
        sent.states.remove(id);
        agent.report(id, state).await?;
        sent.states.insert(id.clone(), state.clone());
    }
    Ok(())
}
