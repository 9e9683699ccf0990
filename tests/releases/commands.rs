//! Commands with the number of their arguments, their flags with the accepted values, and the environment
//! variables that replace flags.

use crate::listing;
use crate::support::{finish, help_at, subcommands};
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// A command that takes more arguments than this takes any number.
const ARGUMENTS_MAX: usize = 4;

static FLAG: LazyLock<Regex> = LazyLock::new(|| regex(r"^ {2,6}(-\w)?(?:, )?(--[\w-]+)?( <)?"));
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| regex(r"\[env: (\w+)="));
static VALUES: LazyLock<Regex> = LazyLock::new(|| regex(r"\[possible values: ([^\]]+)\]"));
static VALUE: LazyLock<Regex> = LazyLock::new(|| regex(r"^ +- (\w+): "));

fn regex(text: &str) -> Regex {
    Regex::new(text).expect("the expression is right")
}

/// The output of `shoal COMMAND --help`, or `None` if the command does not exist.
fn help(command: &str) -> Option<String> {
    // Wide enough for each flag to have one line.
    help_at(10_000, &Vec::from_iter(command.split_whitespace().skip(1)))
}

/// The numbers of arguments that a usage line allows.
fn arguments(help: &str) -> BTreeSet<String> {
    let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap_or_default();
    let words = usage.split_whitespace().filter(|word| *word != "[OPTIONS]");
    let required = words.clone().filter(|word| word.starts_with('<')).count();
    let optional = words.clone().filter(|word| word.starts_with('[')).count();
    let most = if usage.contains("...") { ARGUMENTS_MAX } else { required + optional };
    (required..=most).map(|n| format!("{n}-arguments")).collect()
}

/// The arguments and flags in the help text of a command.
fn parts(help: &str) -> BTreeSet<String> {
    let mut parts = arguments(help);
    let (_, options) = help.split_once("\nOptions:\n").unwrap_or_default();
    let mut flag = String::new();
    for line in options.lines() {
        if let Some(found) = FLAG.captures(line).filter(|found| found.get(1).or(found.get(2)).is_some()) {
            let value = if found.get(3).is_some() { "=" } else { "" };
            let names = [found.get(1), found.get(2)].into_iter().flatten();
            parts.extend(names.map(|name| format!("{}{value}", name.as_str())));
            flag = found.get(2).map_or_else(String::new, |name| name.as_str().to_owned());
        }
        parts.extend(VARIABLE.captures(line).map(|found| found[1].to_owned()));
        let named = VALUES.captures(line).map(|found| found[1].to_owned());
        let listed = VALUE.captures(line).map(|found| found[1].to_owned());
        for value in named.iter().flat_map(|all| all.split(", ")).chain(listed.as_deref()) {
            parts.insert(format!("{flag}={value}"));
        }
    }
    parts
}

fn all() -> Vec<String> {
    let (mut found, mut waiting) = (Vec::new(), vec!["shoal".to_owned()]);
    while let Some(command) = waiting.pop() {
        let text = help(&command).expect("a command that is listed has help");
        waiting.extend(subcommands(&text).into_iter().map(|name| format!("{command} {name}")));
        found.push(command);
    }
    found
}

/// Whether a command accepts a flag that its help does not show, such as the old name of a renamed one.
fn takes_hidden(command: &str, part: &str) -> bool {
    let Some((flag, value)) = part.split_once('=').or(Some((part, ""))).filter(|(f, _)| f.starts_with('-'))
    else {
        return false;
    };
    let given = if part.contains('=') { format!("{flag}={value}") } else { flag.to_owned() };
    let words = command.split_whitespace().skip(1).map(str::to_owned);
    let finished = finish(&words.chain([given, "--help".to_owned()]).collect::<Vec<_>>());
    !finished.err.contains("unexpected")
}

#[test]
fn keeps_every_command_and_flag_of_releases() {
    listing::check_against_releases("commands.txt", |promised| {
        let names = promised.map_or_else(all, |promised| promised.keys().cloned().collect());
        let texts = names.into_iter().filter_map(|name| Some((name.clone(), parts(&help(&name)?))));
        let mut present: BTreeMap<String, BTreeSet<String>> = texts.collect();
        for (name, parts) in promised.into_iter().flatten() {
            let Some(shown) = present.get_mut(name) else { continue };
            let hidden: Vec<String> =
                parts.difference(shown).filter(|part| takes_hidden(name, part)).cloned().collect();
            shown.extend(hidden);
        }
        present
    });
}
