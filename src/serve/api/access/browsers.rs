//! Protection against web pages of other sites that send requests to this agent through a browser.
//!
//! A page has two ways:
//!
//! - It sends a change to the agent's address. The browser hides the response, but the change would be made. Browsers add the
//!   page's origin to every change (WHATWG Fetch, section 3.1), so the origin must be the host that the request is for.
//! - It points its own name at the agent's address (DNS rebinding), which makes the two equal. So the host must be one that
//!   no other site can have: an IP address, `localhost` or a configured name.
//!
//! A browser reaches the Unix socket through a tunnel. Other clients of the socket send any host, so there the host is
//! checked only if a header reveals a browser. A rebound GET over plain HTTP has neither `Origin` nor `Sec-Fetch-Site`, but it has
//! `Accept-Language`, which a page can change and cannot remove.

use super::policy::AccessPolicy;
use super::{AccessDenial, Caller, DenialCause};
use http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Uri};
use std::net::{IpAddr, Ipv6Addr};

/// Denies a request that may come from a page of another site.
pub(super) fn check(policy: &AccessPolicy, peer: Caller, parts: &Parts) -> Result<(), AccessDenial> {
    let denial = |text| Err(AccessDenial { cause: DenialCause::Host, text });
    let is_tcp = matches!(peer, Caller::Tcp(_));
    if !is_tcp && !is_from_browser(&parts.headers) {
        return Ok(());
    }
    if let Some(origin) = foreign_origin(parts) {
        let (path, message) = (parts.uri.path(), "refused a change on behalf of a page from another site");
        tracing::info!(target: "shoal::api::access::browsers", origin, path, "{message}");
        return denial(format!(
            "Permission denied: a web page of {origin:?} sent this request: expected no Origin, or this agent's own"
        ));
    }
    match policy.check_host(&parts.uri, &parts.headers) {
        Ok(()) => Ok(()),
        Err(host) => denial(format!(
            "Permission denied: Host {host:?}: expected an IP address, localhost or a name in http_hosts"
        )),
    }
}

/// Node's `fetch` sends `Accept-Language` too. A made-up host such as `shoal` works, because a website's name has a dot.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let has_domain = || headers.get(HOST).is_some_and(|host| host.as_bytes().contains(&b'.'));
    headers.contains_key(ORIGIN)
        || headers.contains_key("sec-fetch-site")
        || (headers.contains_key(ACCEPT_LANGUAGE) && has_domain())
}

/// The origin of a change, unless it is the host that the request is for.
fn foreign_origin(parts: &Parts) -> Option<String> {
    if matches!(parts.method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return None;
    }
    let origin = parts.headers.get(ORIGIN)?;
    let authority = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    if let (Some((_, authority)), Some(host)) = (authority, parts.headers.get(HOST))
        && authority.as_bytes().eq_ignore_ascii_case(host.as_bytes())
    {
        return None;
    }
    Some(String::from_utf8_lossy(origin.as_bytes()).chars().take(100).collect())
}

impl AccessPolicy {
    /// The error is the rejected host.
    fn check_host(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), String> {
        let headers = headers.get_all(HOST).iter().map(HeaderValue::as_bytes);
        let mut hosts =
            headers.chain(uri.authority().map(|authority| authority.as_str().as_bytes())).peekable();
        if hosts.peek().is_none() {
            return Err(String::new());
        }
        // Every cached answer over TCP passes here, so a valid host must not cost an allocation.
        let mut hosts = hosts.map(String::from_utf8_lossy);
        let unknown = hosts.find(|host| !self.is_permitted_host(host));
        unknown.map_or(Ok(()), |host| Err(host.chars().take(100).collect()))
    }

    fn is_permitted_host(&self, authority: &str) -> bool {
        if let Some(rest) = authority.strip_prefix('[') {
            let Some((ip, port)) = rest.split_once(']') else { return false };
            return ip.parse::<Ipv6Addr>().is_ok() && is_port(port);
        }
        let (host, port) = authority.find(':').map_or((authority, ""), |at| authority.split_at(at));
        let host = host.trim_suffix('.');
        is_port(port)
            && (host.eq_ignore_ascii_case("localhost")
                || host.parse::<IpAddr>().is_ok()
                || self.is_configured_host(host))
    }

    fn is_configured_host(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        self.hosts.iter().any(|known| match known.strip_prefix('.') {
            Some(domain) => {
                host.strip_suffix(domain).is_some_and(|name| name.len() > 1 && name.ends_with('.'))
            }
            None => *known == host,
        })
    }
}

fn is_port(text: &str) -> bool {
    text.is_empty() || text.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok())
}
