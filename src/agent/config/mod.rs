//! The agent's configuration. An [`AgentConfig`] that exists is valid.
//!
//! This module merges flags, environment variables and files into one set of values and checks them. An error
//! names the source, the key, the value and what was expected. No sockets are opened and no files are created
//! here.
//!
//! Ignoring `http_token_file`, `http_require_token` or `https_client_ca_file` would open the API, so these mistakes are errors:
//!
//! - One of them follows `[tag]`, where it would become a tag.
//! - One of them, `access` or `tokens` is in a JSON or HCL file, which may contain only definitions.
//! - A variable differs from one of them only in its underscores or by one typing error, such as `SHOAL_HTTP_TOKENFILE`.
//! - A variable names a part of `[access]` or `[tokens]`, such as `SHOAL_ACCESS_READ`.

mod access;
pub mod cloud_providers;
mod consul;
mod definitions;
mod digests;
mod dns;
mod environment;
mod fault;
pub(super) mod hints;
mod https;
mod join;
mod join_command;
mod key_lines;
mod links;
mod location;
mod on_call;
mod preference;
mod protect;
mod queries;
mod raw;
mod remark;
mod restrictions;
mod sandboxed;
mod scripts;
mod section;
mod settings;
mod sources;
mod syntax;
mod table;
mod templates;
#[cfg(test)]
mod tests;
mod tokens;
mod transition;

pub(crate) use crate::node::GOSSIP_PORT;
pub(crate) use crate::node::net::address::JoinAddress;
pub(crate) use crate::node::net::place::Place;
pub(crate) use crate::node::rules::TAGS_MAX;
pub(crate) use dns::DnsConfig;
pub use fault::ConfigFault;
pub(super) use join_command::JoinCommand;
pub(super) use links::LinkConfig;
pub use raw::Origin;
pub(crate) use remark::Remark;

use super::args::AgentArgs;
use super::listeners::ListenerKind;
use crate::core::{Config, Settings};
use crate::follow::render::RenderPlan;
use crate::model::{KeyMaterial, NodeName, OnAgentFailure, PreparedQuery};
use crate::node::joining::transition::TransitionPlan;
use crate::node::keys::{self, KeyFileError};
use crate::node::persist::DataDir;
use crate::node::rules::{CLUSTER, CLUSTER_WANT, check_advertise, check_tag, is_cluster};
use crate::node::{files, net::address};
use crate::serve::api::WatchedCertificates;
use crate::view::{PreferenceSettings, WITHDRAW_MAX};
use access::AccessConfig;
pub(super) use definitions::{Definitions, definitions_in};
use digests::FileDigests;
use on_call::OnCallConfig;
use raw::RawConfig;
use scripts::ScriptConfig;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
pub(super) use table::SettingEffect;
pub(super) use tokens::REQUIRE_TOKEN;
use tokens::RemovedTokens;
use transition::TransitionConfig;

/// Expected values when gossip would leave the host unencrypted.
pub(super) const ROUTABLE_WANT: &str = "a loopback address, or a key (--key-file FILE; `shoal keygen` makes one), or \
    allow_plaintext (--allow-plaintext): without a key gossip that leaves this host is readable and forgeable by others";
/// The longest path of a Unix socket on Linux, in bytes.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// A timing preset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// [`Settings::lan`].
    Lan,
    /// [`Settings::fast`].
    Fast,
    /// [`Settings::wan`].
    Wan,
    /// [`Settings::local`].
    Local,
}

const PROFILES: [(&str, Profile); 4] =
    [("lan", Profile::Lan), ("fast", Profile::Fast), ("wan", Profile::Wan), ("local", Profile::Local)];

impl Profile {
    const fn settings(self) -> Settings {
        match self {
            Self::Lan => Settings::lan(),
            Self::Fast => Settings::fast(),
            Self::Wan => Settings::wan(),
            Self::Local => Settings::local(),
        }
    }
}

/// Where the packages keep the configuration. The agent reads it only if it is told to.
const PACKAGE_DIR: &str = "/etc/shoal";

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people.
    Text,
    /// One JSON object per line.
    Json,
}

const LOG_FORMATS: [(&str, LogFormat); 2] = [("text", LogFormat::Text), ("json", LogFormat::Json)];

/// A group with its name and number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SocketGroup {
    name: String,
    gid: u32,
}

