//! Decides what an ambiguous name in `service()` means, from the services and links that the renderer has ever seen.
//!
//! `eu.db` is either a service of that name or `db` with the tag `eu`. Released templates rely on both, so the text cannot
//! decide. The current catalog must not decide either, because the name would then switch to another service exactly when
//! its own is down. So a name means the first of its [readings] that has ever had an instance, and `@NAME` is syntax once
//! that link has existed. These facts are saved next to the output files, so that a restart changes no meaning.
//!
//! If an output file lacks its saved facts and a name has an unknown cluster, the file is replaced only if it loses no address, port
//! or hostname. Otherwise the template fails. This does not apply if a number follows the `@`.

use super::service_name::{NameReading, readings};
use super::table::{ANY_CLUSTER, TOPICS_MAX};
use super::target::{beside, place_of, prepare_at};
use crate::host::edge::disk::{OpenMode, disk};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// Beyond this number of facts, the ones that no template needs are forgotten. A name needs at most two.
const FACTS_MAX: usize = 2 * TOPICS_MAX;
/// Maximum size of the file: enough for [`FACTS_MAX`] facts with the longest names.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// A reading that has had an instance.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct SeenService {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
}

impl From<&NameReading<'_>> for SeenService {
    fn from(reading: &NameReading<'_>) -> Self {
        Self {
            name: reading.service.to_owned(),
            tag: reading.tag.map(str::to_owned),
            cluster: reading.cluster.map(str::to_owned),
        }
    }
}

/// The facts that decide between readings. Its JSON is the format of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SeenNames {
    services: BTreeSet<SeenService>,
    clusters: BTreeSet<String>,
}

impl SeenNames {
    fn readings<'a>(&self, name: &'a str) -> Vec<NameReading<'a>> {
        readings(name, &|cluster| cluster == ANY_CLUSTER || self.clusters.contains(cluster))
    }

    fn has_seen(&self, reading: &NameReading<'_>) -> bool {
        self.services.contains(&reading.into())
    }

    /// What `name` means now. If no reading has been seen, its last dot ends a tag, as in DNS.
    pub(super) fn meaning<'a>(&self, name: &'a str) -> NameReading<'a> {
        let all = self.readings(name);
        let seen = all.iter().find(|reading| self.has_seen(reading));
        let tagged = all.iter().find(|reading| reading.tag.is_some());
        *seen.or(tagged).or(all.last()).expect("a name has at least its literal reading")
    }

    /// The readings of `name` that would take over if they had an instance, in the order of precedence.
    pub(super) fn rivals<'a>(&self, name: &'a str) -> Vec<NameReading<'a>> {
        let mut all = self.readings(name);
        // If the last reading applies already, seeing it can only end a warning.
        all.pop_if(|last| *last == self.meaning(name) && last.suffix().is_none());
        all.into_iter().take_while(|reading| !self.has_seen(reading)).collect()
    }

    /// The cluster that `name` would refer to if there were such a link.
    pub(super) fn awaited_cluster<'a>(&self, name: &'a str) -> Option<&'a str> {
        let meaning = self.meaning(name);
        match meaning.suffix() {
            Some((_, "@", cluster)) if !self.has_seen(&meaning) => Some(cluster),
            _ => None,
        }
    }

    /// A warning if `name` looks like syntax, but is neither valid nor the name of a service.
    pub(super) fn warning(&self, name: &str) -> Option<String> {
        let meaning = self.meaning(name);
        if self.has_seen(&meaning) {
            return None;
        }
        let problem = meaning.suffix_problem()?;
        Some(format!(
            "service({name:?}) returns no instances: {problem}; if this is the service's own name, add literal=true"
        ))
    }

    pub(super) fn add_service(&mut self, reading: &NameReading<'_>) {
        self.services.insert(reading.into());
    }

    pub(super) fn add_cluster(&mut self, cluster: &str) {
        self.clusters.insert(cluster.to_owned());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty() && self.clusters.is_empty()
    }

    /// Enforces [`FACTS_MAX`] without changing the meaning of the `used` names.
    pub(super) fn trim<'a>(&mut self, used: impl Iterator<Item = &'a str>) {
        if self.services.len() + self.clusters.len() > FACTS_MAX {
            let needed: BTreeSet<SeenService> = used.map(|name| (&self.meaning(name)).into()).collect();
            self.services.retain(|service| needed.contains(service));
            self.clusters.retain(|name| needed.iter().any(|service| service.cluster.as_ref() == Some(name)));
        }
    }

    /// Adds the facts that were saved for the output file `out`.
    pub(super) fn load(&mut self, out: &Path) -> Result<(), String> {
        let path = file_of(out);
        let read = || -> io::Result<Self> {
            let file = disk().open(&path, OpenMode::Read)?;
            Ok(serde_json::from_reader(io::BufReader::new(file.take(FILE_BYTES_MAX)))?)
        };
        match read() {
            Ok(saved) => {
                self.services.extend(saved.services);
                self.clusters.extend(saved.clusters);
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(format!(
                "{} cannot be read, so the current catalog decides what names in service() mean: {error}",
                path.display()
            )),
        }
    }

    /// Saves the facts durably for the output file `out`, unless they are unchanged.
    pub(super) fn save(&self, out: &Path) -> Result<(), String> {
        let path = file_of(out);
        let write = || -> io::Result<()> {
            let Some(staged) = prepare_at(path.clone(), &serde_json::to_vec(self)?)? else { return Ok(()) };
            let directory = staged.path().with_file_name("");
            staged.replace()?;
            disk().sync_dir(&directory)
        };
        write().map_err(|error| {
            format!(
                "{} cannot be written, so names in service() may change their meaning after a restart: {error}",
                path.display()
            )
        })
    }
}

