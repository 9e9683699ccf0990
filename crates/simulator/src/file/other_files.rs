//! Recognises a file that was written without knowing the format, or is no scenario at all.
//!
//! Such a file lacks `lasts`, but to say only that would lead its author through one error after the other.

use super::error::{FileFault, ScenarioFault, near};
use super::tree::TomlTable;

const SKELETON: &str = "the keys of a scenario: lasts = \"60s\", [[nodes]] with a count, and optionally [[faults]], [[callers]] and [expect]";

/// Keys at the top of a file, and what they show.
const SIGNS: [(&[&str], &str); 2] = [
    (
        &["bind", "node", "join", "socket", "data_dir", "key_file", "service", "services", "cluster"],
        "a scenario, but this looks like an agent's configuration; `shoal simulate --from-cluster` writes a scenario",
    ),
    (&["hosts", "agents", "count", "size", "duration", "time", "length", "name", "scenario"], SKELETON),
];

pub(super) fn refuse_other_kind_of_file(table: &TomlTable) -> Result<(), ScenarioFault> {
    let is_misspelt = |(key, _): &(String, _)| key != "hosts" && !near(key, ["lasts"]).is_empty();
    if table.keys.iter().any(is_misspelt) {
        return Ok(());
    }
    for (keys, advice) in SIGNS {
        if let Some((key, item)) = table.keys.iter().find(|(key, _)| keys.contains(&key.as_str())) {
            let want = advice.to_owned();
            let fault = FileFault::UnknownKey { key: key.clone(), value: item.value.to_string(), want };
            return Err(ScenarioFault { line: Some(item.line), fault });
        }
    }
    Ok(())
}
