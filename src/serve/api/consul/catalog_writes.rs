//! `catalog/register` and `catalog/deregister`, for the node of this agent only.
//!
//! An agent changes only its own entries. So requests about this agent's node change the registrations of
//! this host, and requests about other nodes are rejected. The address, identifier and metadata of the node
//! come from the agent's configuration. A request may contain them, but they are ignored.

use crate::model::{
    CheckDefinition, CheckId, InstanceId, LocalCommand, LocalError, NodeName, ServiceDefinition,
};
use crate::node::definition::json::{Field, Json, Object, Path, request_fields};
use crate::node::definition::{check_registration, service_registration};
use crate::node::request::{Request, RequestError};
use crate::serve::api::access;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::query::{check_datacenter, check_tenancy};
use crate::serve::api::call::reply::{Failure, HandlerResult, json};
use http::StatusCode;
use serde_json::{Map, Value};

request_fields! {
    /// A registration for the local node, in the format of Consul's catalog.
    const REGISTER {
        Datacenter,
        ID,
        /// The name of the agent's own node.
        Node: String,
        /// Shoal ignores the value, but the field is required unless `SkipNodeUpdate` is true.
        Address: Option<String>,
        TaggedAddresses,
        NodeMeta,
        /// An instance to register. Its `Service` field has the service's name.
        Service: Option<Value>,
        /// A single check.
        Check: Option<Value>,
        /// Multiple checks.
        Checks: Option<Vec<Value>>,
        /// Makes `Address` optional.
        SkipNodeUpdate: Option<bool>,
        Locality,
        PeerName,
        WriteRequest,
    }
}

request_fields! {
    /// The removal of an instance or a check from the local node, in the format of Consul's catalog.
    const DEREGISTER {
        Datacenter,
        /// The name of the agent's own node.
        Node: String,
        Address,
        /// The instance to remove.
        ServiceID: Option<String>,
        /// The check to remove, if `ServiceID` is not set.
        CheckID: Option<String>,
        PeerName,
        WriteRequest,
    }
}

const CHECK: &[Field] = &[
    &["Node"],
    &["CheckID"],
    &["Name"],
    &["Status"],
    &["Notes"],
    &["Output"],
    &["ServiceID"],
    &["ServiceName"],
    &["ServiceTags"],
    &["Type"],
    &["Interval"],
    &["Timeout"],
    &["ExposedPort"],
    &["Definition"],
    &["PeerName"],
    &["CreateIndex"],
    &["ModifyIndex"],
];
/// Fields that an instance has in answers, but not in a registration.
const READ_ONLY: [&str; 5] = ["ContentHash", "Datacenter", "CreateIndex", "ModifyIndex", "PeerName"];
/// In Consul, checks in the catalog keep their status without heartbeats. Here they are TTL checks with a TTL
/// of ten years.
const STATUS_LASTS: &str = "87600h";
/// Maximum number of checks in one request.
const CHECKS_MAX: usize = 1_000;

fn decode_failed(why: impl std::fmt::Display) -> Failure {
    Failure::bad(format!("Request decode failed: {why}"))
}

fn other_node(what: &str, remedy: &str) -> Failure {
    let text = format!("{what} for other nodes is not supported: {remedy}");
    Failure::new(StatusCode::NOT_IMPLEMENTED, text)
}

/// Whether `name` is this agent's node. Node names ignore case.
fn is_own(call: &Call, name: &str) -> bool {
    NodeName::new(name).is_ok_and(|name| name.key() == call.app.info.node.key())
}

/// Whether a value is the zero value that Go clients send if none was set.
fn is_unset(definition: &Json) -> bool {
    match definition {
        Json::Text(text) => matches!(text.as_str(), "" | "0s"),
        Json::Object(fields) => fields.iter().all(|(_, value)| is_unset(value)),
        other => other.is_blank(),
    }
}

fn to_value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(b) => Value::Bool(*b),
        Json::Int(n) => Value::from(*n),
        Json::Float(n) => Value::from(*n),
        Json::Text(text) => Value::from(text.as_str()),
        Json::List(items) => items.iter().map(to_value).collect(),
        Json::Object(fields) => fields.iter().map(|(key, v)| (key.to_string(), to_value(v))).collect(),
    }
}

