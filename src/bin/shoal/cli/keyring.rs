//! `shoal keyring` and `shoal keygen`: the gossip keys.

use super::Exit;
use super::register::print_warning;
use super::support::args::Common;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::doctor::keys::key_census;
use shoal::client::{Client, Error, Key};
use shoal::serve::callers::report::listed;
use shoal_protocol::model::{KEY_WANT, KeyId, KeyMaterial, read_text};
use shoal_types::api::KeyCensus;
use std::fs::{File, Metadata, Permissions};
use std::io::{self, ErrorKind, IsTerminal, Read, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Maximum size of a key file or of standard input, in bytes.
const KEY_INPUT_BYTES_MAX: u64 = 64 * 1024;

/// Flags of `shoal keygen`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "With FILE, the key is written to that file and only its ID is printed. The file is\n\
    readable only by its owner. Missing directories are created. Existing files are never overwritten.\n\
    Never pass a key as an argument, because any user on the host can read a process's arguments.\n\n\
    Example:\n  shoal keygen /etc/shoal/gossip.key\n  chown shoal /etc/shoal/gossip.key    # for the packaged agent"
)]
pub(crate) struct Keygen {
    /// Write the key to this new file instead of printing it
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

pub(super) fn keygen(args: &Keygen, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    // `rand::random` is cryptographically secure and seeded by the system.
    let key = KeyMaterial::from_bytes(rand::random());
    let Some(path) = &args.file else {
        make_private(io::stdout().as_fd());
        output.line(key.to_base64())?;
        return Ok(Exit::Done);
    };
    if path.as_os_str() == "help" {
        return Err(CliFailure::usage(
            "help would become the name of the key file: expected a path such as ./help; see `shoal keygen --help`",
        ));
    }
    if path.to_str().is_some_and(|word| word.parse::<u16>().is_ok()) {
        output.note(format_args!(
            "{} is the name of the key file; all keys have the same length",
            path.display()
        ));
    }
    write_new(path, &key.to_base64()).map_err(|error| {
        let shown = path.display();
        CliFailure::no(match error.kind() {
            ErrorKind::AlreadyExists => {
                format!(
                    "{shown} exists and may contain the key of a cluster: expected the name of a new file"
                )
            }
            _ => format!("cannot write the key to {shown}: {error}"),
        })
    })?;
    output.done(format_args!("key {} is in {}", key.id(), path.display()))?;
    Ok(Exit::Done)
}

/// Removes the access of other users if `out` is a new file, as in `shoal keygen > keys`. Shells create files that
/// everybody can read, and agents refuse such key files.
fn make_private(out: BorrowedFd<'_>) {
    let Ok(file) = out.try_clone_to_owned().map(File::from) else { return };
    // Agents accept 0640, so that a group can be given access.
    let is_refused = |about: &Metadata| about.is_file() && about.mode() & 0o027 != 0;
    if file.metadata().is_ok_and(|about| about.len() == 0 && is_refused(&about)) {
        // If this fails, the agent's error message names the file and the command that corrects its mode.
        file.set_permissions(Permissions::from_mode(0o600)).ok();
    }
}

/// Creates a key file that only its owner can read, and missing directories above it.
pub(super) fn write_new(path: &Path, secret: &str) -> io::Result<()> {
    if let Some(directory) = path.parent().filter(|directory| !directory.as_os_str().is_empty()) {
        std::fs::create_dir_all(directory)?;
    }
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let written = writeln!(file, "{secret}").and_then(|()| file.sync_all());
    if written.is_err() {
        // An incomplete file would make the next attempt fail.
        std::fs::remove_file(path).ok();
    }
    written
}

/// Flags of `shoal keyring`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "To rotate keys, run these steps on one host; each change spreads to all the other agents:\n\
    1. Install the new key, and wait until `list` shows that all members have it.\n\
    2. Make the new key primary with `use`, and wait until `list` shows that all members use it.\n\
    3. Remove the old key. Then put the new key in the key file on every host.\n\n\
    Only root and the user that the agent runs as can change keys. Keys are read from standard input\n\
    or from a file. They are not accepted as arguments, because any user on the host can read a\n\
    process's arguments.\n\n\
    Examples:\n  \
    shoal keygen new\n  \
    shoal keyring install --key-file new\n  \
    shoal keyring use --key-file new\n  \
    shoal keyring remove 12ab34cd"
)]
pub(crate) struct Keyring {
    #[command(subcommand)]
    command: KeyringSubcommand,
}

