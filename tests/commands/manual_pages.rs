//! The manual pages and completions contain every command and every flag of the program.

use crate::support::{help_at, shoal, subcommands};
use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;

fn output_of(words: &[&str]) -> String {
    let output = shoal()
        .env("COLUMNS", "10000")
        .args(words)
        .stderr(Stdio::inherit())
        .output()
        .expect("the binary starts");
    assert!(output.status.success(), "{words:?}: {}", output.status);
    String::from_utf8(output.stdout).expect("text")
}

/// The long flags that a help text lists. Each is at the beginning of a line, possibly after a short one.
fn flags_of(help: &str) -> BTreeSet<String> {
    let named = |line: &str| {
        let line = line.trim_start();
        let long = line.split(", ").find(|part| part.starts_with("--")).filter(|_| line.starts_with('-'))?;
        let end = long.find(|c: char| !c.is_ascii_lowercase() && c != '-').unwrap_or(long.len());
        // A flag inside a wrapped explanation is followed by other characters.
        let after = long[end..].chars().next();
        (end > 2 && matches!(after, None | Some(' ' | '=' | '['))).then(|| long[..end].to_owned())
    };
    help.lines().filter_map(named).collect()
}

/// Every command, as a list of words, with its help text.
fn tree() -> Vec<(Vec<String>, String)> {
    let mut found: Vec<(Vec<String>, String)> = vec![(Vec::new(), output_of(&["--help"]))];
    let mut at = 0;
    while let Some((words, help)) = found.get(at).cloned() {
        for name in subcommands(&help) {
            let words: Vec<String> = words.iter().cloned().chain([name]).collect();
            let line: Vec<&str> = words.iter().map(String::as_str).chain(["--help"]).collect();
            let help = output_of(&line);
            found.push((words, help));
        }
        at += 1;
    }
    found
}

#[test]
fn every_command_has_a_manual_page_with_its_flags() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    output_of(&["man", "--dir", directory.path().to_str().expect("plain")]);
    let tree = tree();
    assert!(tree.len() > 30, "commands are found: {}", tree.len());
    let mut wanted = BTreeSet::new();
    for (words, help) in &tree {
        let name: String =
            ["shoal"].into_iter().chain(words.iter().map(String::as_str)).collect::<Vec<_>>().join("-");
        let page = fs::read_to_string(directory.path().join(format!("{name}.1")));
        // Manual pages write a hyphen with a backslash.
        let page = page.unwrap_or_else(|e| panic!("{name}.1: {e}")).replace("\\-", "-");
        for part in [".TH ", ".SH NAME", ".SH SYNOPSIS"] {
            assert!(page.contains(part), "{name}.1 has no {part}");
        }
        for flag in flags_of(help) {
            assert!(page.contains(&flag), "{name}.1 does not contain {flag}");
        }
        wanted.insert(format!("{name}.1"));
    }
    let pages = fs::read_dir(directory.path()).expect("a directory");
    let pages: BTreeSet<String> =
        pages.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()).collect();
    let stale: Vec<&String> = pages.difference(&wanted).filter(|page| !page.contains("-help")).collect();
    assert!(stale.is_empty(), "pages of commands that do not exist: {stale:?}");
}

