//! Parses checks: their fields, the rules for them, and the kinds that this version runs.

use super::Invalid;
use super::duration::{self, Nanos};
use super::json::{DecodeError, Json, Object, Path, request_fields};
use super::target::RawTarget;
use super::{decode_failed, parse};
use crate::model::{
    ActiveCheck, Alias, CheckDefinition, CheckId, CheckKind, CheckStatus, CheckTarget, InstanceId,
    LocalCommand, NodeName, OUTPUT_BYTES_MAX,
};
use crate::model::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
use std::sync::Arc;
use std::time::Duration;

/// Minimum interval. Shorter ones are replaced with it.
pub(super) const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Default timeout of a run.
const TIMEOUT: Duration = Duration::from_secs(10);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Durations below a millisecond are rejected, because the caller meant seconds.
const NANOS_MIN: Nanos = 1_000_000;
/// Minimum time between the moment when a check turns critical and the removal of its instance.
const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);

request_fields! {
    /// The registration of a check, within an instance or by itself. Keys ignore case, and null means that a key is not
    /// set.
    pub(super) const CHECK {
        /// The check's ID. The default is derived from the name, or from the instance's ID within an instance.
        CheckID | check_id: Option<String>,
        /// Another name for `CheckID`.
        ID: Option<String>,
        /// The check's name. Required unless the check is within an instance.
        Name: Option<String>,
        /// Notes for people.
        Notes: Option<String>,
        /// The initial status; `critical` by default.
        Status: Option<String>,
        /// The instance that the check belongs to. Omit it for a node check.
        ServiceID | service_id: Option<String>,
        Token,
        /// The maximum time between heartbeats.
        TTL: Option<String>,
        /// The URL of an HTTP check.
        HTTP: Option<String>,
        /// The method of the HTTP request; `GET` by default.
        Method: Option<String>,
        /// The headers of the HTTP request.
        Header: Option<BTreeMap<String, Vec<String>>>,
        /// The body of the HTTP request.
        Body: Option<String>,
        /// Stops an HTTP check from following redirects.
        DisableRedirects | disable_redirects: Option<bool>,
        /// The `HOST:PORT` of a TCP check.
        TCP: Option<String>,
        /// Adds a TLS handshake to a TCP check.
        TCPUseTLS | tcp_use_tls: Option<bool>,
        /// The `HOST:PORT` of a UDP check.
        UDP: Option<String>,
        /// The `HOST:PORT[/SERVICE]` of a gRPC check.
        GRPC: Option<String>,
        /// Runs a gRPC check over TLS.
        GRPCUseTLS | grpc_use_tls: Option<bool>,
        /// The `HOST:PORT` of an HTTP/2 ping check.
        H2PING: Option<String>,
        /// Sends the HTTP/2 ping over TLS; true by default.
        H2PingUseTLS | h2ping_use_tls: Option<bool>,
        /// The command of a script check. Requires `--enable-script-checks`.
        ScriptArgs | Args | script_args: Option<Vec<String>>,
        DockerContainerID | docker_container_id,
        Shell,
        OSService | os_service,
        /// The node whose checks determine the status.
        AliasNode | alias_node: Option<String>,
        /// The instance whose checks determine the status.
        AliasService | alias_service: Option<String>,
        /// The time between runs; at least 1 s.
        Interval: Option<String>,
        /// The time limit of a run; 10 s by default, or 30 s for script checks.
        Timeout: Option<String>,
        /// The server name for the TLS handshake.
        TLSServerName | tls_server_name: Option<String>,
        /// Accepts any certificate.
        TLSSkipVerify | tls_skip_verify: Option<bool>,
        /// The consecutive successes required for `passing`.
        SuccessBeforePassing | success_before_passing: Option<u32>,
        /// The consecutive failures required for `warning`.
        FailuresBeforeWarning | failures_before_warning: Option<u32>,
        /// The consecutive failures required for `critical`.
        FailuresBeforeCritical | failures_before_critical: Option<u32>,
        /// Deregisters the instance once the check has been critical for this long; at least a minute.
        DeregisterCriticalServiceAfter | deregister_critical_service_after: Option<String>,
        /// The number of bytes of output to keep; at most 4,096.
        OutputMaxSize | output_max_size: Option<usize>,
    }
}

