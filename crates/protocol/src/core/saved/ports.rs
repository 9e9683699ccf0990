//! Saves what port checks have found, beyond a member's open ports.
//!
//! Each fact is a *note*: the deletion of a port report whose ID no real report has. A new kind of record would be plainer, but a
//! reader discards a file with an unknown record, so a rollback would lose the saved catalog.

use crate::model::{PackedEntry, PortTrouble, PortTroubles, entry_kind};

const REACHED: &str = "reached";
/// Closed ports follow from the member's table.
const PREFIXES: [(PortTrouble, &str); 2] = [(PortTrouble::Mute, "mute:"), (PortTrouble::Hung, "hung:")];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SavedPorts {
    pub(crate) is_reached: bool,
    pub(crate) troubles: PortTroubles,
}

impl SavedPorts {
    pub(in crate::core) fn notes(&self) -> Vec<PackedEntry> {
        let mut ids = Vec::new();
        if self.is_reached {
            ids.push(REACHED.to_owned());
        }
        for (wanted, prefix) in PREFIXES {
            let ports = self.troubles.iter().filter(|(_, trouble)| **trouble == wanted);
            ids.extend(ports.map(|(port, _)| format!("{prefix}{port}")));
        }
        ids.iter().map(|id| PackedEntry::deleted(entry_kind::PORT_REPORT, id)).collect()
    }

    /// Applies the note with this ID. Unknown IDs are ignored.
    pub(super) fn replay(&mut self, id: &str) {
        self.is_reached |= id == REACHED;
        for (trouble, prefix) in PREFIXES {
            if let Some(Ok(port)) = id.strip_prefix(prefix).map(str::parse) {
                self.troubles.insert(port, trouble);
            }
        }
    }
}
