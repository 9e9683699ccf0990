//! The table that gives each name its address on this host.
//!
//! Programs cache an address for as long as they like, so no name ever loses or changes its address, and a full table refuses new
//! names instead. Names that have never had a service may fill only a part of it.
//!
//! Several processes change the file: those of a reload, and `--hosts-line`. So each change takes a lock, reads the file, and
//! replaces it. What a process has already handed out wins over the file, which somebody may have deleted.
//!
//! ```text
//! shoal-names 1 244.0.0.0/6 consul
//! 245.18.7.33 web.virtual dns web
//! 246.90.4.12 db.virtual hosts -
//! ```
//!
//! Each line has the address, the name, how callers learn the address, and the service that the name has had.

use super::name::{NameDomain, NameMeaning, VirtualName};
use super::range::NameRange;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const FILE: &str = "names";
const HEADER: &str = "shoal-names";
const FORMAT: &str = "1";
const NAMES_MAX: usize = 8_192;
const UNUSED_MAX: usize = 2_048;
/// Further notes about one file are left out.
const NOTES_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NameEntry {
    pub(super) address: Ipv4Addr,
    pub(super) usage: NameUsage,
}

/// What is known about a name's use. It only ever grows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NameUsage {
    /// It is meant for `/etc/hosts`, so no query announces its callers.
    pub(super) is_in_hosts: bool,
    pub(super) service: Option<String>,
}

impl NameUsage {
    pub(super) const fn is_unused(&self) -> bool {
        !self.is_in_hosts && self.service.is_none()
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.is_in_hosts |= other.is_in_hosts;
        self.service = self.service.take().or(other.service);
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum NameRefusal {
    #[error("{UNUSED_MAX} names have never had a service, so a new name needs one")]
    TooManyUnused,
    #[error("the table has its maximum of {NAMES_MAX} names")]
    Full,
    #[error("cannot update {path}: {error}", path = .0.display(), error = .1)]
    Disk(PathBuf, io::Error),
}

/// No two names have the same address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct NameEntries {
    by_name: BTreeMap<VirtualName, NameEntry>,
    addresses: BTreeSet<Ipv4Addr>,
}

impl NameEntries {
    /// Returns false if the name has another address, or the address another name.
    fn insert(&mut self, name: VirtualName, entry: NameEntry) -> bool {
        let has_room = self.by_name.len() < NAMES_MAX;
        match self.by_name.get_mut(&name) {
            Some(known) if known.address == entry.address => known.usage.merge(entry.usage),
            None if has_room && self.addresses.insert(entry.address) => {
                drop(self.by_name.insert(name, entry))
            }
            Some(_) | None => return false,
        }
        true
    }
}

#[derive(Debug)]
pub(super) struct NameTable {
    directory: PathBuf,
    range: NameRange,
    domain: NameDomain,
    entries: NameEntries,
    /// What was wrong with the files, for the operator.
    pub(super) notes: Vec<String>,
}

impl NameTable {
    /// Reads nothing yet.
    pub(super) fn new(directory: &Path, range: NameRange, domain: NameDomain) -> Self {
        Self {
            directory: directory.to_owned(),
            range,
            domain,
            entries: NameEntries::default(),
            notes: Vec::new(),
        }
    }

    /// The range and the domain that the file was written for.
    pub(super) fn saved_settings(directory: &Path) -> Option<(NameRange, NameDomain)> {
        let text = fs::read_to_string(directory.join(FILE)).ok()?;
        let [HEADER, FORMAT, range, domain] = words_of(text.lines().next()?)[..] else { return None };
        Some((NameRange::parse(range).ok()?, NameDomain::parse(domain).ok()?))
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.join(FILE)
    }

    pub(super) const fn entries(&self) -> &BTreeMap<VirtualName, NameEntry> {
        &self.entries.by_name
    }

    /// Reads what other processes have added, and takes the names in `hosts`, which is the text of `/etc/hosts`.
    pub(super) fn refresh(&mut self, hosts: &str) -> Result<(), NameRefusal> {
        self.change(|table, entries| {
            for (number, line) in (1..).zip(hosts.lines()) {
                let words = words_of(line);
                let Some(address) = words.first().and_then(|word| word.parse().ok()) else { continue };
                let name = words.iter().find_map(|word| match table.domain.meaning_of(word) {
                    NameMeaning::Virtual(name) => Some(name),
                    NameMeaning::EmptyNonTerminal | NameMeaning::Foreign => None,
                });
                let Some(name) = name else { continue };
                let entry = NameEntry { address, usage: NameUsage { is_in_hosts: true, service: None } };
                if !table.range.is_for_names(address) || !entries.insert(name.clone(), entry) {
                    let name = table.domain.qualify(&name);
                    table.note(format!(
                        "line {number} of /etc/hosts gives {name} the address {address}, which does not lead to it: replace the line \
                         with the output of `shoal proxy {name} --hosts-line`"
                    ));
                }
            }
            Ok(())
        })
    }

