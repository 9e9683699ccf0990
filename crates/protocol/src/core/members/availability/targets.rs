//! Reads from a member's table which of its ports others may connect to.

use crate::core::replica::catalog::Catalog;
use crate::model::{ContactablePorts, EntryKey, Port, RegistrarKind};
use crate::wire::frame::MemberUpdate;
use crate::wire::port_report::handshake_key;
use crate::wire::record;
use std::collections::BTreeSet;
use std::time::Duration;

const WATCHED_MAX: usize = 16;
/// Each full hundred of instances delays the next reading by this time.
const REUSE_PER_HUNDRED: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct CheckTargets {
    pub(super) ports: BTreeSet<Port>,
    /// The `ports` at which an instance or its agent asks for checks of the handshake alone.
    pub(super) handshake_only: BTreeSet<Port>,
    /// The `ports` that restart watchers try.
    pub(super) watched: BTreeSet<Port>,
    /// Whether `watched` omits any instance.
    pub(super) has_unwatched: bool,
    /// Whether a registrar maintains instances of pods or containers there.
    pub(super) has_pods: bool,
    pub(super) instances: u32,
}

impl CheckTargets {
    pub(super) fn read(member: &MemberUpdate, catalog: &Catalog) -> Self {
        let (Some(owner), Some(node)) = (catalog.owner(member.key), catalog.node_record(member.key)) else {
            return Self::default();
        };
        let has_pods = owner.keys().any(
            |entry| matches!(entry, EntryKey::Check(id) if RegistrarKind::of_check_id(id.as_str()).is_some()),
        );
        let mut targets = Self { has_pods, ..Self::default() };
        let mut contactable = ContactablePorts::default();
        for service in owner.entries().filter_map(record::unpack_service) {
            targets.instances += 1;
            let contact = service.unasked_contact(member.addr.ip(), node.on_agent_failure());
            let Some(port) = contactable.add(contact) else {
                targets.has_unwatched = true;
                continue;
            };
            targets.ports.insert(port);
            if !contactable.allows_eof_test(port) || catalog.bytes(member.key, &handshake_key(port)).is_some()
            {
                targets.handshake_only.insert(port);
            }
            if service.excludes_tcp() || targets.watched.len() >= WATCHED_MAX {
                targets.has_unwatched = true;
            } else {
                targets.watched.insert(port);
            }
        }
        targets
    }

    /// A large table arrives in many datagrams, and reading all of it after each one would take quadratic time.
    pub(super) fn reusable_for(&self) -> Duration {
        REUSE_PER_HUNDRED * (self.instances / 100)
    }
}
