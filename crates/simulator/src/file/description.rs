//! Merges the description of a cluster from another file into a scenario file: `include`.

use super::tree::{LocatedValue, TomlTable, TomlValue};

/// The number that the first line of an included file gets. No file has this many lines.
pub(super) const FIRST_LINE: usize = 1 << 30;
/// The keys that describe a cluster, and the size of its runs. Other keys of an included file describe what happens to
/// the cluster, and are ignored.
const KEYS: [&str; 12] = [
    "lasts",
    "seeds",
    "grid",
    "grid_sample",
    "network",
    "settings",
    "nodes",
    "groups",
    "latencies",
    "lines",
    "programs",
    "callers",
];

/// The description in `included`, with the keys of `own`. Lists are joined, and in tables the keys of `own` win.
pub(super) fn merged(mut included: TomlTable, own: TomlTable) -> TomlTable {
    included.keys.retain(|(key, _)| KEYS.contains(&key.as_str()));
    if let Some(LocatedValue { value: TomlValue::Table(settings), .. }) = own.get("settings") {
        remove_from_nodes(&mut included, settings);
    }
    included.line = own.line;
    for (key, item) in own.keys {
        let Some((_, known)) = included.keys.iter_mut().find(|(known, _)| *known == key) else {
            included.keys.push((key, item));
            continue;
        };
        match (&mut known.value, item.value) {
            (TomlValue::List(known), TomlValue::List(more)) => known.extend(more),
            (TomlValue::Table(known), TomlValue::Table(more)) => {
                known.keys.retain(|(key, _)| more.get(key).is_none());
                known.keys.extend(more.keys);
            }
            (_, value) => *known = LocatedValue { line: item.line, value },
        }
    }
    included
}

/// Removes the keys of `settings` from the nodes, so that the file which includes them decides.
fn remove_from_nodes(included: &mut TomlTable, settings: &TomlTable) {
    let Some(TomlValue::List(nodes)) = value_mut(included, "nodes") else { return };
    for node in nodes {
        let TomlValue::Table(node) = &mut node.value else { continue };
        node.keys.retain(|(key, _)| key != "profile" || settings.get(key).is_none());
        if let Some(TomlValue::Table(own)) = value_mut(node, "settings") {
            own.keys.retain(|(key, _)| settings.get(key).is_none());
        }
    }
}

fn value_mut<'a>(table: &'a mut TomlTable, key: &str) -> Option<&'a mut TomlValue> {
    table.keys.iter_mut().find(|(known, _)| known == key).map(|(_, item)| &mut item.value)
}