impl SocketGroup {
    /// Its number (GID).
    pub(crate) const fn gid(&self) -> u32 {
        self.gid
    }
}

/// A checked configuration.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    args: AgentArgs,
    /// Whether a file or directory was named, and whether a file was read.
    has_sources: bool,
    has_files: bool,
    /// The files that a reload reads again, and the files that only a start reads.
    live_files: FileDigests,
    start_files: FileDigests,
    node: NodeName,
    cluster: String,
    bind: Place,
    advertise: Option<Place>,
    join: Vec<JoinAddress>,
    join_programs: Vec<join::ProgramLine>,
    socket: PathBuf,
    socket_mode: u32,
    socket_group: Option<SocketGroup>,
    access: AccessConfig,
    metrics: Option<Place>,
    dns: DnsConfig,
    data_dir: Option<PathBuf>,
    profile: Profile,
    key_file: Option<PathBuf>,
    keys: Vec<KeyMaterial>,
    allow_plaintext: bool,
    pub(super) exit_after_leave: bool,
    transition: Option<TransitionConfig>,
    scripts: ScriptConfig,
    definitions: Definitions,
    remarks: Vec<Remark>,
    templates: Vec<RenderPlan>,
    tags: BTreeMap<String, String>,
    links: LinkConfig,
    queries: Vec<PreparedQuery>,
    protect: protect::ProtectConfig,
    log_level: String,
    log_format: LogFormat,
    withdraw_max: u8,
    preference: PreferenceSettings,
    udp_checks_need_answer: bool,
    pub(super) certificates: Arc<WatchedCertificates>,
    on_call: OnCallConfig,
    core: Config,
}

impl AgentConfig {
    /// Reads and checks all sources that `args` names. Flags override environment variables, which override
    /// files.
    pub fn load(args: &AgentArgs) -> Result<Self, ConfigFault> {
        RawConfig::load(args).and_then(|raw| Self::from_raw(&raw, args)).map_err(ConfigFault::without_secrets)
    }

    /// What a restart would load.
    pub(super) fn load_again(&self) -> Result<Self, ConfigFault> {
        Self::load(&self.args)
    }

    /// The files that both configurations refer to, and whose content has changed between them.
    pub(super) fn changed_files(&self, new: &Self) -> Vec<String> {
        let changed =
            self.live_files.changed(&new.live_files).chain(self.start_files.changed(&new.start_files));
        changed.map(|path| path.display().to_string()).collect()
    }

    /// The absolute paths of the files and directories that were named.
    pub(super) fn sources(&self) -> Vec<PathBuf> {
        RawConfig::named_paths(&self.args)
            .iter()
            .flatten()
            .filter_map(|path| std::path::absolute(path).ok())
            .collect()
    }

    /// Reads the same files again, with the same flags.
    pub(crate) fn reread(&self) -> Result<Self, ConfigFault> {
        let new = self.load_again()?;
        self.stays_closed_with(&new)?;
        // A problem that the agent started with must not prevent a reload.
        let is_new = |remark: &&Remark| remark.is_fault() && !self.remarks.contains(remark);
        match new.remarks.iter().find(is_new) {
            Some(remark) => Err(ConfigFault::Unworkable(remark.clone())),
            None => Ok(new),
        }
    }

    /// The secrets that the files no longer have, as far as they can be read.
    pub(super) fn removed_tokens(&self) -> RemovedTokens {
        self.access.tokens.removed(&RawConfig::load_despite_faults(&self.args).0)
    }

    pub(super) fn revoke(&mut self, removed: &RemovedTokens) {
        self.access.tokens.revoke(removed);
    }