/// Parses an instance with the rules of `agent/service/register`.
fn service(value: &Json) -> Result<ServiceDefinition, Failure> {
    let Json::Object(fields) = value else {
        return Err(decode_failed(
            "json: cannot unmarshal into Go struct field .Service of type object".to_owned(),
        ));
    };
    let mut renamed = Map::new();
    for (key, value) in fields {
        if READ_ONLY.iter().any(|field| field.eq_ignore_ascii_case(key)) {
            continue;
        }
        // The Go client sends weights of zero if the program has set none.
        if key.eq_ignore_ascii_case("Weights") && is_unset(value) {
            continue;
        }
        let key = if key.eq_ignore_ascii_case("Service") { "Name" } else { key };
        renamed.insert(key.to_owned(), to_value(value));
    }
    let definition = service_registration(Value::Object(renamed).to_string().as_bytes());
    definition.map_err(|failure| match failure.text.as_str() {
        "Missing service name" => Failure::internal("Must provide service name (Service.Service)"),
        _ => failure.into(),
    })
}

/// Parses a check and its output.
fn check(value: &Json, path: &Path, node: &str) -> Result<(CheckDefinition, String), Failure> {
    let object = Object::read(value, path, CHECK).map_err(decode_failed)?;
    let text = |field: &str| object.text(field).map_err(decode_failed);
    let given = text("Node")?;
    if !given.is_empty() && !given.eq_ignore_ascii_case(node) {
        return Err(Failure::internal(format!("check node {given:?} does not match node {node:?}")));
    }
    if object.get("Definition").is_some_and(|definition| !is_unset(definition)) {
        return Err(Failure::bad(
            "Invalid check: a Definition is not supported here: register a check that the agent runs with \
             PUT /v1/agent/check/register",
        ));
    }
    let status = match text("Status")? {
        status if status.is_empty() => "critical".to_owned(),
        status => status,
    };
    let fields = serde_json::json!({
        "ID": text("CheckID")?,
        "Name": match text("Name")? {
            name if name.is_empty() => text("CheckID")?,
            name => name,
        },
        "Notes": text("Notes")?,
        "Status": status,
        "ServiceID": text("ServiceID")?,
        "TTL": STATUS_LASTS,
    });
    let mut definition = check_registration(fields.to_string().as_bytes())?;
    definition.interval = text("Interval")?;
    definition.timeout = text("Timeout")?;
    // The agent truncates the output when it receives the update.
    let output = text("Output")?;
    Ok((definition, output))
}

/// Checks that the caller has the permissions for all commands.
fn permits(call: &Call, commands: &[LocalCommand]) -> Result<(), Failure> {
    commands.iter().try_for_each(|command| match command {
        LocalCommand::RegisterService { definition, .. } => call.may_register(definition, None),
        LocalCommand::RegisterCheck(check) => call.may_register_check(check),
        LocalCommand::UpdateCheck { id, .. } | LocalCommand::DeregisterCheck(id) => call.may_change_check(id),
        LocalCommand::DeregisterService(id) | LocalCommand::ServiceMaintenance { id, .. } => {
            call.may_change(id)
        }
        LocalCommand::NodeMaintenance { .. } | LocalCommand::TakeFiles(_) => {
            call.permits(access::policy::Permission::Administer)
        }
    })
}

/// Sends the commands to the agent's loop. Like Consul, answers `true` on success.
async fn execute(call: &Call, what: &str, commands: Vec<LocalCommand>) -> HandlerResult {
    permits(call, &commands)?;
    let mut warnings = Vec::new();
    for command in commands {
        let registered = match &command {
            LocalCommand::RegisterService { definition, .. } => {
                warnings.extend(call.app.registration_warnings(definition));
                Some(definition.service.name.clone())
            }
            _ => None,
        };
        match call.ask(|reply| Request::Local(command, reply)).await? {
            // Removing something that does not exist succeeds.
            Ok(()) | Err(RequestError::Local(LocalError::UnknownCheck(_))) => {}
            Err(RequestError::Local(LocalError::UnknownService(id))) => {
                tracing::debug!(
                    target: "shoal::api::consul::catalog_writes",
                    id, "the instance to deregister does not exist"
                );
            }
            Err(RequestError::NotKept(reason)) => warnings.push(super::local_writes::not_saved(&reason)),
            Err(error) => return Err(refused(error)),
        }
        if let Some(name) = registered {
            call.app.refusals.note_registered(name.as_str());
        }
    }
    access::changed(call.caller, what, "");
    Ok(crate::serve::api::call::reply::with_warning(json(&true, call.pretty())?, warnings))
}

