//! Gives each host the names under `.virtual.consul`, with the code of `shoal proxy --names` on a thread of the sandbox.
//!
//! The proxy is also the host's only name server, and passes other names on to the agent. With both in `resolv.conf`, musl and
//! Node.js would believe whichever responds first.

use super::AGENT_DNS;
use super::stack::{NetworkStack, on_new_thread};
use crate::proxy::{NameDomain, NameRange, NameSettings, NamesNetwork, serve_names_of_guest};
use anyhow::Context as _;
use nix::sched::{CloneFlags, unshare};
use nix::sys::resource::{Resource, getrlimit};
use shoal::client::Client;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::oneshot;

/// What a host needs for its agent and a few names.
const FILES_PER_HOST: u64 = 64;

/// Returns the name server for this many hosts, or why this machine cannot give them names.
pub(super) fn try_out(hosts: usize) -> anyhow::Result<IpAddr> {
    let ((_, limit), needed) = (getrlimit(Resource::RLIMIT_NOFILE)?, FILES_PER_HOST * hosts as u64);
    anyhow::ensure!(limit >= needed, "the hard limit of open files is {limit}: expected at least {needed}");
    on_new_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        NamesNetwork::create(NameRange::DEFAULT, &[]).map(|_| NameRange::DEFAULT.name_server().ip())
    })
}

/// The proxy of one boot. Dropping it ends the proxy.
pub(in crate::sandbox) struct GuestNames {
    _power: oneshot::Sender<()>,
}

impl GuestNames {
    /// Returns once names resolve. `directory` is for the table, and `client` calls the host's agent.
    pub(in crate::sandbox) async fn start(
        stack: Arc<NetworkStack>,
        (directory, domain): (PathBuf, NameDomain),
        client: Client,
        log: impl Fn(&str) + Clone + Send + 'static,
    ) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&directory)?;
        let settings =
            NameSettings { range: NameRange::DEFAULT, domain, directory, other_names: Some(AGENT_DNS) };
        let ((power, power_cut), (started, start)) = (oneshot::channel(), oneshot::channel());
        std::thread::Builder::new().name("names".to_owned()).spawn(move || {
            let mut started = Some(started);
            let serve = || -> anyhow::Result<()> {
                stack.enter()?;
                drop(stack);
                let network = NamesNetwork::create(settings.range, &[])?;
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                let on_start = || drop(started.take().map(|started| started.send(Ok(()))));
                let result = runtime.block_on(serve_names_of_guest(
                    network,
                    (settings, client),
                    log.clone(),
                    on_start,
                    power_cut,
                ));
                runtime.shutdown_background();
                Ok(result?)
            };
            match (serve(), started) {
                (result, Some(started)) => drop(started.send(result)),
                (Err(error), None) => log(&format!("names have stopped working: {error:#}")),
                (Ok(()), None) => {}
            }
        })?;
        start.await?.context("cannot serve names")?;
        Ok(Self { _power: power })
    }
}
