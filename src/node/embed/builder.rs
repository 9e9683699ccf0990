//! Starts an embedded node.

use super::{Error, Node};
use crate::core::{Config, Settings};
use crate::model::protection::Protection;
use crate::model::{KEY_WANT, KeyMaterial, NodeName};
use crate::node::host::{GossipAddresses, HostNetwork, Purpose, WatchedAddress};
use crate::node::keys;
use crate::node::links::LinkSetup;
use crate::node::net::address::{self, JoinAddress};
use crate::node::net::place::Place;
use crate::node::rules::{CLUSTER, CLUSTER_WANT, TAGS_MAX, check_advertise, check_tag, is_cluster};
use crate::node::start::{BoundNode, NodeSetup};
use crate::node::{CheckRules, Ended, GOSSIP_PORT, Interference, StartError};
use crate::view::{PreferenceSettings, WITHDRAW_MAX};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::runtime::Handle;

const JOIN_WANT: &str = "HOST[:PORT]";

/// Sets up a [`Node`]. Values are checked by [`start`](Self::start).
#[derive(Clone)]
#[must_use = "the node starts with `start`"]
pub struct Builder {
    name: String,
    cluster: String,
    bind: String,
    advertise: Option<String>,
    join: Vec<String>,
    keys: Vec<String>,
    key_file: Option<PathBuf>,
    /// The services, the keys, and whether to enforce.
    protect: Vec<(Vec<String>, Vec<String>, bool)>,
    service_key_files: Vec<PathBuf>,
    allow_plaintext: bool,
    tags: BTreeMap<String, String>,
    data_dir: Option<PathBuf>,
    settings: Settings,
    preference: PreferenceSettings,
    interference: Option<Arc<dyn Interference>>,
}

