//! Keeps entries that may not use their [protected name](crate::model::protection) out of the view.
//!
//! Every interface reads the view, so this one filter covers all of them, and the saved catalog too. A verdict keeps its record and
//! the verified key. So an unchanged record is verified only once, whatever happens to its node or to the rules.

use super::Mirror;
use crate::core::Agent;
use crate::model::protection::ServicePublicKey;
use crate::model::{
    EntryKey, Generation, InstanceId, NodeKey, NodeRecord, PackedService, PreparedQuery, Version,
};
use crate::view::{ProtectedEntry, ProtectionFault};
use crate::wire::query;
use crate::wire::signature::InstanceSignature;
use std::net::IpAddr;
use std::sync::Arc;

/// Signatures to verify for one publication. That takes about 10 ms.
const VERIFICATIONS_MAX: usize = 128;

impl Mirror {
    /// Takes over the agent's rules. Pass each entry to [`Self::judge_again`] afterwards, and then call [`Self::end_judging`].
    pub fn follow_protection(&mut self, agent: &Agent) {
        self.builder.set_protection(Arc::clone(agent.config().protection()));
        self.dirty = true;
    }

    /// Applies the current rules to an entry.
    pub fn judge_again(&mut self, agent: &Agent, owner: NodeKey, key: &EntryKey) {
        if query::name_of(key).is_some() {
            return self.entry(agent, owner, key);
        }
        let EntryKey::Service(id) = key else { return };
        // The catalog lacks the version in the view while the parts of the next one are missing.
        let known =
            self.builder.protected().get(&(owner, key.clone())).and_then(|known| known.record.clone());
        let Some(record) = known.clone().or_else(|| self.builder.record_of(owner, id)) else { return };
        if known.is_some() || agent.config().protection().allowed_keys(record.name()).is_some() {
            self.put_instance(agent, owner, id, record, self.builder.node_ip(owner));
            // Its SRV target depends on the rules.
            self.builder.touch_instance(owner, id);
            self.dirty = true;
        }
    }

    /// All entries follow the current rules now.
    pub fn end_judging(&mut self, agent: &Agent) {
        if agent.config().protection().enforces_any() {
            self.builder.clear_log();
            self.dirty = true;
        }
    }

    /// Whether instances wait for [`Self::verify_pending`]. Their previous versions stay in the view meanwhile.
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Copies as many waiting instances as the next publication has time for.
    pub fn verify_pending(&mut self, agent: &Agent) {
        while self.verifications < VERIFICATIONS_MAX
            && let Some((owner, key)) = self.pending.pop_first()
        {
            self.entry(agent, owner, &key);
        }
    }

    /// Copies a new version of an instance. A large table becomes visible at once, so some of its instances may have to wait.
    pub(super) fn receive_instance(
        &mut self,
        agent: &Agent,
        owner: NodeKey,
        id: &InstanceId,
        record: PackedService,
    ) {
        if self.verifications >= VERIFICATIONS_MAX
            && owner != agent.identity().name.key()
            && agent.config().protection().allowed_keys(record.name()).is_some()
        {
            self.pending.insert((owner, EntryKey::Service(id.clone())));
        } else {
            self.put_instance(agent, owner, id, record, self.builder.node_ip(owner));
        }
    }

    /// Shows or hides an instance of a node at `ip`. Without a record of the node, the builder shows nothing anyway.
    pub(super) fn put_instance(
        &mut self,
        agent: &Agent,
        owner: NodeKey,
        id: &InstanceId,
        record: PackedService,
        ip: Option<IpAddr>,
    ) {
        let (protection, place) = (agent.config().protection(), (owner, EntryKey::Service(id.clone())));
        let Some(keys) = protection.allowed_keys(record.name()) else {
            self.forget_verdict(&place);
            return self.builder.put_service(owner, record);
        };
        let (signer, fault) = match self.signer_of(agent, &place, &record, &keys) {
            Ok((key, signed_ip)) if ip.is_some_and(|ip| ip != signed_ip) => {
                (Some(key), Some(ProtectionFault::NodeMoved))
            }
            Ok((key, _)) => (Some(key), None),
            Err(fault) => (None, Some(fault)),
        };
        let is_hidden = fault.is_some() && protection.enforces(record.name());
        let verdict = ProtectedEntry { record: Some(record.clone()), signer, fault, is_hidden };
        self.builder.protected_mut().insert(place, Arc::new(verdict));
        if is_hidden {
            self.builder.hide_service(owner, id);
        } else {
            self.builder.put_service(owner, record);
        }
    }

