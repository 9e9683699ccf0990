//! Reads the file that describes a system: its hosts, their commands, its ports and a probe.

use super::verdict::TrialVerdict;
use crate::sandbox::args::{self, HostSpec};
use anyhow::{Context as _, anyhow, bail, ensure};
use serde::Deserialize;
use shoal_protocol::model::syntax_error_cause;
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: usize = 1 << 20;
const SERVICE_SUFFIX: &str = ".service.consul";
/// The host that is added to send a probe for a service, so that faults can hit all of the file's hosts.
const PROBE_HOST: &str = "probe";
pub(in crate::sandbox) const PROBE_FORMS: &str =
    r#"probe = "http://HOST/PATH" or probe = { on = "HOST", run = "COMMAND" }"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    probe: Option<toml::Value>,
    #[serde(default)]
    env: BTreeMap<String, String>,
    isolate: Option<bool>,
    #[serde(default)]
    forward: Vec<String>,
    dashboard: Option<NonZeroU16>,
    #[serde(default)]
    expose: Vec<NonZeroU16>,
    hosts: Vec<HostGroup>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawProbe {
    url: Option<String>,
    method: Option<String>,
    run: Option<String>,
    on: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::sandbox) struct HostGroup {
    names: Vec<String>,
    #[serde(default)]
    pub(in crate::sandbox) run: Vec<String>,
    pub(in crate::sandbox) config_dir: Option<PathBuf>,
    accept: Option<TrialVerdict>,
}

#[derive(Debug)]
pub(in crate::sandbox) enum ProbeAction {
    Request { method: http::Method, uri: http::Uri, to: ProbeTarget },
    Command(String),
}

#[derive(Debug)]
pub(in crate::sandbox) enum ProbeTarget {
    Host(usize),
    Service(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sandbox) struct WantedForward {
    /// The port on this machine, or 0 for a free one.
    pub(in crate::sandbox) local: u16,
    pub(in crate::sandbox) host: usize,
    pub(in crate::sandbox) port: u16,
}

/// Hosts are numbers here, in the order of the file.
#[derive(Debug)]
pub(in crate::sandbox) struct SystemFile {
    /// The file's directory, in which the commands run.
    pub(in crate::sandbox) directory: PathBuf,
    pub(in crate::sandbox) env: BTreeMap<String, String>,
    pub(in crate::sandbox) hosts: Box<[HostSpec]>,
    /// As for `--hosts`.
    pub(in crate::sandbox) host_list: String,
    groups: Vec<HostGroup>,
    group_of: Vec<usize>,
    pub(in crate::sandbox) probe: Option<ProbeAction>,
    /// Where the probe starts. Without one, this is the first host.
    pub(in crate::sandbox) probe_host: usize,
    pub(in crate::sandbox) isolate: bool,
    pub(in crate::sandbox) forwards: Vec<WantedForward>,
    pub(in crate::sandbox) dashboard: Option<NonZeroU16>,
    pub(in crate::sandbox) expose: Vec<NonZeroU16>,
}

impl SystemFile {
    pub(in crate::sandbox) fn read(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            let (_, text) = shoal::node::files::read_input(path, FILE_BYTES_MAX)?;
            Self::parse(&text, std::path::absolute(path)?.parent().context("expected a file")?)
        };
        read().with_context(|| path.display().to_string())
    }

    pub(in crate::sandbox) fn parse(text: &str, directory: &Path) -> anyhow::Result<Self> {
        let RawFile { probe, env, isolate, forward, dashboard, expose, hosts: mut groups } =
            toml::from_str(text).map_err(|error| {
                let error = error.to_string();
                let cause = syntax_error_cause(text, &error, false).map(|cause| format!(" ({cause})"));
                anyhow!("{}{}", error.trim_end(), cause.unwrap_or_default())
            })?;
        let mut probe = match probe {
            Some(toml::Value::String(url)) => Some(RawProbe { url: Some(url), ..RawProbe::default() }),
            Some(table) => Some(table.try_into().with_context(|| format!("expected {PROBE_FORMS}"))?),
            None => None,
        };
        if let Some(RawProbe { url: Some(url), on: on @ None, .. }) = &mut probe
            && url.parse().is_ok_and(|uri| service_of(&uri).is_some())
        {
            *on = Some(PROBE_HOST.to_owned());
            if !groups.iter().flat_map(|group| &group.names).any(|name| name == PROBE_HOST) {
                groups.push(HostGroup { names: vec![PROBE_HOST.to_owned()], ..HostGroup::default() });
            }
        }
        let host_list = groups.iter().flat_map(|group| group.names.clone()).collect::<Vec<_>>().join(",");
        let hosts = args::hosts(&host_list).map_err(anyhow::Error::msg)?;
        let group_of =
            Vec::from_iter((0..).zip(&groups).flat_map(|(number, group)| vec![number; group.names.len()]));
        ensure!(
            hosts.len() == group_of.len(),
            "names = {host_list:?}: expected one host's name in each string"
        );
        let mut system = Self {
            directory: directory.to_owned(),
            env,
            hosts,
            host_list,
            groups,
            group_of,
            probe: None,
            probe_host: 0,
            isolate: isolate.unwrap_or(true),
            forwards: Vec::new(),
            dashboard,
            expose,
        };
        if let Some(probe) = probe {
            let (action, host) = system.parse_probe(probe)?;
            (system.probe, system.probe_host) = (Some(action), host);
        }
        for text in &forward {
            let wanted = system.parse_forward(text).with_context(|| format!("forward {text:?}"))?;
            system.forwards.push(wanted);
        }
        Ok(system)
    }

