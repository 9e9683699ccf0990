//! The control API of a system. It serves what needs the file's commands or probe, and passes the rest on to the hosts' sandbox.

use super::file::{PROBE_FORMS, SystemFile};
use super::forwards;
use super::load::ProbeLoad;
use super::readiness::{CalmRun, routing};
use super::running::RunningSystem;
use crate::sandbox::control::{self, ForwardRequest};
use crate::sandbox::directory::SandboxDescription;
use crate::sandbox::hosts::PowerState;
use crate::sandbox::lookups;
use anyhow::{bail, ensure};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// Docker and supervisord wait as long before they kill.
const STOP_MAX: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(20);

pub(super) struct SystemFront<'a> {
    pub(super) path: &'a Path,
    pub(super) system: &'a SystemFile,
    pub(super) hosts: Arc<SandboxDescription>,
    pub(super) site: Mutex<RunningSystem<'a>>,
    pub(super) load: &'a ProbeLoad,
    pub(super) calm: CalmRun,
    pub(super) start_timeout: Duration,
}

impl SystemFront<'_> {
    pub(super) async fn carry_out(&self, path: &[&str], body: &[u8]) -> anyhow::Result<String> {
        match *path {
            ["load", _] if self.system.probe.is_none() => {
                bail!("the file has no probe: expected {PROBE_FORMS}")
            }
            ["load", "start"] => self.load.start().await,
            ["load", "stop"] => return self.load.stop().await,
            ["hosts", name, "restart"] => self.restart(self.hosts.number_of(name)?).await?,
            ["hosts", name, "power-off"] => {
                self.site.lock().await.power_off(self.hosts.number_of(name)?).await?
            }
            ["hosts", name, "power-on"] => {
                let (host, mut site) = (self.hosts.number_of(name)?, self.site.lock().await);
                let was_off = self.power(host).await? == PowerState::Off;
                site.ask_host(host, "power-on", json!({})).await?;
                if was_off {
                    site.restart_commands(host).await?;
                }
            }
            ["hosts", name, "forward"] => {
                let ForwardRequest { to, port } = control::parse(body, r#"{"to": "n2", "port": 80}"#)?;
                let address =
                    forwards::path(&self.hosts, self.hosts.number_of(name)?, &to, port.get()).await?;
                return Ok(format!("{address}\n"));
            }
            _ => {
                let body = if body.is_empty() { Value::Null } else { control::parse(body, "{}")? };
                return self.hosts.ask(&path.join("/"), &body).await;
            }
        }
        Ok(String::new())
    }

    async fn power(&self, host: usize) -> anyhow::Result<PowerState> {
        let path = format!("hosts/{}/power", self.system.name(host));
        Ok(serde_json::from_str(&self.hosts.ask(&path, &json!({})).await?)?)
    }

    /// Returns once the host has as many services as at the start, because an edit may have renamed one.
    async fn restart(&self, host: usize) -> anyhow::Result<()> {
        let name = self.system.name(host);
        match self.power(host).await? {
            PowerState::On => {}
            PowerState::Off => bail!("{name} is powered off: expected power-on"),
            PowerState::Frozen | PowerState::Hung => bail!("{name} is suspended: expected resume first"),
        }
        let edited = SystemFile::read(self.path)?;
        ensure!(
            edited.env == self.system.env,
            "{}: env has changed, which needs a new start of the sandbox",
            self.path.display()
        );
        let scripts = edited.group(edited.number_of(name)?).run.clone();
        self.stop(host).await;
        let mut site = self.site.lock().await;
        site.set_scripts(host, scripts);
        site.restart_commands(host).await?;
        drop(site);
        let wanted = self.calm.instances.iter().filter(|(_, on)| on == name).count();
        let (client, began) = (lookups::client(&self.hosts.hosts[host])?, Instant::now());
        loop {
            sleep(POLL_EVERY).await;
            if let Some((_, failure)) =
                self.site.lock().await.failures().into_iter().find(|(on, _)| *on == host)
            {
                bail!(failure);
            }
            // Without its agent, the host cannot get its services back.
            let Ok(rows) = routing(&client).await else { return Ok(()) };
            let own = rows.iter().filter(|row| row.node == name && row.status.is_usable());
            let found = own.map(|row| &row.service).collect::<BTreeSet<_>>().len();
            if found >= wanted {
                return Ok(());
            }
            ensure!(
                began.elapsed() < self.start_timeout,
                "after {:?}, {name} has {found} healthy services: expected {wanted}",
                self.start_timeout
            );
        }
    }

    /// Returns once the host's commands have exited, or have had their time.
    async fn stop(&self, host: usize) {
        self.site.lock().await.stop_commands(host);
        let began = Instant::now();
        while self.site.lock().await.is_running(host) && began.elapsed() < STOP_MAX {
            sleep(POLL_EVERY).await;
        }
    }

    pub(super) async fn stop_all(&self) {
        let stop = async |host: usize| {
            // A suspended process would not act on the signal.
            self.hosts.ask(&format!("hosts/{}/resume", self.system.name(host)), &json!({})).await.ok();
            self.stop(host).await;
        };
        join_all((0..self.system.hosts.len()).map(stop)).await;
    }
}