request_fields! {
    /// A heartbeat for a TTL check.
    const UPDATE {
        /// The check's new status.
        Status: CheckStatus,
        /// The check's new output.
        Output: Option<String>,
        CheckID,
    }
}

/// Kinds of checks that this version does not run, by the field that requests them.
const OTHER_KINDS: &[(&str, &str)] = &[("DockerContainerID", "Docker"), ("OSService", "OSService")];

/// A check as the caller sent it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct RawCheck {
    id: String,
    name: String,
    notes: String,
    status: String,
    service_id: String,
    ttl: Nanos,
    interval: Nanos,
    timeout: Nanos,
    deregister_after: Nanos,
    /// Whether `deregister_after` was written with its unit.
    is_removal_time_text: bool,
    output_max_size: i64,
    successes_before_passing: i64,
    failures_before_warning: i64,
    failures_before_critical: i64,
    /// What the agent connects to or runs.
    target: RawTarget,
    /// The name of the first requested kind that this version does not run.
    other_kind: Option<&'static str>,
    alias_node: String,
    alias_service: String,
    /// Whether any other field was set. The object is not empty then.
    extras: bool,
}

impl RawCheck {
    pub(super) fn read(value: &Json, path: &Path) -> Result<Self, DecodeError> {
        let object = Object::read(value, path, CHECK)?;
        let mut other_kind = None;
        for (field, word) in OTHER_KINDS {
            if !object.text(field)?.is_empty() && other_kind.is_none() {
                other_kind = Some(*word);
            }
        }
        let mut extras = false;
        for field in ["Shell", "Token"] {
            extras |= !object.text(field)?.is_empty();
        }
        let id = match object.text("CheckID")? {
            id if id.is_empty() => object.text("ID")?,
            id => id,
        };
        Ok(Self {
            id,
            name: object.text("Name")?,
            notes: object.text("Notes")?,
            status: object.text("Status")?,
            service_id: object.text("ServiceID")?,
            ttl: object.duration("TTL")?,
            interval: object.duration("Interval")?,
            timeout: object.duration("Timeout")?,
            deregister_after: object.duration("DeregisterCriticalServiceAfter")?,
            is_removal_time_text: object
                .get("DeregisterCriticalServiceAfter")
                .is_some_and(|it| matches!(it, Json::Text(_))),
            output_max_size: object.int("OutputMaxSize")?,
            successes_before_passing: object.int("SuccessBeforePassing")?,
            failures_before_warning: object.int("FailuresBeforeWarning")?,
            failures_before_critical: object.int("FailuresBeforeCritical")?,
            target: RawTarget::read(&object)?,
            other_kind,
            alias_node: object.text("AliasNode")?,
            alias_service: object.text("AliasService")?,
            extras,
        })
    }

    /// Whether no field was set. Such an object does not count as a check.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Applies the rules of Consul's agents.
    pub(super) fn validate(&self) -> Result<(), Invalid> {
        let with_interval = self.other_kind.is_some() || self.target.is_some();
        let critical = self.failures_before_critical;
        let warning = if self.failures_before_warning == 0 { critical } else { self.failures_before_warning };
        let why = if self.interval > 0 && self.ttl > 0 {
            "Interval and TTL cannot both be specified"
        } else if with_interval && self.interval <= 0 {
            "Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks"
        } else if with_interval && self.is_alias() {
            "Interval cannot be set for Alias checks"
        } else if self.is_alias() && self.ttl > 0 {
            "TTL must be not be set for Alias checks"
        } else if !with_interval && !self.is_alias() && self.ttl <= 0 {
            "TTL must be > 0 for TTL checks"
        } else if self.output_max_size < 0 {
            "MaxOutputMaxSize must be positive"
        } else if warning > critical {
            "FailuresBeforeWarning can't be higher than FailuresBeforeCritical"
        } else {
            return Ok(());
        };
        Err(Invalid::new(format!("Invalid check: {why}")))
    }

