//! The region and zone that a registration names. An extension field holds them, which older agents relay unread.

use super::{Extensions, ServiceRecord};

/// The extension field of a service: its region, a line feed, and its zone.
const LOCALITY_FIELD: u16 = 4;

/// Where an instance runs. Each text is one line, and can be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceLocality {
    /// Such as `eu-west-1`.
    pub region: String,
    /// Such as `eu-west-1a`.
    pub zone: String,
}

impl ServiceLocality {
    /// Reads it from the extension fields of a service. `None` if it is missing or damaged.
    pub fn of(extensions: &Extensions) -> Option<Self> {
        let (region, zone) = std::str::from_utf8(extensions.get(&LOCALITY_FIELD)?).ok()?.split_once('\n')?;
        Some(Self { region: region.to_owned(), zone: zone.to_owned() })
    }
}

impl ServiceRecord {
    /// Sets where the instance runs. Two empty texts remove it.
    pub fn set_locality(&mut self, ServiceLocality { region, zone }: &ServiceLocality) {
        if region.is_empty() && zone.is_empty() {
            self.extensions.remove(&LOCALITY_FIELD);
        } else {
            self.extensions.insert(LOCALITY_FIELD, format!("{region}\n{zone}").into_bytes());
        }
    }
}
