//! What the test programs share.
//!
//! There is one program for each subject, because each takes seconds to link and Cargo runs them one after the other.
//! Most tests wait, so those of one program run concurrently.

#![allow(dead_code, unused_imports, reason = "each test program uses its own part")]

mod agent_process;
pub(crate) mod embedded;
pub(crate) mod engine;
pub(crate) mod http_server;
mod own_process;
pub(crate) mod recorder;
pub(crate) mod terminal;

pub(crate) use agent_process::*;
pub(crate) use own_process::{is_in_own_process, resident_kib};

/// Copies a directory, like a clone of the disk. The agent that runs there can replace a file meanwhile.
pub(crate) fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).expect("is made");
    for entry in std::fs::read_dir(from).expect("lists") {
        let path = entry.expect("is there").path();
        let target = to.join(path.file_name().expect("has a name"));
        if path.is_dir() {
            copy_dir(&path, &target);
        } else if let Err(error) = std::fs::copy(&path, target) {
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{}", path.display());
        }
    }
}

/// The subcommands that a help text lists, under one heading or under several.
pub(crate) fn subcommands(help: &str) -> Vec<String> {
    let (listed, _) = help.split_once("\nOptions:\n").unwrap_or((help, ""));
    let sections = listed.split("\n\n").filter_map(|section| section.split_once(":\n"));
    let lines = sections.filter(|(heading, _)| *heading != "Arguments").flat_map(|(_, list)| list.lines());
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| name.starts_with(char::is_lowercase) && *name != "help").map(str::to_owned).collect()
}

/// The output of `shoal COMMAND --help` for a terminal of this width, or `None` if the command does not exist.
pub(crate) fn help_at(columns: usize, command: &[impl AsRef<std::ffi::OsStr>]) -> Option<String> {
    let output =
        shoal().env("COLUMNS", columns.to_string()).args(command).arg("--help").output().expect("it runs");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
