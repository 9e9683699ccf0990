//! An instance to register, and how labels describe it.

use super::definition::{CheckDefinition, DefinedCheckKind, DefinedWeights, InstanceDefinition};
use super::settings::{LabelSettings, is_on, split_list};
use serde_json::{Value, json};
use shoal::node::definition::service_registration;
use shoal_protocol::model::{CheckStatus, RegistrarKind};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// Default interval of checks, as in registrator.
const INTERVAL: &str = "10s";
/// [`shoal_protocol::model::STATE_TTL`] as a text. The command reports each change. While it does not run, the state has to stay as it is.
pub(crate) const STATE_TTL: &str = "87600h";

/// An instance to register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WantedInstance {
    pub(crate) id: String,
    /// The definition, without the states.
    pub(crate) definition: InstanceDefinition,
    /// The checks whose state the command reports, by id.
    pub(crate) states: BTreeMap<String, ReportedState>,
    /// Distinguishes the runs of its program. If somebody deregisters the instance, it returns with the next run; with `None`
    /// within seconds.
    pub(crate) run: Option<String>,
}

/// The state of a TTL check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReportedState {
    pub(crate) status: CheckStatus,
    pub(crate) output: String,
    /// It is reported every few seconds, not only when it changes.
    pub(crate) is_heartbeat: bool,
}

impl ReportedState {
    pub(crate) fn new(status: CheckStatus, output: impl Into<String>) -> Self {
        Self { status, output: output.into(), is_heartbeat: false }
    }
}

/// The port of a definition or a listed service, also if it has several named ones. 0 if it has none.
pub(crate) fn default_port(service: &Value) -> u64 {
    let named = service["Ports"].as_array().map_or(&[][..], Vec::as_slice);
    let default = named.iter().find(|port| port["Default"] == true).or(named.first());
    default.unwrap_or(service)["Port"].as_u64().unwrap_or(0)
}

impl WantedInstance {
    pub(crate) fn service(&self) -> &str {
        &self.definition.name
    }

    /// `ADDRESS:PORT`, with `NODE` for the address of the node.
    pub(crate) fn endpoint(&self) -> String {
        let address = if self.definition.address.is_empty() { "NODE" } else { &self.definition.address };
        let (open, close) = if address.contains(':') { ("[", "]") } else { ("", "") };
        format!("{open}{address}{close}:{}", default_port(&self.definition.to_json()))
    }

    pub(crate) fn is_passing(&self) -> bool {
        self.states.values().all(|state| state.status == CheckStatus::Passing)
    }

    /// Makes it as unhealthy as the instance `id`, so that a maintenance of that one covers both.
    pub(crate) fn follow(&mut self, id: &str) {
        let alias = DefinedCheckKind::AliasService(id.to_owned());
        self.definition.checks.push(CheckDefinition::named(format!("alias:{}", self.id), "Same port", alias));
    }

    /// Applies the agent's rules for a definition. The error is what the agent would respond.
    pub(crate) fn validate(&self) -> Result<(), String> {
        service_registration(self.definition.to_json().to_string().as_bytes())
            .map(drop)
            .map_err(|invalid| invalid.text)
    }

    /// The body of its registration.
    pub(super) fn registration(&self) -> Value {
        let mut body = self.definition.clone();
        // An annotation adds a check to all pods of a Service at once. They must not all wait for its first run.
        let is_ready_pod = self.is_passing()
            && self.states.keys().any(|id| RegistrarKind::of_check_id(id) == Some(RegistrarKind::Pods));
        for check in &mut body.checks {
            if let Some(state) = self.states.get(&check.id) {
                check.start_as(state.status);
            } else if is_ready_pod && check.options.status.is_none() && check.options.interval.is_some() {
                check.start_as(CheckStatus::Passing);
            }
        }
        body.to_json()
    }
}

/// Applies the agent's rules to `--address` and `--tag`. A mistake in them would deregister every instance.
pub(crate) fn validate_flags(address: Option<&str>, tags: &[String]) -> Result<(), String> {
    let validate = |flag: &str, definition: Value| {
        let refused = service_registration(definition.to_string().as_bytes()).err();
        refused.map_or(Ok(()), |invalid| Err(format!("{flag}: {}", invalid.text)))
    };
    validate("--address", json!({"Name": "any", "Address": address.unwrap_or_default()}))?;
    validate("--tag", json!({"Name": "any", "Tags": tags}))
}

/// Where a port can be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReachedAt {
    /// The address for callers; empty for the address of the node.
    pub(crate) address: String,
    /// The address for checks of the agent on this host.
    pub(crate) from_here: IpAddr,
    pub(crate) port: u16,
}

/// What a command knows about the instance on one port. The labels add the rest.
pub(crate) struct InstanceDraft<'a> {
    pub(crate) settings: &'a LabelSettings,
    /// The port by which labels name it.
    pub(crate) port: u16,
    pub(crate) id: String,
    pub(crate) service: String,
    pub(crate) at: &'a ReachedAt,
    pub(crate) tags: Vec<String>,
    pub(crate) meta: &'a [(&'a str, &'a str)],
    /// The id and the name of the check that holds the state.
    pub(crate) state_check: (String, String),
    pub(crate) allow_scripts: bool,
}

