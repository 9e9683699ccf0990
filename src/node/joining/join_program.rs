//! Runs a join program (`join = "exec=…"`), and reads addresses from its output. The protocol decides when.
//!
//! The output is words, separated by white space or commas. Each should be an IP address or a host name, with or without
//! a port. A program that exits with status 0 may still print an error message, whose words look like host names. So names
//! are resolved only if no word is invalid, and a name that does not resolve is reported like such a word.

use crate::follow::exit::describe_exit;
use crate::host::edge;
use crate::model::{show_duration, without_keys, without_passwords};
use crate::node::joining::join::lookup;
use crate::node::net::address::{self, JoinAddress};
use crate::node::net::udp::without_zone;
use crate::node::subprocess::{Subprocess, Subprocesses};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;

/// How long a run may take.
const RUN_MAX: Duration = Duration::from_secs(30);
/// How much a run may write to each of its outputs.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// How long output may still arrive after the exit. A background process can keep the pipes open.
const OUTPUT_REST_MAX: Duration = Duration::from_millis(200);
/// Host names that are resolved in one run, chosen at random.
const NAMES_MAX: usize = 16;
/// Characters of a line or a word in a message.
const QUOTED_MAX: usize = 300;
/// What the tools of cloud providers print for a host without an address.
const PLACEHOLDERS: &[&str] = &["-", "None", "null"];

/// A program that prints addresses of members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoinProgram {
    pub(crate) name: String,
    pub(crate) args: Vec<String>,
    /// The port of addresses that have none.
    pub(crate) port: u16,
}

/// The result of a run. It can have both addresses and trouble.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::node) struct ProgramRun {
    pub(in crate::node) addrs: Vec<SocketAddr>,
    /// What went wrong, with the exit status and the last line.
    pub(in crate::node) trouble: Option<String>,
    /// Whether it exited with status 0 and printed nothing, as it may on the first host of a cluster.
    pub(in crate::node) is_empty: bool,
}

impl JoinProgram {
    pub(in crate::node) async fn run(&self, runs: &Subprocesses) -> ProgramRun {
        self.run_within(RUN_MAX, runs).await
    }

    async fn run_within(&self, limit: Duration, runs: &Subprocesses) -> ProgramRun {
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        let ended = self.capture([&mut stdout, &mut stderr], limit, runs).await;
        let (stdout, stderr) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
        let (addrs, invalid) =
            if ended.is_ok() { read_addresses(&stdout, self.port).await } else { (Vec::new(), None) };
        let is_empty = ended.is_ok() && addrs.is_empty() && invalid.is_none();
        let what = match (ended, &invalid) {
            (Err(what), _) => what,
            (Ok(()), Some(word)) => {
                format!("exit code 0, but {} in its output is not an address", quoted(word))
            }
            (Ok(()), None) if is_empty => "exit code 0, but it printed no address".to_owned(),
            (Ok(()), None) => return ProgramRun { addrs, trouble: None, is_empty },
        };
        let outputs = if invalid.is_some() { [&stdout, &stderr] } else { [&stderr, &stdout] };
        let last = outputs
            .into_iter()
            .find_map(|output| output.lines().map(str::trim).rfind(|line| !line.is_empty()));
        let last = last.map(|line| format!("; last line: {}", quoted(line))).unwrap_or_default();
        ProgramRun { addrs, trouble: Some(format!("{what}{last}")), is_empty }
    }

