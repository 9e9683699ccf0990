//! One proxy for all services of a host: `web.virtual.consul` resolves to an address of its own, where every port leads to `web`.
//!
//! ```text
//!   program ── query ──► dns ─► directory ─► table
//!      │                            │
//!      └── connection ─► network ─► the name's listener ─► its forwarder, as with --listen
//! ```

mod directory;
mod dns;
mod name;
#[cfg_attr(not(target_os = "linux"), path = "no_network.rs")]
mod network;
mod range;
mod table;

pub(crate) use name::NameDomain;
pub(crate) use network::NamesNetwork;
pub(crate) use range::NameRange;

use super::forwarder::ForwardingRules;
use super::listener::{PortAdmission, ProxyListener};
use super::process::ProxyProcess;
use super::services::CHECK_EVERY;
use super::store::{SocketKey, SocketStore};
use anyhow::{bail, ensure};
use directory::NameDirectory;
use futures_util::FutureExt as _;
use name::{NameMeaning, is_dns_name};
use shoal::client::Client;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use table::{NameTable, NameUsage};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};

/// The kernel changes the port of every connection to this one.
const LISTENER_PORT: u16 = 15_001;
const DELIVERY_CHECK_EVERY: Duration = Duration::from_millis(50);
const HOSTS_FILE: &str = "/etc/hosts";

#[derive(Debug, Clone)]
pub(crate) struct NameSettings {
    pub(crate) range: NameRange,
    pub(crate) domain: NameDomain,
    /// Has the table.
    pub(crate) directory: PathBuf,
    /// The name server for all other names. Without one, they are refused.
    pub(crate) other_names: Option<SocketAddr>,
}

/// Serves names until a signal ends the proxy. A successor has no `network`, and uses the leader's.
pub(crate) async fn serve_names(
    mut process: ProxyProcess,
    network: Option<NamesNetwork>,
    settings: NameSettings,
    (client, rules): (Client, ForwardingRules),
    on_start: impl FnOnce(),
) -> io::Result<()> {
    let (services, network) = (process.services(rules, true)?, network.map(Arc::new));
    let path = NameTable::new(&settings.directory, settings.range, settings.domain.clone()).path();
    if !path.exists() {
        let has_run = network.as_deref().is_none_or(NamesNetwork::has_existed_before);
        let what =
            if has_run { "is lost, so" } else { "does not exist yet. If this host has served names before," };
        let line = format!(
            "{} {what} a name may get another address: restart the programs that have resolved one",
            path.display()
        );
        if has_run { services.log.problem("table", line) } else { services.log.line(line) }
    }
    let sockets = process.sockets(network.clone().map(|network| SocketStore::new(network.into_factory())))?;
    let names = Rc::new(NameDirectory::new(settings, services, sockets, client));
    let hosts = String::from_utf8_lossy(&std::fs::read(HOSTS_FILE).unwrap_or_default()).into_owned();
    let serve = async {
        process.run((&names.services, names.identity()), start(&names, hosts).await?, on_start).await
    };
    LocalSet::new().run_until(serve).await?;
    // The kernel delivers the rest of a closed connection, but only until the next proxy replaces the network.
    while names.services.stop_deadline().is_some_and(|deadline| Instant::now() < deadline)
        && network.as_deref().is_some_and(NamesNetwork::has_undelivered_bytes)
    {
        sleep(DELIVERY_CHECK_EVERY).await;
    }
    Ok(())
}

/// Serves the names of a sandbox's host until `power_cut` returns. The calling thread must be in that host's network.
#[cfg(target_os = "linux")]
pub(crate) async fn serve_names_of_guest(
    network: NamesNetwork,
    (settings, client): (NameSettings, Client),
    log: impl Fn(&str) + Send + 'static,
    on_start: impl FnOnce(),
    power_cut: impl Future,
) -> io::Result<()> {
    use super::{
        budget::ConnectionBudget, channel::ProxyOrder, log::ProxyLog, services::ProxyServices,
        store::SocketSource,
    };

    let (budget, log) = (ConnectionBudget::new(true)?, ProxyLog::start(log)?);
    let services = ProxyServices::new(ForwardingRules::default(), budget, Default::default(), log);
    let sockets = SocketSource::Own(SocketStore::new(Arc::new(network).into_factory()));
    let names = Rc::new(NameDirectory::new(settings, services, sockets, client));
    let serve = async {
        let work = start(&names, String::new()).await?;
        let mut reporter =
            super::reporter::ProxyReporter::new(&names.services, names.identity(), rand::random());
        on_start();
        let result = tokio::select! {
            result = work => result,
            never = reporter.report_regularly() => match never {},
            _ = power_cut => Ok(()),
        };
        names.services.order(ProxyOrder::Stop(Duration::ZERO));
        result
    };
    LocalSet::new().run_until(serve).await
}

