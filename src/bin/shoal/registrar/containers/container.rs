//! A container as the engine describes it, reduced to what its registration needs.
//!
//! Engines leave out fields or send `null` for them, depending on their version and on how the container was
//! made. All of these mean "nothing".

use crate::registrar::settings::LabelSettings;
use serde::{Deserialize, Deserializer};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

fn null_as_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// Label of containers that `docker compose run` started.
const ONE_OFF: &str = "com.docker.compose.oneoff";
/// Labels with the name of a Compose project; the second one is podman-compose's.
const PROJECT: [&str; 2] = ["com.docker.compose.project", "io.podman.compose.project"];
const COMPOSE_SERVICE: &str = "com.docker.compose.service";
const SWARM_SERVICE: &str = "com.docker.swarm.service.name";

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Container {
    pub(super) id: String,
    /// The name, which begins with a slash.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) name: String,
    #[serde(rename = "Image", deserialize_with = "null_as_default")]
    pub(super) image_id: String,
    /// The ports that its image exposes. They are read only for containers that share a network.
    #[serde(skip)]
    pub(super) image_ports: BTreeSet<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) state: State,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) config: Config,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) host_config: HostConfig,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) network_settings: NetworkSettings,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct State {
    /// Such as `running`, `paused` or, with Podman, `stopping`.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) status: String,
    pub(super) running: Option<bool>,
    /// When it was started, which distinguishes its runs.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) started_at: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) health: Health,
}

/// The description of an image.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ContainerImage {
    #[serde(deserialize_with = "null_as_default")]
    pub(super) config: Config,
}

/// The container's own health check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Health {
    /// `starting`, `healthy` or `unhealthy`; empty or `none` without a health check.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) status: String,
    /// The latest runs, the last one at the end.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) log: Vec<HealthRun>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct HealthRun {
    #[serde(deserialize_with = "null_as_default")]
    pub(super) output: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Config {
    #[serde(deserialize_with = "null_as_default")]
    pub(super) image: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) labels: BTreeMap<String, String>,
    /// `NAME=VALUE`.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) env: Vec<String>,
    /// Ports such as `80/tcp` that the image or the container declares.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) exposed_ports: BTreeMap<String, serde_json::Value>,
    /// The signal that stops it; empty for SIGTERM.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) stop_signal: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct HostConfig {
    /// `host`, `container:ID`, the name of a network, or another word.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) network_mode: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct NetworkSettings {
    /// Where each port is published; `null` for a port that is only exposed.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) ports: BTreeMap<String, Option<Vec<Binding>>>,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) networks: BTreeMap<String, Network>,
}

/// An address of the host at which a port is published.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Binding {
    /// Empty for all addresses.
    #[serde(deserialize_with = "null_as_default")]
    pub(super) host_ip: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) host_port: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Network {
    #[serde(rename = "IPAddress", deserialize_with = "null_as_default")]
    pub(super) ipv4: String,
    #[serde(rename = "GlobalIPv6Address", deserialize_with = "null_as_default")]
    pub(super) ipv6: String,
}

impl Network {
    /// The container's address in this network.
    pub(super) fn address(&self) -> Option<IpAddr> {
        self.ipv4.parse().ok().or_else(|| self.ipv6.parse().ok())
    }
}

impl Container {
    pub(super) fn settings(&self) -> LabelSettings {
        LabelSettings::new(&self.config.env, self.config.labels.iter())
    }

    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// The id in the short form that `docker ps` prints.
    pub(super) fn short_id(&self) -> &str {
        self.id.get(..12).unwrap_or(&self.id)
    }

    /// Whether its processes exist.
    pub(super) fn is_up(&self) -> bool {
        matches!(self.state.status.as_str(), "running" | "paused" | "stopping")
    }

    /// Whether Podman is stopping it. Podman 5.8 keeps the status `running` meanwhile.
    pub(super) fn is_stopping(&self) -> bool {
        matches!((self.state.status.as_str(), self.state.running), ("stopping", _) | ("running", Some(false)))
    }

    /// The id of the container whose network it uses. That is its own id, unless it has joined another one or a pod.
    pub(super) fn network_owner(&self) -> &str {
        self.host_config.network_mode.strip_prefix("container:").unwrap_or(&self.id)
    }

