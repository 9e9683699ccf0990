//! Finds out what somebody meant by a command line that clap refuses.

use super::AgentHint;
use super::habits::{AGENT, ARGUMENTS, COMMANDS, FLAGS, PHRASES, lists};
use super::help::{columns, wrapped};
use super::rewrite::translated;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};
use shoal::host::os::shell_word;
use shoal::serve::suggest::nearest;

/// A command line, split after the words that name its command.
struct TypedLine<'a> {
    program: &'a Command,
    command: &'a Command,
    /// Such as `["config", "check"]`; empty if no command was recognised.
    path: &'a [String],
    /// The arguments up to `--`.
    rest: &'a [String],
    agent_hint: AgentHint,
}

/// Returns the whole message for a mistake. `None` if clap's own message says what to do.
pub(super) fn explain(
    error: &clap::Error,
    program: &mut Command,
    words: &[String],
    agent_hint: AgentHint,
) -> Option<String> {
    program.build();
    let line = TypedLine::of(program, words, agent_hint);
    let context = |kind| match error.get(kind)? {
        ContextValue::String(text) => Some(text.as_str()),
        _ => None,
    };
    let (what, advice) = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = context(ContextKind::InvalidSubcommand)?;
            (format!("unrecognized subcommand '{word}'"), line.for_command(word))
        }
        ErrorKind::UnknownArgument => line.for_argument(context(ContextKind::InvalidArg)?),
        // clap reads `-http-addr` as `-h` and more, and would succeed.
        ErrorKind::DisplayHelp => {
            let is_long = |word: &&String| word.starts_with("-h") && word.len() > 2 && *word != "-help";
            line.for_argument(line.rest.iter().find(is_long)?)
        }
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            let (argument, value) = (context(ContextKind::InvalidArg)?, context(ContextKind::InvalidValue)?);
            (format!("invalid value '{value}' for '{argument}'"), line.for_value(argument, value)?)
        }
        ErrorKind::MissingRequiredArgument if line.name() == "run" => {
            let advice = "for example, `shoal run web --port 8080 -- ./serve`; `shoal agent` runs the agent";
            ("expected a service and its command".to_owned(), advice.to_owned())
        }
        _ => return None,
    };
    let (advice, help) = (wrapped(&advice, columns() - 7, "       "), line.written("--help"));
    let meant = translated(program, words, agent_hint)
        .map(|words| Vec::from_iter(words.iter().map(|word| shell_word(word))).join(" "));
    let meant = meant.map(|line| format!("\n  try: shoal {line}")).unwrap_or_default();
    Some(format!("error: {what}\n\n  tip: {advice}{meant}\n\nFor more information, try '{help}'."))
}

impl<'a> TypedLine<'a> {
    fn of(program: &'a Command, words: &'a [String], agent_hint: AgentHint) -> Self {
        let words = &words[..words.iter().position(|word| word == "--").unwrap_or(words.len())];
        let (mut command, mut depth) = (program, 0);
        while let Some(inner) = words.get(depth).and_then(|word| command.find_subcommand(word)) {
            (command, depth) = (inner, depth + 1);
        }
        let (path, rest) = words.split_at(depth);
        Self { program, command, path, rest, agent_hint }
    }

    /// The first word of the command; empty if there is none.
    fn name(&self) -> &str {
        self.path.first().map_or("", String::as_str)
    }

    /// The command followed by `more`.
    fn written(&self, more: &str) -> String {
        let words = ["shoal"].into_iter().chain(self.path.iter().map(String::as_str)).chain([more]);
        Vec::from_iter(words).join(" ").trim_end().to_owned()
    }