    fn from_raw(raw: &RawConfig, args: &AgentArgs) -> Result<Self, ConfigFault> {
        let profile = raw.word("profile", "lan, fast, wan or local", &PROFILES)?.unwrap_or(Profile::Lan);
        let mut settings = profile.settings();
        settings::apply(raw, &mut settings)?;
        let core = Config::new(settings).map_err(|e| ConfigFault::Value {
            // If the key has its default, the mistake is in the one that limits it.
            origin: match (raw.origin(e.key), e.limiting_key()) {
                (Origin::Default, Some(limit)) => raw.origin(limit),
                (origin, _) => origin,
            },
            key: e.key.to_owned(),
            value: e.value,
            want: e.want.clone(),
        })?;
        let on_agent_failure = raw.parsed("on_agent_failure", "verify or critical", OnAgentFailure::parse)?;
        let core = core.with_on_agent_failure(on_agent_failure.unwrap_or_default());
        let bind = raw
            .parsed("bind", address::GOSSIP_WANT, |s| Place::parse(s, Some(GOSSIP_PORT)))?
            .unwrap_or_else(|| Place::fixed((Ipv4Addr::LOCALHOST, GOSSIP_PORT).into()));
        let allow_plaintext = raw.flag("allow_plaintext")?;
        let key_file = key_file(raw, "key_file")?;
        let keys = key_file.as_deref().map(read_keys).transpose()?.unwrap_or_default();
        let data_dir = data_dir(raw)?;
        // The keyring of an earlier run contains keys as well.
        let kept = data_dir.as_ref().is_some_and(|dir| DataDir::has_keyring(dir));
        if !bind.is_loopback() && keys.is_empty() && !kept && !allow_plaintext {
            return Err(raw.fault("bind", ROUTABLE_WANT));
        }
        let node = node(raw)?;
        let dns = DnsConfig::from_raw(raw)?;
        let mut access = AccessConfig::from_raw(raw)?;
        access.know_names(&node, &dns.zones());
        let socket_mode = raw.parsed("socket_mode", MODE_WANT, parse_mode)?.unwrap_or(0o600);
        let scripts = ScriptConfig::from_raw(raw)?;
        scripts.refuse_everybody(&access, socket_mode)?;
        let templates = templates::from_raw(raw)?;
        let (definitions, of_definitions) = Definitions::collect(raw, scripts.allows(true))?;
        let pairs = templates.iter().flat_map(|plan| &plan.files);
        let mut used: Vec<&Path> = pairs.flat_map(|pair| [pair.template.as_path(), &pair.out]).collect();
        used.extend(key_file.as_deref().into_iter().chain(access.used_files()));
        let cluster = cluster(raw)?;
        let transition = TransitionConfig::from_raw(raw, &cluster, &keys, allow_plaintext)?;
        used.extend(transition.as_ref().and_then(|transition| transition.key_file.as_deref()));
        let tags = tags(raw)?;
        let links = LinkConfig::from_raw(raw, &cluster, bind.port(), allow_plaintext, &tags)?;
        let protect = protect::ProtectConfig::from_raw(raw)?;
        used.extend(links.key_files().chain(protect.paths()));
        let of_services = definitions.warnings(dns.addr().is_some());
        let remarks = raw
            .remarks(&used)
            .into_iter()
            .chain(of_definitions)
            .chain(access.remarks())
            .chain(links.remarks())
            .chain(links.mixed_speakers());
        let queries = queries::from_raw(raw)?;
        let remarks =
            remarks.chain(transition.as_ref().and_then(|it| it.remark(crate::node::clock::unix_millis())));
        let remarks =
            remarks.chain(links.unknown_clusters(&queries, &cluster)).chain(links.shared_keys(&keys));
        let mut remarks: Vec<Remark> = remarks.chain(of_services).chain(location::remarks(&tags)).collect();
        remarks.extend(protect.remarks());
        let certificates = Arc::new(WatchedCertificates::new(access.own_certificates()));
        remarks.extend(certificates.first_defects.iter().map(|defect| Remark::new(defect.clone(), false)));
        let (join, join_programs) = join::from_raw(raw, &mut remarks)?;
        let sources = templates.iter().flat_map(|plan| &plan.files).map(|pair| pair.template.as_path());
        let config = Self {
            args: args.clone(),
            has_sources: raw.has_sources,
            has_files: raw.has_files,
            certificates,
            live_files: FileDigests::read(sources.chain(access.reloaded_files()).chain(protect.paths())),
            start_files: FileDigests::read(links.key_files()),
            node,
            cluster,
            links,
            queries,
            protect,
            advertise: advertise(raw, &bind)?,
            bind,
            join,
            join_programs,
            socket: socket(raw)?,
            socket_mode,
            socket_group: raw.parsed("socket_group", "the name of a group on this host", group)?,
            access,
            metrics: raw.parsed("metrics", METRICS_WANT, |text| Place::parse(text, None))?,
            dns,
            data_dir,
            profile,
            key_file,
            keys,
            allow_plaintext,
            transition,
            definitions,
            remarks,
            scripts,
            templates,
            tags,
            log_level: raw
                .parsed("log_level", LOG_LEVEL_WANT, log_level)?
                .unwrap_or_else(|| "info".to_owned()),
            log_format: raw.word("log_format", "text or json", &LOG_FORMATS)?.unwrap_or(LogFormat::Text),
            withdraw_max: withdraw_max(raw)?,
            preference: preference::from_raw(raw)?,
            udp_checks_need_answer: raw.flag("udp_checks_need_answer")?,
            on_call: OnCallConfig::from_raw(raw)?,
            exit_after_leave: raw.flag_or("exit_after_leave", true)?,
            core,
        };
        if let Some((key, other)) = config.shared_tcp_address() {
            return Err(raw.fault(key, format!("a different address or port from {other}")));
        }
        config.join_out_of_reach().map_or(Ok(config), |want| Err(raw.fault("join", want)))
    }