#[derive(Debug, clap::Subcommand)]
enum KeyringSubcommand {
    /// List the key IDs, and how many members have and use each key
    #[command(after_help = "The table also counts failed members, based on their last known keys.\n\
        JSON fields: id, primary. For live members: have, use, alive, missing (names of members without the\n\
        key). For failed members: failed (a count), missing_failed.")]
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Make all agents accept a new key
    Install {
        /// Read the key from standard input (the default)
        #[arg(value_name = "-", conflicts_with = "key_file")]
        key: Option<String>,

        /// Read the key from this file instead
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,

        #[command(flatten)]
        common: Common,
    },
    /// Make all agents encrypt with a key that they already accept
    Use {
        /// Key ID, as shown by `list`; `-` reads the key from standard input
        #[arg(value_name = "ID", required_unless_present = "key_file", conflicts_with = "key_file")]
        key: Option<String>,

        /// Read the key from this file instead
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,

        /// Use the key even if live members lack it; they will not be able to read gossip
        #[arg(long)]
        force: bool,

        #[command(flatten)]
        common: Common,
    },
    /// Make all agents stop accepting a key
    Remove {
        /// Key ID, as shown by `list`; `-` reads the key from standard input
        #[arg(value_name = "ID", required_unless_present = "key_file", conflicts_with = "key_file")]
        key: Option<String>,

        /// Read the key from this file instead
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,

        /// Remove the key even if live members encrypt with it; the others will not be able to read their
        /// gossip
        #[arg(long)]
        force: bool,

        #[command(flatten)]
        common: Common,
    },
}

pub(super) async fn keyring(args: Keyring, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    match args.command {
        KeyringSubcommand::List { common } => {
            let client = common.reader(output)?;
            list(&client, output).await
        }
        KeyringSubcommand::Install { key, key_file, common } => {
            let client = common.client(output)?;
            let key = match (key.as_deref(), key_file) {
                (_, Some(file)) => from_file(&file, "install")?,
                (None | Some("-"), None) => from_input(output)?,
                (Some(text), None) => return Err(invalid_key_argument(text, "install")),
            };
            let id = client.install_key(&key).await?;
            warn_of_absent_members(&key_census(&client).await?, Some(&id.to_string()), output);
            print_warning(&client, output);
            output.done(format_args!("installed key {id}; the change is being sent to the other agents"))?;
            Ok(Exit::Done)
        }
        KeyringSubcommand::Use { key, key_file, force, common } => {
            let client = common.client(output)?;
            let id = id_of(key.as_deref(), key_file.as_deref(), "use", output)?;
            explain_refusal(client.use_key(id, force).await)?;
            warn_of_absent_members(&key_census(&client).await?, Some(&id.to_string()), output);
            print_warning(&client, output);
            output.done(format_args!(
                "key {id} is now primary; the change is being sent to the other agents"
            ))?;
            Ok(Exit::Done)
        }
        KeyringSubcommand::Remove { key, key_file, force, common } => {
            let client = common.client(output)?;
            let id = id_of(key.as_deref(), key_file.as_deref(), "remove", output)?;
            warn_of_lockout(&key_census(&client).await?, &id.to_string(), output);
            // That response describes the keys before the removal.
            client.take_warning();
            explain_refusal(client.remove_key(id, force).await)?;
            print_warning(&client, output);
            output.done(format_args!("removed key {id}; the change is being sent to the other agents"))?;
            Ok(Exit::Done)
        }
    }
}

#[derive(serde::Serialize)]
struct KeyRow<'a> {
    #[serde(flatten)]
    live: &'a Key,
    failed: usize,
    missing_failed: Vec<&'a str>,
}

async fn list(client: &Client, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let census = key_census(client).await?;
    let failed = census.failed.len();
    let rows = census.keys.iter().map(|live| KeyRow {
        live,
        failed,
        missing_failed: census.failed_without(|id| id == live.id),
    });
    output.list(
        &rows.collect::<Vec<_>>(),
        &["KEY", "PRIMARY", "HAVE", "USE", "MISSING ON"],
        |KeyRow { live, missing_failed, .. }| {
            let of_all = |count: usize| format!("{count} of {}", live.alive + failed);
            let failed_users = census.failed.iter().filter(|member| member.keys.first() == Some(&live.id));
            let missing = live.missing.iter().map(String::as_str).chain(missing_failed.iter().copied());
            vec![
                live.id.clone(),
                if live.primary { "yes" } else { "" }.to_owned(),
                of_all(live.have + failed - missing_failed.len()),
                of_all(live.used + failed_users.count()),
                missing.collect::<Vec<_>>().join(","),
            ]
        },
        "there are no keys: this agent does not encrypt its gossip (see --key-file of `shoal agent`)",
    )?;
    let lacking = census.keys.iter().find(|key| !census.failed_without(|id| id == key.id).is_empty());
    warn_of_absent_members(&census, lacking.map(|key| key.id.as_str()), output);
    print_warning(client, output);
    Ok(Exit::Done)
}