    /// Also returns the host that sends it.
    fn parse_probe(&self, probe: RawProbe) -> anyhow::Result<(ProbeAction, usize)> {
        let number_of = |name: &str| self.number_of(name).context("the probe");
        match probe {
            RawProbe { url: Some(url), method, run: None, on } => {
                let uri = url.parse::<http::Uri>().ok().filter(|uri| uri.scheme_str() == Some("http"));
                let uri = uri.with_context(|| format!("probe.url = {url:?}: expected http://HOST/PATH"))?;
                let name = uri.host().unwrap_or_default();
                let to = match service_of(&uri) {
                    Some(service) => ProbeTarget::Service(service),
                    None => ProbeTarget::Host(number_of(name)?),
                };
                let on = number_of(on.as_deref().unwrap_or(name))?;
                let method =
                    method.as_deref().unwrap_or("GET").to_uppercase().parse().context("probe.method")?;
                Ok((ProbeAction::Request { method, uri, to }, on))
            }
            RawProbe { url: None, method: None, run: Some(command), on: Some(on) } => {
                Ok((ProbeAction::Command(command), number_of(&on)?))
            }
            _ => bail!("probe: expected {PROBE_FORMS}"),
        }
    }

    fn parse_forward(&self, text: &str) -> anyhow::Result<WantedForward> {
        let port = |text: &str| text.parse().ok().map(NonZeroU16::get);
        let parts = match text.split(':').collect::<Vec<_>>()[..] {
            [local, host, target] => (port(local), host, port(target)),
            [host, target] if port(host).is_none() => (Some(0), host, port(target)),
            _ => (None, text, None),
        };
        let (Some(local), host, Some(port)) = parts else {
            bail!(r#"expected LOCAL_PORT:HOST:PORT, such as "8080:web:80""#)
        };
        Ok(WantedForward { local, host: self.number_of(host)?, port })
    }

    pub(in crate::sandbox) fn number_of(&self, name: &str) -> anyhow::Result<usize> {
        let position = self.hosts.iter().position(|host| host.name.eq_ignore_ascii_case(name));
        position.with_context(|| format!("host {name:?}: expected one of {}", self.host_list))
    }

    pub(in crate::sandbox) fn name(&self, host: usize) -> &str {
        &self.hosts[host].name
    }

    pub(in crate::sandbox) fn group(&self, host: usize) -> &HostGroup {
        &self.groups[self.group_of[host]]
    }

    /// The worst verdict that a fault of this host may get.
    pub(in crate::sandbox) fn accepted(&self, host: usize) -> TrialVerdict {
        self.group(host).accept.unwrap_or(TrialVerdict::Recovers)
    }

    /// Whether the probe cannot do without this host, so that its failure would prove nothing.
    pub(in crate::sandbox) fn is_entrance(&self, host: usize) -> bool {
        self.probe.is_some()
            && (host == self.probe_host || self.probed_port().is_some_and(|(to, _)| to == host))
    }

    /// The host and port, if the probe's URL names a host.
    pub(in crate::sandbox) fn probed_port(&self) -> Option<(usize, u16)> {
        match &self.probe {
            Some(ProbeAction::Request { uri, to: ProbeTarget::Host(to), .. }) => {
                Some((*to, uri.port_u16().unwrap_or(80)))
            }
            _ => None,
        }
    }

    /// The first host that is like this one, and so stands for it.
    pub(in crate::sandbox) fn kind(&self, host: usize) -> usize {
        let traits = |host: usize| (self.group_of[host], &self.hosts[host].zone);
        let is_alike = |other: &usize| traits(*other) == traits(host) && !self.is_entrance(*other);
        (0..host).find(is_alike).filter(|_| !self.is_entrance(host)).unwrap_or(host)
    }
}

fn service_of(uri: &http::Uri) -> Option<String> {
    uri.host()?.to_lowercase().strip_suffix(SERVICE_SUFFIX).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const FILE: &str = "probe = { url = 'http://web:80/', method = 'get', on = 'b' }\nenv = { A = '1' }\n\
        forward = ['81:web:80', 'b:1']\n\
        [[hosts]]\nnames = ['web']\nrun = ['x']\n[[hosts]]\nnames = ['a:east', 'b']\naccept = 'down'\n";

    #[test]
    fn probe_for_a_service_gets_a_host_of_its_own_unless_it_names_one() {
        let parse = |probe: &str| {
            SystemFile::parse(&format!("probe = {probe}\nhosts = [{{ names = ['a', 'b'] }}]"), Path::new("/"))
        };
        let own = parse("'http://web.service.consul/'").unwrap();
        assert_eq!((own.host_list.as_str(), own.probe_host, own.kind(1)), ("a,b,probe", 2, 0));
        let named = parse("{ url = 'http://web.service.consul/', on = 'b' }").unwrap();
        assert_eq!((named.host_list.as_str(), named.probe_host), ("a,b", 1));
    }

    #[test]
    fn error_names_a_pasted_character() {
        let error = SystemFile::parse("probe =\u{a0}'http://web/'", Path::new("/")).unwrap_err();
        assert!(error.to_string().contains("no-break space"), "{error}");
    }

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
            let parsed = SystemFile::parse(&text, Path::new("/"));
            prop_assert!(parsed.is_ok() || !edits.is_empty());
            if let Ok(application) = parsed {
                prop_assert!(application.probe_host < application.hosts.len());
                prop_assert!(application.forwards.iter().all(|forward| forward.host < application.hosts.len()));
                for host in 0..application.hosts.len() {
                    prop_assert_eq!(application.accepted(application.kind(host)), application.accepted(host));
                }
            }
        }
    }
}
