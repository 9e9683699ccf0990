//! Groups the commands in `shoal --help`, and fits all help texts to the terminal.

use crate::screen::wrap_options;
use clap::Command;
use clap::builder::StyledStr;
use textwrap::WordSeparator;
use textwrap::core::Word;

/// The width if nothing is known about the reader's terminal.
const COLUMNS_DEFAULT: usize = 80;
/// Longer lines of prose are hard to read, and shorter ones have no room for a flag.
const COLUMNS_MAX: usize = 100;
const COLUMNS_MIN: usize = 40;

/// Each task with its commands and examples.
const TASKS: &[(&str, &[&str], &[&str])] = &[
    (
        "Start here",
        &["agent", "run", "proxy", "resolve", "doctor"],
        &[
            "shoal agent",
            "shoal run web --port 8080 -- ./serve",
            "shoal proxy web --listen 9000",
            "shoal resolve web",
        ],
    ),
    ("Try a cluster on one machine", &["sandbox", "demo", "simulate"], &["shoal demo"]),
    (
        "Manage an agent",
        &["config", "reload", "stop", "join", "leave", "force-leave"],
        &["shoal config check /etc/shoal"],
    ),
    (
        "Register services",
        &[
            "register",
            "deregister",
            "heartbeat",
            "wait",
            "maintenance",
            "dismiss",
            "containers",
            "pods",
            "consul",
        ],
        &["shoal register web 8080 --check-tcp 127.0.0.1:8080"],
    ),
    ("Follow services", &["services", "watch", "render", "xds"], &["shoal services web"]),
    (
        "Inspect the cluster",
        &[
            "status", "history", "callers", "top", "members", "checks", "link", "rtt", "monitor", "metrics",
            "info",
        ],
        &["shoal checks --status critical", "shoal history web --since 2h"],
    ),
    ("Manage keys", &["keygen", "keyring", "migration", "protect"], &["shoal keygen /etc/shoal/gossip.key"]),
];
/// What `shoal -h` lists.
const EVERYDAY: [&str; 12] = [
    "agent",
    "run",
    "proxy",
    "resolve",
    "doctor",
    "services",
    "members",
    "status",
    "history",
    "register",
    "maintenance",
    "demo",
];
const OTHER_TASKS: &str = "Other commands";

/// A line that begins like this does not continue the one before it.
const LABELS: [&str; 3] = ["JSON fields", "Exit status", "Example"];

/// The width to write for.
pub(super) fn columns() -> usize {
    let given = std::env::var("COLUMNS").ok().and_then(|text| text.parse().ok());
    let of_terminal = crate::screen::width().map(|width| width.min(COLUMNS_MAX));
    of_terminal.or(given).unwrap_or(COLUMNS_DEFAULT).max(COLUMNS_MIN)
}

/// The program with help texts for this width.
pub(super) fn fitted(program: Command, columns: usize) -> Command {
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}Options:\n{{options}}\n\n{}\n",
        tasks(&program, columns),
        wrapped("`shoal COMMAND --help` describes a command.", columns, "")
    );
    reflowed(program, columns).term_width(columns).help_template(template)
}

/// The program with a help text that fits on one screen.
pub(super) fn brief(program: Command, columns: usize) -> Command {
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}\n\n{}\n",
        rows(&program, &EVERYDAY, columns).join("\n"),
        wrapped("`shoal --help` lists all commands, and `shoal COMMAND --help` describes one.", columns, "")
    );
    program.term_width(columns).help_template(template)
}

/// A row for each of these commands that the program has.
fn rows(program: &Command, names: &[&str], columns: usize) -> Vec<String> {
    let shown = program.get_subcommands().filter(|command| !command.is_hide_set());
    let name_width = shown.map(|command| command.get_name().len()).max().unwrap_or(0);
    let row = |command: &Command| {
        let about = command.get_about().map(StyledStr::to_string).unwrap_or_default();
        let about = wrapped(&about, columns - name_width - 4, &" ".repeat(name_width + 4));
        format!("  {:name_width$}  {about}", command.get_name())
    };
    names.iter().filter_map(|name| program.find_subcommand(name)).map(row).collect()
}

