//! How each datagram is opened and sealed, also during a migration and while the keys of the key file are awaited.

use super::Keys;
use super::file_rotation::FileRotation;
use super::key_search::{KeySearch, KeySearchFinding, KeySearchRound};
use super::keyring::Keyring;
use super::transition::{FormerEnvelope, Transition};
use crate::core::Outgoing;
use crate::core::context::Cx;
use crate::core::event::Event;
use crate::core::members::MemberList;
use crate::core::replica::catalog::Catalog;
use crate::core::signal::Signal;
use crate::model::{EntryKey, Instant, KeyId, KeyMaterial, MigrationNotice};
use crate::wire::datagram::{self, Frames, frames_of_plain};
use crate::wire::{Dropped, Frame};
use std::net::SocketAddr;
use std::time::Duration;

/// What tells which keys other members have: the member list, and their records.
#[derive(Clone, Copy)]
pub(crate) struct KeyEvidence<'a> {
    pub(crate) members: &'a MemberList,
    pub(crate) catalog: &'a Catalog,
}

impl KeyEvidence<'_> {
    /// The keys that the live member at `addr` has published.
    fn keys_at(self, addr: SocketAddr) -> Option<Vec<KeyId>> {
        self.catalog.node_record(self.members.peers().live_at(addr)?)?.keys()
    }
}

/// The keys of the key file, once a member has responded to them.
pub(crate) struct FoundKeys {
    pub(crate) responder: SocketAddr,
    pub(crate) keyring: Keyring,
    /// 32 unpredictable bytes.
    pub(crate) secret: [u8; 32],
    /// See [`KeySearch::is_rollout`].
    pub(crate) is_rollout: bool,
}

impl Keys {
    // ---- received datagrams

    /// Whether a datagram has the cluster's former name or keys.
    pub(crate) fn is_former(&self, bytes: &[u8], cx: &Cx) -> bool {
        self.transition.as_ref().is_some_and(|it| it.recognises(bytes, cx.config.max_datagram_bytes, cx.now))
    }