    /// Two settings that name the same TCP address.
    fn shared_tcp_address(&self) -> Option<(&'static str, &'static str)> {
        let fixed = ListenerKind::configured(self).filter(|(_, place)| place.port() != 0);
        fixed.clone().find_map(|(kind, place)| {
            let (first, _) = fixed.clone().find(|(other, at)| *other < kind && *at == place)?;
            Some((kind.row().key, first.row().key))
        })
    }

    /// Whether a reload can find a file.
    pub(super) const fn reads_files(&self) -> bool {
        self.has_sources
    }

    /// Says that no file was read, if so. Somebody who has just edited one would mistake silence for
    /// approval.
    pub(super) fn lack_of_files(&self) -> Option<String> {
        let hint = match () {
            () if self.has_files => return None,
            () if self.has_sources => "the directory has no *.toml, *.json or *.hcl".to_owned(),
            () if Path::new(PACKAGE_DIR).is_dir() => {
                format!("to check the packaged configuration, run `shoal config check {PACKAGE_DIR}`")
            }
            () => "to check a file, run `shoal config check PATH`".to_owned(),
        };
        Some(format!("no configuration file was read, only defaults, flags and SHOAL_ variables: {hint}"))
    }

    /// This node's name.
    pub const fn node(&self) -> &NodeName {
        &self.node
    }
    /// The name of the cluster.
    pub(crate) fn cluster(&self) -> &str {
        &self.cluster
    }
    /// The address at which gossip is received. With port 0 the system chooses one.
    pub(crate) const fn bind(&self) -> &Place {
        &self.bind
    }
    /// The address that other nodes are given, if it differs from the bound one. Port 0 means the bound port.
    pub(crate) const fn advertise(&self) -> Option<&Place> {
        self.advertise.as_ref()
    }
    /// The agents through which this one joins the cluster.
    pub(crate) fn join(&self) -> &[JoinAddress] {
        &self.join
    }
    /// The path of the API's Unix socket.
    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }
    /// The permission bits of that socket.
    pub(crate) const fn socket_mode(&self) -> u32 {
        self.socket_mode
    }
    /// The group of that socket, if it is configured.
    pub(crate) const fn socket_group(&self) -> Option<&SocketGroup> {
        self.socket_group.as_ref()
    }
    /// The address of the API over TCP, if it is configured.
    pub(crate) const fn http(&self) -> Option<&Place> {
        self.access.http.as_ref()
    }
    /// The address for xDS alone, if it is configured.
    pub(crate) const fn xds(&self) -> Option<&Place> {
        self.access.xds.as_ref()
    }
    /// The address for metrics alone, if it is configured.
    pub(super) const fn metrics(&self) -> Option<&Place> {
        self.metrics.as_ref()
    }

    /// The API over TLS, if it is configured.
    pub(super) const fn https(&self) -> Option<&https::HttpsConfig> {
        self.access.https.as_ref()
    }
    /// The access rules of the API.
    pub(super) const fn access(&self) -> &AccessConfig {
        &self.access
    }
    /// The configuration of the DNS server.
    pub(crate) const fn dns(&self) -> &DnsConfig {
        &self.dns
    }
    /// The directory for the agent's state. `None` keeps the state in memory only.
    pub(crate) fn data_dir(&self) -> Option<&Path> {
        self.data_dir.as_deref()
    }
    /// The keys of the key file. The primary key is the first one.
    pub(crate) fn keys(&self) -> &[KeyMaterial] {
        &self.keys
    }
    /// Whether gossip may leave this host unencrypted.
    pub(crate) const fn allow_plaintext(&self) -> bool {
        self.allow_plaintext
    }
    /// The change of the cluster's name or key in which this host takes part.
    pub(super) fn transition(&self) -> Option<&TransitionPlan> {
        self.transition.as_ref().map(|transition| &transition.plan)
    }
    /// The files to generate from templates.
    pub(super) fn templates(&self) -> &[RenderPlan] {
        &self.templates
    }
    /// The domain of the agent's DNS names.
    #[doc(hidden)]
    pub fn dns_domain(&self) -> &str {
        self.dns.options.zone.as_str()
    }

    /// Warnings and problems that do not prevent the agent from starting.
    pub fn remarks(&self) -> &[Remark] {
        &self.remarks
    }
    /// The node's tags.
    pub(crate) const fn tags(&self) -> &BTreeMap<String, String> {
        &self.tags
    }
    /// The links with other clusters.
    pub(super) const fn links(&self) -> &LinkConfig {
        &self.links
    }
    pub(super) const fn protection(&self) -> &Arc<crate::model::protection::Protection> {
        &self.protect.protection
    }

    /// The prepared queries that this node defines.
    pub(super) fn queries(&self) -> &[PreparedQuery] {
        &self.queries
    }
    /// The log level, or filter directives.
    pub(crate) fn log_level(&self) -> &str {
        &self.log_level
    }
    /// The format of log lines.
    pub(crate) const fn log_format(&self) -> LogFormat {
        self.log_format
    }
    /// How many percent of a service's instances the failures of agents may withdraw.
    pub(crate) const fn withdraw_max(&self) -> u8 {
        self.withdraw_max
    }

    /// For which answers the preference rule holds.
    pub(crate) const fn preference(&self) -> PreferenceSettings {
        self.preference
    }
    /// The settings of the history and of the metrics for services.
    pub(super) const fn on_call(&self) -> OnCallConfig {
        self.on_call
    }
    /// The configuration of the protocol.
    pub(crate) const fn core(&self) -> &Config {
        &self.core
    }
}

