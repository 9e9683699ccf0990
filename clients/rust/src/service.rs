use super::{Error, format_duration};
use crate::model::{CheckStatus, OnAgentFailure};
use serde_json::{Map, Value, json};
use shoal_types::{DURATION_WANTED, parse_duration};
use std::collections::BTreeMap;
use std::time::Duration;

/// A service instance to register.
///
/// ```
/// use shoal_client::Service;
///
/// let web = Service::new("web").id("web-1").port(8080).tag("v2").meta("zone", "a").ttl("10s");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    name: String,
    id: Option<String>,
    address: String,
    port: u16,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    weight: Option<u16>,
    ttl: Option<Result<Duration, String>>,
    status: Option<CheckStatus>,
    deregister_after: Option<Duration>,
    /// The same for the TTL check alone, unless `deregister_after` is set.
    remove_after: Option<Duration>,
    on_agent_failure: Option<OnAgentFailure>,
    checks: Vec<CheckSpec>,
}

/// A value that can be given as a TTL: a [`Duration`], or text such as `"10s"` or `"1m30s"`.
pub trait IntoTtl {
    /// The duration, or the text if it is invalid. Registering then fails with an error that quotes it.
    fn into_ttl(self) -> Result<Duration, String>;
}

impl IntoTtl for Duration {
    fn into_ttl(self) -> Result<Duration, String> {
        Ok(self)
    }
}

impl IntoTtl for &str {
    fn into_ttl(self) -> Result<Duration, String> {
        parse_duration(self).ok_or_else(|| self.to_owned())
    }
}

