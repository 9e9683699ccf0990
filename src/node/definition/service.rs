//! Parses services: their fields, and the rules for them.

use super::Invalid;
use super::check::{RawCheck, check_address};
use super::json::{DecodeError, Field, Json, Object, Path, request_fields};
use super::options::{check_options, is_port_check};
use super::{decode_failed, parse};
use crate::model::{
    ALL_INSTANCES_KEY, CheckDefinition, CheckId, CheckKind, Extensions, HANDSHAKE_ONLY, InstanceId,
    LocalState, NamedPort, OnAgentFailure, PORT_CHECK_KEY, PORT_NAME_BYTES_MAX, PRIORITY_KEY,
    SINGLE_WRITER_KEY, ServiceDefinition, ServiceLocality, ServiceName, ServiceRecord, TaggedAddress,
    Weights,
};
use shoal_types::{PATIENCE_KEY, PLACEMENT_KEY};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Maximum number of metadata pairs.
const META_PAIRS_MAX: usize = 64;
/// Maximum length of a metadata key in bytes.
const META_KEY_BYTES_MAX: usize = 128;
/// Maximum length of a metadata value in bytes.
const META_VALUE_BYTES_MAX: usize = 512;
/// Maximum number of named ports.
const PORTS_MAX: usize = 64;
/// Maximum number of checks in one registration.
const CHECKS_MAX: usize = 1_000;

request_fields! {
    /// The registration of an instance. Keys ignore case, and null means that a key is not set.
    pub(super) const SERVICE {
        /// The service's name.
        Name: String,
        /// The instance's ID; `Name` by default.
        ID: Option<String>,
        /// The instance's tags.
        Tags: Option<Vec<String>>,
        /// The instance's address; the node's address by default.
        Address: Option<String>,
        /// Additional addresses, by tag.
        TaggedAddresses | tagged_addresses: Option<TaggedAddressesJson>,
        /// The instance's metadata.
        Meta: Option<BTreeMap<String, String>>,
        /// The instance's port.
        Port: Option<u16>,
        /// Up to 64 named ports, in place of `Port`.
        Ports: Option<Vec<NamedPortJson>>,
        /// The path of the instance's Unix socket.
        SocketPath | socket_path: Option<String>,
        /// A single check.
        Check: Option<CHECK>,
        /// Multiple checks.
        Checks: Option<Vec<CHECK>>,
        /// The weights for client-side load balancing.
        Weights: Option<WeightsJson>,
        /// Stored, but has no effect.
        EnableTagOverride | enable_tag_override: Option<bool>,
        /// [What happens](reference/port-checks.md) to the instance if the host's agent fails; `verify` by default.
        OnAgentFailure | on_agent_failure: Option<OnAgentFailure>,
        /// What a [port check](reference/port-checks.md) waits for while the agent is down; `response` by default.
        ///
        /// Schema: `"response" | "handshake"`
        PortCheck | port_check: Option<String>,
        /// Above 0 for a [standby](reference/preference.md).
        Priority: Option<u16>,
        /// Lookups return every instance of the service, whatever its zone and priority.
        AllInstances | all_instances: Option<bool>,
        /// Lookups return an instance only while it is the
        /// [only one that passes](reference/preference.md#a-single-writer).
        SingleWriter | single_writer: Option<bool>,
        /// How proxies [place connections](proxy.md#new-connections) that are open at the same time.
        ///
        /// Schema: `"spread" | "together" | "least-busy"`
        Placement: Option<String>,
        /// How much longer proxies [wait before they reset](proxy.md#open-connections) a connection, such as `30s`.
        Patience: Option<String>,
        Token,
        Kind,
        Proxy,
        Connect,
        /// The instance's region and zone.
        Locality: Option<RegionAndZone>,
    }
}

const ADDRESS: &[Field] = &[&["Address"], &["Port"]];
const NAMED_PORT: &[Field] = &[&["Name"], &["Port"], &["Default"]];
const LOCALITY: &[Field] = &[&["Region"], &["Zone"]];
const WEIGHTS: &[Field] = &[&["Passing"], &["Warning"]];