/// The words that bash offers after `line` when a user presses Tab.
fn offered(agent: &crate::support::Agent, line: &str) -> Vec<String> {
    let program = env!("CARGO_BIN_EXE_shoal");
    let words: Vec<&str> = line.split(' ').collect();
    let (last, before) = (words[words.len() - 1], words[words.len() - 2]);
    let script = format!(
        "source <('{program}' completions bash)\nCOMP_WORDS=({})\nCOMP_CWORD={}\n\
         _shoal_names '{program}' '{last}' '{before}'\nprintf '%s\\n' \"${{COMPREPLY[@]}}\"",
        words
            .iter()
            .map(|word| format!("'{}'", word.replace("shoal", program)))
            .collect::<Vec<_>>()
            .join(" "),
        words.len() - 1
    );
    let mut bash = std::process::Command::new("bash");
    let output = bash.args(["--norc", "-c", &script]).env("SHOAL_SOCKET", agent.socket()).output();
    let output = output.expect("there is a bash");
    assert!(output.stderr.is_empty(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text").lines().map(str::to_owned).collect()
}

#[test]
fn tab_completes_names_of_services_nodes_and_instances() {
    let place = crate::support::Place::new();
    let agent = place.start("one", &[]);
    for (id, name) in [("web-1", "web"), ("worker", "worker"), ("$(reboot)", "odd")] {
        let body = format!(r#"{{"Name": "{name}", "ID": "{id}", "Port": 80}}"#);
        assert_eq!(agent.put("/v1/agent/service/register", &body).status, 200);
    }
    assert_eq!(offered(&agent, "shoal resolve "), ["odd", "web", "worker"]);
    assert_eq!(offered(&agent, "shoal resolve we"), ["web"]);
    assert_eq!(offered(&agent, "shoal resolve web --near "), ["one"]);
    assert_eq!(offered(&agent, "shoal deregister "), ["web-1", "worker"], "no word that a shell would run");
    assert_eq!(offered(&agent, "shoal maintenance on --service w"), ["web", "web-1", "worker"]);
    assert_eq!(offered(&agent, "shoal maintenance on --node "), ["one"]);
    assert_eq!(offered(&agent, "shoal force-leave -q "), ["one"]);
    assert!(offered(&agent, "shoal resolve --pa").contains(&"--passing".to_owned()));
    assert!(offered(&agent, "shoal agent --node ").iter().all(|word| word != "one"));
    let zsh = output_of(&["completions", "zsh"]);
    for wanted in [":_shoal_names services'", ":_shoal_names nodes'", ":_shoal_names instances'"] {
        assert!(zsh.contains(wanted), "zsh does not ask for {wanted}");
    }
    assert!(
        output_of(&["completions", "fish"])
            .contains("using_subcommand resolve\" -k -f -a \"(shoal completions")
    );
}

#[test]
fn completions_of_every_shell_know_every_command_and_flag() {
    let tree = tree();
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = output_of(&["completions", shell]);
        for (words, help) in &tree {
            if let Some(name) = words.last() {
                assert!(script.contains(name.as_str()), "{shell} does not know {words:?}");
            }
            for flag in flags_of(help) {
                // fish lists flags without their dashes.
                let known = script.contains(&flag)
                    || script.contains(&format!("-l {}", flag.trim_start_matches('-')));
                assert!(known, "{shell} does not know {flag} of {words:?}");
            }
        }
    }
}

#[test]
fn each_entry_of_a_list_begins_a_line() {
    let lists: [(&str, &[&str]); 3] = [
        ("watch", &["member-*", "instance-*", "check-*", "snapshot", "SHOAL_SERVICE", "SHOAL_INDEX"]),
        ("keyring", &["1.", "2.", "3."]),
        ("render", &["service(\"web\")", "services()", "nodes()", "members()", "env(\"NAME\")"]),
    ];
    for (command, entries) in lists {
        for columns in [40, 80, 200] {
            let help = help_at(columns, &[command]).expect("has help");
            for entry in entries {
                assert!(help.contains(&format!("\n{entry} ")), "{entry} at {columns}:\n{help}");
            }
        }
    }
}

#[test]
fn every_help_fits_a_terminal_and_every_command_has_a_task() {
    for (words, _) in tree() {
        for columns in [80, 100] {
            let help = help_at(columns, &words).expect("has help");
            let long: Vec<&str> = help.lines().filter(|line| line.chars().count() > columns).collect();
            assert!(long.is_empty(), "{words:?} at {columns}: {long:#?}");
        }
    }
    let help = output_of(&["--help"]);
    let (_, others) = help.split_once("Other commands").expect("has the heading");
    assert_eq!(subcommands(&format!("Other commands{others}")), ["completions", "man"]);
}

#[test]
fn help_opens_with_the_commands_of_the_first_hour() {
    let help = output_of(&["--help"]);
    assert_eq!(subcommands(&help)[..5], ["agent", "run", "proxy", "resolve", "doctor"]);
}
