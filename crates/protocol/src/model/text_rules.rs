//! Rules for the texts of a service. They ensure that each text stays a single value on a single line
//! wherever it is written: in the configuration of a proxy, on a terminal, in a shell.
//!
//! The agent rejects registrations that break a rule. It relays records of other agents that break one, but
//! does not show them.

use super::ServiceRecord;
use std::net::{IpAddr, Ipv6Addr};

/// A text of a service that breaks a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field} {value:?}: expected {expected}")]
pub struct TextError {
    /// The field, for example `Address` or `Meta.path`.
    pub field: String,
    /// The text, cut to 80 characters.
    pub value: String,
    /// Which texts are valid.
    pub expected: &'static str,
}

const HOST: &str = "an IP address or a host name, without a port";
const HOST_OR_URL: &str = "an IP address or a host name, without a port, or a URL";
const LINE: &str = "one line without control characters";

/// Maximum length of a host name in bytes (RFC 1035).
const HOST_NAME_BYTES_MAX: usize = 253;
/// Maximum length of a label of a host name in bytes.
const LABEL_BYTES_MAX: usize = 63;

/// Whether `text` is a valid address of an instance: an IP address or a host name.
pub fn is_host(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok() || is_scoped_ipv6(text) || is_host_name(text)
}

/// Whether the address refers to the local host on every host: `127.0.0.1`, `::1`, `localhost`.
pub fn is_loopback(text: &str) -> bool {
    match text.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback(),
        Err(_) => {
            let mut labels = text.trim_suffix('.').rsplit('.');
            labels.next().is_some_and(|last| last.eq_ignore_ascii_case("localhost"))
        }
    }
}

/// Whether `text` is a link-local address with its interface, such as `fe80::1%eth0` (RFC 4007).
fn is_scoped_ipv6(text: &str) -> bool {
    text.split_once('%').is_some_and(|(address, zone)| {
        let named =
            !zone.is_empty() && zone.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        named && address.parse::<Ipv6Addr>().is_ok()
    })
}

/// Accepts host names as resolvers do. RFC 1123 does not allow underscores, but container networks use them.
fn is_host_name(text: &str) -> bool {
    let name = text.trim_suffix('.');
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    // No top-level domain is numeric, so such a text is a mistyped IPv4 address.
    let is_number = name.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
    name.len() <= HOST_NAME_BYTES_MAX && name.split('.').all(is_label) && !is_number
}

/// Returns what is wrong with the name of a service for DNS. `None` if DNS can ask for it. A name with dots is asked for
/// as several labels.
pub fn fault_in_dns(service: &str) -> Option<String> {
    // The agent can serve another domain, of about this length.
    (!is_host_name(&format!("{service}.service.consul"))).then(|| {
        format!(
            "DNS cannot ask for the service {service:?}: expected a name of letters, digits, '-' and '_', with at most \
             {LABEL_BYTES_MAX} of them between two dots"
        )
    })
}

/// Whether `text` contains no line break or other control character.
pub fn is_line(text: &str) -> bool {
    // U+2028 and U+2029 end lines, but are not control characters.
    !text.chars().any(|c| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}'))
}

fn require(
    field: impl FnOnce() -> String,
    value: &str,
    holds: bool,
    expected: &'static str,
) -> Result<(), TextError> {
    if holds {
        return Ok(());
    }
    Err(TextError { field: field(), value: value.chars().take(80).collect(), expected })
}

impl ServiceRecord {
    /// Checks all texts of the record. The error names the first invalid one.
    pub fn check_texts(&self) -> Result<(), TextError> {
        let host = |field: &dyn Fn() -> String, value: &str| {
            require(field, value, value.is_empty() || is_host(value), HOST)
        };
        let line = |field: &dyn Fn() -> String, value: &str| require(field, value, is_line(value), LINE);
        host(&|| "Address".to_owned(), &self.address)?;
        line(&|| "SocketPath".to_owned(), &self.socket_path)?;
        if let Some(locality) = super::ServiceLocality::of(&self.extensions) {
            line(&|| "Locality".to_owned(), &locality.region)?;
            line(&|| "Locality".to_owned(), &locality.zone)?;
        }
        for tag in &self.tags {
            line(&|| "Tags".to_owned(), tag)?;
        }
        for (tag, tagged) in &self.tagged_addresses {
            line(&|| "TaggedAddresses".to_owned(), tag)?;
            // URLs have a field of their own.
            host(&|| format!("TaggedAddresses.{tag}"), &tagged.address)
                .map_err(|error| TextError { expected: HOST_OR_URL, ..error })?;
        }
        for (key, value) in &self.meta {
            line(&|| "Meta".to_owned(), key)?;
            line(&|| format!("Meta.{key}"), value)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_ip_addresses_and_host_names() {
        for good in
            ["10.0.0.1", "fd00::1", "fe80::1%eth0", "db", "db-1.example.com.", "my_app", "xn--bcher-kva.de"]
        {
            assert!(is_host(good), "{good}");
        }
        for bad in [
            "",
            ".",
            "10.0.0.300",
            "10.0.0.1:80",
            "[fd00::1]",
            "http://10.0.0.1",
            "${HOST_IP}",
            "a b",
            "a\nb",
            "a..b",
            "a;b",
            "db/x",
            "fe80::1%",
            "fe80::1%a b",
            "bücher.de",
            "12345",
        ] {
            assert!(!is_host(bad), "{bad:?}");
        }
        assert!(!is_host(&"a".repeat(64)) && !is_host(&["a"; 200].join(".")));
    }

    #[test]
    fn finds_service_names_that_dns_cannot_ask_for() {
        for name in ["web", "shop.cart", "Web_2", "8080", &"x".repeat(63)] {
            assert_eq!(fault_in_dns(name), None);
        }
        for name in ["", "a b", "a..b", "bücher", &"x".repeat(64), &["x"; 120].join(".")] {
            assert!(fault_in_dns(name).is_some_and(|fault| fault.contains(name)), "{name}");
        }
    }

    #[test]
    fn recognizes_loopback_addresses() {
        for text in
            ["127.0.0.1", "127.1.2.3", "::1", "::ffff:127.0.0.1", "localhost", "LOCALHOST.", "a.localhost"]
        {
            assert!(is_loopback(text), "{text}");
        }
        for text in ["", "10.0.0.1", "fd00::1", "notlocalhost", "localhost.example"] {
            assert!(!is_loopback(text), "{text}");
        }
    }

    #[test]
    fn rejects_line_breaks_and_control_characters() {
        assert!(is_line("") && is_line("größe=\u{1F9A9} \\ \" {} ;"));
        for c in ['\n', '\r', '\t', '\0', '\u{7f}', '\u{85}', '\u{9b}', '\u{2028}', '\u{2029}'] {
            assert!(!is_line(&format!("a{c}b")), "{c:?}");
        }
    }
}