/// A service as the caller sent it.
pub(super) struct RawService {
    name: String,
    id: String,
    tags: Vec<String>,
    address: String,
    tagged_addresses: BTreeMap<String, (String, i64)>,
    meta: BTreeMap<String, String>,
    port: i64,
    /// Name and port number, and whether the port is the default.
    ports: Vec<(String, i64, bool)>,
    socket_path: String,
    weights: Option<(i64, i64)>,
    enable_tag_override: bool,
    on_agent_failure: String,
    port_check: String,
    locality: ServiceLocality,
    /// The service is itself a proxy of a mesh.
    is_proxy: bool,
    /// The service requests a sidecar proxy, or uses the protocol of the mesh.
    wants_mesh: bool,
    check: Option<RawCheck>,
    checks: Vec<RawCheck>,
}

impl RawService {
    pub(super) fn read(value: &Json) -> Result<Self, DecodeError> {
        let object = Object::read(value, &Path::default(), SERVICE)?;
        let mut tagged_addresses = BTreeMap::new();
        for (tag, value) in object.entries("TaggedAddresses")? {
            let path = object.path("TaggedAddresses").with(tag);
            if *value == Json::Null {
                continue;
            }
            let address = Object::read(value, &path, ADDRESS)?;
            tagged_addresses.insert(tag.to_string(), (address.text("Address")?, address.int("Port")?));
        }
        let weights = match object.get("Weights") {
            None => None,
            Some(value) => {
                let weights = Object::read(value, &object.path("Weights"), WEIGHTS)?;
                Some((weights.int("Passing")?, weights.int("Warning")?))
            }
        };
        let locality = match object.get("Locality").filter(|value| !value.is_blank()) {
            None => ServiceLocality::default(),
            Some(value) => {
                let locality = Object::read(value, &object.path("Locality"), LOCALITY)?;
                ServiceLocality { region: locality.text("Region")?, zone: locality.text("Zone")? }
            }
        };
        let check = match object.get("Check") {
            None => None,
            Some(value) => Some(RawCheck::read(value, &object.path("Check"))?),
        };
        let checks = object
            .list("Checks")?
            .iter()
            .filter(|value| **value != Json::Null)
            .map(|value| RawCheck::read(value, &object.path("Checks")))
            .collect::<Result<_, _>>()?;
        let mut ports = Vec::new();
        for value in object.list("Ports")? {
            let port = Object::read(value, &object.path("Ports"), NAMED_PORT)?;
            ports.push((port.text("Name")?, port.int("Port")?, port.flag("Default")?));
        }
        let mut meta = object.pairs("Meta")?;
        let priority = object.int("Priority")?;
        meta.extend((priority != 0).then(|| (PRIORITY_KEY.to_owned(), priority.to_string())));
        for (field, key) in [("AllInstances", ALL_INSTANCES_KEY), ("SingleWriter", SINGLE_WRITER_KEY)] {
            meta.extend(object.flag(field)?.then(|| (key.to_owned(), "true".to_owned())));
        }
        for (field, key) in [("Placement", PLACEMENT_KEY), ("Patience", PATIENCE_KEY)] {
            let value = object.text(field)?;
            if !value.is_empty() {
                meta.insert(key.to_owned(), value);
            }
        }
        let port_check = object.text("PortCheck")?;
        if port_check == HANDSHAKE_ONLY {
            meta.insert(PORT_CHECK_KEY.to_owned(), port_check.clone());
        }
        object.text("Token")?;
        let blank = |field: &str| object.get(field).is_none_or(Json::is_blank);
        Ok(Self {
            name: object.text("Name")?,
            id: object.text("ID")?,
            tags: object.texts("Tags")?,
            address: object.text("Address")?,
            tagged_addresses,
            meta,
            port: object.int("Port")?,
            ports,
            socket_path: object.text("SocketPath")?,
            weights,
            enable_tag_override: object.flag("EnableTagOverride")?,
            on_agent_failure: object.text("OnAgentFailure")?,
            port_check,
            locality,
            is_proxy: !(object.text("Kind")?.is_empty() && blank("Proxy")),
            wants_mesh: object.get("Connect").is_some_and(|connect| *connect != Json::Object(Vec::new())),
            check: check.filter(|check| !check.is_empty()),
            checks,
        })
    }
}

/// Parses the body of `agent/service/register`.
pub fn service_registration(body: &[u8]) -> Result<ServiceDefinition, Invalid> {
    let definition = repeated_registration(body)?;
    check_options(&definition.service.meta).map_err(|why| Invalid::new(format!("Invalid {why}")))?;
    Ok(definition)
}