    fn signer_of(
        &mut self,
        agent: &Agent,
        place: &(NodeKey, EntryKey),
        record: &PackedService,
        keys: &[ServicePublicKey],
    ) -> Result<(ServicePublicKey, IpAddr), ProtectionFault> {
        let signature = InstanceSignature::of(record).ok_or(ProtectionFault::Unsigned)?;
        let known = self.builder.protected().get(place).filter(|known| known.record.as_ref() == Some(record));
        let mut verified = known.and_then(|known| known.signer);
        // Only this agent writes its own table.
        if place.0 == agent.identity().name.key() {
            verified =
                verified.or(agent.config().protection().signer_for(record.name()).map(|key| key.public()));
        }
        let mut fault = ProtectionFault::UnlistedKey;
        for key in keys.iter().filter(|key| signature.names(key)) {
            self.verifications += usize::from(verified != Some(*key));
            if verified == Some(*key) || signature.is_valid(record, place.0, key) {
                return Ok((*key, signature.ip));
            }
            fault = ProtectionFault::BadSignature;
        }
        Err(fault)
    }

    pub(super) fn forget_verdict(&mut self, place: &(NodeKey, EntryKey)) {
        if self.builder.protected().contains_key(place) {
            self.builder.protected_mut().remove(place);
        }
    }

    /// Node records are unsigned, and move the instances that have no address. So no protected instance is ever in the builder
    /// together with another address than its signed one.
    pub(super) fn put_node(
        &mut self,
        agent: &Agent,
        owner: NodeKey,
        node: Option<(Generation, Version, NodeRecord)>,
    ) {
        let ip = node.as_ref().map(|(_, _, node)| node.addr.ip());
        let mut matching = Vec::new();
        if ip.is_some() && ip != self.builder.node_ip(owner) {
            let verdicts = self.builder.protected().clone();
            for ((_, key), verdict) in
                verdicts.range((owner, EntryKey::Node)..).take_while(|((of, _), _)| *of == owner)
            {
                let (EntryKey::Service(id), Some(record), Some(_)) = (key, &verdict.record, verdict.signer)
                else {
                    continue;
                };
                if record.signed_ip() == ip {
                    matching.push((id.clone(), record.clone()));
                } else {
                    self.put_instance(agent, owner, id, record.clone(), ip);
                }
            }
        }
        self.builder.set_node(owner, node);
        for (id, record) in matching {
            self.put_instance(agent, owner, &id, record, ip);
        }
    }

    /// Queries are unsigned. So another host's query with a protected name may lead only to the service of that name.
    pub(super) fn put_query(
        &mut self,
        agent: &Agent,
        owner: NodeKey,
        name: &str,
        query: Option<PreparedQuery>,
    ) {
        let (protection, place) = (agent.config().protection(), (owner, query::entry_key(name)));
        // The API also finds a query by its ID, and a name takes precedence.
        let is_like_id = !protection.rules().is_empty() && name.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        let Some(query) = query else {
            self.forget_verdict(&place);
            return self.builder.set_query(owner, name, None);
        };
        let mut is_hidden = false;
        if is_like_id || protection.allowed_keys(name).is_some() {
            let is_foreign =
                owner != agent.identity().name.key() && (is_like_id || query.service.to_lowercase() != name);
            is_hidden =
                is_foreign && if is_like_id { protection.enforces_any() } else { protection.enforces(name) };
            let fault = is_foreign.then_some(ProtectionFault::ForeignQuery);
            let verdict = ProtectedEntry { record: None, signer: None, fault, is_hidden };
            self.builder.protected_mut().insert(place, Arc::new(verdict));
        } else {
            self.forget_verdict(&place);
        }
        self.builder.set_query(owner, name, if is_hidden { None } else { Some(query) });
    }
}
