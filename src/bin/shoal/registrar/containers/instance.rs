//! Decides which service instances a container has, and how they are registered.

use super::Options;
use super::container::Container;
use super::ports::{Port, Protocol, places};
use super::traefik;
use crate::registrar::instance::{InstanceDraft, ReachedAt, ReportedState, WantedInstance};
use crate::registrar::settings::LabelSettings;
use crate::server_state::CONTAINER_STOPPING;
use shoal_protocol::model::{CheckStatus, RegistrarKind};

/// Maximum number of ports of a container that names none of them. Programs for telephony publish thousands of
/// ports, which are not one service each.
const PORTS_MAX: usize = 32;
/// Maximum length of the output of the container's health check in bytes.
const OUTPUT_BYTES_MAX: usize = 1024;
const UNNAMED: &str = "it does not name a service, which --explicit demands";

/// Metadata that connects an instance with its container.
pub(super) const META_ENGINE: &str = shoal_protocol::model::RegistrarKind::Containers.origin_key();
pub(super) const META_ID: &str = "container-id";
pub(super) const META_NAME: &str = "container";
const META_IMAGE: &str = "image";

/// A port of a container, and what becomes of it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Planned {
    /// `None` if this is about the whole container.
    pub(super) port: Option<Port>,
    /// The instance, or why there is none.
    pub(super) result: Result<WantedInstance, String>,
}

/// The instances of a container, or why it has none.
///
/// `is_stopping`: it got the signal to stop. `network`: the running containers that use the same network.
pub(super) fn plan(
    container: &Container,
    is_stopping: bool,
    options: &Options,
    network: &[&Container],
) -> Vec<Planned> {
    let settings = container.settings();
    let ports =
        refuse(container, &settings, options).and_then(|()| places(container, &settings, options, network));
    let ports = match ports {
        Ok(ports) if ports.len() <= PORTS_MAX || settings.general("port").is_some() => ports,
        Ok(ports) => {
            let why = format!("it has {} ports: list its service ports in the label shoal.port", ports.len());
            return vec![Planned { port: None, result: Err(why) }];
        }
        Err(why) => return vec![Planned { port: None, result: Err(why) }],
    };
    let numbers: Vec<Port> = ports.keys().copied().collect();
    let mut traefik = traefik::tags(&container.config.labels, &numbers);
    let state = state(container, is_stopping);
    let planned = ports.into_iter().map(|(port, place)| {
        let author = Author { container, settings: &settings, options, port, has_others: numbers.len() > 1 };
        let result =
            place.and_then(|at| author.define(&at, traefik.remove(&port).unwrap_or_default(), state.clone()));
        Planned { port: Some(port), result }
    });
    planned.collect()
}

/// Says why a container has no instances, whatever its ports are.
fn refuse(container: &Container, settings: &LabelSettings, options: &Options) -> Result<(), String> {
    if settings.is_all_ignored() {
        return Err("it is to be ignored".to_owned());
    }
    if container.is_one_off() {
        return Err("it runs a single command of a Compose project".to_owned());
    }
    if container.is_pod_infrastructure() {
        return Err("it only holds the network of a pod".to_owned());
    }
    if options.explicit && !settings.has("name") {
        return Err(UNNAMED.to_owned());
    }
    settings.unknown().map_or(Ok(()), Err)
}

fn state(container: &Container, is_stopping: bool) -> ReportedState {
    let health = &container.state.health;
    let output = health.log.last().map_or("", |run| run.output.trim());
    let from = output.len().saturating_sub(OUTPUT_BYTES_MAX);
    let output = &output[output.ceil_char_boundary(from)..];
    let with_output = |text: &str| match output {
        "" => text.to_owned(),
        output => format!("{text}: {output}"),
    };
    let critical = |output: String| ReportedState::new(CheckStatus::Critical, output);
    match (container.state.status.as_str(), health.status.as_str()) {
        _ if is_stopping || container.is_stopping() => critical(CONTAINER_STOPPING.to_owned()),
        ("paused", _) => critical("the container is paused".to_owned()),
        // Other hosts get only the first reason of a critical check, so do not send one without a result.
        (_, "starting") if output.is_empty() => critical(String::new()),
        (_, "starting") => critical(with_output("the container's health check has not passed yet")),
        (_, "unhealthy") => critical(with_output("the container's health check fails")),
        _ => ReportedState::new(CheckStatus::Passing, output),
    }
}