    /// Returns the frames of a datagram. If it is sealed, they are decrypted into `opened`.
    pub(crate) fn open<'a>(
        &mut self,
        from: SocketAddr,
        bytes: &'a [u8],
        opened: &'a mut Vec<u8>,
        members: &MemberList,
        cx: &Cx,
    ) -> Result<Frames<'a>, Dropped> {
        if self.is_former(bytes, cx)
            && let Some(transition) = &mut self.transition
        {
            return transition.open(from, bytes, opened, cx.now);
        }
        let (header, body) = datagram::read(bytes, cx.out.datagrams.cluster, cx.config.max_datagram_bytes)?;
        match (&mut self.sealing, header.key) {
            (Some(sealing), _) => {
                sealing.open(from, members.peers().is_live_at(from), header, bytes, opened, cx.now)?;
                Ok(Frames::new(opened))
            }
            (None, None) => Ok(Frames::new(body)),
            (None, Some(_)) => Err(Dropped::UnknownKey),
        }
    }

    /// Remembers with which envelope a peer's last datagram came.
    pub(crate) fn note_envelope(&mut self, peer: SocketAddr, is_former: bool) {
        if let Some(transition) = &mut self.transition {
            transition.note(peer, !is_former);
        }
    }

    /// Reports the key that the last datagram was sealed with and that this agent lacks, if that is due.
    pub(crate) fn report_missing(&mut self, cx: &mut Cx) {
        if let Some(missing) = self.sealing.as_mut().and_then(|sealing| sealing.missing_to_report(cx.now)) {
            cx.out.emit(Event::KeyMissing(missing));
        }
    }

    // ---- datagrams to send

    /// Seals a datagram with a key that the receiver has, as far as this agent knows.
    pub(crate) fn seal(&mut self, to: SocketAddr, bytes: &mut Vec<u8>, cluster: KeyEvidence<'_>) {
        if self.needs_former(to, bytes, cluster)
            && let Some(transition) = &mut self.transition
        {
            return transition.seal(to, bytes);
        }
        let Some(sealing) = &mut self.sealing else { return };
        if sealing.other_key_of(to).is_some()
            && cluster.keys_at(to).is_some_and(|keys| keys.contains(&sealing.primary()))
        {
            sealing.forget_other(to);
        }
        sealing.seal(to, bytes);
    }

    /// Switches to another key for `to`, which has not answered: with several keys, any one may be the one that both
    /// have.
    pub(crate) fn try_another(&mut self, to: SocketAddr) {
        if let Some(transition) = &mut self.transition {
            transition.try_other(to);
            if transition.applies_to(to) {
                return;
            }
        }
        if let Some(sealing) = &mut self.sealing {
            sealing.try_next(to);
        }
    }

    /// Whether a plain datagram to `to` gets the former envelope.
    fn needs_former(&self, to: SocketAddr, bytes: &[u8], cluster: KeyEvidence<'_>) -> bool {
        let Some(transition) = self.transition.as_ref().filter(|it| it.is_sending()) else {
            return false;
        };
        let has_changed =
            self.has_new_keys(to, transition, cluster).unwrap_or_else(|| !transition.applies_to(to));
        !has_changed && !frames_of_plain(bytes).any(|frame| matches!(frame, Ok(Frame::Keyring(_))))
    }

    /// What the record of the member at `addr` says. It outweighs its last datagram, which may be from before it went back.
    fn has_new_keys(
        &self,
        addr: SocketAddr,
        transition: &Transition,
        cluster: KeyEvidence<'_>,
    ) -> Option<bool> {
        let new = self.keyring().map(|ring| ring.primary().id());
        if new.map_or(!transition.is_sealed(), |id| transition.has_key(id)) {
            return None;
        }
        let (peers, catalog) = (cluster.members.peers(), cluster.catalog);
        let key = peers.live_at(addr)?;
        let (generation, ..) = catalog.packed(key, &EntryKey::Node)?;
        // The record of an earlier run says nothing.
        let is_current = generation == peers.get(key)?.epoch.generation();
        let keys = catalog.node_record(key).filter(|_| is_current)?.keys().unwrap_or_default();
        match new {
            // A member can lack the primary key during a rotation, and still have another new one.
            Some(_) => Some(self.ids().iter().any(|id| keys.contains(id))),
            None => Some(keys.is_empty()),
        }
    }

    // ---- migrations

    /// The former envelope, while it is accepted.
    pub(crate) fn transition(&self) -> Option<&Transition> {
        self.transition.as_deref()
    }

    pub(crate) const fn migration(&self) -> Option<&MigrationNotice> {
        self.migration.as_ref()
    }

    pub(crate) const fn passed_deadline(&self) -> u64 {
        self.passed_deadline
    }

    pub(crate) fn accept_former(&mut self, former: FormerEnvelope, nonces: [u8; 32], cx: &Cx) {
        self.transition = Some(Box::new(Transition::new(former, nonces, cx.config.max_members)));
        self.run_transition(cx.now);
    }

    /// Has the migration published for which this agent is configured.
    pub(crate) fn set_migration(
        &mut self,
        notice: Option<MigrationNotice>,
        passed_deadline: u64,
        cx: &mut Cx,
    ) {
        (self.migration, self.passed_deadline) = (notice, passed_deadline);
        if self.migration.is_some() {
            cx.out.signal(Signal::KeysChanged);
        }
    }

    /// Moves the deadline forward if the wall clock says so. It never moves back, because a clock that steps back looks
    /// the same whether it is being corrected or is going wrong.
    pub(crate) fn follow_wall_clock(&mut self, unix_ms: u64, now: Instant) {
        if let (Some(transition), Some(notice)) = (&mut self.transition, &self.migration) {
            transition.end_by(now + Duration::from_millis(notice.until_unix_ms.saturating_sub(unix_ms)));
            self.run_transition(now);
        }
    }

    pub(super) fn run_transition(&mut self, now: Instant) {
        if self.transition.take_if(|transition| transition.is_over(now)).is_some() {
            tracing::info!(target: "shoal::core::agent", "datagrams of the former kind are no longer accepted");
            let until = self.migration.as_ref().map_or(0, |notice| notice.until_unix_ms);
            self.passed_deadline = self.passed_deadline.max(until);
        }
    }

    // ---- the keys of the key file; see `crate::core::start`

    pub(crate) fn awaited(&self) -> Vec<KeyId> {
        self.key_search.iter().flat_map(|key_search| key_search.keys()).map(KeyMaterial::id).collect()
    }

    /// Begins to wait for a member that uses these keys, or stops if there are none.
    pub(crate) fn await_keys(&mut self, keys: &[KeyMaterial], nonces: [u8; 32], cx: &Cx) {
        let former = self.transition.as_ref().map(|transition| transition.name());
        let names: Vec<&str> = [cx.own.identity().cluster.as_str()].into_iter().chain(former).collect();
        self.key_search = (!keys.is_empty()).then(|| Box::new(KeySearch::new(keys, &names, nonces, cx.now)));
        let ids: Vec<KeyId> = keys.iter().map(KeyMaterial::id).collect();
        let may_be_retired = ids.iter().any(|id| self.history.is_doubtful(*id));
        self.file_rotation = (!keys.is_empty()).then(|| FileRotation::new(ids, may_be_retired, cx.now));
    }

    /// Tells the key search where the last run knew members.
    pub(crate) fn note_fellows(&mut self, addrs: impl Iterator<Item = SocketAddr>) {
        if let Some(key_search) = &mut self.key_search {
            addrs.for_each(|addr| key_search.add_fellow(addr));
        }
    }

    /// There are new addresses to ask.
    pub(crate) fn hurry_key_search(&mut self, now: Instant) {
        self.key_search.iter_mut().for_each(|key_search| key_search.hurry(now));
    }

    /// Sends a join request with the awaited keys.
    pub(crate) fn key_search(&mut self, round: KeySearchRound, request: &Frame, cx: &Cx) {
        if let Some(key_search) = &mut self.key_search {
            key_search.ask(round, request, cx.config.plain_bytes_max(), cx.now);
        }
    }

    pub(crate) fn poll_key_search(&mut self) -> Option<Outgoing> {
        self.key_search.as_mut()?.poll_datagram()
    }

    /// Passes a datagram to the key search. Returns whether it was sealed with an awaited key.
    pub(crate) fn key_search_handles(
        &mut self,
        from: SocketAddr,
        bytes: &[u8],
        cluster: KeyEvidence<'_>,
        now: Instant,
    ) -> bool {
        if self.accepts_file() {
            return false;
        }
        let Some(finding) = self.key_search.as_mut().map(|key_search| key_search.inspect(from, bytes, now))
        else {
            return false;
        };
        // A member that has both keyrings is in the middle of a rotation, and will send the new key by itself.
        let shares_keyring =
            || cluster.keys_at(from).is_some_and(|keys| self.ids().iter().any(|id| keys.contains(id)));
        if let KeySearchFinding::Response(response) = finding
            && !shares_keyring()
            && let Some(key_search) = &mut self.key_search
        {
            key_search.handle_response(from, response, now);
        }
        finding != KeySearchFinding::Unrelated
    }

    /// Ends the waiting if the key search has decided to switch.
    pub(crate) fn take_found(&mut self) -> Option<FoundKeys> {
        let responder = self.key_search.as_ref()?.responder()?;
        let mut key_search = self.key_search.take()?;
        Some(FoundKeys {
            responder,
            is_rollout: key_search.is_rollout(),
            secret: key_search.secret(),
            keyring: Keyring::joining(key_search.keys())?,
        })
    }
}