impl Builder {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            cluster: CLUSTER.to_owned(),
            bind: "127.0.0.1:0".to_owned(),
            advertise: None,
            join: Vec::new(),
            keys: Vec::new(),
            key_file: None,
            protect: Vec::new(),
            service_key_files: Vec::new(),
            allow_plaintext: false,
            tags: BTreeMap::new(),
            data_dir: None,
            settings: Settings::lan(),
            preference: PreferenceSettings::default(),
            interference: None,
        }
    }

    /// Sets the name of the cluster. The default is `shoal`, as for agents. Members of other clusters are ignored.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.cluster = name.into();
        self
    }

    /// Sets the address at which the node receives gossip, as `ADDR[:PORT]`. `ADDR` is an IP address of this host,
    /// an interface (`eth0`), a network (`10.0.0.0/8`) or `private`. The default port is 7946; port 0 lets the system
    /// choose one.
    ///
    /// The default is a free port on loopback, where only nodes of the same host reach this one.
    pub fn bind(mut self, address: impl ToString) -> Self {
        self.bind = address.to_string();
        self
    }

    /// Sets the address that other members are given, if it differs from the one that is bound.
    pub fn advertise(mut self, address: impl ToString) -> Self {
        self.advertise = Some(address.to_string());
        self
    }

    /// Adds members to join through, as `HOST[:PORT]`. Names are resolved again at each attempt. One that answers
    /// is enough, and all nodes can have the same list. The node goes on trying until one answers.
    pub fn join<A: ToString>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        self.join.extend(addresses.into_iter().map(|address| address.to_string()));
        self
    }

    /// Adds a key of the cluster: 32 bytes in base64, as `shoal keygen` prints them. Gossip is encrypted with the
    /// first key, and accepted with all of them. All members need the same keys.
    pub fn key(mut self, base64: impl Into<String>) -> Self {
        self.keys.push(base64.into());
        self
    }

    /// Reads keys from a file with one key per line, as agents do.
    pub fn key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.key_file = Some(path.into());
        self
    }

    /// Adds a rule like the agent's `[[protect]]`: only holders of these public keys may publish these services. With
    /// `enforce`, this node hides all other instances of them. Without it, the node only signs its own.
    pub fn protect(
        mut self,
        services: impl IntoIterator<Item = impl Into<String>>,
        keys: impl IntoIterator<Item = impl Into<String>>,
        enforce: bool,
    ) -> Self {
        let services = services.into_iter().map(Into::into).collect();
        self.protect.push((services, keys.into_iter().map(Into::into).collect(), enforce));
        self
    }

    /// Adds a file from `shoal protect keygen`. The node signs the instances whose [rule](Self::protect) lists its key.
    pub fn service_key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.service_key_files.push(path.into());
        self
    }

    /// Allows gossip without a key with other hosts and other users of this host. They can then read and forge it.
    pub fn allow_plaintext(mut self) -> Self {
        self.allow_plaintext = true;
        self
    }

    /// Adds a tag, which all members see.
    pub fn tag(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.tags.insert(name.into(), value.into());
        self
    }

    /// Keeps registrations, keys and the addresses of other members in this directory, so that a restarted node
    /// continues with them. Without it the node writes no file.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(path.into());
        self
    }

    /// Sets timings and limits. The default is [`Settings::lan`]. [`Settings::fast`] detects failures in half of
    /// the time, on hosts that never stop for a second. Members with these two can be mixed. Otherwise all
    /// members of a cluster should use the same.
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = settings;
        self
    }

    /// With `false`, [`Node::resolve`] also returns standbys, and instances in other zones and on silent hosts.
    pub fn prefer(mut self, is_on: bool) -> Self {
        self.preference.is_off = !is_on;
        self
    }

    /// Drops datagrams and pauses the node, to test a program against failures.
    pub fn interference(mut self, interference: Arc<dyn Interference>) -> Self {
        self.interference = Some(interference);
        self
    }

    /// Starts the node. If it knows members to join, it waits for their data for up to a second, so that the first
    /// answers are complete. Joining goes on afterwards if nobody has answered by then. If another live node has
    /// the name, the start fails; if that shows only later, [`Node::ended`] says so.
    ///
    /// Must be called in a tokio runtime with I/O and time enabled. Dropping the future ends the node.
    pub async fn start(self) -> Result<Node, StartError> {
        let runtime = Handle::current();
        // Reading the data directory can block.
        let started = tokio::task::spawn_blocking(move || self.start_on(&runtime)).await;
        let node = started.map_err(|died| StartError::System(std::io::Error::other(died)))??;
        node.inner.view.caught_up().await;
        if !node.is_running()
            && let Ended::NameTaken { name, holder } = node.ended().await
        {
            return Err(StartError::NameTaken { name: name.to_string(), holder });
        }
        Ok(node)
    }

    fn start_on(self, runtime: &Handle) -> Result<Node, StartError> {
        let bind = place("bind", &self.bind, GOSSIP_PORT)?;
        let advertise =
            self.advertise.as_deref().map(|text| place("advertise", text, bind.port())).transpose()?;
        check_advertise(&bind, advertise.as_ref()).map_err(|(what, want)| {
            let value = if what == "bind" { Some(&self.bind) } else { self.advertise.as_ref() };
            invalid(what, value.map_or("", String::as_str), &want)
        })?;
        let host = HostNetwork::read_for([Some(&bind), advertise.as_ref()].into_iter().flatten());
        let addresses = GossipAddresses::find(&host, &bind, advertise.as_ref())?;
        let interference = self.interference.clone();
        let mut ready = BoundNode::new(self.setup(addresses)?)?.restore(runtime)?;
        // A member that is back works on its keys. If others still took it for failed, these would have two owners.
        ready.agent_mut().0.show_returns_at_once();
        ready.log_start(None);
        ready.publish();
        let in_use = [
            Some(WatchedAddress { purpose: Purpose::Bind, place: bind, addr: ready.addr }),
            advertise.map(|place| WatchedAddress {
                purpose: Purpose::Advertise,
                place,
                addr: ready.identity.addr,
            }),
        ];
        let (view, steps) = (ready.view.clone(), ready.steps());
        let running = ready.start((), in_use.into_iter().flatten(), interference)?;
        Ok(Node::new(running, view, steps))
    }

    fn setup(self, addresses: GossipAddresses) -> Result<NodeSetup, StartError> {
        let node = NodeName::new(&self.name).map_err(|error| invalid("node name", &self.name, error.want))?;
        if !is_cluster(&self.cluster) {
            return Err(invalid("cluster", &self.cluster, CLUSTER_WANT));
        }
        let join = |text: &String| text.parse::<JoinAddress>().map_err(|()| invalid("join", text, JOIN_WANT));
        let join = self.join.iter().map(join).collect::<Result<_, _>>()?;
        check_tags(&self.tags).map_err(|error| match error {
            Error::Invalid { what, value, want } => StartError::Invalid { what, value, want },
            other => invalid("tags", "", &other.to_string()),
        })?;
        let core = Config::new(self.settings.clone()).map_err(|error| StartError::Invalid {
            what: error.key,
            value: error.value,
            want: error.want,
        })?;
        let core = core.with_protection(Arc::new(self.protection()?));
        Ok(NodeSetup {
            node,
            cluster: self.cluster.clone(),
            addresses,
            join,
            join_programs: Vec::new(),
            saves_catalog: false,
            keys: self.keys()?,
            allow_plaintext: self.allow_plaintext,
            transition: None,
            tags: self.tags,
            data_dir: self.data_dir,
            withdraw_max: WITHDRAW_MAX,
            preference: self.preference,
            // Only this program can register checks.
            check_rules: CheckRules {
                scripts_from_callers: true,
                scripts_from_files: true,
                udp_needs_answer: false,
            },
            core,
            links: LinkSetup::default(),
        })
    }

    fn protection(&self) -> Result<Protection, StartError> {
        let mut own = Vec::new();
        for file in &self.service_key_files {
            let path = crate::node::files::path_of_secret(file).display().to_string();
            own.extend(keys::read_service_keys(file).map_err(|error| StartError::KeyFile { path, error })?);
        }
        let mut protection = Protection::new(own);
        for (services, keys, enforce) in &self.protect {
            let added = protection.add_rule(services, keys, *enforce, None);
            added
                .map_err(|why| invalid("protect", &services.join(", "), &format!("a valid rule ({why})")))?;
        }
        Ok(protection)
    }

    fn keys(&self) -> Result<Vec<KeyMaterial>, StartError> {
        // An error shows no key.
        let key = |text: &String| KeyMaterial::parse(text).ok_or_else(|| invalid("key", "", KEY_WANT));
        let mut all: Vec<KeyMaterial> = self.keys.iter().map(key).collect::<Result<_, _>>()?;
        if let Some(path) = &self.key_file {
            let unusable = |error: keys::KeyFileError| StartError::KeyFile {
                path: crate::node::files::path_of_secret(path).display().to_string(),
                error: error.to_string(),
            };
            all.extend(keys::read(path).map_err(unusable)?);
        }
        Ok(all)
    }
}

/// Checks the tags of a node.
pub(super) fn check_tags(tags: &BTreeMap<String, String>) -> Result<(), Error> {
    let invalid = |value: &str, want| Error::Invalid { what: "tag", value: value.to_owned(), want };
    for (key, value) in tags {
        check_tag(key, Some(value)).map_err(|want| invalid(&format!("{key}={value}"), want))?;
    }
    if tags.len() > TAGS_MAX {
        return Err(invalid(&format!("{} tags", tags.len()), format!("at most {TAGS_MAX}")));
    }
    Ok(())
}

fn invalid(what: &'static str, value: &str, want: &str) -> StartError {
    StartError::Invalid { what, value: value.to_owned(), want: want.to_owned() }
}

fn place(what: &'static str, text: &str, port: u16) -> Result<Place, StartError> {
    Place::parse(text, Some(port)).ok_or_else(|| invalid(what, text, address::GOSSIP_WANT))
}

impl fmt::Debug for Builder {
    /// Shows no key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("name", &self.name)
            .field("cluster", &self.cluster)
            .field("bind", &self.bind)
            .field("join", &self.join)
            .finish_non_exhaustive()
    }
}
