//! Reads the file that describes an application: its hosts, their commands and one probe.

use super::verdict::TrialVerdict;
use crate::sandbox::args::{self, HostSpec};
use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: usize = 1 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    probe: RawProbe,
    #[serde(default)]
    env: BTreeMap<String, String>,
    hosts: Vec<HostGroup>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawProbe {
    url: Option<String>,
    method: Option<String>,
    run: Option<String>,
    on: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HostGroup {
    names: Vec<String>,
    #[serde(default)]
    pub(super) run: Vec<String>,
    pub(super) config_dir: Option<PathBuf>,
    accept: Option<TrialVerdict>,
}

#[derive(Debug)]
pub(super) enum ProbeAction {
    Request { method: http::Method, uri: http::Uri, to: usize },
    Command(String),
}

/// Hosts are numbers here, in the order of the file.
#[derive(Debug)]
pub(super) struct ExploredApplication {
    /// The file's directory, in which the commands run.
    pub(super) directory: PathBuf,
    pub(super) env: BTreeMap<String, String>,
    pub(super) hosts: Box<[HostSpec]>,
    /// As for `--hosts`.
    pub(super) host_list: String,
    groups: Vec<HostGroup>,
    group_of: Vec<usize>,
    pub(super) probe: ProbeAction,
    /// Where the probe starts.
    pub(super) probe_host: usize,
}

impl ExploredApplication {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let (_, text) = shoal::node::files::read_input(path, FILE_BYTES_MAX)?;
        Self::parse(&text, std::path::absolute(path)?.parent().context("expected a file")?)
    }

    pub(super) fn parse(text: &str, directory: &Path) -> anyhow::Result<Self> {
        let RawFile { probe, env, hosts: groups } = toml::from_str(text)?;
        let host_list = groups.iter().flat_map(|group| group.names.clone()).collect::<Vec<_>>().join(",");
        let hosts = args::hosts(&host_list).map_err(anyhow::Error::msg)?;
        let group_of =
            Vec::from_iter((0..).zip(&groups).flat_map(|(number, group)| vec![number; group.names.len()]));
        ensure!(
            hosts.len() == group_of.len(),
            "names = {host_list:?}: expected one host's name in each string"
        );
        let number_of = |name: &str| {
            let position = hosts.iter().position(|host| host.name.eq_ignore_ascii_case(name));
            position.with_context(|| format!("the probe's host {name:?}: expected one of {host_list}"))
        };
        let (action, probe_host) = match probe {
            RawProbe { url: Some(url), method, run: None, on } => {
                let uri = url.parse::<http::Uri>().ok().filter(|uri| uri.scheme_str() == Some("http"));
                let uri = uri.with_context(|| format!("probe.url = {url:?}: expected http://HOST/PATH"))?;
                let to = number_of(uri.host().unwrap_or_default())?;
                let method =
                    method.as_deref().unwrap_or("GET").to_uppercase().parse().context("probe.method")?;
                (ProbeAction::Request { method, uri, to }, on.as_deref().map_or(Ok(to), number_of)?)
            }
            RawProbe { url: None, method: None, run: Some(command), on: Some(on) } => {
                (ProbeAction::Command(command), number_of(&on)?)
            }
            _ => bail!(
                r#"probe: expected {{ url = "http://HOST/PATH" }} or {{ on = "HOST", run = "COMMAND" }}"#
            ),
        };
        Ok(Self {
            directory: directory.to_owned(),
            env,
            hosts,
            host_list,
            groups,
            group_of,
            probe: action,
            probe_host,
        })
    }

    pub(super) fn name(&self, host: usize) -> &str {
        &self.hosts[host].name
    }

    pub(super) fn group(&self, host: usize) -> &HostGroup {
        &self.groups[self.group_of[host]]
    }

    /// The worst verdict that a fault of this host may get.
    pub(super) fn accepted(&self, host: usize) -> TrialVerdict {
        self.group(host).accept.unwrap_or(TrialVerdict::Recovers)
    }

    /// Whether the probe cannot do without this host, so that its failure would prove nothing.
    pub(super) fn is_entrance(&self, host: usize) -> bool {
        host == self.probe_host || matches!(self.probe, ProbeAction::Request { to, .. } if to == host)
    }

    /// The first host that is like this one, and so stands for it.
    pub(super) fn kind(&self, host: usize) -> usize {
        let traits = |host: usize| (self.group_of[host], &self.hosts[host].zone);
        let is_alike = |other: &usize| traits(*other) == traits(host) && !self.is_entrance(*other);
        (0..host).find(is_alike).filter(|_| !self.is_entrance(host)).unwrap_or(host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const FILE: &str = "probe = { url = 'http://web:80/', method = 'get', on = 'b' }\nenv = { A = '1' }\n\
        [[hosts]]\nnames = ['web']\nrun = ['x']\n[[hosts]]\nnames = ['a:east', 'b']\naccept = 'down'\n";

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn edited_file_is_refused_or_names_only_its_own_hosts(
            edits in prop::collection::vec((0..FILE.len(), 0..6_usize, "[abw3:,'\\[\\]/ =\n]{0,4}"), 0..4),
        ) {
            let mut text = FILE.to_owned();
            for (at, length, new) in &edits {
                text.replace_range(text.len().min(*at)..text.len().min(at + length), new);
            }
            let parsed = ExploredApplication::parse(&text, Path::new("/"));
            prop_assert!(parsed.is_ok() || !edits.is_empty());
            if let Ok(application) = parsed {
                prop_assert!(application.probe_host < application.hosts.len());
                for host in 0..application.hosts.len() {
                    prop_assert_eq!(application.accepted(application.kind(host)), application.accepted(host));
                }
            }
        }
    }
}
