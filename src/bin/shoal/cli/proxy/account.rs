//! The user that a proxy of names becomes once its network exists. With root's user ID, it loses every capability.

use anyhow::{Context as _, ensure};
use nix::unistd::{Uid, User, chown, setgid, setuid};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

const PACKAGED_USER: &str = "shoal-proxy";

pub(super) struct ProxyAccount(User);

impl ProxyAccount {
    /// Without a name, it is the owner of the directory with the table, unless that is root.
    pub(super) fn find(name: Option<&str>, directory: &Path) -> anyhow::Result<Self> {
        let owner = fs::metadata(directory).ok().map(|found| Uid::from_raw(found.uid()));
        let user = match (name, owner) {
            (None, Some(owner)) if !owner.is_root() => User::from_uid(owner)?,
            _ => User::from_name(name.unwrap_or(PACKAGED_USER))?,
        };
        let name = name.unwrap_or(PACKAGED_USER);
        let user = user.with_context(|| {
            format!("there is no user {name:?}: name one that may call the agent with --user")
        })?;
        ensure!(!user.uid.is_root(), "--user is {name:?}: expected a user without root's privileges");
        if owner.is_some_and(|owner| owner != user.uid) {
            let (directory, name) = (directory.display(), &user.name);
            anyhow::bail!(
                "{directory} does not belong to {name}: change its owner, or choose a new directory with --data-dir"
            );
        }
        Ok(Self(user))
    }

    /// Creates the directory for this user if it is missing, and makes all threads of the process this user's.
    pub(super) fn assume(self, directory: &Path) -> anyhow::Result<()> {
        let User { name, uid, gid, .. } = &self.0;
        let create = || -> std::io::Result<()> {
            fs::create_dir_all(directory)?;
            fs::set_permissions(directory, Permissions::from_mode(0o755))?;
            Ok(chown(directory, Some(*uid), Some(*gid))?)
        };
        if !directory.exists() {
            create().with_context(|| format!("cannot create {}", directory.display()))?;
        }
        let assume = || -> anyhow::Result<()> {
            self.join_groups()?;
            setgid(*gid)?;
            Ok(setuid(*uid)?)
        };
        assume().with_context(|| format!("cannot become the user {name}"))
    }

    #[cfg(target_os = "linux")]
    fn join_groups(&self) -> anyhow::Result<()> {
        use nix::unistd::{Group, getgrouplist, setgroups};

        let mut groups = getgrouplist(&std::ffi::CString::new(self.0.name.as_str())?, self.0.gid)?;
        // The packaged agent's socket belongs to this group.
        if self.0.name == PACKAGED_USER {
            groups.extend(Group::from_name("shoal")?.map(|group| group.gid));
        }
        Ok(setgroups(&groups)?)
    }

    #[cfg(not(target_os = "linux"))]
    fn join_groups(&self) -> anyhow::Result<()> {
        anyhow::bail!("names need Linux")
    }
}
