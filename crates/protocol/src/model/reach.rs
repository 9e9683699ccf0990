//! Parses the addresses that health checks connect to, and detects those that can never work.

use super::{CheckTarget, is_host};

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The port number.
    pub port: u16,
}

impl HostPort {
    /// Parses `host:port`. IPv6 addresses need brackets; other hosts may have them. An empty host means
    /// `localhost`. The error describes what is wrong with the text.
    pub fn parse(address: &str) -> Result<Self, String> {
        let refused = || format!("address {address:?}: expected host:port");
        let (host, port) = address.rsplit_once(':').ok_or_else(refused)?;
        let port = port.parse().map_err(|_| refused())?;
        let bare = host.strip_circumfix('[', ']');
        if bare.is_none() && host.contains([':', '[', ']']) {
            return Err(refused());
        }
        let host = match bare.unwrap_or(host) {
            "" => "localhost",
            host => host,
        };
        Ok(Self { host: host.to_owned(), port })
    }
}

impl CheckTarget {
    /// Checks that the target has a valid address. With an invalid one no run could ever pass.
    pub fn check_address(&self) -> Result<(), String> {
        let address = match self {
            #[cfg(feature = "http-checks")]
            Self::Http(http) => return super::parse_http_url(&http.url, None).map(drop),
            // This build runs no HTTP checks.
            #[cfg(not(feature = "http-checks"))]
            Self::Http(_) => return Ok(()),
            Self::Script { .. } => return Ok(()),
            Self::Tcp { address, .. }
            | Self::Udp { address }
            | Self::Grpc { address, .. }
            | Self::H2Ping { address, .. } => address,
        };
        let HostPort { host, port } = HostPort::parse(address)?;
        // The resolver decides about names with other characters than ASCII.
        if port == 0 || (host.is_ascii() && !is_host(&host)) {
            return Err(format!("address {address:?}: expected host:port"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{CheckTls, HttpCheck};

    fn http(url: &str) -> CheckTarget {
        CheckTarget::Http(HttpCheck {
            url: url.to_owned(),
            method: "GET".to_owned(),
            headers: Default::default(),
            body: String::new(),
            follows_redirects: true,
            tls: CheckTls::default(),
        })
    }

    #[test]
    fn rejects_check_addresses_that_can_never_work() {
        for url in
            ["http://h:80/health", "https://[::1]/", "http://[127.0.0.1]:1/", "http://:8080/", "HTTP://h"]
        {
            assert_eq!(http(url).check_address(), Ok(()), "{url}");
        }
        for url in ["localhost:80/health", "/health", "h", "ftp://h/", "http://", "http://h:99999/"] {
            assert!(http(url).check_address().is_err(), "{url}");
        }
        let tcp = |address: &str| CheckTarget::Tcp { address: address.to_owned(), tls: None };
        for address in ["db:5432", ":80", "10.0.0.1:80", "[::1]:80", "bücher:1"] {
            assert_eq!(tcp(address).check_address(), Ok(()), "{address}");
        }
        for address in
            ["http://10.0.0.1:80", "10.0.0.1", "10.0.0.300:80", "${HOST}:80", "db:0", "db:http", "::1:80"]
        {
            assert!(tcp(address).check_address().is_err(), "{address}");
        }
    }
}