    /// Whether it uses neither the network of the host nor that of another container.
    pub(super) fn has_own_network(&self) -> bool {
        self.host_config.network_mode != "host" && self.network_owner() == self.id
    }

    pub(super) fn label(&self, name: &str) -> Option<&str> {
        self.config.labels.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Whether it runs a single command of a Compose project, and not a service.
    pub(super) fn is_one_off(&self) -> bool {
        self.label(ONE_OFF).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Whether it does nothing but hold the network of a Podman pod.
    pub(super) fn is_pod_infrastructure(&self) -> bool {
        let image = &self.config.image;
        self.name().ends_with("-infra") && (image.is_empty() || image.contains("pause"))
    }

    /// The name of its service if no setting gives one: `PROJECT-SERVICE` of Compose, or the image's name.
    pub(super) fn default_service(&self) -> String {
        let project = PROJECT.iter().find_map(|label| self.label(label));
        if let (Some(project), Some(service)) = (project, self.label(COMPOSE_SERVICE)) {
            return format!("{project}-{service}");
        }
        if let Some(service) = self.label(SWARM_SERVICE) {
            return service.to_owned();
        }
        let path = self.config.image.split('@').next().unwrap_or_default();
        let base = path.rsplit('/').next().unwrap_or_default();
        match base.split_once(':') {
            // An image without a name is given by its digest.
            Some(("sha256", _)) | None if base.is_empty() || base.starts_with("sha256") => {
                self.name().to_owned()
            }
            Some((name, _)) => name.to_owned(),
            None => base.to_owned(),
        }
    }

    /// The number of the signal that asks it to stop.
    pub(super) fn stop_signal(&self) -> i32 {
        parse_signal(&self.config.stop_signal).unwrap_or(nix::libc::SIGTERM)
    }
}

/// The first real-time signal as engines count, which is that of glibc on Linux.
const SIGRTMIN: i32 = 34;

/// Reads a signal as images declare it: `SIGQUIT`, `QUIT`, `3`, `SIGRTMIN+3`.
fn parse_signal(text: &str) -> Option<i32> {
    let text = text.trim().to_ascii_uppercase();
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let name = text.trim_prefix("SIG");
    if let Some(offset) = name.strip_prefix("RTMIN+") {
        return offset.parse::<i32>().ok()?.checked_add(SIGRTMIN);
    }
    format!("SIG{name}").parse::<nix::sys::signal::Signal>().ok().map(|signal| signal as i32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_stop_signals_as_images_declare_them() {
        for (text, number) in [("SIGQUIT", 3), ("quit", 3), ("3", 3), ("SIGRTMIN+3", 37), ("", 15), ("?", 15)]
        {
            let config = Config { stop_signal: text.to_owned(), ..Config::default() };
            assert_eq!(Container { config, ..Container::default() }.stop_signal(), number, "{text}");
        }
    }

    #[test]
    fn service_is_named_by_compose_or_by_the_image() {
        let service = |image: &str, labels: &[(&str, &str)]| {
            let labels = labels.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
            let config = Config { image: image.to_owned(), labels, ..Config::default() };
            Container { name: "/eager_fox".to_owned(), config, ..Container::default() }.default_service()
        };
        assert_eq!(service("ghcr.io:443/shop/web:1.2@sha256:ab", &[]), "web");
        assert_eq!(service("nginx", &[]), "nginx");
        assert_eq!(service("sha256:0123", &[]), "eager_fox");
        let compose = [("com.docker.compose.project", "shop"), ("com.docker.compose.service", "cart")];
        assert_eq!(service("nginx", &compose), "shop-cart");
    }

    #[test]
    fn missing_and_null_fields_mean_nothing() {
        let container: Container = serde_json::from_str(
            r#"{"Id": "a", "State": {"Status": "running", "Health": null}, "Config": {"Labels": null},
                "NetworkSettings": {"Ports": {"80/tcp": null}}}"#,
        )
        .expect("a description");
        assert!(
            container.is_up()
                && container.config.labels.is_empty()
                && container.network_settings.networks.is_empty()
        );
    }
}
