//! Selects hosts by name, range or group, or at random from the seed.
//!
//! ```toml
//! nodes = "n3"                                   # a name
//! nodes = "n3..n7"                               # five nodes
//! nodes = "web*"                                 # every name with this prefix
//! nodes = "zone=a"                               # every node with this tag
//! nodes = "all"
//! nodes = ["n1", "n3..n7", "twin#2"]             # the second host named twin
//! nodes = { pick = 4 }                           # four random nodes
//! nodes = { share = 0.01, of = "n1..n99" }       # 1 % of these nodes, at least one
//! nodes = { of = "all", except = "victims" }     # all except the nodes of a group
//! ```

use super::error::{ScenarioFault, one_of};
use super::reader::{TableReader, value_fault};
use super::tree::{LocatedValue, TomlValue};
use crate::{HostId, seed};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::collections::{BTreeMap, BTreeSet};

const TARGET_WANT: &str = "a node, a range such as n3..n7, a group, a list of these, or { pick = 4 }";

/// The nodes of a file by name, and its groups.
#[derive(Debug, Default)]
pub(super) struct NodeGroups {
    /// In the order of the file. Several hosts may have the same name.
    names: Vec<(String, HostId)>,
    by_name: BTreeMap<String, Vec<HostId>>,
    /// Clusters that the file names. Each is a group too.
    clusters: BTreeMap<String, Vec<HostId>>,
    groups: BTreeMap<String, Vec<HostId>>,
    /// By `KEY=VALUE` of a tag.
    tagged: BTreeMap<String, Vec<HostId>>,
}

/// The source of a random selection: the seed, the part of the file, and the number within that part.
#[derive(Debug, Clone, Copy)]
pub(super) struct Draw {
    seed: u64,
    part: &'static str,
    index: u64,
    /// The number of earlier draws from this source, whose hosts are left out.
    pub(super) round: usize,
}

impl Draw {
    pub(super) const fn new(seed: u64, part: &'static str, index: u64) -> Self {
        Self { seed, part, index, round: 0 }
    }
}

impl NodeGroups {
    pub(super) fn add(&mut self, name: &str, host: HostId) {
        self.names.push((name.to_owned(), host));
        self.by_name.entry(name.to_owned()).or_default().push(host);
    }

    pub(super) fn add_to_cluster(&mut self, cluster: &str, host: HostId) {
        self.clusters.entry(cluster.to_owned()).or_default().push(host);
    }

    pub(super) fn add_tags(&mut self, tags: &BTreeMap<String, String>, host: HostId) {
        for (key, value) in tags {
            self.tagged.entry(format!("{key}={value}")).or_default().push(host);
        }
    }

    /// The groups for which a report has figures: zones, or else racks, the hosts in none of them, and those of
    /// `[groups]`.
    pub(super) fn reported(&self) -> impl Iterator<Item = (String, Vec<HostId>)> {
        let with = |tag: &str| {
            Vec::from_iter(self.tagged.iter().filter(|(it, _)| it.split('=').next() == Some(tag)))
        };
        let tag = if with("zone").len() > 1 { "zone" } else { "rack" };
        let tagged = with(tag);
        let covered: BTreeSet<&HostId> = tagged.iter().flat_map(|(_, hosts)| *hosts).collect();
        let others: Vec<HostId> =
            self.names.iter().map(|(_, host)| *host).filter(|host| !covered.contains(host)).collect();
        let others = (!covered.is_empty() && !others.is_empty()).then(|| (format!("no {tag}"), others));
        let owned = |(name, hosts): (&String, &Vec<HostId>)| (name.clone(), hosts.clone());
        tagged.into_iter().map(owned).chain(others).chain(self.groups.iter().map(owned))
    }

    pub(super) fn clusters(&self) -> impl Iterator<Item = &str> {
        self.clusters.keys().map(String::as_str)
    }

    pub(super) fn has_cluster(&self, name: &str) -> bool {
        self.clusters.contains_key(name)
    }