    /// Runs the program and collects its standard output and standard error. The error says how it ended.
    async fn capture(
        &self,
        outputs: [&mut Vec<u8>; 2],
        limit: Duration,
        runs: &Subprocesses,
    ) -> Result<(), String> {
        #[cfg(test)]
        if let Some(process) = edge::simulated() {
            return process.run_join_program(&self.args, outputs[0]).await;
        }
        let started =
            tokio::time::timeout(limit, self.start(runs)).await.unwrap_or_else(|late| Err(late.into()));
        let (mut process, [mut out, mut err]) = started.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound if !self.name.contains('/') => {
                format!("it is not in the agent's PATH ({})", std::env::var("PATH").unwrap_or_default())
            }
            _ => format!("cannot start it: {error}"),
        })?;
        let [stdout, stderr] = outputs;
        let read =
            async { tokio::try_join!(read_all(&mut out, stdout), read_all(&mut err, stderr)).map(drop) };
        let mut read = std::pin::pin!(read);
        let finished = tokio::time::timeout(limit, async {
            tokio::select! {
                read = &mut read => read?,
                _ = process.ended() => tokio::time::timeout(OUTPUT_REST_MAX, read).await.unwrap_or(Ok(()))?,
            }
            process.ended().await.map_err(|error| format!("cannot wait for it: {error}"))
        });
        let finished = finished.await;
        // Also after a normal exit, because what each run leaves behind would pile up.
        process.kill_and_reap().await;
        let exit = finished.map_err(|_| format!("killed after {}", show_duration(limit)))??;
        if exit.success() { Ok(()) } else { Err(describe_exit(exit)) }
    }

    async fn start(&self, runs: &Subprocesses) -> io::Result<(Subprocess, [pipe::Receiver; 2])> {
        let ((out, stdout), (err, stderr)) = (io::pipe()?, io::pipe()?);
        let receiver = |reader| pipe::Receiver::from_owned_fd(OwnedFd::from(reader));
        let receivers = [receiver(out)?, receiver(err)?];
        Ok((Subprocess::start(&self.name, &self.args, [stdout, stderr], runs).await?, receivers))
    }
}

/// Reads until all writers have closed the pipe, or the output is too long.
async fn read_all(pipe: &mut pipe::Receiver, output: &mut Vec<u8>) -> Result<(), String> {
    while pipe.read_buf(output).await.is_ok_and(|length| length > 0) {
        if output.len() > OUTPUT_BYTES_MAX {
            return Err(format!("killed after more than {} MiB of output", OUTPUT_BYTES_MAX >> 20));
        }
    }
    Ok(())
}

/// Returns the addresses in `output`, and a word that is none.
async fn read_addresses(output: &str, port: u16) -> (Vec<SocketAddr>, Option<String>) {
    let (mut addrs, mut names, mut invalid) = (Vec::new(), Vec::new(), None);
    let words = output.split(|c: char| c.is_whitespace() || c == ',' || c == '\u{feff}');
    for word in words.filter(|word| !word.is_empty() && !PLACEHOLDERS.contains(word)) {
        if let Some(addr) =
            address::with_port(word, port).filter(|it| it.port() != 0 && !it.ip().is_unspecified())
        {
            addrs.push(without_zone(addr));
        } else if let Some(name) = host_name(word, port) {
            names.push((word, name));
        } else {
            invalid.get_or_insert(word);
        }
    }
    if invalid.is_none() {
        names.shuffle(&mut SmallRng::seed_from_u64(edge::random()));
        let each = names.iter().take(NAMES_MAX).map(|(_, name)| lookup(name));
        for ((word, _), found) in names.iter().zip(futures_util::future::join_all(each).await) {
            match found {
                Ok(found) => addrs.extend(found.into_iter().map(without_zone)),
                Err(_) => invalid = Some(word),
            }
        }
    }
    addrs.sort_unstable();
    addrs.dedup();
    (addrs, invalid.map(str::to_owned))
}

fn host_name(word: &str, port: u16) -> Option<JoinAddress> {
    let name: JoinAddress =
        if word.contains(':') { word.parse() } else { format!("{word}:{port}").parse() }.ok()?;
    // The resolver would read `404` or `10.1` as an IP address.
    let last_label = name.host().trim_end_matches('.').rsplit('.').next()?;
    last_label.contains(|c: char| c.is_ascii_alphabetic()).then_some(name)
}

