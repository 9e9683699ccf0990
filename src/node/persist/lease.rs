//! The file `lease`: until when a new run of the agent may believe the saved states of pods and containers.
//!
//! It contains the kernel's boot id, and its modification time is the end of the lease. It is never synced: a crash of the
//! process leaves it in the page cache, and after a crash of the host the boot id differs.

use crate::host::edge::disk::{DiskFile as _, NO_WAITING};
use crate::host::edge::host_boot_id;
use crate::node::clock;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

const NAME: &str = "lease";

#[derive(Debug, Clone)]
pub(in crate::node) struct StateLease {
    path: PathBuf,
    /// Only Linux has one. Elsewhere the time alone decides.
    boot_id: &'static str,
}

impl StateLease {
    pub(in crate::node) fn new(data_dir: &Path) -> Self {
        Self { path: data_dir.join(NAME), boot_id: host_boot_id().unwrap_or_default() }
    }

    /// False without the file: earlier versions write none, and an upgrade must not withdraw anything.
    pub(in crate::node) fn is_over(&self) -> bool {
        let holds = || {
            let file = File::options().read(true).custom_flags(NO_WAITING).open(&self.path)?;
            let until = file.metadata()?.modified()?;
            io::Result::Ok(self.is_of_this_boot(&file) && until > UNIX_EPOCH + unix_time())
        };
        self.path.exists() && !holds().unwrap_or(false)
    }

    /// Blocks. A failure only has the next run ask for a confirmation, so it is not reported.
    pub(in crate::node) fn renew(&self, lasts: Duration) {
        let renew = || {
            let mut options = File::options();
            options.read(true).write(true).create(true).mode(0o600).custom_flags(NO_WAITING);
            let file = options.open(&self.path)?;
            file.size()?;
            if !self.is_of_this_boot(&file) {
                file.set_len(0)?;
                file.write_all_at(self.boot_id.as_bytes(), 0)?;
            }
            file.set_modified(UNIX_EPOCH + unix_time() + lasts)
        };
        if let Err(error) = renew() {
            tracing::debug!(%error, path = %self.path.display(), "cannot renew the lease");
        }
    }

    fn is_of_this_boot(&self, file: &File) -> bool {
        let mut saved = String::new();
        file.take(100).read_to_string(&mut saved).is_ok() && saved == self.boot_id
    }
}

fn unix_time() -> Duration {
    Duration::from_millis(clock::unix_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_ends_with_its_time_or_a_reboot() {
        let dir = tempfile::tempdir().expect("a directory");
        let lease = StateLease::new(dir.path());
        assert!(!lease.is_over(), "of an earlier version");
        lease.renew(Duration::from_secs(600));
        assert!(!lease.is_over());
        let after_reboot = StateLease { boot_id: "another", ..lease };
        assert!(after_reboot.is_over());
        after_reboot.renew(Duration::from_secs(600));
        assert!(!after_reboot.is_over());
        after_reboot.renew(Duration::ZERO);
        assert!(after_reboot.is_over());
    }
}