/// Names the members that a rotation to `key` does not reach.
fn warn_of_absent_members(census: &KeyCensus, key: Option<&str>, output: &mut Output<'_>) {
    if census.may_miss_members {
        output.error("warning: this agent has not reached its cluster, and may not know all members; `shoal doctor` says why");
    }
    let Some(key) = key else { return };
    let lacking = census.failed_without(|id| id == key);
    if !lacking.is_empty() {
        output.error(format_args!(
            "warning: failed members lack key {key}: {}. They can return only while one of their own keys is installed, so \
             wait for them before you remove a key, or remove the members with `shoal force-leave`",
            listed(lacking.into_iter())
        ));
    }
}

/// Names the members that cannot return once `removed` is gone.
fn warn_of_lockout(census: &KeyCensus, removed: &str, output: &mut Output<'_>) {
    warn_of_absent_members(census, None, output);
    let locked_out = census.failed_without(|id| id != removed && census.accepts(id));
    if !locked_out.is_empty() && census.accepts(removed) {
        output.error(format_args!(
            "warning: removing key {removed} locks out failed members: {}. To let them return, install that key again, or \
             restart their agents with the current key file",
            listed(locked_out.into_iter())
        ));
    }
}

/// Converts the agent's refusal into a message that names the flag to override it.
fn explain_refusal(result: Result<(), Error>) -> Result<(), CliFailure> {
    result.map_err(|error| match error {
        Error::Api { message, .. } => CliFailure::no(message.replace("force it", "pass --force")),
        error => error.into(),
    })
}

/// Returns the id of the selected key. The key is given by its id, in `file`, or on standard input.
fn id_of(
    text: Option<&str>,
    file: Option<&Path>,
    verb: &str,
    output: &mut Output<'_>,
) -> Result<KeyId, CliFailure> {
    match (text.unwrap_or("-"), file) {
        (_, Some(file)) => Ok(from_file(file, verb)?.id()),
        ("-", None) => Ok(from_input(output)?.id()),
        (text, None) => KeyId::parse(text).ok_or_else(|| invalid_key_argument(text, verb)),
    }
}

/// Explains why the argument `text` is not accepted. If it is a key, the message shows its id and the command
/// to use instead.
fn invalid_key_argument(text: &str, verb: &str) -> CliFailure {
    let Some(id) = KeyMaterial::parse(text).map(|key| key.id()) else {
        // Do not repeat the text, because it may be a mistyped key.
        return CliFailure::usage(match verb {
            "install" => {
                "expected the key on standard input or in a file: shoal keyring install --key-file FILE"
                    .to_owned()
            }
            _ => format!(
                "expected a key's id of eight hex digits, as `shoal keyring list` shows it: shoal keyring {verb} ID"
            ),
        });
    };
    let exposed =
        "a key must not be an argument: every user of this host can read the arguments of a running command";
    CliFailure::usage(match verb {
        "install" => format!(
            "{exposed}. Key {id} was not installed. Generate another one and pass it in a file:\n  \
             shoal keygen new; shoal keyring install --key-file new"
        ),
        _ => format!("{exposed}. Pass its id instead:\n  shoal keyring {verb} {id}"),
    })
}

fn from_input(output: &mut Output<'_>) -> Result<KeyMaterial, CliFailure> {
    let input = std::io::stdin();
    if input.is_terminal() {
        output.note("reading the key from standard input; end with Enter and Ctrl-D");
    }
    read_one_key(input, "standard input")
}

fn from_file(path: &Path, verb: &str) -> Result<KeyMaterial, CliFailure> {
    if let Some(text) = path.to_str()
        && KeyMaterial::parse(text).is_some()
    {
        return Err(invalid_key_argument(text, verb));
    }
    let shown = path.display().to_string();
    let file = std::fs::File::open(path)
        .map_err(|error| CliFailure::usage(format!("cannot read the key from {shown}: {error}")))?;
    read_one_key(file, &shown)
}