/// Like [`service_registration`], but ignores invalid options, so that an upgrade withdraws no running holder.
pub fn repeated_registration(body: &[u8]) -> Result<ServiceDefinition, Invalid> {
    let raw = RawService::read(&parse(body)?).map_err(decode_failed)?;
    raw.check.iter().chain(&raw.checks).try_for_each(RawCheck::refuse_nanoseconds)?;
    let wants_mesh = raw.wants_mesh;
    let definition = define(raw)?;
    if wants_mesh {
        let service = definition.service.name.as_str();
        tracing::warn!(%service, "Connect is not supported: the service is registered without it");
    }
    definition.service.check_texts().map_err(|e| Invalid::new(format!("Invalid {e}")))?;
    definition.checks.iter().try_for_each(check_address)?;
    Ok(definition)
}

/// Creates the definition. The caller still has to check its texts and options.
pub(super) fn define(raw: RawService) -> Result<ServiceDefinition, Invalid> {
    if raw.name.is_empty() {
        return Err(Invalid::new("Missing service name"));
    }
    if without_brackets(&raw.address).parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_unspecified()) {
        return Err(Invalid::new(format!(
            "Invalid service address {:?}: expected one at which others reach it, or none to use the node's address",
            raw.address
        )));
    }
    let weights = weights(raw.weights)?;
    meta(&raw.meta)?;
    let checks: Vec<RawCheck> = raw.check.into_iter().chain(raw.checks).collect();
    if checks.len() > CHECKS_MAX {
        return Err(Invalid::new(format!(
            "Invalid check: {} checks: expected at most {CHECKS_MAX}",
            checks.len()
        )));
    }
    for check in &checks {
        check.validate()?;
    }
    for check in &checks {
        check.initial_status(BAD_STATUS)?;
    }
    if raw.is_proxy {
        return Err(Invalid::new("Connect is not supported"));
    }
    for check in &checks {
        check.refuse_other_kinds()?;
    }
    let mut on_agent_failure = match raw.on_agent_failure.as_str() {
        "" => OnAgentFailure::default(),
        word => OnAgentFailure::parse(word).ok_or_else(|| {
            Invalid::new(format!("Invalid OnAgentFailure: {word:?}: expected verify or critical"))
        })?,
    };
    // A port check cannot tell a primary from a demoted one.
    if raw.meta.get(SINGLE_WRITER_KEY).is_some_and(|value| value == "true") {
        on_agent_failure = OnAgentFailure::Critical;
    }
    if !is_port_check(&raw.port_check) {
        return Err(Invalid::new(format!(
            "Invalid PortCheck: {:?}: expected response or handshake",
            raw.port_check
        )));
    }
    let ports = named_ports(&raw.ports, raw.port)?;
    let default = ports.iter().find(|port| port.is_default);
    let port = default.map_or_else(|| port(raw.port, "Port"), |default| Ok(default.port))?;
    let name = ServiceName::new(&raw.name).map_err(|e| Invalid::new(format!("Invalid {e}")))?;
    let id = if raw.id.is_empty() { &raw.name } else { &raw.id };
    let id = InstanceId::new(id).map_err(|e| Invalid::new(format!("Invalid {e}")))?;
    let address = without_brackets(&raw.address);
    let tagged_addresses = tagged_addresses(raw.tagged_addresses, address, port)?;
    let checks = check_definitions(checks, &name, &id)?;
    let mut service = ServiceRecord {
        id,
        name,
        tags: raw.tags,
        address: address.to_owned(),
        tagged_addresses,
        port,
        socket_path: raw.socket_path,
        meta: raw.meta,
        weights,
        enable_tag_override: raw.enable_tag_override,
        extensions: Extensions::new(),
    };
    service.separate_tagged_urls();
    service.set_named_ports(&ports);
    service.set_locality(&raw.locality);
    service.set_on_agent_failure(on_agent_failure);
    Ok(ServiceDefinition { service, checks })
}

/// Removes the brackets of an IPv6 address, which people copy from URLs.
fn without_brackets(address: &str) -> &str {
    let inner = address.strip_circumfix('[', ']');
    inner.filter(|inner| inner.parse::<Ipv6Addr>().is_ok()).unwrap_or(address)
}