    /// Returns the name's entry once it is on the disk.
    pub(super) fn reserve(&mut self, name: &VirtualName, usage: NameUsage) -> Result<NameEntry, NameRefusal> {
        self.change(|table, entries| {
            let unused = || entries.by_name.values().filter(|entry| entry.usage.is_unused()).count();
            let address = match entries.by_name.get(name) {
                Some(known) => known.address,
                None if entries.by_name.len() >= NAMES_MAX => return Err(NameRefusal::Full),
                None if usage.is_unused() && unused() >= UNUSED_MAX => {
                    return Err(NameRefusal::TooManyUnused);
                }
                None => {
                    let is_free = |address: &Ipv4Addr| !entries.addresses.contains(address);
                    table.range.choices(&name.to_string()).find(is_free).expect("the choices never end")
                }
            };
            entries.insert(name.clone(), NameEntry { address, usage });
            Ok(entries.by_name[name].clone())
        })
    }

    fn change<T>(
        &mut self,
        edit: impl FnOnce(&mut Self, &mut NameEntries) -> Result<T, NameRefusal>,
    ) -> Result<T, NameRefusal> {
        let path = self.path();
        let failed = |error| NameRefusal::Disk(path.clone(), error);
        let lock = File::options().create(true).append(true).mode(0o600).open(self.directory.join("lock"));
        let _lock = lock.and_then(|lock| lock.lock().map(|()| lock)).map_err(failed)?;
        let saved = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            result => result.map_err(failed)?,
        };
        let mut entries = self.merged_with(&String::from_utf8_lossy(&saved)).map_err(failed)?;
        let result = edit(self, &mut entries)?;
        let text = self.text_of(&entries);
        if text.as_bytes() != saved {
            self.save(&text).map_err(failed)?;
        }
        self.entries = entries;
        Ok(result)
    }

    fn merged_with(&mut self, text: &str) -> io::Result<NameEntries> {
        let (mut entries, path) = (self.entries.clone(), self.path());
        if text.is_empty() && !entries.by_name.is_empty() {
            self.note(format!("{} was lost, and is written again from memory", path.display()));
        }
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            let (address, name, how, service) = match words_of(line)[..] {
                [] | [HEADER, FORMAT, ..] => continue,
                [HEADER, format, ..] => {
                    return Err(io::Error::other(format!("it has the format {format}: expected {FORMAT}")));
                }
                [address, name, how @ ("dns" | "hosts"), service] => (address, name, how, service),
                _ => Default::default(),
            };
            let service = if service == "-" { None } else { Some(service.to_owned()) };
            let usage = NameUsage { is_in_hosts: how == "hosts", service };
            let why = match (address.parse(), VirtualName::parse(name)) {
                (Ok(address), Some(_)) if !self.range.is_for_names(address) => "is outside of the range",
                (Ok(address), Some(name)) => {
                    if entries.insert(name, NameEntry { address, usage }) {
                        continue;
                    }
                    "contradicts another one"
                }
                (Err(_), _) | (_, None) => "is damaged",
            };
            self.note(format!(
                "line {number} of {} {why}, so its name may get another address: restart the programs that have resolved it",
                path.display()
            ));
        }
        Ok(entries)
    }

    fn text_of(&self, entries: &NameEntries) -> String {
        let mut text = format!("{HEADER} {FORMAT} {} {}\n", self.range, self.domain);
        for (name, NameEntry { address, usage }) in &entries.by_name {
            let how = if usage.is_in_hosts { "hosts" } else { "dns" };
            writeln!(text, "{address} {name} {how} {}", usage.service.as_deref().unwrap_or("-")).ok();
        }
        text
    }

    fn save(&self, text: &str) -> io::Result<()> {
        let next = self.directory.join("names.new");
        let mut file = File::create(&next)?;
        file.set_permissions(Permissions::from_mode(0o644))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(next, self.path())?;
        File::open(&self.directory)?.sync_all()
    }

    fn note(&mut self, note: String) {
        if self.notes.len() < NOTES_MAX {
            self.notes.push(note);
        }
    }
}

fn words_of(line: &str) -> Vec<&str> {
    line.split('#').next().unwrap_or_default().split_whitespace().collect()
}

#[cfg(test)]
mod tests;