/// Reads exactly one key from `input`. Comments are allowed, as in the agent's key file.
fn read_one_key(input: impl Read, place: &str) -> Result<KeyMaterial, CliFailure> {
    let unreadable = |error: &dyn std::fmt::Display| {
        CliFailure::usage(format!("cannot read the key from {place}: {error}"))
    };
    let mut bytes = Vec::new();
    input.take(KEY_INPUT_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| unreadable(&error))?;
    let text = read_text(bytes).map_err(|error| unreadable(&error))?;
    let keys = KeyMaterial::parse_lines(&text)
        .map_err(|line| CliFailure::usage(format!("{place}, line {line}: expected {KEY_WANT}")))?;
    match <[KeyMaterial; 1]>::try_from(keys) {
        Ok([key]) => Ok(key),
        Err(keys) => {
            Err(CliFailure::usage(format!("{place} contains {} keys: expected one, {KEY_WANT}", keys.len())))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage_error(failure: CliFailure) -> String {
        match failure {
            CliFailure::Message { exit: Exit::Usage, message } => message,
            other => panic!("not a usage error: {other:?}"),
        }
    }

    #[test]
    fn rejects_a_key_as_argument_without_repeating_it() {
        let key = KeyMaterial::from_bytes([3; 32]);
        let (text, id) = (key.to_base64(), key.id().to_string());
        for verb in ["install", "use", "remove"] {
            let in_place_of_a_file = from_file(Path::new(&text), verb).expect_err("is no file");
            for failure in [invalid_key_argument(&text, verb), in_place_of_a_file] {
                let message = usage_error(failure);
                assert!(message.contains(&id) && message.contains("shoal keyring"), "{message}");
                assert!(!message.contains(&text), "{message}");
            }
            let cut = usage_error(invalid_key_argument(&text[1..], verb));
            assert!(!cut.contains(&text[1..]) && cut.contains("expected"), "{cut}");
        }
        assert!(
            usage_error(invalid_key_argument(&text, "use")).ends_with(&format!("shoal keyring use {id}"))
        );
    }

    #[test]
    fn keygen_creates_a_private_file_and_never_overwrites_one() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("etc/shoal/keys");
        let args = Keygen { file: Some(path.clone()) };
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut output = Output::new(&mut out, &mut err);
        assert_eq!(keygen(&args, &mut output).ok(), Some(Exit::Done));
        let mode = std::fs::metadata(&path).expect("was made").permissions().mode() & 0o777;
        let text = std::fs::read_to_string(&path).expect("is text");
        let key = KeyMaterial::parse(text.trim_end()).expect("a key");
        assert_eq!(mode, 0o600);
        match keygen(&args, &mut output) {
            Err(CliFailure::Message { exit: Exit::No, message }) => {
                assert!(message.contains("exists"), "{message}")
            }
            other => panic!("it was written over: {other:?}"),
        }
        assert_eq!(std::fs::read_to_string(&path).expect("is text"), text);
        let said = String::from_utf8(out).expect("text");
        assert!(said.contains(&key.id().to_string()) && !said.contains(text.trim_end()), "{said}");
    }

    #[test]
    fn new_file_for_a_printed_key_becomes_private() {
        let directory = tempfile::tempdir().expect("a directory");
        for (text, before, after) in [("", 0o644, 0o600), ("", 0o640, 0o640), ("# a log\n", 0o644, 0o644)] {
            let path = directory.path().join("keys");
            std::fs::write(&path, text).expect("writes");
            std::fs::set_permissions(&path, Permissions::from_mode(before)).expect("the file is ours");
            make_private(File::options().append(true).open(&path).expect("opens").as_fd());
            let mode = std::fs::metadata(&path).expect("exists").permissions().mode() & 0o777;
            assert_eq!(mode, after, "{text:?}");
        }
    }

    #[test]
    fn accepts_a_key_id_or_a_key_file() {
        let key = KeyMaterial::from_bytes([3; 32]);
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut output = Output::new(&mut out, &mut err);
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), format!("# new\n{}\n", key.to_base64())).expect("writes");
        assert_eq!(id_of(Some(&key.id().to_string()), None, "use", &mut output).ok(), Some(key.id()));
        assert_eq!(id_of(None, Some(file.path()), "use", &mut output).ok(), Some(key.id()));
        assert_eq!(from_file(file.path(), "install").ok(), Some(key.clone()));
        std::fs::write(file.path(), format!("\u{feff}{}\r\n", key.to_base64())).expect("writes");
        assert_eq!(from_file(file.path(), "install").ok(), Some(key));
    }

    #[test]
    fn rejects_files_without_exactly_one_key() {
        let keys: String = (0..2).map(|n| KeyMaterial::from_bytes([n; 32]).to_base64() + "\n").collect();
        assert!(
            usage_error(read_one_key(keys.as_bytes(), "new").expect_err("two"))
                .contains("new contains 2 keys: expected one")
        );
        assert!(
            usage_error(read_one_key(&b"\n"[..], "new").expect_err("none")).contains("new contains 0 keys")
        );
        assert!(
            usage_error(read_one_key(&b"# x\nabc\n"[..], "new").expect_err("cut"))
                .contains("new, line 2: expected a key")
        );
    }
}