pub(super) const BAD_STATUS: &str = "Status for checks must 'passing', 'warning', 'critical'";

fn check_definitions(
    checks: Vec<RawCheck>,
    name: &ServiceName,
    id: &InstanceId,
) -> Result<Vec<CheckDefinition>, Invalid> {
    let alone = checks.len() == 1;
    let given: BTreeSet<String> = checks.iter().map(|check| check.id().to_owned()).collect();
    let mut defined: Vec<CheckDefinition> = Vec::new();
    for (check, position) in checks.into_iter().zip(1..) {
        // Callers compute these ids themselves to send heartbeats.
        let check_id = match check.id() {
            "" if alone => format!("service:{id}"),
            "" => {
                let own = format!("service:{id}:{position}");
                if given.contains(&own) { other_ids(&own).find(|id| !given.contains(id)) } else { Some(own) }
                    .expect("there are more ids than checks")
            }
            given => given.to_owned(),
        };
        let status = check.initial_status(BAD_STATUS)?;
        let check =
            check.define(check_id, || format!("Service '{name}' check"), Some(id.clone()), status, "")?;
        match defined.iter().find(|other| other.id == check.id) {
            None => defined.push(check),
            // Some clients send the same check in both `Check` and `Checks`.
            Some(other) if *other == check => {}
            Some(_) => {
                let text = format!(
                    "Invalid check: CheckID {:?} is given to two checks: expected another for one of them",
                    check.id.as_str()
                );
                return Err(Invalid::new(text));
            }
        }
    }
    Ok(defined)
}

/// Alternative ids for a check whose automatic id is taken.
fn other_ids(id: &str) -> impl Iterator<Item = String> {
    (2_u32..).map(move |n| format!("{id}~{n}"))
}

/// Replaces automatic check ids that belong to another instance. For example, `service:app:1` is the first of
/// two checks of `app`, and also the only check of `app:1`. The replacement is the same at each registration.
/// TTL checks keep their ids: their callers send heartbeats to the automatic id, and these would reach the
/// other check.
pub fn make_ids_unique(definition: &mut ServiceDefinition, local: &LocalState) {
    let id = &definition.service.id;
    let automatic = format!("service:{id}");
    let owner = |check: &str| local.checks.get(check).map(|known| known.definition.service_id.as_ref());
    for check in &mut definition.checks {
        let is_automatic = check.id.as_str().strip_prefix(&automatic).is_some_and(|rest| {
            rest.strip_prefix(':').map_or(rest.is_empty(), |n| n.bytes().all(|b| b.is_ascii_digit()))
        });
        if !is_automatic || matches!(check.kind, CheckKind::Ttl { .. }) {
            continue;
        }
        let others = || other_ids(check.id.as_str());
        // Keep the replacement even if the automatic id is free again. Otherwise the instance would have the
        // check twice.
        let held =
            others().take_while(|other| owner(other).is_some()).find(|other| owner(other) == Some(Some(id)));
        let is_taken = owner(check.id.as_str()).is_some_and(|owner| owner != Some(id));
        let free = || others().find(|other| owner(other).is_none()).filter(|_| is_taken);
        if let Some(Ok(other)) = held.or_else(free).map(CheckId::new) {
            check.id = other;
        }
    }
}

