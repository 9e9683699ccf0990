//! Parses the command line, and responds when it asks for help or is wrong.
//!
//! clap does the parsing. Its own suggestions compare letters alone, so `events` leads to `leave`. Most mistakes are no
//! typing errors but habits from other tools, which [`habits`] lists and [`mistakes`] recognises.
//! [`rewrite`] also offers the whole line in the right form.

mod habits;
mod help;
mod mistakes;
mod rewrite;
#[cfg(test)]
mod tests;

use crate::cli::{Exit, report_parse_error};
use clap::Parser;
use std::ffi::OsString;
use std::io::Write;

/// Explains an unknown flag of the agent, given the flags that exist. Returns the advice, and perhaps a replacement.
type AgentHint = fn(&str, &[&str]) -> Option<(String, Option<String>)>;

/// Parses `args`, which begin with the program's name. If they name nothing to execute, prints the help or the mistake,
/// and returns the exit status.
pub(crate) fn parse<P: Parser>(
    args: &[OsString],
    agent_hint: AgentHint,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<P, Exit> {
    let mut args = args.to_vec();
    if args.len() == 2 && ["version", "-version", "-v"].iter().any(|word| args[1] == *word) {
        args[1] = "--version".into();
    }
    // Preparing the help texts would slow down every correct command.
    P::try_parse_from(&args).map_err(|plain| {
        let prepare = if args.len() == 2 && args[1] == "-h" { help::brief } else { help::fitted };
        let mut program = prepare(P::command(), help::columns());
        let error = program.try_get_matches_from_mut(&args).err().unwrap_or(plain);
        let words: Vec<String> = args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
        let Some(text) = mistakes::explain(&error, &mut program, &words, agent_hint) else {
            return report_parse_error(&error, out, err);
        };
        let text = without_secrets(&text);
        // If this fails, there is no other place to report it.
        writeln!(err, "{}", shoal_protocol::model::visible(&text)).ok();
        Exit::Usage
    })
}

/// Errors repeat the argument that they reject, which may be a key, a URL with a password, or oversized.
pub(in crate::cli) fn without_secrets(text: &str) -> String {
    shoal_protocol::model::abridged(&shoal_protocol::model::without_keys(
        &shoal_protocol::model::without_passwords(text),
    ))
}
