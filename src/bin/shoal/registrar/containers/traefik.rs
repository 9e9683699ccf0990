//! Turns Traefik's labels into tags, which its provider for Consul's catalog reads.
//!
//! With Docker, Traefik sees one container and chooses the port by the label `...loadbalancer.server.port`. In
//! the catalog each port is an instance of its own. So each instance gets the labels that concern its port, and
//! not the label with the number, which is a port inside of the container.

use super::ports::{Port, Protocol};
use std::collections::BTreeMap;

const PREFIX: &str = "traefik.";
const SERVER_PORT: &str = ".loadbalancer.server.port";
/// Labels for Traefik's provider for Docker only.
const OF_DOCKER: &str = "traefik.docker.";
/// Keeps Traefik from a port that no label is about.
const OFF: &str = "traefik.enable=false";

/// The tags for each port. There are none if the container has no labels of Traefik.
pub(super) fn tags(labels: &BTreeMap<String, String>, ports: &[Port]) -> BTreeMap<Port, Vec<String>> {
    // Traefik ignores the case of labels, so they are compared in lower case. Tags keep it for the names of headers.
    let (labels, tags): (Vec<(String, String)>, Vec<String>) = labels
        .iter()
        .filter_map(|(name, value)| {
            let lower = name.to_ascii_lowercase();
            (lower.starts_with(PREFIX) && !lower.starts_with(OF_DOCKER)).then(|| {
                ((lower, value.to_ascii_lowercase()), format!("{PREFIX}{}={value}", &name[PREFIX.len()..]))
            })
        })
        .unzip();
    // Like Traefik, without a number take the lowest port.
    let Some(first) = ports.iter().find(|port| port.protocol == Protocol::Tcp).or(ports.first()) else {
        return BTreeMap::new();
    };
    if labels.is_empty() {
        return BTreeMap::new();
    }
    let port_of_service = |service: &str| {
        let wanted = format!("{service}{SERVER_PORT}");
        let number =
            labels.iter().find(|(name, _)| *name == wanted).and_then(|(_, value)| value.trim().parse().ok());
        number.unwrap_or(first.number)
    };
    let is_about = |name: &str, port: &Port| match part(name, "services") {
        Some(service) => Some(port_of_service(service) == port.number),
        None => {
            let router = part(name, "routers")?;
            let wanted = format!("{router}.service");
            let service = labels.iter().find(|(name, _)| *name == wanted).map(|(_, service)| {
                let protocol = router.split(".routers.").next().unwrap_or_default();
                format!("{protocol}.services.{service}")
            });
            // A router without a service uses the only one.
            let only =
                || labels.iter().find_map(|(name, _)| name.strip_suffix(SERVER_PORT).map(str::to_owned));
            Some(
                service.or_else(only).map_or(first.number, |service| port_of_service(&service))
                    == port.number,
            )
        }
    };
    let of_port = |port: &Port| {
        let has_own = *port == *first && !labels.iter().any(|(name, _)| name.ends_with(SERVER_PORT))
            || labels.iter().any(|(name, _)| is_about(name, port) == Some(true));
        if !has_own {
            return vec![OFF.to_owned()];
        }
        let kept = labels
            .iter()
            .zip(&tags)
            .filter(|((name, _), _)| !name.ends_with(SERVER_PORT) && is_about(name, port) != Some(false));
        kept.map(|(_, tag)| tag.clone()).collect()
    };
    ports.iter().map(|port| (*port, of_port(port))).collect()
}

/// Finds the part of a label's name up to the named item: `traefik.http.routers.web` in
/// `traefik.http.routers.web.rule` for the kind `routers`.
fn part<'a>(name: &'a str, kind: &str) -> Option<&'a str> {
    let mut dots = name.match_indices('.').map(|(at, _)| at).skip(1);
    let (before, after) = (dots.next()?, dots.next()?);
    if &name[before + 1..after] != kind {
        return None;
    }
    Some(&name[..dots.next().unwrap_or(name.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags_of(labels: &[(&str, &str)], ports: &[&str]) -> Vec<Vec<String>> {
        let labels = labels.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let ports: Vec<Port> = ports.iter().map(|text| Port::parse(text).expect("a port")).collect();
        tags(&labels, &ports).into_values().collect()
    }

    #[test]
    fn labels_become_tags_without_the_port_inside_of_the_container() {
        let labels = [
            ("traefik.enable", "true"),
            ("traefik.http.routers.web.rule", "Host(`a.b`)"),
            ("traefik.http.services.web.loadbalancer.server.port", "80"),
            ("traefik.docker.network", "proxy"),
            ("maintainer", "x"),
        ];
        assert_eq!(
            tags_of(&labels, &["80/tcp"]),
            [["traefik.enable=true", "traefik.http.routers.web.rule=Host(`a.b`)"]]
        );
        assert!(tags_of(&[("maintainer", "x")], &["80/tcp"]).is_empty());
    }

    #[test]
    fn each_port_gets_the_labels_that_concern_it() {
        let labels = [
            ("traefik.http.routers.api.rule", "Host(`api`)"),
            ("traefik.http.routers.api.service", "api"),
            ("traefik.http.services.api.loadbalancer.server.port", "8080"),
            ("traefik.http.services.api.loadbalancer.server.scheme", "h2c"),
            ("traefik.http.routers.web.rule", "Host(`web`)"),
            ("traefik.http.routers.web.service", "web"),
            ("traefik.http.services.web.loadbalancer.server.port", "80"),
        ];
        let web = ["traefik.http.routers.web.rule=Host(`web`)", "traefik.http.routers.web.service=web"];
        let api = [
            "traefik.http.routers.api.rule=Host(`api`)",
            "traefik.http.routers.api.service=api",
            "traefik.http.services.api.loadbalancer.server.scheme=h2c",
        ];
        let tags = tags_of(&labels, &["80/tcp", "443/tcp", "8080/tcp"]);
        assert_eq!(tags, [web.to_vec(), vec![OFF], api.to_vec()]);
    }

    #[test]
    fn labels_without_a_port_are_about_the_lowest_one() {
        let tags = tags_of(&[("traefik.http.routers.web.rule", "Host(`web`)")], &["80/tcp", "443/tcp"]);
        assert_eq!(tags, [vec!["traefik.http.routers.web.rule=Host(`web`)"], vec![OFF]]);
        let tags = tags_of(&[("traefik.enable", "true")], &["80/tcp", "443/tcp"]);
        assert_eq!(tags, [vec!["traefik.enable=true"], vec![OFF]]);
    }

    #[test]
    fn labels_are_read_in_any_case() {
        let labels = [
            ("Traefik.HTTP.Routers.Web.Service", "Web"),
            ("traefik.http.services.Web.loadBalancer.server.Port", "443"),
            ("traefik.Docker.network", "proxy"),
        ];
        assert_eq!(
            tags_of(&labels, &["80/tcp", "443/tcp"]),
            [[OFF], ["traefik.HTTP.Routers.Web.Service=Web"]]
        );
    }
}
