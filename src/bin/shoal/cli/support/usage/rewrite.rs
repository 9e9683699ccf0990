//! Translates a whole command line from the habits of another tool.
//!
//! A line such as `maint -enable -service=api` has three mistakes, and advice on the first alone could lead to a command
//! that does something else. A translation is offered only if every word has a place in it and clap accepts the result.

use super::AgentHint;
use super::habits::{AGENT, lists};
use super::mistakes::similar_flag;
use clap::{Arg, Command};
use shoal::serve::suggest::nearest;

/// First words, second words or nothing, and the command that they mean.
const COMMANDS: &[(&str, &str, &str)] = &[
    ("service services catalog", "register add", "register"),
    ("service services catalog", "deregister remove rm delete", "deregister"),
    ("catalog get list show", "nodes members", "members"),
    ("catalog get list show describe", "services service svc", "services"),
    ("members nodes node", "list ls", "members"),
    ("nodes hosts peers", "", "members"),
    ("add create", "", "register"),
    ("unregister rm remove delete", "", "deregister"),
    ("maint", "", "maintenance"),
    ("logs log", "", "monitor"),
    ("events", "", "watch"),
    ("lookup query dig discover", "", "resolve"),
    ("service svc", "", "services"),
    ("health", "", "checks"),
    ("validate", "", "config check"),
    ("config", "validate verify test", "config check"),
];

/// Commands or nothing for all, flags, and the words that replace them. `{}` stands for the flag's value.
const FLAGS: &[(&str, &str, &str)] = &[
    ("agent", "dev", "--no-persist"),
    ("agent", "server", ""),
    ("agent config", "config-file c f", "--config {}"),
    ("register run heartbeat wait resolve services checks watch", "name service", "{}"),
    ("deregister", "id name service", "{}"),
    ("force-leave rtt", "node", "{}"),
    ("render", "template", "{}"),
    ("register", "ttl", "--check-ttl {}"),
    ("heartbeat run", "check-ttl", "--ttl {}"),
    ("register run heartbeat", "http check", "--check-http {}"),
    ("register run heartbeat", "tcp", "--check-tcp {}"),
    ("register run heartbeat", "host ip", "--address {}"),
    ("maintenance", "enable", "on"),
    ("maintenance", "disable", "off"),
    ("maintenance", "id", "--service {}"),
    ("checks", "state", "--status {}"),
    ("monitor watch", "f follow", ""),
    ("", "json", "--format json"),
    ("", "o output", "--format {}"),
    ("", "datacenter dc", "--cluster {}"),
    ("", "http-addr", "--socket tcp://{}"),
];

/// The words that `words` probably mean, if the program accepts them.
pub(super) fn translated(program: &Command, words: &[String], agent_hint: AgentHint) -> Option<Vec<String>> {
    let (own, tail) = words.split_at(words.iter().position(|word| word == "--").unwrap_or(words.len()));
    let (mut line, rest) = command_words(program, own)?;
    let (mut command, mut rest) =
        (line.iter().try_fold(program, |it, word| it.find_subcommand(word))?, rest.iter().peekable());
    while let Some(inner) = rest.peek().and_then(|word| command.find_subcommand(word.trim_start_matches('-')))
    {
        command = inner;
        line.push(inner.get_name().to_owned());
        rest.next();
    }
    while let Some(word) = rest.next() {
        let Some(flag) = word.strip_prefix('-').map(|flag| flag.trim_start_matches('-')) else {
            line.push(word.clone());
            continue;
        };
        let (name, value) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
        // `consul watch -type=service` says what Shoal's command does anyway.
        if (line[0].as_str(), name) == ("watch", "type") {
            value
                .or_else(|| rest.next().map(String::as_str))
                .filter(|kind| lists("service services", kind))?;
            continue;
        }
        let pattern = replacement(command, &line[0], &name.replace('_', "-"), agent_hint)?;
        let value =
            if pattern.contains("{}") { value.or_else(|| rest.next().map(String::as_str))? } else { "" };
        let values: Vec<&str> = match pattern.as_str() {
            "--tag {}" if name == "tags" => value.split(',').collect(),
            // Docker's HOST:CONTAINER.
            "--port {}" => value.split(':').take(1).collect(),
            "--socket tcp://{}" => value.rsplit("://").take(1).collect(),
            _ => vec![value],
        };
        for value in values {
            line.extend(pattern.split_whitespace().map(|part| part.replace("{}", value)));
        }
    }
    line.extend_from_slice(tail);
    let accepted =
        program.clone().try_get_matches_from(["shoal"].into_iter().chain(line.iter().map(String::as_str)));
    accepted.is_ok().then_some(line)
}

/// The words of the command, and the words that follow it.
fn command_words<'a>(program: &Command, words: &'a [String]) -> Option<(Vec<String>, &'a [String])> {
    let (first, second) = (words.first()?, words.get(1).map_or("", String::as_str));
    let habit = COMMANDS
        .iter()
        .find(|(firsts, seconds, _)| lists(firsts, first) && (seconds.is_empty() || lists(seconds, second)));
    let (name, taken) = match habit {
        Some((_, seconds, name)) => (*name, 1 + usize::from(!seconds.is_empty())),
        None if program.find_subcommand(first).is_some() => (first.as_str(), 1),
        // A guess is for commands that only read or add.
        None if super::habits::COMMANDS.iter().any(|(habits, _)| lists(habits, first)) => return None,
        None => (
            nearest(
                first,
                program.get_subcommands().map(Command::get_name).filter(|it| !lists("leave stop", it)),
            )?,
            1,
        ),
    };
    Some((name.split(' ').map(str::to_owned).collect(), &words[taken..]))
}

/// The words for a flag of `command`, with `{}` for its value.
fn replacement(command: &Command, name: &str, flag: &str, agent_hint: AgentHint) -> Option<String> {
    let shown = || command.get_arguments().filter(|arg| !arg.is_hide_set());
    let written = |arg: &Arg| {
        Some(format!("--{}{}", arg.get_long()?, if arg.get_action().takes_values() { " {}" } else { "" }))
    };
    let named = |flag: &str| {
        shown().find(|arg| {
            arg.get_long() == Some(flag) || arg.get_short().is_some_and(|it| flag == it.to_string())
        })
    };
    if let Some(arg) = named(flag) {
        return written(arg);
    }
    let (is_agent, flags) = (lists(AGENT, name), Vec::from_iter(shown().filter_map(Arg::get_long)));
    let applies = |(commands, flags, _): &(&str, &str, &str)| {
        ((commands.is_empty() && !is_agent) || lists(commands, name)) && lists(flags, flag)
    };
    if let Some((.., words)) = FLAGS.iter().copied().find(applies) {
        Some(words.to_owned())
    } else if super::habits::FLAGS.iter().any(applies) {
        None
    } else if is_agent {
        let words = agent_hint(flag, &flags)?.1?;
        named(&words).map_or(Some(words), written)
    } else {
        written(named(similar_flag(flag, &flags)?)?)
    }
}
