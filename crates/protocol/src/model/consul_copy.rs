//! Recognises the copies that `shoal consul` registers for the instances of the host's Consul agent.
//!
//! Only that command may change a copy. But whoever asks about the id that the instance has in Consul means the copy, until
//! the instance is registered with Shoal.

use super::{InstanceId, LocalState, ServiceRecord};

/// The key in the metadata of a copy. Its value names the directory of the original.
pub const COPY_MARK: &str = "shoal-copied-from";
const ID_PREFIX: &str = "consul:";

/// The id that the copy of Consul's instance `original` has, unless that is too long.
pub fn copy_id(original: &str) -> Option<InstanceId> {
    InstanceId::new(format!("{ID_PREFIX}{original}")).ok()
}

/// The reverse of [`copy_id`].
pub(crate) fn original_id(copy: &InstanceId) -> Option<&str> {
    copy.as_str().strip_prefix(ID_PREFIX)
}

/// All copies on this host.
pub(crate) fn copies(state: &LocalState) -> impl Iterator<Item = &ServiceRecord> {
    let from = InstanceId::new(ID_PREFIX).expect("is valid");
    let named = state.services.range(from..).take_while(|(id, _)| original_id(id).is_some());
    named.map(|(_, it)| &**it).filter(|it| it.id_in_consul().is_some())
}

impl ServiceRecord {
    /// The id in Consul, if this is a copy of an instance there.
    pub fn id_in_consul(&self) -> Option<&str> {
        original_id(&self.id).filter(|_| self.meta.contains_key(COPY_MARK))
    }
}

impl LocalState {
    /// The copy of the instance that has this id in Consul.
    pub fn consul_copy(&self, original: &str) -> Option<&ServiceRecord> {
        self.services.get(&copy_id(original)?).map(|it| &**it).filter(|it| it.id_in_consul().is_some())
    }
}