    /// Rejects durations that are too short to be meant. Numbers count nanoseconds, but a caller who sends 30 means
    /// seconds, and would get a check that never passes, or a service that is removed after a minute.
    pub(super) fn refuse_nanoseconds(&self) -> Result<(), Invalid> {
        let fields = [
            ("TTL", self.ttl, NANOS_MIN),
            ("Interval", self.interval, NANOS_MIN),
            ("Timeout", self.timeout, NANOS_MIN),
            // An hour can be sent as 3,600,000 milliseconds. A text with a unit means what it says.
            (
                "DeregisterCriticalServiceAfter",
                self.deregister_after,
                if self.is_removal_time_text { 0 } else { 1_000 * NANOS_MIN },
            ),
        ];
        match fields.iter().find(|(_, nanos, least)| (1..*least).contains(nanos)) {
            None => Ok(()),
            Some((field, nanos, _)) => Err(Invalid::new(format!(
                "Invalid check: {field} is {}: expected a duration such as \"30s\"",
                duration::format(*nanos)
            ))),
        }
    }

    /// The initial status, if one was given. An invalid one is answered with the text `refusal`.
    pub(super) fn initial_status(&self, refusal: &str) -> Result<Option<CheckStatus>, Invalid> {
        if self.status.is_empty() {
            return Ok(None);
        }
        match CheckStatus::from_word(&self.status) {
            Some(status) => Ok(Some(status)),
            None => Err(Invalid::new(refusal)),
        }
    }

    /// Rejects the kinds that this version does not run. Otherwise it would accept a check and never run it.
    pub(super) fn refuse_other_kinds(&self) -> Result<(), Invalid> {
        match self.other_kind {
            None => Ok(()),
            Some(kind) => Err(Invalid::new(format!(
                "Invalid check: {kind} checks are not supported: expected a TTL, HTTP, TCP, UDP, gRPC, H2PING, \
                 script or alias check"
            ))),
        }
    }

    const fn is_alias(&self) -> bool {
        !self.alias_node.is_empty() || !self.alias_service.is_empty()
    }

    fn alias(&self) -> Result<Alias, Invalid> {
        let invalid = |e| Invalid::new(format!("Invalid check: {e}"));
        let node = (!self.alias_node.is_empty()).then(|| NodeName::new(&self.alias_node));
        let service = (!self.alias_service.is_empty()).then(|| InstanceId::new(&self.alias_service));
        Ok(Alias { node: node.transpose().map_err(invalid)?, service: service.transpose().map_err(invalid)? })
    }

    /// What the agent connects to or runs, if anything.
    pub(super) const fn target(&self) -> Option<&CheckTarget> {
        self.target.get()
    }

