//! Recognises the supervisors whose default stop timeout has no room for the default drain.
//!
//! They send SIGKILL ten seconds or less after SIGTERM, and do not tell a process its actual timeout. A drain would take 3 s of that from
//! the server, whose last writes could then be lost. So only `--drain` makes a command wait under them.

use shoal::host::os;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// What supervisord and Nomad give their processes.
const VARIABLES: [&str; 2] = ["SUPERVISOR_ENABLED", "NOMAD_ALLOC_ID"];
/// The programs that start a container's servers.
const CONTAINER_INITS: [&str; 8] =
    ["docker-init", "podman-init", "tini", "tini-static", "dumb-init", "catatonit", "s6-supervise", "runsv"];

pub(super) fn may_be_short() -> bool {
    let parent_of = |pid: i32| {
        let parent = os::process_origin(pid)?.parent;
        Some((parent, std::fs::read(format!("/proc/{parent}/cmdline")).ok()?))
    };
    VARIABLES.iter().any(|name| std::env::var_os(name).is_some())
        || is_containers_server(std::process::id().cast_signed(), &parent_of)
}

/// `parent_of` returns the ID and the command line of a process's parent, with a zero after each argument.
fn is_containers_server(pid: i32, parent_of: &impl Fn(i32) -> Option<(i32, Vec<u8>)>) -> bool {
    if pid == 1 {
        return true;
    }
    let Some((parent, command_line)) = parent_of(pid) else { return false };
    let mut words = command_line.split(|byte| *byte == 0).map(OsStr::from_bytes);
    let program = words.next().and_then(|path| Path::new(path).file_name()).unwrap_or_default();
    if program == "shoal" && words.next().is_some_and(|command| command == "run") {
        return is_containers_server(parent, parent_of);
    }
    CONTAINER_INITS.iter().any(|name| program == *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ancestors_tell_a_containers_server_from_other_commands() {
        let (init, run) = ("/sbin/docker-init\0--\0", "/usr/bin/shoal\0run\0api\0");
        // The ancestors, from process 1 on.
        for (ancestors, expected) in [
            (&[][..], true),
            (&[init], true),
            (&[run], true),
            (&[init, run, run], true),
            (&[init, "bash\0"], false),
            (&["/usr/bin/shoal\0sandbox\0"], false),
            (&["/lib/systemd/systemd\0--system\0", run], false),
        ] {
            let parent_of = |pid: i32| Some((pid - 1, ancestors.get(pid as usize - 2)?.as_bytes().to_vec()));
            assert_eq!(
                is_containers_server(ancestors.len() as i32 + 1, &parent_of),
                expected,
                "{ancestors:?}"
            );
        }
    }
}