pub(crate) async fn register(mut call: Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    check_datacenter(&call.query, &call.app.info.datacenter)?;
    let body = Json::parse(&call.body().await?).map_err(decode_failed)?;
    let object = Object::read(&body, &Path::default(), REGISTER).map_err(decode_failed)?;
    let text = |field: &str| object.text(field).map_err(decode_failed);
    let node = text("Node")?;
    let skips_node = object.flag("SkipNodeUpdate").map_err(decode_failed)?;
    if node.is_empty() {
        return Err(Failure::internal("Must provide node"));
    }
    if text("Address")?.is_empty() && !skips_node {
        return Err(Failure::internal("Must provide address if SkipNodeUpdate is not set"));
    }
    let datacenter = text("Datacenter")?;
    if !(datacenter.is_empty() || datacenter == call.app.info.datacenter) {
        return Err(Failure::internal("No path to datacenter"));
    }
    if !is_own(&call, &node) {
        return Err(other_node("catalog/register", "register through the agent on that node"));
    }
    // Parse the complete request before changing anything.
    let mut commands = Vec::new();
    if let Some(value) = object.get("Service") {
        let definition = Box::new(service(value)?);
        commands.push(LocalCommand::RegisterService { definition, replace_existing_checks: false });
    }
    let listed = object.list("Checks").map_err(decode_failed)?;
    if listed.len() > CHECKS_MAX {
        let text = format!("Invalid check: {} checks: expected at most {CHECKS_MAX}", listed.len());
        return Err(Failure::bad(text));
    }
    let alone = object.get("Check").map(|value| (value, object.path("Check")));
    let listed = listed.iter().map(|value| (value, object.path("Checks")));
    for (value, path) in alone.into_iter().chain(listed).filter(|(value, _)| **value != Json::Null) {
        let (definition, output) = check(value, &path, &node)?;
        let id: CheckId = definition.id.clone();
        let status = definition.initial_status;
        let known = |id: &InstanceId| call.app.view.load().local().services.contains_key(id);
        let comes = |id: &InstanceId| {
            commands.iter().any(|command| match command {
                LocalCommand::RegisterService { definition, .. } => definition.service.id == *id,
                _ => false,
            })
        };
        if let Some(service) = &definition.service_id
            && !(known(service) || comes(service))
        {
            return Err(Failure::internal(format!("ServiceID {:?} does not exist", service.as_str())));
        }
        if let Some(other) = call.app.view.load().local().checks.get(&id)
            && other.definition.service_id != definition.service_id
        {
            let owner = other.definition.service_id.clone();
            return Err(refused(RequestError::Local(LocalError::CheckTaken { check: id, owner })));
        }
        commands.push(LocalCommand::RegisterCheck(Box::new(definition)));
        // An existing check keeps its status unless the request contains one.
        if let Some(status) = status {
            commands.push(LocalCommand::UpdateCheck { id, status, output });
        }
    }
    execute(&call, "catalog/register", commands).await
}

pub(crate) async fn deregister(mut call: Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    check_datacenter(&call.query, &call.app.info.datacenter)?;
    let body = Json::parse(&call.body().await?).map_err(decode_failed)?;
    let object = Object::read(&body, &Path::default(), DEREGISTER).map_err(decode_failed)?;
    let text = |field: &str| object.text(field).map_err(decode_failed);
    let (node, service, check) = (text("Node")?, text("ServiceID")?, text("CheckID")?);
    if node.is_empty() {
        return Err(Failure::internal("Must provide node"));
    }
    let datacenter = text("Datacenter")?;
    if !(datacenter.is_empty() || datacenter == call.app.info.datacenter) {
        return Err(Failure::internal("No path to datacenter"));
    }
    if !is_own(&call, &node) {
        return Err(other_node(
            "catalog/deregister",
            "deregister through the agent on that node, or run `shoal force-leave NODE` if it is dead",
        ));
    }
    let command = match (service.as_str(), check.as_str()) {
        ("", "") => {
            let text = "catalog/deregister of a whole node is not supported: a node is removed when its agent leaves \
                        (PUT /v1/agent/leave)";
            return Err(Failure::new(StatusCode::NOT_IMPLEMENTED, text));
        }
        // An invalid id is treated like an unknown one.
        ("", check) => CheckId::new(check).ok().map(LocalCommand::DeregisterCheck),
        (service, _) => InstanceId::new(service).ok().map(LocalCommand::DeregisterService),
    };
    // With rules for service names, check here whether the entry exists. Otherwise another caller could
    // register it before the loop executes the command, and this caller's permission would not be checked.
    let view = call.app.view.load();
    let is_there = |command: &LocalCommand| match command {
        LocalCommand::DeregisterCheck(id) => view.local().checks.get(id).is_some(),
        LocalCommand::DeregisterService(id) => view.local().services.contains_key(id),
        _ => true,
    };
    let command = command.filter(|command| !call.is_checked_by_name() || is_there(command));
    drop(view);
    execute(&call, "catalog/deregister", command.into_iter().collect()).await
}
