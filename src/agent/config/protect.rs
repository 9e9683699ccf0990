//! Protected services: `[[protect]]` tables, and `service_key_files`.

use super::key_lines::key_of;
use super::raw::RawConfig;
use super::section::{self, ConfigSection};
use super::{ConfigFault, Remark};
use crate::model::protection::{ProtectRule, Protection};
use crate::node::{files, keys};
use std::path::Path;
use std::sync::Arc;

/// The key of the tables.
pub(super) const KEY: &str = "protect";
pub(super) const FILES_KEY: &str = "service_key_files";

#[derive(Debug, Clone)]
pub(super) struct ProtectConfig {
    pub(super) key_files: Vec<String>,
    /// Why key files cannot be used. The host's other services must not depend on them, so the agent starts anyway.
    key_faults: Vec<String>,
    pub(super) protection: Arc<Protection>,
}

impl ProtectConfig {
    pub(super) fn from_raw(raw: &RawConfig) -> Result<Self, ConfigFault> {
        let key_files = raw.texts(FILES_KEY, "a list of files from `shoal protect keygen`")?;
        let (mut own, mut key_faults) = (Vec::new(), Vec::new());
        for (at, file) in key_files.iter().map(Path::new).enumerate() {
            let what = format!("{FILES_KEY}: {}", files::path_of_secret(file).display());
            let origin = raw.origin_inside(FILES_KEY, at, "");
            match keys::read_service_keys(file) {
                Ok(keys) => own.extend(keys),
                Err(why) => key_faults.push(ConfigFault::Definition { origin, what, why }.to_string()),
            }
        }
        let mut protection = Protection::new(own);
        for (at, value) in raw.list(KEY, "[[protect]] tables with services and keys")?.iter().enumerate() {
            add_rule(&mut protection, value).map_err(|why| ConfigFault::Definition {
                origin: raw.origin_inside(KEY, at, key_of(&why)),
                what: KEY.to_owned(),
                why,
            })?;
        }
        Ok(Self { key_files, key_faults, protection: Arc::new(protection) })
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.key_files.iter().map(Path::new)
    }

    pub(super) fn remarks(&self) -> impl Iterator<Item = Remark> {
        let own = self.protection.keys().iter().map(|key| key.public());
        let unlisted = own.filter(|key| self.protection.rules().iter().all(|rule| !rule.keys.contains(key)));
        let faults = self.key_faults.iter().map(|fault| Remark::new(fault.clone(), true));
        let unused = unlisted.map(|key| {
            Remark::new(format!("{FILES_KEY}: no [[protect]] rule lists {key}, so it signs nothing"), false)
        });
        let defects = self.protection.defects().into_iter();
        faults.chain(unused).chain(defects.map(|defect| Remark::new(format!("[[{KEY}]]: {defect}"), false)))
    }

    pub(super) fn show(&self) -> Vec<toml::Value> {
        let show = |rule: &ProtectRule| {
            let mut table = toml::Table::from_iter([
                ("services".to_owned(), rule.services.clone().into()),
                ("keys".to_owned(), rule.keys.iter().map(ToString::to_string).collect::<Vec<_>>().into()),
                ("enforce".to_owned(), rule.enforce.into()),
            ]);
            table.extend(rule.trust_links.map(|trusts| ("trust_links".to_owned(), trusts.into())));
            toml::Value::Table(table)
        };
        self.protection.rules().iter().map(show).collect()
    }
}

fn add_rule(protection: &mut Protection, value: &toml::Value) -> Result<(), String> {
    let table = ConfigSection::new(value.as_table().ok_or("expected a table")?);
    if table.get(FILES_KEY).is_some() {
        return Err(format!(
            "{FILES_KEY} is inside this table: expected it above the first table of the file"
        ));
    }
    table.allow_keys(&["services", "keys", "enforce", "trust_links"])?;
    let list = |key| {
        table.get(key).and_then(section::texts).ok_or_else(|| format!("{key}: expected a list of texts"))
    };
    let flag = |key| table.value(key, "true or false", toml::Value::as_bool);
    protection.add_rule(
        &list("services")?,
        &list("keys")?,
        flag("enforce")?.unwrap_or(true),
        flag("trust_links")?,
    )
}
