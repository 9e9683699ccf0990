//! Parses the address argument of `register`: a URL, `HOST:PORT`, or a port of this host.

use url::{Host, Url};

/// The address and port of an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) struct AddressAndPort {
    /// IP address or host name, without brackets. Empty for the node's address.
    pub(in crate::cli) address: String,
    /// Port. If the URL has none, this is the default port of its scheme.
    pub(in crate::cli) port: u16,
}

/// IANA's default ports of schemes that the `url` crate does not know.
const SCHEME_PORTS: &[(&str, u16)] = &[
    ("amqp", 5672),
    ("amqps", 5671),
    ("dns", 53),
    ("imap", 143),
    ("imaps", 993),
    ("ldap", 389),
    ("ldaps", 636),
    ("mongodb", 27017),
    ("mqtt", 1883),
    ("mqtts", 8883),
    ("mysql", 3306),
    ("nats", 4222),
    ("postgres", 5432),
    ("postgresql", 5432),
    ("redis", 6379),
    ("rediss", 6379),
    ("sftp", 22),
    ("smtp", 25),
    ("ssh", 22),
];

/// Parses `SCHEME://HOST[:PORT][/...]`, `HOST:PORT` or `PORT`.
pub(in crate::cli) fn parse(text: &str) -> Result<AddressAndPort, String> {
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        let port = text.parse().ok().filter(|port| *port != 0);
        let port = port.ok_or_else(|| "expected a port from 1 to 65535".to_owned())?;
        return Ok(AddressAndPort { address: String::new(), port });
    }
    let bare = !text.contains("://");
    // `tcp` has no default port, so HOST without a port is rejected below.
    let full = if bare { format!("tcp://{text}") } else { text.to_owned() };
    let url = Url::parse(&full).map_err(|e| format!("{e}: expected SCHEME://HOST[:PORT] or HOST:PORT"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("expected no user or password: every host of the cluster can read the address".to_owned());
    }
    if bare && !matches!(url.path(), "" | "/") {
        return Err("expected SCHEME://HOST[:PORT] or HOST:PORT".to_owned());
    }
    let address = match url.host() {
        Some(Host::Ipv6(ip)) => ip.to_string(),
        Some(host) if !host.to_string().is_empty() => host.to_string(),
        _ => return Err("expected a host: SCHEME://HOST[:PORT] or HOST:PORT".to_owned()),
    };
    let scheme_port =
        || SCHEME_PORTS.iter().find(|(scheme, _)| *scheme == url.scheme()).map(|(_, port)| *port);
    let port = url.port_or_known_default().or_else(scheme_port).filter(|port| *port != 0);
    let port = port.ok_or_else(|| {
        let scheme = if bare { String::new() } else { format!(" ({} has no default)", url.scheme()) };
        format!("expected a port{scheme}: {address}:PORT")
    })?;
    Ok(AddressAndPort { address, port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_urls_addresses_and_ports() {
        for (text, address, port) in [
            ("http://10.0.0.7:8080", "10.0.0.7", 8080),
            ("http://10.0.0.7", "10.0.0.7", 80),
            ("http://10.0.0.7:80/health?x=1", "10.0.0.7", 80),
            ("https://shop.example/", "shop.example", 443),
            ("http://[2001:db8::7]:8080/", "2001:db8::7", 8080),
            ("tcp://[::1]:1", "::1", 1),
            ("postgres://db.local/orders", "db.local", 5432),
            ("redis://cache:7000", "cache", 7000),
            ("grpc://10.0.0.7:50051", "10.0.0.7", 50051),
            ("10.0.0.7:8080", "10.0.0.7", 8080),
            ("localhost:8080", "localhost", 8080),
            ("[::1]:8080", "::1", 8080),
            ("8080", "", 8080),
        ] {
            assert_eq!(parse(text), Ok(AddressAndPort { address: address.to_owned(), port }), "{text}");
        }
    }

    #[test]
    fn errors_name_the_missing_or_invalid_part() {
        for (text, want) in [
            ("grpc://10.0.0.7", "grpc has no default"),
            ("10.0.0.7", "10.0.0.7:PORT"),
            ("http://", "host"),
            ("http://h:99999", "port"),
            ("http://me:secret@h", "password"),
            ("", "HOST:PORT"),
            ("a b:1", "HOST"),
            ("host:80/path", "HOST:PORT"),
            ("http://h:0", "port"),
            ("0", "1 to 65535"),
            ("80800", "1 to 65535"),
        ] {
            let e = parse(text).expect_err(text);
            assert!(e.contains(want), "{text}: {e}");
        }
    }
}
