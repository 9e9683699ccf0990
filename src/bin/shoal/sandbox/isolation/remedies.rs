//! Explains why a system forbids isolation, and what its user can do about it.

use nix::errno::Errno;
use std::io;

/// Adds the remedy to an error from the creation of namespaces.
pub(super) fn explain(error: anyhow::Error) -> anyhow::Error {
    let errno = error.downcast_ref::<io::Error>().and_then(io::Error::raw_os_error).map(Errno::from_raw);
    let remedy = remedy(errno, |path| std::fs::read_to_string(path).ok());
    anyhow::anyhow!(
        "--isolate does not work here: {error:#}\n{remedy}\n\
         Without --isolate, or with --no-isolate for a file, the sandbox needs no namespaces. See docs/reference/sandbox.md#where-isolation-is-forbidden."
    )
}

/// Most restrictions yield the same error numbers, and at different steps, so the system's settings tell them apart.
fn remedy(errno: Option<Errno>, read: impl Fn(&str) -> Option<String>) -> &'static str {
    let is_set = |path: &str, value: &str| read(path).is_some_and(|text| text.trim() == value);
    let is_in_container = read("/.dockerenv").or_else(|| read("/run/.containerenv")).is_some();
    let is_filtered = read("/proc/self/status").is_some_and(|status| status.contains("Seccomp:\t2"));
    let is_denied = matches!(errno, Some(Errno::EPERM | Errno::EACCES | Errno::EROFS));
    if errno == Some(Errno::ENOSPC) {
        "A limit on namespaces is reached: see `sysctl user`. Raise it, for example with \
         `sudo sysctl -w user.max_user_namespaces=15000`."
    } else if errno == Some(Errno::EOPNOTSUPP) {
        "The kernel has no veth driver. Load it with `sudo modprobe veth`."
    } else if !is_denied {
        "Isolation needs a kernel with namespaces, veth and packet sockets, and does not work in a chroot."
    } else if is_in_container || is_filtered || errno == Some(Errno::EROFS) {
        "A container or a seccomp filter forbids this. With Docker or Podman, run as root in a container that has \
         `--cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add NET_RAW --security-opt apparmor=unconfined`."
    } else if is_set("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1") {
        "AppArmor restricts user namespaces, as on Ubuntu 24.04. Allow them with \
         `sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0`, or give shoal a profile."
    } else if is_set("/proc/sys/kernel/unprivileged_userns_clone", "0") {
        "User namespaces are switched off. Allow them with `sudo sysctl -w kernel.unprivileged_userns_clone=1`."
    } else {
        "A security policy or a chroot forbids user namespaces. Allow them, or run the sandbox as root."
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_setting_that_forbids_isolation() {
        let apparmor = ("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1\n");
        let cases = [
            (Errno::EACCES, &[apparmor][..], "apparmor_restrict_unprivileged_userns=0"),
            (Errno::EPERM, &[apparmor, ("/.dockerenv", "")], "--cap-add"),
            (Errno::EPERM, &[("/proc/self/status", "Seccomp:\t2\n")], "--cap-add"),
            (Errno::EPERM, &[("/proc/sys/kernel/unprivileged_userns_clone", "0\n")], "userns_clone=1"),
            (Errno::ENOSPC, &[apparmor], "max_user_namespaces"),
            (Errno::EOPNOTSUPP, &[apparmor], "modprobe veth"),
            (Errno::EPERM, &[], "as root"),
        ];
        for (errno, files, expected) in cases {
            let read =
                |path: &str| files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned());
            assert!(remedy(Some(errno), read).contains(expected), "{errno} with {files:?}");
        }
    }
}
