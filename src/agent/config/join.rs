//! The setting `join`: addresses of agents, and programs that print such addresses (`exec=PROGRAM ARGS`).

use super::cloud_providers;
use super::{AgentConfig, ConfigFault, GOSSIP_PORT, JoinAddress, RawConfig, Remark};
use crate::node::joining::join_program::JoinProgram;
use crate::node::net::address::is_program_line;
use nix::unistd::{AccessFlags, access};
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

const KEY: &str = "join";
const WANT: &str = "HOST[:PORT], an IP address or a DNS name, or exec=PROGRAM ARGS (or a list of them)";
/// Words that a shell would not pass to a program.
const SHELL_OPERATORS: &[&str] = &["|", "||", "&&", ";", "<", ">", "2>&1", "2>/dev/null"];

/// A join program as it was written, and its words.
#[derive(Debug, Clone)]
pub(super) struct ProgramLine {
    text: String,
    name: String,
    args: Vec<String>,
}

/// Splits the value of a flag or a variable at its commas. A program takes the rest of the value, with its commas.
pub(super) fn split(text: &str) -> Vec<String> {
    let (mut items, mut rest) = (Vec::new(), text);
    while let Some((item, more)) = rest.split_once(',').filter(|(item, _)| !is_program_line(item)) {
        items.push(item);
        rest = more;
    }
    items.into_iter().chain([rest]).map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect()
}

pub(super) fn from_raw(
    raw: &RawConfig,
    remarks: &mut Vec<Remark>,
) -> Result<(Vec<JoinAddress>, Vec<ProgramLine>), ConfigFault> {
    let (mut addresses, mut programs) = (Vec::new(), Vec::new());
    // Such a value may hold secrets, so errors show only its beginning.
    let fault = |shown: String, want: String| ConfigFault::Value {
        origin: raw.origin(KEY),
        key: KEY.to_owned(),
        value: toml::Value::from(shown).to_string(),
        want,
    };
    let texts = raw.texts_split_by(KEY, WANT, split)?;
    let has_program = texts.iter().any(|text| is_program_line(text));
    // The resolver would read a number as an IP address.
    let is_port = |text: &String| text.parse::<u32>().is_ok() && text.len() <= 5;
    if !texts.is_empty() && texts.iter().all(is_port) {
        return Err(raw.fault(KEY, WANT));
    }
    for text in texts {
        if let Some(command) = text.trim_start().strip_prefix("exec=") {
            let (name, args) = words(command).map_err(|want| fault(beginning(&text), want.to_owned()))?;
            programs.push(ProgramLine { text, name, args });
        } else if is_program_line(&text) {
            let (provider, want) = cloud_providers::equivalent(&text);
            return Err(fault(format!("provider={provider} ..."), want));
        } else if is_port(&text) {
            remarks.push(Remark::new(
                format!("join: {text} is a port, and is ignored: expected HOST:{text}"),
                false,
            ));
        } else {
            let address = text.parse().ok();
            let invalid = || if has_program { fault(text, WANT.to_owned()) } else { raw.fault(KEY, WANT) };
            addresses.push(address.ok_or_else(invalid)?);
        }
    }
    Ok((addresses, programs))
}

/// Splits a command as a shell does. The error is what was expected.
fn words(command: &str) -> Result<(String, Vec<String>), &'static str> {
    let words = shlex::split(command).ok_or("a closing quote in the command")?;
    let (name, args) =
        words.split_first().filter(|(name, _)| !name.is_empty()).ok_or("a program after exec=")?;
    let is_bare = |word: &&str| command.split_whitespace().any(|bare| bare == *word);
    if args
        .iter()
        .map(String::as_str)
        .filter(|word| SHELL_OPERATORS.contains(word))
        .any(|word| is_bare(&word))
    {
        return Err("one program, since no shell runs it: for pipes and redirections write exec=sh -c '...'");
    }
    if name.split_once('=').is_some_and(|(variable, _)| !variable.contains('/')) {
        return Err(
            "a program first, since no shell runs it: to set a variable write exec=env NAME=VALUE PROGRAM",
        );
    }
    if command.contains('\0') {
        return Err("a command without a NUL character");
    }
    Ok((name.clone(), args.to_vec()))
}

/// A value without the arguments of a program, and without the value of a variable in front of it.
fn beginning(text: &str) -> String {
    let Some(command) = text.trim_start().strip_prefix("exec=") else { return text.to_owned() };
    let first = command.trim_start().split([' ', '\t', '\n', '=']).next().unwrap_or_default();
    format!("exec={first}{}", if first == command.trim() { "" } else { " ..." })
}

