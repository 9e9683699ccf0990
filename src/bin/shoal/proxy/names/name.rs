//! What a name under `.virtual` means. Its grammar is that of the agent's names under `.service`, in `serve::dns::lookup`.

use crate::proxy::follower::ProxiedService;
use std::fmt;

const VIRTUAL: &str = "virtual";
const PORT: &str = "port";
/// After these labels, `virtual` is the name of a service or a node.
const AGENT_LABELS: [&str; 4] = ["service", "node", "query", "addr"];
/// Only this many dots, counted from the right, can separate a tag from its service.
const DOTS_MAX: usize = 4;
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// The domain that names end with, in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NameDomain(String);

/// What a DNS name is to the proxy.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NameMeaning {
    Virtual(VirtualName),
    /// It exists only because there are names below it (RFC 8020).
    EmptyNonTerminal,
    Foreign,
}

impl NameDomain {
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let domain = text.trim_matches('.').to_ascii_lowercase();
        if is_dns_name(&domain) { Ok(Self(domain)) } else { Err("expected a domain, such as consul") }
    }

    pub(super) fn meaning_of(&self, name: &str) -> NameMeaning {
        let name = name.trim_suffix('.').to_ascii_lowercase();
        match name.strip_suffix(&self.0).and_then(|rest| rest.strip_suffix('.')) {
            Some(rest) => meaning_of(rest),
            None => NameMeaning::Foreign,
        }
    }

    pub(super) fn qualify(&self, name: &VirtualName) -> String {
        format!("{name}.{self}")
    }
}

impl Default for NameDomain {
    fn default() -> Self {
        Self("consul".to_owned())
    }
}

impl fmt::Display for NameDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A name in lower case and without its domain. All spellings of one name are equal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VirtualName {
    /// The labels that select the service, such as `grpc.port.v2.web`.
    selector: String,
    cluster: Option<String>,
}

impl VirtualName {
    /// The reverse of `to_string`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match meaning_of(text) {
            NameMeaning::Virtual(name) => Some(name),
            NameMeaning::EmptyNonTerminal | NameMeaning::Foreign => None,
        }
    }

    /// What it can stand for, in the order of precedence: `v2.web` is the service `web` with the tag `v2`, or else the service
    /// `v2.web`. If `service` is one of these, no other reading counts.
    pub(super) fn readings(&self, service: Option<&str>) -> Vec<ProxiedService> {
        let selector = self.selector.as_str();
        let splits =
            selector.rmatch_indices('.').take(DOTS_MAX).map(|(at, _)| (&selector[..at], &selector[at + 1..]));
        let reading = |(label, name): (&str, &str)| {
            let (port, tag) = match label.splitn(3, '.').collect::<Vec<_>>()[..] {
                [port, PORT] => (Some(port), ""),
                [port, PORT, tag] => (Some(port), tag),
                _ => (None, label),
            };
            let tags = if tag.is_empty() { Vec::new() } else { vec![tag.to_owned()] };
            ProxiedService {
                name: name.to_owned(),
                tags,
                port: port.map(str::to_owned),
                cluster: self.cluster.clone(),
            }
        };
        let mut readings = Vec::from_iter(splits.chain([("", selector)]).map(reading));
        if readings.iter().any(|reading| Some(reading.name.as_str()) == service) {
            readings.retain(|reading| Some(reading.name.as_str()) == service);
        }
        readings
    }
}

impl fmt::Display for VirtualName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{VIRTUAL}", self.selector)?;
        self.cluster.as_ref().map_or(Ok(()), |cluster| write!(f, ".{cluster}"))
    }
}

/// Whether the text can stand in a DNS message, in `/etc/hosts` and in the table.
pub(super) fn is_dns_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX
        && text.split('.').all(|label| (1..=LABEL_BYTES_MAX).contains(&label.len()))
        && !text.contains(|letter: char| letter.is_whitespace() || letter.is_control() || letter == '#')
}