/// Returns when the names of the table are served. The future answers queries, and ends with the last forwarder.
async fn start(names: &Rc<NameDirectory>, hosts: String) -> io::Result<impl Future<Output = io::Result<()>>> {
    let range = names.settings.range;
    let udp = names.sockets.get_one(SocketKey::NameServer)?;
    let udp = tokio::net::UdpSocket::from_std(udp.into())?;
    let tcp = names.sockets.get_one(SocketKey::Tcp((range.name_server().ip(), LISTENER_PORT).into()))?;
    ProxyListener::adopt(vec![tcp.try_clone()?], None)?
        .set_state(PortAdmission::Open)
        .map_err(io::Error::other)?;
    let tcp = tokio::net::TcpListener::from_std(tcp.into())?;
    let mut orders = names.services.orders();
    names.refresh(hosts).await.map_err(io::Error::other)?;
    let follow_table = async move {
        while orders.changed().await.is_ok() && names.services.is_serving() {
            if let Err(why) = names.refresh(String::new()).await {
                names.services.log.problem("table", why.to_string());
            }
        }
    };
    let watch_route = async move {
        while is_routed(range) {
            sleep(CHECK_EVERY).await;
        }
        io::Error::other(format!("the route to {range} was removed, and only a new start can restore it"))
    };
    Ok(async move {
        let answer_queries = dns::serve(names, udp, tcp).then(|()| std::future::pending());
        let forward = async {
            follow_table.await;
            names.tasks.close();
            names.tasks.wait().await;
        };
        tokio::select! {
            () = forward => {}
            error = watch_route => return Err(error),
            never = answer_queries => return never,
        }
        Ok(())
    })
}

/// Whether this host's calls to the range reach a proxy's network. It sends nothing.
fn is_routed(range: NameRange) -> bool {
    // A shortage of descriptors says nothing about routes.
    let Ok(socket) = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)) else { return true };
    socket
        .connect(range.name_server())
        .and_then(|()| socket.local_addr())
        .is_ok_and(|own| own.ip() == range.local_source())
}

/// Gives a name its address for good, whether or not the proxy runs. Returns the line for `/etc/hosts`.
///
/// `text` is a whole name, or only its part before `.virtual`. The range and the domain are the table's, unless they are given.
pub(crate) async fn reserve_name(
    (text, aliases): (&str, &[String]),
    directory: &Path,
    (range, domain): (Option<NameRange>, Option<NameDomain>),
) -> anyhow::Result<String> {
    let saved = NameTable::saved_settings(directory);
    if let (Some(range), Some((used, _))) = (range, &saved) {
        ensure!(range == *used, "--range is {range}: expected the proxy's range, {used}");
    }
    let (saved_range, saved_domain) = saved.unwrap_or((NameRange::DEFAULT, NameDomain::default()));
    let (range, domain) = (range.unwrap_or(saved_range), domain.unwrap_or(saved_domain));
    let is_whole = text.trim_suffix('.').to_ascii_lowercase().ends_with(&format!(".{domain}"));
    let whole = if is_whole { text.trim_suffix('.').to_owned() } else { format!("{text}.virtual.{domain}") };
    let NameMeaning::Virtual(name) = domain.meaning_of(&whole) else {
        bail!("{text:?} is not a name: expected one such as db, v2.web or db.virtual.eu.{domain}");
    };
    if let Some(alias) = aliases.iter().find(|alias| !is_dns_name(alias)) {
        bail!("the alias {alias:?} is not a host name: expected one such as db.example.com");
    }
    let mut table = NameTable::new(directory, range, domain);
    let address = table.reserve(&name, NameUsage { is_in_hosts: true, service: None })?.address;
    if let Some(served) = dns::announce(range, &whole).await {
        ensure!(
            served == address,
            "the running proxy gives {whole} the address {served}: expected its --data-dir"
        );
    }
    Ok([&[address.to_string(), whole.to_ascii_lowercase()], aliases].concat().join(" "))
}