    /// The id in the request; may be empty.
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Creates the definition with the id `id`. `unset` is the displayed text of a duration that was not
    /// given.
    pub(super) fn define(
        mut self,
        id: String,
        default_name: impl FnOnce() -> String,
        service_id: Option<InstanceId>,
        initial_status: Option<CheckStatus>,
        unset: &str,
    ) -> Result<CheckDefinition, Invalid> {
        let shown = |nanos: Nanos| if nanos == 0 { unset.to_owned() } else { duration::format(nanos) };
        let whole = |n: i64| u32::try_from(n.max(0)).unwrap_or(u32::MAX);
        let critical = whole(self.failures_before_critical).max(1);
        let warning = whole(self.failures_before_warning);
        if self.target.is_some() && duration::to_std(self.interval) < INTERVAL_MIN {
            let interval = duration::format(self.interval);
            tracing::warn!(
                check = id,
                interval,
                "the interval of a check is below one second; one second is used"
            );
        }
        let output_bytes_max = match usize::try_from(self.output_max_size) {
            Ok(0) | Err(_) => OUTPUT_BYTES_MAX,
            Ok(bytes) => bytes.min(OUTPUT_BYTES_MAX),
        };
        let kind = match self.target.take() {
            None if self.is_alias() => CheckKind::Alias(Arc::new(self.alias()?)),
            None => CheckKind::Ttl { ttl: duration::to_std(self.ttl) },
            Some(target) => CheckKind::ActiveCheck(Arc::new(ActiveCheck {
                timeout: if self.timeout > 0 {
                    duration::to_std(self.timeout)
                } else if matches!(target, CheckTarget::Script { .. }) {
                    SCRIPT_TIMEOUT
                } else {
                    TIMEOUT
                },
                target,
                interval: duration::to_std(self.interval).max(INTERVAL_MIN),
                successes_before_passing: whole(self.successes_before_passing).max(1),
                failures_before_warning: if warning == 0 { critical } else { warning },
                failures_before_critical: critical,
                output_bytes_max,
            })),
        };
        // A user's own check with such an id could end the maintenance of an instance.
        if id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
            return Err(Invalid::new(format!(
                "Invalid check: CheckID {id:?} is reserved for maintenance: expected another, or a call of \
                 /v1/agent/maintenance or /v1/agent/service/maintenance"
            )));
        }
        Ok(CheckDefinition {
            id: CheckId::new(id).map_err(|e| Invalid::new(format!("Invalid check: {e}")))?,
            name: if self.name.is_empty() { default_name() } else { self.name },
            notes: self.notes,
            service_id,
            kind,
            initial_status,
            interval: shown(self.interval),
            timeout: shown(self.timeout),
            deregister_critical_after: (self.deregister_after > 0)
                .then(|| duration::to_std(self.deregister_after).max(DEREGISTER_AFTER_MIN)),
            output_bytes_max,
        })
    }
}

/// Parses the body of `agent/check/register`.
pub(crate) fn check_registration(body: &[u8]) -> Result<CheckDefinition, Invalid> {
    let raw = RawCheck::read(&parse(body)?, &Path::default()).map_err(decode_failed)?;
    raw.refuse_nanoseconds()?;
    let definition = define_alone(raw)?;
    check_address(&definition)?;
    Ok(definition)
}

/// Rejects a check with an invalid address. Its service would always be critical.
pub(super) fn check_address(check: &CheckDefinition) -> Result<(), Invalid> {
    let CheckKind::ActiveCheck(probe) = &check.kind else { return Ok(()) };
    probe.target.check_address().map_err(|why| Invalid::new(format!("Invalid check: {why}")))
}

/// Creates the definition of a check that is not part of a service.
pub(super) fn define_alone(raw: RawCheck) -> Result<CheckDefinition, Invalid> {
    if raw.name.is_empty() {
        return Err(Invalid::new("Missing check name"));
    }
    let status = raw.initial_status("Bad check status")?;
    raw.validate()?;
    raw.refuse_other_kinds()?;
    let service_id = match raw.service_id.as_str() {
        "" => None,
        id => {
            // An invalid id is treated like an unknown one.
            let unknown = || Invalid::unknown_service(format!("ServiceID {id:?} does not exist"));
            Some(InstanceId::new(id).map_err(|_| unknown())?)
        }
    };
    let name = raw.name.clone();
    let id = if raw.id.is_empty() { name.clone() } else { raw.id.clone() };
    raw.define(id, || name, service_id, status, "0s")
}

/// Parses the body of `agent/check/update` for the check `id`.
pub(crate) fn check_update(id: &str, body: &[u8]) -> Result<LocalCommand, Invalid> {
    let body = parse(body)?;
    let read = || {
        let object = Object::read(&body, &Path::default(), UPDATE)?;
        Ok((object.text("Status")?, object.text("Output")?))
    };
    let (status, output) = read().map_err(decode_failed)?;
    let Some(status) = CheckStatus::from_word(&status) else {
        return Err(Invalid::new(format!("Invalid check status: '{status}'")));
    };
    let id = CheckId::new(id).map_err(|_| Invalid::unknown_check(id))?;
    Ok(LocalCommand::UpdateCheck { id, status, output })
}
