//! Tries what lies between an application on this host and the proxy of names: the resolver, the firewall and an HTTP proxy.

use super::resolver::{HostLookup, look_up};
use shoal_types::api::{PROXY_TEST_LABEL, ProxyListing};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

const CONNECT_WITHIN: Duration = Duration::from_secs(2);
const PROXY_LINK: &str = "shoal-names";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum NamesPath {
    /// The host has no proxy of names, or the doctor runs elsewhere.
    #[default]
    Untested,
    /// The host has the proxy's interface, but the agent has no report.
    Unreported,
    Tested {
        is_resolved: bool,
        /// Why a connection to the proxy has failed.
        obstacle: Option<String>,
        /// The variable that sends this user's requests for names to an HTTP proxy.
        captured_by: Option<&'static str>,
    },
}

impl NamesPath {
    /// `expects_reports` is false while the agent is too new to have heard from every proxy.
    pub(crate) async fn test(listing: &ProxyListing, expects_reports: bool) -> Self {
        let mut proxies =
            listing.proxies.iter().filter_map(|proxy| Some((proxy.names.as_ref()?, proxy.silent)));
        let has_link = nix::net::if_::if_nametoindex(PROXY_LINK).is_ok();
        let names = match proxies.clone().find(|(_, is_silent)| !is_silent) {
            // Any user can send a report, but only root can create the interface.
            Some((names, _)) if has_link => names,
            None if has_link && expects_reports && proxies.next().is_none() => return Self::Unreported,
            Some(_) | None => return Self::Untested,
        };
        let Ok(server) = names.name_server.parse::<SocketAddr>() else { return Self::Untested };
        let obstacle = match timeout(CONNECT_WITHIN, TcpStream::connect(server)).await {
            Ok(result) => result.err().map(|error| error.to_string()),
            Err(_) => Some("it gets no response".to_owned()),
        };
        let is_resolved = look_up(&format!("{PROXY_TEST_LABEL}.{}", names.domain)).await == HostLookup::Found;
        Self::Tested { is_resolved, obstacle, captured_by: capturing_variable(&names.domain) }
    }
}

fn capturing_variable(domain: &str) -> Option<&'static str> {
    let read = |name: &str| std::env::var(name).unwrap_or_default();
    let exceptions = format!("{},{}", read("no_proxy"), read("NO_PROXY"));
    let covers = |entry: &str| {
        entry == "*"
            || (!entry.is_empty()
                && format!(".{domain}").ends_with(&format!(".{}", entry.trim_start_matches(['*', '.']))))
    };
    if exceptions.split(',').any(|entry| covers(entry.trim())) {
        return None;
    }
    ["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"].into_iter().find(|name| !read(name).is_empty())
}