/// Writes the definition of the instance on one port.
struct Author<'a> {
    container: &'a Container,
    settings: &'a LabelSettings,
    options: &'a Options,
    port: Port,
    /// Whether the container has more ports.
    has_others: bool,
}

impl Author<'_> {
    fn define(
        &self,
        at: &ReachedAt,
        traefik: Vec<String>,
        state: ReportedState,
    ) -> Result<WantedInstance, String> {
        let Self { container, settings, options, port, has_others } = *self;
        if settings.is_ignored(port.number) {
            return Err("it is to be ignored".to_owned());
        }
        if options.explicit && settings.get(port.number, "name").is_none() {
            return Err(UNNAMED.to_owned());
        }
        let id = self.id();
        let protocol = (port.protocol != Protocol::Tcp).then(|| port.protocol.as_str().to_owned());
        let draft = InstanceDraft {
            settings,
            port: port.number,
            state_check: (
                format!("{}{id}", RegistrarKind::Containers.check_prefix()),
                format!("Container {}", container.name()),
            ),
            id,
            service: settings.service_name(port.number, has_others, || container.default_service()),
            at,
            tags: options.tags.iter().cloned().chain(protocol).chain(traefik).collect(),
            meta: &[
                (META_NAME, container.name()),
                (META_ID, container.short_id()),
                (META_IMAGE, &container.config.image),
                options.mark(),
            ],
            allow_scripts: options.allow_scripts,
        };
        draft.define(state, Some(format!("{} {}", container.state.started_at, container.id)))
    }

    /// The id: the container's name and the port, unless a setting names another.
    fn id(&self) -> String {
        let number = self.port.number;
        let mut id = match (self.settings.of_port(number, "id"), self.settings.general("id")) {
            (Some(id), _) => return id.to_owned(),
            (None, Some(id)) if !self.has_others => return id.to_owned(),
            (None, Some(id)) => format!("{id}:{number}"),
            (None, None) => format!("{}:{number}", self.container.name()),
        };
        if self.port.protocol != Protocol::Tcp {
            id = format!("{id}:{}", self.port.protocol.as_str());
        }
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Plans a container of the engine's description, and returns `PORT: SERVICE ID ADDRESS:PORT` or the reason.
    fn planned(more: Value, options: &Options) -> Vec<String> {
        let mut description = json!({
            "Id": "0123456789abcdef", "Name": "/eager_fox", "State": {"Status": "running"},
            "Config": {"Image": "nginx:1.27", "ExposedPorts": {"80/tcp": {}}},
            "NetworkSettings": {
                "Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}]},
                "Networks": {"bridge": {"IPAddress": "172.17.0.2"}},
            },
        });
        for (key, value) in more.as_object().expect("an object") {
            description[key] = value.clone();
        }
        let container: Container = serde_json::from_value(description).expect("a description");
        let planned = plan(&container, false, options, &[]).into_iter().map(|planned| match planned.result {
            Ok(i) => format!("{} {} {}:{}", i.service(), i.id, i.definition.address, i.definition.port),
            Err(why) => why,
        });
        planned.collect()
    }

    fn two_ports() -> Value {
        json!({"Ports": {
            "443/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8443"}], "53/udp": [{"HostIp": "10.0.0.5", "HostPort": "53"}],
        }})
    }

    #[test]
    fn several_ports_are_several_services() {
        let plan = |config: Value| {
            planned(json!({"Config": config, "NetworkSettings": two_ports()}), &Options::default())
        };
        assert_eq!(
            plan(json!({"Image": "dns"})),
            ["dns-53 eager_fox:53:udp 10.0.0.5:53", "dns-443 eager_fox:443 :8443"]
        );
        let labels =
            json!({"shoal.name": "a", "SERVICE_443_NAME": "web", "SERVICE_ID": "x", "shoal.443.id": "y"});
        assert_eq!(plan(json!({"Labels": labels})), ["a-53 x:53:udp 10.0.0.5:53", "web y :8443"]);
        assert_eq!(
            plan(json!({"Image": "dns", "Labels": {"shoal.port": "443"}})),
            ["dns eager_fox:443 :8443"]
        );
        assert_eq!(
            plan(json!({"Labels": {"shoal.port": "80"}})),
            [r#"port = "80": expected one of the ports that it publishes: 53/udp, 443/tcp"#]
        );
    }

    #[test]
    fn networks_decide_the_address() {
        let internal = Options { internal: true, ..Options::default() };
        assert_eq!(planned(json!({}), &internal), ["nginx eager_fox:80 172.17.0.2:80"]);
        let host = json!({"HostConfig": {"NetworkMode": "host"}, "NetworkSettings": {}});
        assert_eq!(planned(host, &Options::default()), ["nginx eager_fox:80 :80"]);
        let unpublished = planned(json!({"NetworkSettings": {}}), &Options::default());
        assert_eq!(
            unpublished,
            ["it publishes none of its ports (80/tcp): publish one with -p, or use --internal"]
        );
    }

    #[test]
    fn says_why_a_container_is_left_out() {
        let reason = |labels: Value| planned(json!({"Config": {"Labels": labels}}), &Options::default());
        assert_eq!(reason(json!({"SERVICE_IGNORE": "yes"})), ["it is to be ignored"]);
        assert_eq!(reason(json!({"shoal.80.ignore": "true"})), ["it is to be ignored"]);
        assert_eq!(
            reason(json!({"shoal.chekc.http": "/"})),
            ["unknown label shoal.chekc.http (did you mean shoal.check.http?)"]
        );
        assert_eq!(
            reason(json!({"com.docker.compose.oneoff": "True"})),
            ["it runs a single command of a Compose project"]
        );
        assert!(reason(json!({"SERVICE_CHECK_SCRIPT": "true"}))[0].contains("needs --allow-scripts"));
        let explicit = Options { explicit: true, ..Options::default() };
        assert!(planned(json!({}), &explicit)[0].contains("--explicit"));
        let ports: serde_json::Map<String, Value> =
            (1..100).map(|port| (format!("{port}/udp"), json!([{"HostIp": "", "HostPort": "9"}]))).collect();
        let many = planned(json!({"NetworkSettings": {"Ports": ports}}), &Options::default());
        assert_eq!(many, ["it has 99 ports: list its service ports in the label shoal.port"]);
    }

    #[test]
    fn labels_make_a_standby() {
        let container = |priority: &str| {
            json!({
                "Config": {"Labels": {"shoal.priority": priority, "shoal.all-instances": "true"}},
                "NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "", "HostPort": "8080"}]}},
            })
        };
        let standby = serde_json::from_value(container("2")).expect("a description");
        let definition =
            plan(&standby, false, &Options::default(), &[]).remove(0).result.unwrap().definition.to_json();
        assert_eq!((&definition["Priority"], &definition["AllInstances"]), (&json!(2), &json!(true)));
        let wrong = planned(container("high"), &Options::default());
        assert_eq!(wrong, [r#"priority = "high": expected a number from 0 to 65535"#]);
    }

    #[test]
    fn labels_describe_checks_on_this_host() {
        let labels = json!({
            "SERVICE_CHECK_HTTP": "/health", "SERVICE_CHECK_INTERVAL": "15s", "shoal.check.ttl": "30s",
            "SERVICE_CHECK_SCRIPT": "nc $SERVICE_IP $SERVICE_PORT", "shoal.check.deregister-after": "5m",
        });
        let container = json!({
            "Name": "a", "Config": {"Labels": labels},
            "NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "::", "HostPort": "8080"}]}},
        });
        let container: Container = serde_json::from_value(container).expect("a description");
        let options = Options { allow_scripts: true, ..Options::default() };
        let planned = plan(&container, false, &options, &[]);
        let Ok(instance) = &planned[0].result else { panic!("{planned:?}") };
        let checks = &instance.definition.to_json()["Checks"];
        assert_eq!(checks[0]["CheckID"], "container:a:80");
        assert_eq!(
            (&checks[1]["HTTP"], &checks[1]["Interval"]),
            (&json!("http://[::1]:8080/health"), &json!("15s"))
        );
        assert_eq!(checks[2]["Args"][2], "nc ::1 8080");
        assert_eq!((&checks[3]["CheckID"], &checks[3]["TTL"]), (&json!("service:a:80"), &json!("30s")));
        assert_eq!(checks[3]["DeregisterCriticalServiceAfter"], "5m");
    }

    #[test]
    fn health_and_stop_signal_decide_whether_callers_get_it() {
        let state = |status: &str, health: &str, output: &str, is_stopping: bool| {
            let container = json!({"State": {"Status": status, "Health": {"Status": health, "Log": [{"Output": output}]}}});
            let container = serde_json::from_value(container).expect("a description");
            let ReportedState { status, output, .. } = super::state(&container, is_stopping);
            format!("{} {output}", status.as_str())
        };
        assert_eq!(state("running", "", "", false), "passing ");
        assert_eq!(state("running", "healthy", "ok\n", false), "passing ok");
        assert_eq!(
            state("running", "unhealthy", "no page", false),
            "critical the container's health check fails: no page"
        );
        assert_eq!(state("running", "healthy", "", true), "critical the container is being stopped");
        assert_eq!(state("paused", "", "", false), "critical the container is paused");
        let long = state("running", "healthy", &"ä".repeat(1000), false);
        assert_eq!(long.chars().count(), "passing ".len() + OUTPUT_BYTES_MAX / 2);
    }

    #[test]
    fn variables_select_ports_as_in_registrator() {
        let plan = |env: &[&str], explicit| {
            let container = json!({"Config": {"Image": "dns", "Env": env}, "NetworkSettings": two_ports()});
            planned(container, &Options { explicit, ..Options::default() })
        };
        for unrelated in ["SERVICE_PORT=443", "SERVICE_PORT=tcp://10.0.0.1:80"] {
            assert_eq!(plan(&[unrelated], false), plan(&[], false));
        }
        assert_eq!(plan(&["SERVICE_443_NAME=web"], true), [UNNAMED, "web eager_fox:443 :8443"]);
        assert_eq!(
            plan(&["SERVICE_IGNORE=1", "SERVICE_443_IGNORE="], false),
            ["it is to be ignored", "dns-443 eager_fox:443 :8443"]
        );
    }

    #[test]
    fn https_check_has_a_method_of_its_own() {
        let env = ["SERVICE_CHECK_HTTP=/", "SERVICE_CHECK_HTTPS=/", "SERVICE_CHECK_HTTPS_METHOD=HEAD"];
        let container = json!({"Name": "a", "Config": {"Env": env}, "NetworkSettings": two_ports()});
        let container = serde_json::from_value(container).expect("a description");
        let instance =
            plan(&container, false, &Options::default(), &[]).remove(1).result.expect("is registered");
        let checks = &instance.definition.to_json()["Checks"];
        assert_eq!((&checks[1]["Method"], &checks[2]["Method"]), (&Value::Null, &json!("HEAD")));
    }
}