    fn subcommands(&self) -> Vec<&'a str> {
        self.command.get_subcommands().map(Command::get_name).filter(|name| *name != "help").collect()
    }

    fn flags(&self) -> Vec<&'a str> {
        let shown = self.command.get_arguments().filter(|arg| !arg.is_hide_set());
        shown.filter_map(Arg::get_long).filter(|name| !["help", "version"].contains(name)).collect()
    }

    /// Advice for the first two words, if they are a habit.
    fn for_phrase(&self) -> Option<String> {
        let mut words = self.path.iter().chain(self.rest);
        let (first, second) = (words.next()?, words.next()?);
        let found =
            PHRASES.iter().find(|(firsts, seconds, _)| lists(firsts, first) && lists(seconds, second));
        found.map(|(.., advice)| (*advice).to_owned())
    }

    fn for_command(&self, word: &str) -> String {
        let (word, known) = (word.to_lowercase(), self.subcommands());
        let habit = |word: &str| {
            let found = COMMANDS.iter().find(|(words, _)| self.path.is_empty() && lists(words, word));
            found.map(|(_, advice)| (*advice).to_owned())
        };
        let typo = || {
            // A guess must not lead to a command that removes something.
            let is_safe = |name: &&str| !lists("leave stop", name) || word.starts_with(&name[..2]);
            let habits = COMMANDS.iter().flat_map(|(words, _)| words.split(' ')).filter(|it| it.len() > 3);
            let near = nearest(&word, known.iter().copied().filter(is_safe));
            near.map(|near| format!("did you mean `{}`?", self.written(near)))
                .or_else(|| habit(nearest(&word, habits)?))
        };
        self.for_phrase().or_else(|| habit(&word)).or_else(typo).unwrap_or_else(|| match self.path {
            [] => "`shoal --help` lists the commands by task; `shoal resolve NAME` looks up a service"
                .to_owned(),
            _ => format!("`{}` has the commands {}", self.written(""), known.join(", ")),
        })
    }

    /// Returns what is wrong and what to do. Of `-bind`, clap reports only `-b`.
    fn for_argument(&self, reported: &str) -> (String, String) {
        let is_flag = reported.starts_with('-');
        let typed = self.rest.iter().find(|word| *word == reported);
        let typed = typed.or_else(|| self.rest.iter().find(|word| is_flag && word.starts_with(reported)));
        // In `-quiet`, the first letter is a flag of its own.
        let typed = typed.or_else(|| self.rest.iter().find(|word| is_flag && is_long_with_one_dash(word)));
        let typed = typed.map_or(reported, String::as_str);
        // The value may be a secret.
        let typed = if is_flag { typed.split('=').next().unwrap_or(typed) } else { typed };
        let advice = if is_flag { self.for_flag(typed) } else { self.for_surplus(typed) };
        (format!("unexpected argument '{typed}' found"), advice)
    }

    fn for_flag(&self, typed: &str) -> String {
        let (name, flags) = (typed.trim_start_matches('-').replace('_', "-"), self.flags());
        if let Some(advice) = self.for_phrase() {
            return advice;
        }
        if self.subcommands().contains(&name.as_str()) {
            return format!("write `{}`", self.written(&name));
        }
        if self.path.is_empty() {
            let command = self.rest.iter().find(|word| self.program.find_subcommand(word).is_some());
            let command = command.map_or("COMMAND", String::as_str);
            return format!("flags come after the command: `shoal {command} --FLAG`");
        }
        if flags.contains(&name.as_str()) || ["help", "version"].contains(&name.as_str()) {
            return format!("write `--{name}`");
        }
        let is_agent = lists(AGENT, self.name());
        let applies = |(commands, names, advice): &&(&str, &str, &str)| {
            // General advice is only for commands that have the flag that it names.
            let named = advice.split_once("`--").and_then(|(_, rest)| rest.split([' ', '`']).next());
            let has_named = || named.is_none_or(|named| flags.contains(&named));
            lists(names, &name)
                && (lists(commands, self.name()) || (commands.is_empty() && !is_agent && has_named()))
        };
        if let Some((.., advice)) = FLAGS.iter().find(applies) {
            return (*advice).to_owned();
        }
        if is_agent && !flags.is_empty() {
            if let Some((advice, _)) = (self.agent_hint)(&name, &flags) {
                return advice;
            }
        } else if let Some(near) = similar_flag(&name, &flags) {
            return format!("did you mean `--{near}`?");
        }
        if let Some(inner) = self
            .command
            .get_subcommands()
            .find(|it| it.get_arguments().any(|arg| arg.get_long() == Some(&name)))
        {
            return format!("put it after the command, as in `{} --{name}`", self.written(inner.get_name()));
        }
        match (self.name(), &flags[..]) {
            ("agent" | "config", _) => format!(
                "most settings have no flag: put them into a file for `--config FILE`, or into a variable such as \
                 SHOAL_PROBE_INTERVAL; `shoal config check` lists them. The flags are --{}",
                flags.join(", --")
            ),
            ("heartbeat" | "run", _) if !typed.starts_with("--") => self.for_surplus(typed),
            (_, []) => format!("`{}` has no flags", self.written("")),
            _ => format!("`{}` has the flags --{}", self.written(""), flags.join(", --")),
        }
    }

    fn for_surplus(&self, typed: &str) -> String {
        let is_port = typed.rsplit(':').next().is_some_and(|port| port.parse::<u16>().is_ok());
        if let Some(advice) = self.for_phrase() {
            advice
        } else if typed.starts_with(['\u{2013}', '\u{2014}', '\u{2212}']) {
            "this begins with a typographic dash: type two hyphens, as in `--format`".to_owned()
        } else if self.command.has_subcommands() {
            self.for_command(typed)
        } else if is_port && lists("run heartbeat wait", self.name()) {
            "use `--port PORT`".to_owned()
        } else if is_port && self.name() == "proxy" {
            "use `--listen PORT`".to_owned()
        } else if let Some((_, advice)) = ARGUMENTS.iter().find(|(commands, _)| lists(commands, self.name()))
        {
            (*advice).to_owned()
        } else {
            let usage = self.command.clone().render_usage().to_string();
            format!(
                "omit it, and write `{}`",
                usage.trim_start_matches("Usage: ").lines().next().unwrap_or_default()
            )
        }
    }

    fn for_value(&self, argument: &str, value: &str) -> Option<String> {
        let first = self.rest.first().map_or("", String::as_str);
        match (self.name(), argument) {
            ("maintenance", "[STATE]") if lists("list ls status show", value) => {
                Some("`shoal maintenance` without an argument lists what is in maintenance".to_owned())
            }
            ("maintenance", "[STATE]") if lists("enable start true disable stop end false", value) => {
                Some("write `shoal maintenance on` or `shoal maintenance off`".to_owned())
            }
            ("maintenance", "[STATE]") => Some(self.for_surplus(value)),
            (_, "--port <PORT>") => Some("expected one port from 0 to 65535, the one that clients connect to; a host goes into `--address`".to_owned()),
            ("register", "[URL]") if first.parse::<u16>().is_ok() || first.contains(':') => {
                Some("the name comes first: `shoal register NAME PORT`".to_owned())
            }
            ("register", "[URL]") if value.starts_with(':') || value.parse::<std::net::IpAddr>().is_ok() => {
                Some(
                    "write `shoal register NAME PORT` for this host, or `shoal register NAME HOST:PORT`"
                        .to_owned(),
                )
            }
            _ => None,
        }
    }
}