fn read_keys(path: &Path) -> Result<Vec<KeyMaterial>, ConfigFault> {
    keys::read(path).map_err(|fault| {
        let path = files::path_of_secret(path);
        match fault {
            KeyFileError::Unreadable(error) => ConfigFault::Unreadable { path, error },
            KeyFileError::Invalid(error) => ConfigFault::KeyFile { path, error },
        }
    })
}

fn withdraw_max(raw: &RawConfig) -> Result<u8, ConfigFault> {
    let Some(percent) = raw.number("withdraw_max")? else { return Ok(WITHDRAW_MAX) };
    let percent = u8::try_from(percent).ok().filter(|percent| *percent <= 100);
    percent.ok_or_else(|| raw.fault("withdraw_max", "0 to 100 (percent)"))
}

fn node(raw: &RawConfig) -> Result<NodeName, ConfigFault> {
    const WANT: &str = "1 to 128 letters, digits, '-', '_' or '.', starting with a letter or digit";
    if let Some(name) = raw.parsed("node", WANT, |s| NodeName::new(s).ok())? {
        return Ok(name);
    }
    let host = nix::unistd::gethostname().map(|h| h.to_string_lossy().into_owned()).unwrap_or_default();
    NodeName::new(&host).map_err(|_| ConfigFault::Value {
        origin: Origin::Default,
        key: "node".to_owned(),
        value: format!("{host:?} (this host's name)"),
        want: format!("--node NAME with {WANT}"),
    })
}

/// If a key was given instead of the path of its file, the error does not repeat it. A reader of the message
/// could decrypt gossip.
fn key_file(raw: &RawConfig, setting: &str) -> Result<Option<PathBuf>, ConfigFault> {
    let path = raw.parsed(setting, "a path", |s| (!s.is_empty()).then(|| PathBuf::from(s)))?;
    let key = path.as_deref().and_then(Path::to_str).and_then(KeyMaterial::parse);
    key.map_or(Ok(path), |key| {
        Err(ConfigFault::Value {
            origin: raw.origin(setting),
            key: setting.to_owned(),
            value: format!("(key {})", key.id()),
            want: "the path of a file that holds the key: every user of this host can read arguments"
                .to_owned(),
        })
    })
}