/// Whether facts have been saved for the output file `out`.
pub(super) fn exists(out: &Path) -> bool {
    disk().exists(&file_of(out))
}

/// Whether the file `out` has something like an address, port or hostname that `text` lacks.
pub(super) fn would_lose_addresses(out: &Path, text: &str) -> bool {
    fn addresses(text: &str) -> impl Iterator<Item = &str> {
        let words = text.split(|c: char| !c.is_alphanumeric() && !".:-_".contains(c));
        words.filter(|word| word.trim_matches('.').contains(|c: char| c.is_ascii_digit() || c == '.'))
    }
    let Ok(old) = super::target::read(out) else { return false };
    let kept: BTreeSet<&str> = addresses(text).collect();
    addresses(&String::from_utf8_lossy(&old)).any(|address| !kept.contains(address))
}

fn file_of(out: &Path) -> PathBuf {
    beside(place_of(out).as_deref().unwrap_or(out), "names")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn forgets_only_unused_names_beyond_the_limit() {
        let mut seen = SeenNames::default();
        for number in 0..=FACTS_MAX {
            seen.trim([].into_iter());
            seen.add_service(&NameReading { service: &format!("{number}.db"), ..NameReading::default() });
        }
        seen.add_cluster("eu");
        seen.trim(["7.db", "web@eu"].into_iter());
        assert_eq!(["7.db", "8.db", "web@eu"].map(|name| seen.meaning(name).service), ["7.db", "db", "web"]);
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn suffix_is_either_understood_or_quoted_in_a_warning(
            name in r"(web|passing|eu|é|ns=default|[.,?@~|&]){1,8}",
        ) {
            let mut seen = SeenNames::default();
            seen.add_cluster("eu");
            let meaning = seen.meaning(&name);
            let is_understood = !format!("{}{}", meaning.tag.unwrap_or(""), meaning.service).contains(['?', '@', '~', '|']);
            let is_quoted = seen.warning(&name).is_some_and(|warning| warning.contains(&name));
            prop_assert_ne!(is_understood, is_quoted);
        }
    }
}
