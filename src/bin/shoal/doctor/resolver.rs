//! Looks up names through the host's resolver, as an application would.
//!
//! A foreign name comes first, because one such lookup can move a resolver away from the agent for good.

use shoal_protocol::model::fault_in_dns;
use shoal_types::api::ShownSettings;
use std::net::ToSocketAddrs;
use std::path::Path;
use std::time::Duration;
use tokio::sync::oneshot;

/// It need not exist, because a denial also shows that the resolver has a working server.
pub(crate) const FOREIGN_NAME: &str = "example.com";
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// The file of the recipe that adds the agent to the global servers of systemd-resolved.
pub(crate) const GLOBAL_DROP_IN: &str = "/etc/systemd/resolved.conf.d/shoal.conf";
/// What the recipes of docs/integrations/dns.md create.
const RECIPE_FILES: [&str; 6] = [
    GLOBAL_DROP_IN,
    "/etc/systemd/system/systemd-resolved.service.wants/shoal-resolved.service",
    "/etc/systemd/dns-delegate.d/shoal.dns-delegate",
    "/etc/dnsmasq.d/shoal.conf",
    "/etc/unbound/unbound.conf.d/shoal.conf",
    "/etc/unbound/conf.d/shoal.conf",
];

/// The result of a lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostLookup {
    Found,
    NoSuchName,
    /// No server gave an answer in time.
    Failed,
}

/// How the host's resolver treats the agent's domain, and other names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResolverFacts {
    /// This node's name in the agent's domain.
    pub(crate) own_name: String,
    pub(crate) own: HostLookup,
    pub(crate) foreign: HostLookup,
    /// The file which shows that somebody has set up forwarding.
    pub(crate) recipe: Option<&'static str>,
}

impl ResolverFacts {
    /// Returns `None` unless DNS has a fixed port to which a resolver could forward.
    pub(crate) async fn gather(node: &str, config: &ShownSettings) -> Option<Self> {
        let listener = config.dns.as_deref()?;
        if listener.ends_with(":0") || fault_in_dns(node).is_some() {
            return None;
        }
        let domain = config.dns_domain.as_deref().unwrap_or("consul").trim_end_matches('.');
        let own_name = format!("{node}.node.{domain}");
        let foreign = look_up(FOREIGN_NAME).await;
        let own = look_up(&own_name).await;
        let recipe = RECIPE_FILES.into_iter().find(|file| Path::new(file).exists());
        Some(Self { own_name, own, foreign, recipe })
    }
}

pub(super) async fn look_up(name: &str) -> HostLookup {
    let absolute = format!("{name}.");
    let (sender, result) = oneshot::channel();
    // The runtime would wait for a blocking task when the command exits.
    std::thread::spawn(move || sender.send((absolute.as_str(), 0).to_socket_addrs()));
    match tokio::time::timeout(LOOKUP_MAX, result).await {
        Ok(Ok(Ok(_))) => HostLookup::Found,
        // The standard library keeps only the text of `EAI_AGAIN`, which glibc and musl word differently.
        Ok(Ok(Err(error)))
            if !["Temporary failure", "Try again"].iter().any(|text| error.to_string().contains(text)) =>
        {
            HostLookup::NoSuchName
        }
        _ => HostLookup::Failed,
    }
}