fn cluster(raw: &RawConfig) -> Result<String, ConfigFault> {
    let name = raw.parsed("cluster", CLUSTER_WANT, |s| is_cluster(s).then(|| s.to_owned()))?;
    Ok(name.unwrap_or_else(|| CLUSTER.to_owned()))
}

fn advertise(raw: &RawConfig, bind: &Place) -> Result<Option<Place>, ConfigFault> {
    // The default port is the one on which gossip is received.
    let parse = |s: &str| Place::parse(s, Some(bind.port()));
    let advertise = raw.parsed("advertise", address::GOSSIP_WANT, parse)?;
    check_advertise(bind, advertise.as_ref()).map_err(|(key, want)| raw.fault(key, want))?;
    Ok(advertise)
}

fn socket(raw: &RawConfig) -> Result<PathBuf, ConfigFault> {
    let path = raw.text("socket", "a path")?.map_or_else(crate::client::default_socket_path, PathBuf::from);
    if path.as_os_str().is_empty() || path.as_os_str().len() > SOCKET_PATH_BYTES_MAX {
        return Err(ConfigFault::Value {
            origin: raw.origin("socket"),
            key: "socket".to_owned(),
            value: format!("{path:?}"),
            want: format!("a path of 1 to {SOCKET_PATH_BYTES_MAX} bytes"),
        });
    }
    Ok(path)
}

fn data_dir(raw: &RawConfig) -> Result<Option<PathBuf>, ConfigFault> {
    let given = raw.parsed("data_dir", "a path", |s| (!s.is_empty()).then(|| PathBuf::from(s)))?;
    if raw.flag("no_persist")? {
        return Ok(None);
    }
    if let Some(dir) = given.or_else(default_data_dir) {
        return Ok(Some(dir));
    }
    Err(raw
        .fault("data_dir", "--data-dir DIR or --no-persist, because neither XDG_STATE_HOME nor HOME is set"))
}

fn tags(raw: &RawConfig) -> Result<BTreeMap<String, String>, ConfigFault> {
    let mut tags = BTreeMap::new();
    for (key, value, origin) in raw.tags() {
        let fault = |want: String| ConfigFault::Value {
            origin: origin.clone(),
            key: format!("tag.{key}"),
            value: value.to_string(),
            want,
        };
        check_tag(key, value.as_str()).map_err(fault)?;
        tags.insert(key.to_owned(), value.as_str().unwrap_or_default().to_owned());
        if tags.len() > TAGS_MAX {
            return Err(fault(format!("at most {TAGS_MAX} tags")));
        }
    }
    Ok(tags)
}

const METRICS_WANT: &str = r#"an address of this host with a port, such as "private:9946""#;
const MODE_WANT: &str = r#"permission bits in octal, such as "0660""#;

fn parse_mode(text: &str) -> Option<u32> {
    u32::from_str_radix(text.trim_prefix("0o"), 8).ok().filter(|m| *m <= 0o777)
}

fn group(name: &str) -> Option<SocketGroup> {
    let group = nix::unistd::Group::from_name(name).ok()??;
    Some(SocketGroup { name: name.to_owned(), gid: group.gid.as_raw() })
}

const LOG_LEVEL_WANT: &str =
    "off, error, warn, info, debug or trace, or targets such as info,shoal::agent=debug";

/// The log filter accepts any word as the name of a target, so a mistyped level would silence everything.
/// Therefore words without a target must be levels.
fn log_level(text: &str) -> Option<String> {
    use tracing_subscriber::filter::{EnvFilter, LevelFilter};
    let levels = text.split(',').filter(|d| !d.contains(['=', '[']));
    let known = !text.is_empty() && levels.into_iter().all(|d| d.parse::<LevelFilter>().is_ok());
    (known && EnvFilter::try_new(text).is_ok()).then(|| text.to_owned())
}

fn default_data_dir() -> Option<PathBuf> {
    if nix::unistd::geteuid().is_root() {
        return Some(PathBuf::from("/var/lib/shoal"));
    }
    env_dir("XDG_STATE_HOME")
        .map(|dir| dir.join("shoal"))
        .or_else(|| env_dir("HOME").map(|home| home.join(".local/state/shoal")))
}

/// Returns a directory from an environment variable. Relative paths are ignored, as the XDG specification
/// requires.
fn env_dir(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).map(PathBuf::from).filter(|p| p.is_absolute())
}