fn meaning_of(text: &str) -> NameMeaning {
    let labels = Vec::from_iter(text.split('.'));
    let Some(at) = labels.iter().rposition(|label| *label == VIRTUAL) else { return NameMeaning::Foreign };
    let (mut selector, mut cluster) = (labels[..at].to_vec(), labels[at + 1..].to_vec());
    if !is_dns_name(text) || cluster.iter().any(|label| AGENT_LABELS.contains(label)) {
        return NameMeaning::Foreign;
    }
    // RFC 2782's `_web._tcp` and `_web._v2`.
    if let [service, protocol] = selector[..]
        && let (Some(service), Some(tag)) = (service.strip_prefix('_'), protocol.strip_prefix('_'))
    {
        selector = if tag == "tcp" { vec![service] } else { vec![tag, service] };
    }
    if selector.is_empty() || selector.iter().any(|label| label.is_empty() || label.starts_with('_')) {
        return NameMeaning::EmptyNonTerminal;
    }
    // Consul writes the port after `virtual`, before or after the cluster.
    if let Some(at) = cluster.iter().skip(1).position(|label| *label == PORT) {
        selector.splice(0..0, cluster.drain(at..at + 2));
    }
    if let [_, .., "dc"] = cluster[..] {
        cluster.pop();
    }
    let cluster = if cluster.is_empty() { None } else { Some(cluster.join(".")) };
    let name = VirtualName { selector: selector.join("."), cluster };
    // The table has only names that read back the same, which `web.virtual.a.port.b.port` would not.
    let canonical = name.to_string();
    if canonical == text || VirtualName::parse(&canonical).as_ref() == Some(&name) {
        NameMeaning::Virtual(name)
    } else {
        NameMeaning::Foreign
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn first_reading(text: &str) -> String {
        match NameDomain::default().meaning_of(text) {
            NameMeaning::Virtual(name) => {
                let ProxiedService { name, tags, port, cluster } = name.readings(None).remove(0);
                [name, tags.concat(), port.unwrap_or_default(), cluster.unwrap_or_default()].join("/")
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn every_form_of_a_service_name_has_a_twin() {
        for (text, expected) in [
            ("Web.VIRTUAL.consul.", "web///"),
            ("v2.web.virtual.consul", "web/v2//"),
            ("1.2.web.virtual.consul", "web/1.2//"),
            ("_web._tcp.virtual.consul", "web///"),
            ("_web._v2.virtual.consul", "web/v2//"),
            ("grpc.port.web.virtual.consul", "web//grpc/"),
            ("web.virtual.grpc.port.consul", "web//grpc/"),
            ("grpc.port.v2.web.virtual.eu.consul", "web/v2/grpc/eu"),
            ("v2.web.virtual.grpc.port.eu.dc.consul", "web/v2/grpc/eu"),
            ("web.virtual.eu.grpc.port.consul", "web//grpc/eu"),
            ("web.virtual.any.consul", "web///any"),
            ("virtual.virtual.consul", "virtual///"),
            ("virtual.consul", "EmptyNonTerminal"),
            ("_tcp.virtual.consul", "EmptyNonTerminal"),
            ("v2.virtual.service.consul", "Foreign"),
            ("web.service.consul", "Foreign"),
            ("web.virtual.notconsul", "Foreign"),
            ("a b.virtual.consul", "Foreign"),
        ] {
            assert_eq!(first_reading(text), expected, "{text}");
        }
    }

    #[test]
    fn dotted_name_keeps_the_service_that_it_has_had() {
        let name = VirtualName::parse("shop.cart.virtual").unwrap();
        let services = |known| Vec::from_iter(name.readings(known).into_iter().map(|reading| reading.name));

        assert_eq!(services(None), ["cart", "shop.cart"]);
        assert_eq!(services(Some("shop.cart")), ["shop.cart"]);
    }

    proptest! {
        #[test]
        fn name_reads_back_the_same(text in "((virtual|port|dc|service|_tcp|_a|_|a|b|é| |)\\.){1,9}consul") {
            if let NameMeaning::Virtual(name) = NameDomain::default().meaning_of(&text) {
                prop_assert_eq!(VirtualName::parse(&name.to_string()), Some(name.clone()));
                prop_assert!(name.readings(None).iter().all(|reading| !reading.name.is_empty()));
            }
        }
    }
}