fn is_long_with_one_dash(word: &str) -> bool {
    word.len() > 2 && word.starts_with('-') && !word.starts_with("--")
}

/// A flag that differs by a typing error, by the order of its words, or by a word at either end.
pub(super) fn similar_flag<'a>(name: &str, flags: &[&'a str]) -> Option<&'a str> {
    let sorted = |flag: &str| {
        let mut words: Vec<String> = flag.split('-').map(str::to_owned).collect();
        words.sort_unstable();
        words
    };
    let only = |test: &dyn Fn(&str) -> bool| {
        let mut found = flags.iter().copied().filter(|flag| test(flag));
        found.next().filter(|_| found.next().is_none())
    };
    // A negated flag differs by few letters, and means the opposite.
    let is_negated = |flag: &str| ["no-", "not-", "non-"].iter().any(|word| flag.starts_with(word));
    if flags
        .iter()
        .any(|flag| (is_negated(name) && name.ends_with(flag)) || (is_negated(flag) && flag.ends_with(name)))
    {
        return None;
    }
    // A shared initial says little: `-f` is follow, force or file as often as format.
    if name.len() == 1 {
        return only(&|flag| lists("port tag", flag) && flag.starts_with(name));
    }
    nearest(name, flags.iter().copied()).or_else(|| only(&|flag| sorted(flag) == sorted(name))).or_else(
        || only(&|flag| flag.ends_with(&format!("-{name}")) || name.starts_with(&format!("{flag}-"))),
    )
}