/// Validates the named ports. One of them is the default: the first, if none is marked.
fn named_ports(given: &[(String, i64, bool)], port: i64) -> Result<Vec<NamedPort>, Invalid> {
    let refuse = |why: String| Err(Invalid::new(format!("Invalid Ports: {why}")));
    if given.len() > PORTS_MAX {
        return refuse(format!("{} ports: expected at most {PORTS_MAX}", given.len()));
    }
    if !given.is_empty() && port != 0 {
        return refuse(format!("Port {port} is given as well: expected one of the two"));
    }
    let mut ports: Vec<NamedPort> = Vec::with_capacity(given.len());
    for (name, number, is_default) in given {
        let is_label = (1..=PORT_NAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'));
        if !is_label || ports.iter().any(|other| other.name.eq_ignore_ascii_case(name)) {
            return refuse(format!(
                "name {name:?}: expected a name of its own for each, of 1 to {PORT_NAME_BYTES_MAX} letters, digits, '-' \
                 or '_'"
            ));
        }
        if *is_default && ports.iter().any(|other| other.is_default) {
            return refuse(format!("{name:?} is a second default: expected one"));
        }
        let Some(port) = u16::try_from(*number).ok().filter(|port| *port > 0) else {
            return refuse(format!("{name:?} has port {number}: expected 1 to 65535"));
        };
        ports.push(NamedPort { name: name.clone(), port, is_default: *is_default });
    }
    if ports.iter().all(|port| !port.is_default)
        && let Some(first) = ports.first_mut()
    {
        first.is_default = true;
    }
    Ok(ports)
}

fn port(port: i64, what: &str) -> Result<u16, Invalid> {
    u16::try_from(port).map_err(|_| Invalid::new(format!("Invalid {what} {port}: expected 0 to 65535")))
}

fn weights(weights: Option<(i64, i64)>) -> Result<Weights, Invalid> {
    let Some((passing, warning)) = weights else { return Ok(Weights::default()) };
    let why = if passing < 1 {
        "Passing must be greater than 0"
    } else if warning < 0 {
        "Warning must be greater or equal than 0"
    } else if let (Ok(passing), Ok(warning)) = (u16::try_from(passing), u16::try_from(warning)) {
        return Ok(Weights { passing, warning });
    } else {
        "DNS Weight must be between 0 and 65535"
    };
    Err(Invalid::new(format!("Invalid Weights: {why}")))
}

fn meta(meta: &BTreeMap<String, String>) -> Result<(), Invalid> {
    let refuse = |why: String| Err(Invalid::new(format!("Invalid Service Meta: {why}")));
    if meta.len() > META_PAIRS_MAX {
        let implied =
            [PRIORITY_KEY, ALL_INSTANCES_KEY, SINGLE_WRITER_KEY].iter().any(|key| meta.contains_key(*key));
        let implied =
            if implied { ", including one each for Priority, AllInstances and SingleWriter" } else { "" };
        return refuse(format!(
            "Node metadata cannot contain more than {META_PAIRS_MAX} key/value pairs{implied}"
        ));
    }
    for (key, value) in meta {
        let legible = key.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'));
        let why = if key.is_empty() {
            "Key cannot be blank".to_owned()
        } else if !legible {
            "Key contains invalid characters".to_owned()
        } else if key.len() > META_KEY_BYTES_MAX {
            format!("Key is too long (limit: {META_KEY_BYTES_MAX} characters)")
        } else if key.starts_with("consul-") {
            "Key prefix 'consul-' is reserved for internal use".to_owned()
        } else if value.len() > META_VALUE_BYTES_MAX {
            let unit = if value.is_ascii() { "characters" } else { "bytes" };
            format!("Value is too long (limit: {META_VALUE_BYTES_MAX} {unit})")
        } else {
            continue;
        };
        let (key, value) = (crate::model::visible_line(key), crate::model::visible_line(value));
        return refuse(format!("Couldn't load metadata pair ('{key}', '{value}'): {why}"));
    }
    Ok(())
}

/// The given tagged addresses. If `address` is an IP address, it is added under the tags of its family.
fn tagged_addresses(
    given: BTreeMap<String, (String, i64)>,
    address: &str,
    own_port: u16,
) -> Result<BTreeMap<String, TaggedAddress>, Invalid> {
    let mut tagged = BTreeMap::new();
    for (tag, (address, number)) in given {
        let address = without_brackets(&address).to_owned();
        let (family, fits) = match tag.as_str() {
            "lan_ipv4" | "wan_ipv4" => ("ipv4", address.parse::<Ipv4Addr>().is_ok()),
            "lan_ipv6" | "wan_ipv6" => ("ipv6", address.parse::<Ipv6Addr>().is_ok()),
            _ => ("", true),
        };
        if !fits {
            let text = format!("Service tagged address {tag:?} must be a valid {family} address");
            return Err(Invalid::tagged_address(text));
        }
        let port = port(number, "tagged address port")?;
        tagged.insert(tag, TaggedAddress { address, port });
    }
    let tags = match address.parse::<IpAddr>() {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        Err(_) => return Ok(tagged),
    };
    for tag in tags {
        let own = || TaggedAddress { address: address.to_owned(), port: own_port };
        tagged.entry(tag.to_owned()).or_insert_with(own);
    }
    Ok(tagged)
}