fn tasks(program: &Command, columns: usize) -> String {
    let shown: Vec<&Command> = program.get_subcommands().filter(|it| !it.is_hide_set()).collect();
    let has_task = |name: &&str| TASKS.iter().any(|(_, names, _)| names.contains(name));
    let others: Vec<&str> = shown.iter().map(|it| it.get_name()).filter(|name| !has_task(name)).collect();
    let mut text = String::new();
    for (task, names, examples) in TASKS.iter().copied().chain([(OTHER_TASKS, &others[..], &[][..])]) {
        let mut lines = rows(program, names, columns);
        // A program that embeds the commands may lack some.
        let exists =
            |line: &&&str| line.split(' ').nth(1).is_some_and(|name| program.find_subcommand(name).is_some());
        lines.extend(examples.iter().filter(exists).map(|line| example(&format!("    $ {line}"), columns)));
        if !lines.is_empty() {
            text.push_str(&format!("{task}:\n{}\n\n", lines.join("\n")));
        }
    }
    text
}

/// Fits the text after the flags. clap breaks long lines, but would keep the breaks of the source too.
fn reflowed(command: Command, columns: usize) -> Command {
    let command = command.mut_subcommands(|it| reflowed(it, columns));
    let Some(written) = command.get_after_help().map(StyledStr::to_string) else { return command };
    let mut lines: Vec<String> = Vec::new();
    for line in written.lines() {
        match lines.last_mut() {
            Some(last) if continues(last, line) => *last = format!("{last} {}", line.trim_start()),
            _ => lines.push(line.to_owned()),
        }
    }
    let fitted = |line: &String| match description_at(line) {
        Some(at) => format!("{}{}", &line[..at], wrapped(&line[at..], columns - at, &" ".repeat(at))),
        None if line.starts_with(' ') && line.trim_start().starts_with("shoal ") => example(line, columns),
        None => line.clone(),
    };
    command.after_help(lines.iter().map(fitted).collect::<Vec<_>>().join("\n"))
}

/// Whether `line` belongs to the paragraph or the entry of a list before it.
fn continues(before: &str, line: &str) -> bool {
    if description_at(before).is_some() {
        return line.starts_with(' ');
    }
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ') && description_at(line).is_none();
    is_prose(before) && is_prose(line) && !LABELS.iter().any(|label| line.starts_with(label))
}

/// Where the description begins, if the line is an entry of a list: after a number, or after a term and two spaces.
fn description_at(line: &str) -> Option<usize> {
    if let [b'1'..=b'9', b'.', b' ', ..] = line.as_bytes() {
        return Some("1. ".len());
    }
    let (term, description) = line.split_once("  ")?;
    (!term.is_empty()).then(|| line.len() - description.trim_start().len())
}

/// Breaks an indented command so that it can still be pasted into a shell.
fn example(line: &str, columns: usize) -> String {
    if line.len() <= columns {
        return line.to_owned();
    }
    let (indent, command) = line.split_at(line.len() - line.trim_start().len());
    let options = wrap_options(columns - indent.len() - 4).word_separator(WordSeparator::Custom(shell_words));
    format!("{indent}{}", textwrap::wrap(command, options).join(&format!(" \\\n{indent}  ")))
}

/// Splits a command at the spaces outside single quotes.
fn shell_words(command: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let mut is_quoted = false;
    let ends_word = move |c: char| {
        is_quoted ^= c == '\'';
        c == ' ' && !is_quoted
    };
    Box::new(command.split_inclusive(ends_word).map(Word::from))
}

/// Breaks a text into lines of `columns` characters, and indents all but the first.
pub(super) fn wrapped(text: &str, columns: usize, indent: &str) -> String {
    textwrap::wrap(text, wrap_options(columns)).join(&format!("\n{indent}"))
}