impl InstanceDraft<'_> {
    fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(self.port, key)
    }

    fn text(&self, key: &str) -> Option<String> {
        self.setting(key).map(str::to_owned)
    }

    fn number(&self, key: &str, min: u16) -> Result<Option<u16>, String> {
        let parse = |text: &str| {
            text.parse().map_err(|_| format!("{key} = {text:?}: expected a number from {min} to 65535"))
        };
        self.setting(key).map(parse).transpose()
    }

    /// The error says which label is wrong.
    pub(crate) fn define(self, state: ReportedState, run: Option<String>) -> Result<WantedInstance, String> {
        let mut meta = self.settings.meta(self.port);
        meta.extend(self.meta.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        let mut tags = split_list(self.setting("tags").unwrap_or_default());
        tags.extend(self.tags.iter().cloned());
        let (check, name) = &self.state_check;
        let mut checks =
            vec![CheckDefinition::named(check.clone(), name, DefinedCheckKind::Ttl(STATE_TTL.to_owned()))];
        checks.extend(self.checks()?);
        let definition = InstanceDefinition {
            id: self.id.clone(),
            name: self.service.clone(),
            address: self.at.address.clone(),
            port: self.at.port.into(),
            tags,
            meta,
            checks,
            weights: self.number("weight", 1)?.map(|weight| DefinedWeights::both(weight.into())),
            priority: self.number("priority", 0)?,
            all_instances: self.settings.is_on(self.port, "all_instances"),
            single_writer: self.settings.is_on(self.port, "single_writer"),
            on_agent_failure: self.text("on_agent_failure"),
            port_check: self.text("port_check"),
            copied: serde_json::Map::new(),
        };
        Ok(WantedInstance { id: self.id, definition, states: [(self.state_check.0, state)].into(), run })
    }

    /// The checks that the settings name.
    fn checks(&self) -> Result<Vec<CheckDefinition>, String> {
        let (id, place) = (&self.id, self.at);
        let target = SocketAddr::new(place.from_here, place.port);
        let mut checks = Vec::new();
        for (key, scheme) in [("check_http", "http"), ("check_https", "https")] {
            let Some(path) = self.setting(key) else { continue };
            // Only a path: an image must not make the agent call other hosts.
            let url = format!("{scheme}://{target}/{}", path.trim_start_matches('/'));
            let mut check =
                CheckDefinition::new(format!("service:{id}:{scheme}"), DefinedCheckKind::Http(url));
            check.options.method =
                self.text(&format!("{key}_method")).or_else(|| self.text("check_http_method"));
            checks.push(check);
        }
        if self.settings.is_on(self.port, "check_tcp") {
            checks.push(CheckDefinition::new(
                format!("service:{id}:tcp"),
                DefinedCheckKind::Tcp(target.to_string()),
            ));
        }
        if let Some(service) = self.setting("check_grpc").filter(|value| is_on(value)) {
            // registrator knows no names of gRPC services, only "on".
            let service = if matches!(service, "true" | "1" | "yes" | "on") {
                ""
            } else {
                service.trim_start_matches('/')
            };
            let target = if service.is_empty() { target.to_string() } else { format!("{target}/{service}") };
            let mut check =
                CheckDefinition::new(format!("service:{id}:grpc"), DefinedCheckKind::Grpc(target));
            check.options.grpc_use_tls = Some(self.settings.is_on(self.port, "check_grpc_use_tls"));
            checks.push(check);
        }
        if self.setting("check_cmd").is_some() {
            return Err("check_cmd runs a program in the container: use HEALTHCHECK instead".to_owned());
        }
        if let Some(script) = self.setting("check_script") {
            if !self.allow_scripts {
                return Err(
                    "check_script runs a program on this host, which needs --allow-scripts".to_owned()
                );
            }
            let script = script
                .replace("$SERVICE_IP", &place.from_here.to_string())
                .replace("$SERVICE_PORT", &place.port.to_string());
            let command = DefinedCheckKind::Args(vec!["/bin/sh".to_owned(), "-c".to_owned(), script]);
            checks.push(CheckDefinition::new(format!("service:{id}:script"), command));
        }
        for CheckDefinition { options, .. } in &mut checks {
            options.interval = Some(self.setting("check_interval").unwrap_or(INTERVAL).to_owned());
            options.timeout = self.text("check_timeout");
            options.tls_skip_verify = self.settings.is_on(self.port, "check_tls_skip_verify");
        }
        if let Some(ttl) = self.text("check_ttl") {
            checks.push(CheckDefinition::new(format!("service:{id}"), DefinedCheckKind::Ttl(ttl)));
        }
        for CheckDefinition { options, .. } in &mut checks {
            options.status = self.text("check_initial_status");
            options.deregister_critical_service_after = self.text("check_deregister_after");
        }
        Ok(checks)
    }
}
