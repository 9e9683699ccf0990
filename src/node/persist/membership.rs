//! The files that tie a host to its cluster: `keyring`, `key-history`, `cluster`, `members` and `passed-deadline`.

use super::{CLUSTER, DEADLINE, DataDir, DataDirError, KEY_HISTORY, KEYRING, MEMBERS};
use crate::core::Keyring;
use crate::core::start::SavedMembership;
use crate::model::KeyMaterial;
use crate::wire::keyring::SharedKeyring;

impl DataDir {
    /// Reads the five files. One that is damaged is set aside, and counts as missing.
    pub(crate) fn load_membership(&self) -> Result<SavedMembership, DataDirError> {
        let lost = "the file with the last deadline of a migration is damaged; it was set aside";
        let passed_deadline = self.read(DEADLINE, lost)?.map_or(0, |(deadline, _)| deadline);
        let lost = "the file with the members to wait for is damaged; it was set aside, and the address book takes its place";
        let members = self.read(MEMBERS, lost)?.map(|(members, _)| members);
        let lost = "the file with the keys that the cluster has retired is damaged; it was set aside";
        let key_history = self.read(KEY_HISTORY, lost)?.map(|(history, _)| history);
        Ok(SavedMembership {
            key_history,
            keyring: self.load_keyring()?,
            cluster: self.load_cluster()?,
            passed_deadline,
            members,
        })
    }

    pub(super) fn load_keyring(&self) -> Result<Option<Keyring>, DataDirError> {
        let lost = "the file of the keyring is damaged; it was set aside and this agent starts with the keys of its \
                    key file";
        let shared: Option<(SharedKeyring, _)> = self.read(KEYRING, lost)?;
        Ok(shared.and_then(|(shared, _)| Keyring::from_shared(&shared)))
    }

    pub(super) fn load_cluster(&self) -> Result<Option<String>, DataDirError> {
        let lost = "the file with the name of this host's cluster is damaged; it was set aside";
        Ok(self.read(CLUSTER, lost)?.map(|(name, _)| name))
    }

    /// Writes the files in which `new` differs from `kept`, and updates `kept` after each of them.
    pub(crate) fn save_membership(
        &self,
        kept: &mut SavedMembership,
        new: &SavedMembership,
    ) -> Result<(), DataDirError> {
        if kept.passed_deadline != new.passed_deadline {
            self.replace(DEADLINE, &new.passed_deadline)?;
            kept.passed_deadline = new.passed_deadline;
        }
        if kept.keyring != new.keyring {
            if let Some(old) = kept.keyring.as_ref().filter(|old| is_given_up(old, new.keyring.as_ref())) {
                let name = format!("{KEYRING}.former-{}", old.primary().id());
                self.replace(&name, &old.to_shared())?;
                tracing::info!(file = %self.path.join(name).display(), "set the former keyring aside");
            }
            match &new.keyring {
                Some(ring) => self.replace(KEYRING, &ring.to_shared())?,
                None => self.remove(KEYRING)?,
            }
            kept.keyring.clone_from(&new.keyring);
        }
        // After the keyring, which has the latest removals itself.
        if let Some(history) = new.key_history.as_ref().filter(|_| kept.key_history != new.key_history) {
            self.replace(KEY_HISTORY, history)?;
            kept.key_history.clone_from(&new.key_history);
        }
        if let Some(members) = new.members.as_ref().filter(|_| kept.members != new.members) {
            self.replace(MEMBERS, members)?;
            kept.members.clone_from(&new.members);
        }
        if let Some(name) = new.cluster.as_ref().filter(|_| kept.cluster != new.cluster) {
            self.replace(CLUSTER, name)?;
            kept.cluster.clone_from(&new.cluster);
        }
        Ok(())
    }
}

/// Whether `new` takes the place of `old` in another way than by a rotation, which is meant to destroy old keys.
fn is_given_up(old: &Keyring, new: Option<&Keyring>) -> bool {
    let keys: Vec<KeyMaterial> = old.accepted().into_values().collect();
    new.is_none_or(|new| !new.is_related_to(&keys) || new.leaked().any(|(id, _)| id == old.primary().id()))
}