impl Service {
    /// An instance of service `name`. The instance id is the same name unless [`Service::id`] sets another.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            id: None,
            address: String::new(),
            port: 0,
            tags: Vec::new(),
            meta: BTreeMap::new(),
            weight: None,
            ttl: None,
            status: None,
            deregister_after: None,
            remove_after: None,
            on_agent_failure: None,
            checks: Vec::new(),
        }
    }

    /// Sets the instance id, which must be unique on this host. A second instance of a service needs one.
    #[must_use]
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Sets the IP address or host name; the default is the node's address.
    #[must_use]
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.address = address.into();
        self
    }

    /// Sets the port.
    #[must_use]
    pub fn port(mut self, port: u16) -> Self {
        self.port = port;
        self
    }

    /// Adds a tag.
    #[must_use]
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.tags.push(tag.into());
        self
    }

    /// Adds a metadata pair.
    #[must_use]
    pub fn meta(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.meta.insert(key.into(), value.into());
        self
    }

    pub(crate) const fn has_weight(&self) -> bool {
        self.weight.is_some()
    }

    /// Sets the share of traffic. The default is 1, or for a holder the weight in its instance's definition.
    #[must_use]
    pub fn weight(mut self, weight: u16) -> Self {
        self.weight = Some(weight);
        self
    }

    /// Makes the instance a standby: it is returned only if none with a lower number is usable. The default is 0.
    #[must_use]
    pub fn priority(self, priority: u16) -> Self {
        self.meta(shoal_types::PRIORITY_KEY, priority.to_string())
    }

    /// Gives callers every instance of this service, whatever its zone and priority.
    #[must_use]
    pub fn all_instances(self) -> Self {
        self.meta(shoal_types::ALL_INSTANCES_KEY, "true")
    }

    /// Gives callers an instance of this service only while it is the only one that passes, as the primary of a database
    /// needs. It implies [`OnAgentFailure::Critical`].
    #[must_use]
    pub fn single_writer(self) -> Self {
        self.meta(shoal_types::SINGLE_WRITER_KEY, "true")
    }

    /// Adds a TTL check: it turns critical if no heartbeat arrives for this long.
    #[must_use]
    pub fn ttl(mut self, ttl: impl IntoTtl) -> Self {
        self.ttl = Some(ttl.into_ttl());
        self
    }

    /// Sets the initial status of the checks. The default is critical, but passing for the TTL check of an instance that is no
    /// single writer.
    #[must_use]
    pub fn status(mut self, status: CheckStatus) -> Self {
        self.status = Some(status);
        self
    }

    /// Makes the agent deregister the instance after a check has been critical for this long, at least a
    /// minute.
    #[must_use]
    pub fn deregister_after(mut self, after: Duration) -> Self {
        self.deregister_after = Some(after);
        self
    }

    /// Sets what happens to the instance when the agent of its host fails. The default is that of the agent,
    /// which is to verify.
    #[must_use]
    pub fn on_agent_failure(mut self, value: OnAgentFailure) -> Self {
        self.on_agent_failure = Some(value);
        self
    }

    /// Adds a check that the agent runs.
    #[must_use]
    pub fn check(mut self, check: CheckSpec) -> Self {
        self.checks.push(check);
        self
    }

    /// The service's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The instance id.
    pub fn instance_id(&self) -> &str {
        self.id.as_deref().unwrap_or(&self.name)
    }

    /// The id of its TTL check, by Consul's rule for a service's only check.
    pub(super) fn ttl_check_id(&self) -> String {
        format!("service:{}", self.instance_id())
    }

    /// The status that registering reports for the TTL check; `None` without a TTL.
    pub(super) fn first_heartbeat(&self) -> Option<CheckStatus> {
        // A standby sends no heartbeats, and must not pass for the writer meanwhile.
        let is_single_writer =
            self.meta.get(shoal_types::SINGLE_WRITER_KEY).is_some_and(|value| value == "true");
        self.ttl.as_ref().and(self.status.or((!is_single_writer).then_some(CheckStatus::Passing)))
    }

    pub(super) const fn has_id(&self) -> bool {
        self.id.is_some()
    }

    /// Adds a TTL check unless the service has one. The agent removes the instance after `remove_after` without a
    /// heartbeat, unless [`Service::deregister_after`] sets another time.
    pub(super) fn with_ttl(mut self, default: Duration, remove_after: Duration) -> Self {
        self.ttl.get_or_insert(Ok(default));
        self.remove_after = Some(remove_after);
        self
    }

    /// The request body of a registration.
    pub(super) fn to_json(&self) -> Result<Value, Error> {
        if self.name.is_empty() {
            return Err(Error::Invalid {
                what: "service name",
                value: String::new(),
                want: "at least one character",
            });
        }
        let mut checks = Vec::new();
        if let Some(ttl) = &self.ttl {
            let mut check = json!({
                "CheckID": self.ttl_check_id(),
                "TTL": format_duration(checked_ttl(ttl)?),
                "Status": self.first_heartbeat().unwrap_or(CheckStatus::Critical).as_str(),
            });
            if let Some(after) = self.remove_after {
                check["DeregisterCriticalServiceAfter"] = format_duration(after).into();
            }
            checks.push(check);
        }
        checks.extend(self.checks.iter().map(|check| check.to_json(self.status)));
        if let Some(after) = self.deregister_after {
            for check in &mut checks {
                check["DeregisterCriticalServiceAfter"] = format_duration(after).into();
            }
        }
        let mut body = json!({
            "ID": self.instance_id(),
            "Name": self.name,
            "Address": self.address,
            "Port": self.port,
            "Tags": self.tags,
            "Meta": self.meta,
        });
        if let Some(weight) = self.weight {
            body["Weights"] = json!({"Passing": weight, "Warning": weight});
        }
        if let Some(value) = self.on_agent_failure {
            body["OnAgentFailure"] = value.as_str().into();
        }
        if !checks.is_empty() {
            body["Checks"] = Value::Array(checks);
        }
        Ok(body)
    }
}

/// The body with which the client registers a service.
pub fn registration_body(service: &Service) -> Result<Value, Error> {
    service.to_json()
}

fn checked_ttl(ttl: &Result<Duration, String>) -> Result<Duration, Error> {
    match ttl {
        Ok(ttl) if !ttl.is_zero() => Ok(*ttl),
        Ok(_) => Err(Error::Invalid { what: "ttl", value: "0s".to_owned(), want: "a positive duration" }),
        Err(text) => Err(Error::Invalid { what: "ttl", value: text.clone(), want: DURATION_WANTED }),
    }
}

/// A check that the agent runs at an interval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckSpec {
    what: &'static str,
    target: Value,
    interval: Duration,
    timeout: Option<Duration>,
}