    /// The hosts of a cluster, in the order of the file.
    pub(super) fn cluster(&self, name: &str) -> &[HostId] {
        self.clusters.get(name).map_or(&[], Vec::as_slice)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    pub(super) fn name_of(&self, host: HostId) -> &str {
        let found = self.names.iter().find(|(_, h)| *h == host);
        found.map_or("", |(name, _)| name.as_str())
    }

    /// Reads `[groups]`. A group can refer to earlier groups.
    pub(super) fn read_groups(
        &mut self,
        reader: &mut TableReader<'_>,
        seed: u64,
    ) -> Result<(), ScenarioFault> {
        for (number, (name, item)) in (0_u64..).zip(reader.free()) {
            if self.by_name.contains_key(name) || self.has_cluster(name) || name == "all" {
                return Err(reader.fault(name, "a group whose name is not that of a node or cluster"));
            }
            let draw = Draw::new(seed, "file groups", number);
            let hosts = self.hosts(item, &reader.path_of(name), draw)?;
            self.groups.insert(name.to_owned(), hosts);
        }
        Ok(())
    }

    /// The hosts that `item` selects, in ascending order and without duplicates.
    pub(super) fn hosts(
        &self,
        item: &LocatedValue,
        path: &str,
        draw: Draw,
    ) -> Result<Vec<HostId>, ScenarioFault> {
        let mut hosts = match &item.value {
            TomlValue::Text(word) => self.word(word, item, path)?,
            TomlValue::List(list) => {
                let mut all = Vec::new();
                for item in list {
                    all.extend(self.hosts(item, path, draw)?);
                }
                all
            }
            TomlValue::Table(table) => self.drawn(TableReader::new(table, path), item, path, draw)?,
            TomlValue::Integer(_) | TomlValue::Float(_) | TomlValue::Flag(_) | TomlValue::Other(_) => {
                return Err(value_fault(path, item.line, &item.value, TARGET_WANT));
            }
        };
        hosts.sort_unstable();
        hosts.dedup();
        // `[]` and `{ pick = 0 }` select no node on purpose. Any other empty selection is a mistake.
        let meant = match &item.value {
            TomlValue::List(list) => list.is_empty(),
            TomlValue::Table(table) => {
                table.get("pick").is_some_and(|pick| pick.value == TomlValue::Integer(0))
            }
            _ => false,
        };
        if hosts.is_empty() && !meant && draw.round == 0 {
            return Err(value_fault(path, item.line, &item.value, "at least one node"));
        }
        Ok(hosts)
    }

    /// The single host that `item` selects.
    pub(super) fn host(&self, item: &LocatedValue, path: &str, draw: Draw) -> Result<HostId, ScenarioFault> {
        match self.hosts(item, path, draw)?.as_slice() {
            [host] => Ok(*host),
            hosts => {
                let want = format!("one node, not {}", hosts.len());
                Err(value_fault(path, item.line, &item.value, want))
            }
        }
    }

    fn word(&self, word: &str, item: &LocatedValue, path: &str) -> Result<Vec<HostId>, ScenarioFault> {
        if word == "all" {
            return Ok(self.names.iter().map(|(_, host)| *host).collect());
        }
        let named = [&self.groups, &self.by_name, &self.clusters, &self.tagged];
        let named = named.into_iter().find_map(|all| all.get(word));
        if let Some(hosts) = named {
            return Ok(hosts.clone());
        }
        if word.contains('=') {
            let known = one_of(word, self.tagged.keys().map(String::as_str));
            let known = if self.tagged.is_empty() { "no node has tags".to_owned() } else { known };
            return Err(value_fault(path, item.line, &item.value, format!("a tag of some node: {known}")));
        }
        if let Some(prefix) = word.strip_suffix('*') {
            let named = self.names.iter().filter(|(name, _)| name.starts_with(prefix));
            return Ok(named.map(|(_, host)| *host).collect());
        }
        if let Some((name, number)) = word.split_once('#')
            && let Some(hosts) = self.by_name.get(name)
        {
            let host = number.parse::<usize>().ok().and_then(|n| hosts.get(n.checked_sub(1)?));
            return host.map(|host| vec![*host]).ok_or_else(|| {
                let want = format!("{name}#1 to {name}#{}", hosts.len());
                value_fault(path, item.line, &item.value, want)
            });
        }
        if let Some(range) = range(word) {
            let mut hosts = Vec::new();
            for name in range {
                let Some(found) = self.by_name.get(&name) else {
                    let want = format!("nodes that exist: there is no {name}");
                    return Err(value_fault(path, item.line, &item.value, want));
                };
                hosts.extend(found);
            }
            return Ok(hosts);
        }
        if word.split_once("..").is_some_and(|(first, last)| range(&format!("{last}..{first}")).is_some()) {
            return Err(value_fault(path, item.line, &item.value, "a range with its lowest number first"));
        }
        let known = self.groups.keys().chain(self.clusters.keys()).chain(self.by_name.keys());
        let known = known.map(String::as_str);
        let want = format!("a node or group that exists: {}", one_of(word, ["all"].into_iter().chain(known)));
        Err(value_fault(path, item.line, &item.value, want))
    }

    fn drawn(
        &self,
        mut reader: TableReader<'_>,
        item: &LocatedValue,
        path: &str,
        draw: Draw,
    ) -> Result<Vec<HostId>, ScenarioFault> {
        let (round, draw) = (draw.round, Draw { round: 0, ..draw });
        let mut pool: Vec<HostId> = match reader.item("of") {
            Some(of) => self.hosts(of, &format!("{path}.of"), draw)?,
            None => self.names.iter().map(|(_, host)| *host).collect(),
        };
        if let Some(except) = reader.item("except") {
            let except = self.hosts(except, &format!("{path}.except"), draw)?;
            pool.retain(|host| !except.contains(host));
        }
        let share = reader.share("share")?;
        let count = reader.whole("pick", 0, u64::MAX);
        let too_many = format!("a whole number: at most {}, the number of nodes to pick from", pool.len());
        let count = count.map_err(|_| reader.fault("pick", &too_many))?;
        reader.finish()?;
        let count = match (count, share) {
            (Some(_), Some(_)) => return Err(reader.fault("share", "either pick or share")),
            (Some(count), None) => usize::try_from(count).unwrap_or(usize::MAX),
            (None, Some(share)) => ((pool.len() as f64 * share).round() as usize).max(1),
            (None, None) => {
                return if reader.has("of") || reader.has("except") {
                    Ok(pool)
                } else {
                    Err(value_fault(path, item.line, &item.value, "pick, share, of or except"))
                };
            }
        };
        if count > pool.len() {
            return Err(match share {
                Some(_) => value_fault(path, item.line, &item.value, "nodes to pick from, but none is left"),
                None => {
                    reader.fault("pick", format!("at most {}, the number of nodes to pick from", pool.len()))
                }
            });
        }
        // A longer draw begins with the same hosts as a shorter one.
        let [from, to] = [round, round + 1].map(|rounds| count.saturating_mul(rounds).min(pool.len()));
        Ok(pick(pool, to, &mut seed::stream(draw.seed, draw.part, draw.index)).split_off(from))
    }
}

/// Picks `count` hosts of `pool` at random. All subsets of this size are equally likely.
fn pick(mut pool: Vec<HostId>, count: usize, rng: &mut SmallRng) -> Vec<HostId> {
    for at in 0..count {
        let other = rng.random_range(at..pool.len());
        pool.swap(at, other);
    }
    pool.truncate(count);
    pool
}

/// Expands a range such as `n3..n7` to its names, including both ends.
fn range(word: &str) -> Option<impl Iterator<Item = String>> {
    let (first, last) = word.split_once("..")?;
    let (prefix, from) = numbered(first)?;
    let (other, to) = numbered(last)?;
    let prefix = prefix.to_owned();
    (prefix == other && from <= to).then(|| (from..=to).map(move |number| format!("{prefix}{number}")))
}

fn numbered(name: &str) -> Option<(&str, u32)> {
    let digits = name.bytes().rev().take_while(u8::is_ascii_digit).count();
    let (prefix, number) = name.split_at(name.len() - digits);
    Some((prefix, number.parse().ok()?))
}