/// Text of the program, as a message may show it.
fn quoted(text: &str) -> String {
    let text = without_keys(&without_passwords(text));
    let cut = if text.chars().nth(QUOTED_MAX).is_some() { "..." } else { "" };
    format!("{:?}{cut}", text.chars().take(QUOTED_MAX).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    async fn run(script: &str, limit: Duration) -> (Vec<String>, String) {
        let program =
            JoinProgram { name: "sh".to_owned(), args: vec!["-c".to_owned(), script.to_owned()], port: 8301 };
        let run = program.run_within(limit, &Subprocesses::default()).await;
        (run.addrs.iter().map(ToString::to_string).collect(), run.trouble.unwrap_or_default())
    }

    #[tokio::test]
    async fn reads_addresses_as_tools_print_them() {
        let script = r"printf '\357\273\27710.0.0.2\t10.0.0.1:9\r\n\nNone\n-\n10.0.0.2,fd00::1 [fd00::2]:9'; echo 'a warning' >&2";
        let (addrs, trouble) = run(script, RUN_MAX).await;
        assert_eq!(addrs, ["10.0.0.1:9", "10.0.0.2:8301", "[fd00::1]:8301", "[fd00::2]:9"], "{trouble}");
        assert_eq!(trouble, "");
        assert!(run("echo localhost", RUN_MAX).await.0.contains(&"127.0.0.1:8301".to_owned()));
    }

    #[tokio::test]
    async fn trouble_has_the_exit_status_and_the_last_line() {
        for (script, addrs, trouble) in [
            (
                r"echo 10.0.0.1; printf 'a\nno credentials\n\n' >&2; exit 255",
                0,
                r#"exit code 255; last line: "no credentials""#,
            ),
            ("kill -9 $$", 0, "ended by SIGKILL"),
            ("true", 0, "exit code 0, but it printed no address"),
            ("echo 404", 0, r#"exit code 0, but "404" in its output is not an address; last line: "404""#),
            (
                "echo '10.0.0.1 (net)'",
                1,
                r#"exit code 0, but "(net)" in its output is not an address; last line: "10.0.0.1 (net)""#,
            ),
            (r"printf 'https://u:pw@api/\033[0m' >&2; false", 0, r#"exit code 1; last line: "https://"#),
            ("yes 10.0.0.1", 0, "killed after more than 1 MiB of output"),
            ("yes no >&2", 0, "killed after more than 1 MiB of output"),
        ] {
            let found = run(script, RUN_MAX).await;
            assert!(found.0.len() == addrs && found.1.starts_with(trouble), "{script}: {found:?}");
            assert!(!found.1.contains(":pw@") && !found.1.contains('\x1b'), "{found:?}");
        }
    }

    #[tokio::test]
    async fn no_process_outlives_its_run() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("pid");
        for (end, limit, trouble) in
            [("wait", 3, r#"killed after 3s; last line: "10.0.0.1""#), ("true", 30, "")]
        {
            let script = format!("sleep 1000 & echo $! > {}; echo 10.0.0.1; {end}", file.display());
            assert_eq!(run(&script, Duration::from_secs(limit)).await.1, trouble);
            let pid = std::fs::read_to_string(&file).expect("was written");
            let is_gone = async {
                // A process that nobody has reaped yet has no command line.
                while std::fs::read(format!("/proc/{}/cmdline", pid.trim())).is_ok_and(|it| !it.is_empty()) {
                    tokio::task::yield_now().await;
                }
            };
            tokio::time::timeout(RUN_MAX, is_gone).await.expect("it is killed");
        }
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn finds_every_address_among_other_words(
            ips in prop::collection::vec(any::<std::net::IpAddr>(), 0..8),
            rubbish in "[^ ,]{0,12}",
            gap in "[ \t\r\n,]{1,3}",
        ) {
            let words: Vec<String> = ips.iter().map(ToString::to_string).chain([format!("<{rubbish}")]).collect();
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            let (addrs, invalid) = runtime.block_on(read_addresses(&words.join(&gap), 1));
            prop_assert!(ips.iter().all(|ip| ip.is_unspecified() || addrs.contains(&SocketAddr::new(*ip, 1))));
            prop_assert!(invalid.is_some());
        }
    }
}