impl CheckSpec {
    const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);

    fn new(what: &'static str, target: Value) -> Self {
        Self { what, target, interval: Self::DEFAULT_INTERVAL, timeout: None }
    }

    /// Passes when a GET of `url` answers 2xx.
    pub fn http(url: impl Into<String>) -> Self {
        Self::new("HTTP", Value::String(url.into()))
    }

    /// Passes when `HOST:PORT` accepts a connection.
    pub fn tcp(address: impl Into<String>) -> Self {
        Self::new("TCP", Value::String(address.into()))
    }

    /// Passes when the gRPC health service at `HOST:PORT[/SERVICE]` answers SERVING.
    pub fn grpc(target: impl Into<String>) -> Self {
        Self::new("GRPC", Value::String(target.into()))
    }

    /// Passes when a shell command exits 0, warns when it exits 1.
    pub fn script(command: impl Into<String>) -> Self {
        Self::new("Args", json!(["/bin/sh", "-c", command.into()]))
    }

    /// Sets the time between two runs; the default is 10 s.
    #[must_use]
    pub fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Sets the maximum duration of one run.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    fn to_json(&self, status: Option<CheckStatus>) -> Value {
        let mut check = Map::new();
        check.insert(self.what.to_owned(), self.target.clone());
        check.insert("Interval".to_owned(), format_duration(self.interval).into());
        if let Some(timeout) = self.timeout {
            check.insert("Timeout".to_owned(), format_duration(timeout).into());
        }
        if let Some(status) = status {
            check.insert("Status".to_owned(), status.as_str().into());
        }
        Value::Object(check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serializes_registrations_in_consuls_format() {
        let service = Service::new("web")
            .id("web-1")
            .address("10.0.0.7")
            .port(8080)
            .tag("v2")
            .meta("zone", "a")
            .weight(3)
            .ttl("1m30s")
            .check(CheckSpec::http("http://10.0.0.7:8080/health").interval(Duration::from_secs(5)));
        assert_eq!(
            service.to_json().expect("valid"),
            json!({
                "ID": "web-1", "Name": "web", "Address": "10.0.0.7", "Port": 8080, "Tags": ["v2"],
                "Meta": {"zone": "a"}, "Weights": {"Passing": 3, "Warning": 3},
                "Checks": [
                    {"CheckID": "service:web-1", "TTL": "1m30s", "Status": "passing"},
                    {"HTTP": "http://10.0.0.7:8080/health", "Interval": "5s"},
                ],
            })
        );
    }

    #[test]
    fn omits_missing_checks_and_uses_the_name_as_id() {
        let body = Service::new("db").to_json().expect("valid");
        assert_eq!(body["ID"], "db");
        assert!(body.get("Checks").is_none() && body.get("Weights").is_none());
    }

    #[test]
    fn kept_services_get_a_ttl_and_are_removed_after_a_crash() {
        let kept = |service: Service| {
            let service = service.with_ttl(Duration::from_secs(10), Duration::from_secs(3600));
            let checks = service.to_json().expect("valid")["Checks"].clone();
            let removed = |n: usize| checks[n]["DeregisterCriticalServiceAfter"].as_str().map(str::to_owned);
            (checks[0]["TTL"].clone(), removed(0), removed(1))
        };
        let web = Service::new("web").check(CheckSpec::tcp("10.0.0.7:80"));
        assert_eq!(kept(web.clone()), ("10s".into(), Some("1h0m0s".to_owned()), None));
        let minute = Some("1m0s".to_owned());
        let web = web.ttl("6s").deregister_after(Duration::from_secs(60));
        assert_eq!(kept(web), ("6s".into(), minute.clone(), minute));
    }

    #[test]
    fn invalid_ttl_error_names_the_value_and_the_expected_form() {
        let e = Service::new("web").ttl("10").to_json().expect_err("no unit").to_string();
        assert!(e.contains("\"10\"") && e.contains("10s"), "{e}");
        assert!(Service::new("web").ttl(Duration::ZERO).to_json().is_err());
        assert!(Service::new("").to_json().is_err());
    }
}
