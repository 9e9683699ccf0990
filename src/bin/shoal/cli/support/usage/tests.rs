use super::habits::{ARGUMENTS, COMMANDS, FLAGS, PHRASES};
use crate::cli::{Commands, Exit, run};
use clap::CommandFactory;

/// The message for a command line, on one line. The commands of the agent are tested with the program.
fn refusal(line: &str) -> String {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let exit = run(["shoal"].into_iter().chain(line.split(' ')), &mut out, &mut err);
    assert_eq!((exit, out.len()), (Exit::Usage, 0), "{line}");
    Vec::from_iter(String::from_utf8(err).expect("text").split_whitespace()).join(" ")
}

#[test]
fn habits_lead_to_the_right_form() {
    for (line, advice) in [
        ("nodes", "`shoal members`"),
        ("catalog nodes", "`shoal members` lists the nodes of the cluster try: shoal members"),
        ("kv get a", "no key-value store"),
        ("drain", "`shoal maintenance on`"),
        ("events", "`shoal watch`"),
        ("evnets", "`shoal watch`"),
        ("memebrs", "did you mean `shoal members`?"),
        ("members --json", "`--format json`"),
        ("members -format=json", "write `--format`"),
        ("members -quiet", "write `--quiet`"),
        ("members -http-addr=127.0.0.1:8500", "`--socket tcp://HOST:PORT`"),
        ("--socket a members", "`shoal members --FLAG`"),
        ("maintenance on web", "`shoal maintenance on --service ID`"),
        ("maintenance web on", "`shoal maintenance on --service ID`"),
        ("maintenance -enable", "`shoal maintenance on`"),
        ("heartbeat web --port 80 python3 -m http.server", "put `--` before the command"),
        ("heartbeat web 8080 -- serve", "`--port PORT`"),
        ("register 8080 web", "the name comes first"),
        ("register web --http-check u", "did you mean `--check-http`?"),
        ("register web -p 80", "did you mean `--port`?"),
        ("services register web.json", "`shoal register NAME PORT`"),
        ("keyring -list", "write `shoal keyring list`"),
        ("keyring frobnicate", "has the commands list"),
        ("history -f", "`shoal watch`"),
        ("leave -f", "has the flags"),
        ("checks --colour", "has the flags --status"),
    ] {
        let said = refusal(line);
        assert!(said.contains(advice), "{line}: {said}");
    }
}

#[test]
fn line_with_several_habits_is_translated_whole() {
    for (line, meant) in [
        ("services register -name=billing -port=9100", "register billing --port 9100"),
        ("services deregister -id=cache", "deregister cache"),
        ("maint -enable -service=api -reason=deploy", "maintenance on --service api --reason deploy"),
        ("watch -type=service -service=web", "watch web"),
        ("register web -p 8080:80 --tags a,b", "register web --port 8080 --tag a --tag b"),
        (
            "catalog nodes -http-addr=http://127.0.0.1:8500 --json",
            "members --socket tcp://127.0.0.1:8500 --format json",
        ),
        ("heartbaet web -port 80 -- serve -x", "heartbeat web --port 80 -- serve -x"),
    ] {
        let said = refusal(line);
        assert!(said.contains(&format!("try: shoal {meant} For more")), "{line}: {said}");
    }
    assert!(!refusal("maintenance -enable -frobnicate").contains("try: "));
}

#[test]
fn value_of_an_unknown_flag_is_not_repeated() {
    for line in ["members -token=hunter2", "members --token=hunter2", "members --token hunter2"] {
        let said = refusal(line);
        assert!(said.contains("SHOAL_HTTP_TOKEN") && !said.contains("hunter2"), "{said}");
    }
}

#[test]
fn no_other_word_is_taken_for_a_command_that_stops_the_agent() {
    for word in
        ["events", "save", "weave", "least", "drop", "step", "show", "swap", "peers", "release", "remove"]
    {
        let said = refusal(word);
        assert!(
            !said.contains("did you mean `shoal leave")
                && (!said.contains("mean `shoal stop") || word == "step"),
            "{said}"
        );
    }
}

#[test]
fn advice_names_only_commands_and_flags_that_exist() {
    let mut program = Commands::command();
    program.build();
    let general = COMMANDS.iter().map(|it| ("", it.1)).chain(PHRASES.iter().map(|it| ("", it.2)));
    for (commands, advice) in
        general.chain(FLAGS.iter().map(|it| (it.0, it.2))).chain(ARGUMENTS.iter().copied())
    {
        for span in advice.split('`').skip(1).step_by(2) {
            let words: Vec<&str> = span.split([' ', '[', ']']).take_while(|word| *word != "--").collect();
            let meant = if words.first() == Some(&"shoal") { words[1] } else { commands };
            // These three belong to the program.
            for name in meant
                .split(' ')
                .filter(|it| !["", "agent", "config", "demo"].contains(it) && !it.starts_with('-'))
            {
                let command = program.find_subcommand(name).unwrap_or_else(|| panic!("{advice}"));
                let command =
                    words.get(2).and_then(|inner| command.find_subcommand(inner)).unwrap_or(command);
                for flag in words.iter().filter_map(|word| word.strip_prefix("--")) {
                    assert!(
                        command.get_arguments().any(|arg| arg.get_long() == Some(flag)),
                        "{name}: {advice}"
                    );
                }
            }
        }
    }
    for word in COMMANDS.iter().flat_map(|it| it.0.split(' ')) {
        assert!(program.find_subcommand(word).is_none(), "{word} is a command");
    }
}
