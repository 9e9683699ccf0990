//! Shell completion for names that the agent knows: services, nodes, and instances of this host.
//!
//! The generated completion scripts know only commands and flags. This module extends the scripts for bash,
//! zsh and fish, so that they ask the agent for names with `shoal completions --list KIND`.

use clap_complete::Shell;
use shoal::client::Client;
use std::collections::BTreeSet;
use std::time::Duration;

/// Time limit for the agent's answer. The user has pressed Tab and waits.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// The kind of names to complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(in crate::cli) enum NameKind {
    /// Services in the cluster.
    Services,
    /// Nodes that have not left.
    Nodes,
    /// IDs of the instances on this host.
    Instances,
    /// IDs and service names of the instances on this host.
    LocalServices,
}

impl NameKind {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Services => "services",
            Self::Nodes => "nodes",
            Self::Instances => "instances",
            Self::LocalServices => "local-services",
        }
    }
}

/// The commands whose arguments are completed, with the kind of names.
const ARGUMENTS: &[(&str, NameKind)] = &[
    ("services", NameKind::Services),
    ("resolve", NameKind::Services),
    ("proxy", NameKind::Services),
    ("checks", NameKind::Services),
    ("watch", NameKind::Services),
    ("dismiss", NameKind::Services),
    ("deregister", NameKind::Instances),
    ("heartbeat", NameKind::Instances),
    ("rtt", NameKind::Nodes),
    ("force-leave", NameKind::Nodes),
];

/// The flags whose values are completed: command, flag and kind of names.
const FLAGS: &[(&str, &str, NameKind)] = &[
    ("services", "node", NameKind::Nodes),
    ("services", "near", NameKind::Nodes),
    ("resolve", "node", NameKind::Nodes),
    ("resolve", "near", NameKind::Nodes),
    ("doctor", "node", NameKind::Nodes),
    ("maintenance", "node", NameKind::Nodes),
    ("maintenance", "service", NameKind::LocalServices),
];

/// Returns the names of `kind`. The list is empty if no agent answers.
pub(in crate::cli) async fn known(kind: NameKind) -> Vec<String> {
    let ask = async {
        let client = Client::connect_default().ok()?;
        Some(match kind {
            NameKind::Services => client.services().await.ok()?.into_keys().collect(),
            NameKind::Instances => client.local_services().await.ok()?.into_keys().collect(),
            NameKind::LocalServices => {
                let instances = client.local_services().await.ok()?.into_iter();
                Vec::from_iter(BTreeSet::from_iter(instances.flat_map(|(id, instance)| [id, instance.name])))
            }
            NameKind::Nodes => client.members().await.ok()?.into_iter().map(|member| member.name).collect(),
        })
    };
    let names: Vec<String> = tokio::time::timeout(ANSWER_MAX, ask).await.ok().flatten().unwrap_or_default();
    names.into_iter().filter(|name| is_plain(name)).collect()
}

/// Whether a shell reads `name` as one word without special characters. The shell inserts it into a command
/// line that the user is about to run.
fn is_plain(name: &str) -> bool {
    !name.starts_with('-') && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:@+/".contains(c))
}

/// Adds the completion of names to the script of a shell.
pub(in crate::cli) fn extend(shell: Shell, script: &str) -> String {
    match shell {
        Shell::Bash => format!("{script}\n{}", bash()),
        Shell::Zsh => zsh(script),
        Shell::Fish => format!("{script}{}", fish()),
        _ => script.to_owned(),
    }
}

fn bash() -> String {
    let flags = FLAGS
        .iter()
        .map(|(command, flag, kind)| format!("        {command},--{flag}) kind={} ;;\n", kind.as_str()));
    let arguments =
        ARGUMENTS.iter().map(|(command, kind)| format!("            {command}) kind={} ;;\n", kind.as_str()));
    // The script compares words itself. `compgen -W` would expand them.
    format!(
        r#"_shoal_names() {{
    _shoal "$@"
    local kind= name cur="$2" prev="$3"
    case "${{COMP_WORDS[1]}},$prev" in
{}        *,-q|*,--quiet|*,--passing|*,--one|*,[!-]*) [[ $cur == -* || $COMP_CWORD -lt 2 ]] || case "${{COMP_WORDS[1]}}" in
{}        esac ;;
    esac
    [ -n "$kind" ] || return 0
    COMPREPLY=()
    while IFS= read -r name; do
        [[ $name == "$cur"* ]] && COMPREPLY+=("$name")
    done < <("$1" completions --list "$kind" 2>/dev/null)
    return 0
}}
complete -F _shoal_names -o bashdefault -o default shoal
"#,
        flags.collect::<String>(),
        arguments.collect::<String>()
    )
}

fn zsh(script: &str) -> String {
    const ANYTHING: &str = ":_default' \\";
    const ASKS: &str = r#"
_shoal_names() {
    local -a names
    names=(${(f)"$(_call_program names shoal completions --list $argv[-1] 2>/dev/null)"})
    compadd "${@[1,-2]}" -a names
}
"#;
    let mut command = "";
    let mut out = String::with_capacity(script.len() + 1_024);
    for line in script.lines() {
        if let Some(name) = line.trim().strip_circumfix('(', ')') {
            command = name;
        }
        let flag =
            line.trim_start_matches(['\'', '*']).strip_prefix("--").and_then(|rest| rest.split_once('='));
        let kind = match flag {
            Some((flag, _)) => {
                FLAGS.iter().find(|(of, name, _)| *of == command && *name == flag).map(|f| f.2)
            }
            None if line.starts_with("':") => ARGUMENTS.iter().find(|(of, _)| *of == command).map(|a| a.1),
            None => None,
        };
        match (kind, line.strip_suffix(ANYTHING)) {
            (Some(kind), Some(begin)) => out.push_str(&format!("{begin}:_shoal_names {}' \\", kind.as_str())),
            _ => out.push_str(line),
        }
        out.push('\n');
        if line.starts_with("autoload ") {
            out.push_str(ASKS);
        }
    }
    out
}

fn fish() -> String {
    let line = |command: &str, what: &str, kind: NameKind| {
        format!(
            "complete -c shoal -n \"__fish_shoal_using_subcommand {command}\" {what} -f -a \"(shoal completions --list {} \
             2>/dev/null)\"\n",
            kind.as_str()
        )
    };
    let flags = FLAGS.iter().map(|(command, flag, kind)| line(command, &format!("-l {flag} -r"), *kind));
    ARGUMENTS.iter().map(|(command, kind)| line(command, "-k", *kind)).chain(flags).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omits_names_with_special_characters() {
        for plain in ["web", "web-1.rack_a", "urn:web/1@2+3"] {
            assert!(is_plain(plain), "{plain}");
        }
        for other in ["-q", "a b", "$(reboot)", "a;b", "`a`", "a'b", "a\nb", "a*", "ä"] {
            assert!(!is_plain(other), "{other}");
        }
    }
}