/// Why the program cannot be started, as the end of a sentence.
fn obstacle(name: &str) -> Option<&'static str> {
    let is_executable = |path: &Path| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    let path = if name.contains('/') {
        PathBuf::from(name)
    } else {
        let dirs = std::env::var_os("PATH").unwrap_or_default();
        match std::env::split_paths(&dirs).map(|dir| dir.join(name)).find(|path| is_executable(path)) {
            Some(path) => path,
            None => return Some("is not in PATH here: expected it in the agent's PATH, or a full path"),
        }
    };
    if !is_executable(&path) {
        return Some(if path.exists() { "is not an executable file" } else { "does not exist" });
    }
    let mut first_line = Vec::new();
    BufReader::new(std::fs::File::open(path).ok()?.take(256)).read_until(b'\n', &mut first_line).ok()?;
    (first_line.starts_with(b"#!") && first_line.ends_with(b"\r\n"))
        .then_some("has Windows line endings, so its interpreter cannot be found: expected LF")
}

impl AgentConfig {
    /// Addresses without a port get the one at which other hosts reach this agent, since hosts that share a program
    /// usually share that too, and the tools of cloud providers cannot print one.
    pub(in crate::agent) fn join_programs(&self) -> Vec<JoinProgram> {
        let port = Some(self.advertise.as_ref().unwrap_or(&self.bind).port()).filter(|port| *port != 0);
        let program = |line: &ProgramLine| JoinProgram {
            name: line.name.clone(),
            args: line.args.clone(),
            port: port.unwrap_or(GOSSIP_PORT),
        };
        self.join_programs.iter().map(program).collect()
    }

    /// Warnings about the programs that this process could not start.
    pub(in crate::agent) fn unusable_join_programs(&self) -> impl Iterator<Item = String> {
        self.join_programs
            .iter()
            .filter_map(|line| Some(format!("join: the program {:?} {}", line.name, obstacle(&line.name)?)))
    }

    /// The value of `join`.
    pub(super) fn join_texts(&self) -> Vec<String> {
        let programs = self.join_programs.iter().map(|line| line.text.clone());
        self.join.iter().map(ToString::to_string).chain(programs).collect()
    }

    /// The value of `join` for callers of the API, who may not be entitled to the arguments of its programs.
    pub(in crate::agent) fn join_without_arguments(&self) -> Vec<String> {
        self.join_texts().iter().map(|text| beginning(text)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::args::AgentArgs;

    fn load(flag: &str, variable: &str) -> Result<AgentConfig, String> {
        let environment = vec![("SHOAL_JOIN".to_owned(), variable.to_owned())];
        let (node, bind) = (Some("n1".to_owned()), Some("127.0.0.1:8301".to_owned()));
        let args = AgentArgs {
            node,
            bind,
            no_persist: true,
            join: vec![flag.to_owned()],
            environment,
            ..AgentArgs::default()
        };
        AgentConfig::load(&args).map_err(|fault| fault.to_string())
    }

    #[test]
    fn names_what_keeps_a_program_from_starting() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let script = |name: &str, text: &str, mode| {
            let path = dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            obstacle(path.to_str().unwrap()).unwrap_or_default()
        };
        assert_eq!((obstacle("sh"), script("good", "#!/bin/sh\n", 0o700)), (None, ""));
        assert_eq!(script("plain", "#!/bin/sh\n", 0o600), "is not an executable file");
        assert!(script("crlf", "#!/bin/sh\r\n", 0o700).starts_with("has Windows line endings"));
        assert_eq!(obstacle("/no/such/program"), Some("does not exist"));
        assert!(obstacle("no-such-program").unwrap().starts_with("is not in PATH"));
    }

    #[test]
    fn commas_split_addresses_but_not_a_program() {
        let value = r#"127.0.0.1, seed:1,exec=list --filter Name=a,Values=b 'c, d' "e 'f'" g\ h '|' $HOME"#;
        for config in [load(value, ""), load("", value)].map(|it| it.expect("valid")) {
            assert_eq!(config.join_without_arguments(), ["127.0.0.1:7946", "seed:1", "exec=list ..."]);
            let [program] = &config.join_programs()[..] else { panic!("one program") };
            assert_eq!(program.args, ["--filter", "Name=a,Values=b", "c, d", "e 'f'", "g h", "|", "$HOME"]);
            assert_eq!((program.name.as_str(), program.port), ("list", 8301));
        }
    }

    #[test]
    fn errors_say_what_to_write_and_show_no_secret() {
        for (value, want) in [
            ("exec=", "expected a program after exec="),
            ("exec=list 'hunter2", r#"join = "exec=list ...": expected a closing quote"#),
            ("exec=list hunter2 | cut -f1", "exec=sh -c '...'"),
            ("exec=TOKEN=hunter2 list", "exec=env NAME=VALUE PROGRAM"),
            ("7946", r#"join = ["7946"]: expected HOST[:PORT]"#),
            ("a:b,exec=list hunter2", r#"join = "a:b": expected HOST[:PORT]"#),
            ("provider=aws tag_key=a tag_value=b,c secret_access_key=hunter2", r#"\"Values\":[\"b,c\"]"#),
            (
                "region=x provider=vsphere password=hunter2",
                r#"join = "provider=vsphere ...": expected exec=PROGRAM"#,
            ),
        ] {
            let error = load(value, "").expect_err("is refused");
            assert!(error.contains(want) && !error.contains("hunter2"), "{error}");
        }
    }
}
