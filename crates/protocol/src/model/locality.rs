//! The region and zone that a registration names. An extension field holds them.

use super::{Extensions, NodeRecord, PackedService, ServiceRecord, service_field};

/// Where an instance runs. Each text is one line, and can be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceLocality {
    /// Such as `eu-west-1`.
    pub region: String,
    /// Such as `eu-west-1a`.
    pub zone: String,
}

impl ServiceLocality {
    /// Where a host is: its tags `region` and `zone`.
    pub fn of_node(node: &NodeRecord) -> Self {
        let tag = |key: &str| node.tags.get(key).cloned().unwrap_or_default();
        Self { region: tag("region"), zone: tag("zone") }
    }

    /// Where an instance is: what its registration names, and else where its host is.
    pub fn of_instance(instance: &PackedService, node: &NodeRecord) -> Self {
        let host = Self::of_node(node);
        let Some(own) = instance.extension(service_field::LOCALITY).and_then(|bytes| Self::decode(&bytes))
        else {
            return host;
        };
        let either = |own: String, of_host| if own.is_empty() { of_host } else { own };
        Self { region: either(own.region, host.region), zone: either(own.zone, host.zone) }
    }

    /// Whether it names a region or a zone.
    pub fn is_known(&self) -> bool {
        !self.region.is_empty() || !self.zone.is_empty()
    }

    /// Reads it from the extension fields of a service. `None` if it is missing or damaged.
    pub fn of(extensions: &Extensions) -> Option<Self> {
        Self::decode(extensions.get(&service_field::LOCALITY)?)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (region, zone) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
        Some(Self { region: region.to_owned(), zone: zone.to_owned() })
    }
}

impl ServiceRecord {
    /// Sets where the instance runs. Two empty texts remove it.
    pub fn set_locality(&mut self, ServiceLocality { region, zone }: &ServiceLocality) {
        if region.is_empty() && zone.is_empty() {
            self.extensions.remove(&service_field::LOCALITY);
        } else {
            self.extensions.insert(service_field::LOCALITY, format!("{region}\n{zone}").into_bytes());
        }
    }
}
