//! Shows what the hosts' commands print, with the name of the host.

use std::io::{self, PipeWriter, Write as _};
use std::sync::Once;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::unix::pipe::Receiver;
use tokio::time::timeout;

/// A longer line is split.
const LINE_BYTES_MAX: u64 = 64 << 10;
/// An unfinished line is shown after this time, because it may be a prompt.
const LINE_WAIT_MAX: Duration = Duration::from_secs(2);
/// How common programs report that they have no route, or no resolver for a public name.
const SIGNS_OF_NO_INTERNET: [&str; 6] = [
    "etwork is unreachable",
    "ENETUNREACH",
    "EAI_AGAIN",
    "Temporary failure in name resolution",
    "Could not resolve host",
    "server misbehaving",
];
pub(super) const NO_INTERNET: &str = "isolated hosts cannot reach the internet: install dependencies first, list this machine's \
    ports in `expose`, or develop with isolate = false";

pub(super) fn lacks_internet(output: &str) -> bool {
    SIGNS_OF_NO_INTERNET.iter().any(|sign| output.contains(sign))
}

pub(super) fn say(text: &str) {
    writeln!(io::stderr(), "shoal: {text}").ok();
}

/// Returns a pipe whose lines appear on standard error, after `prefix`.
pub(super) fn show(prefix: String, is_isolated: bool) -> io::Result<PipeWriter> {
    static NOTE: Once = Once::new();
    let (reader, writer) = io::pipe()?;
    let mut reader = BufReader::new(Receiver::from_owned_fd(reader.into())?);
    tokio::spawn(async move {
        let mut line = Vec::new();
        while reader.fill_buf().await.is_ok_and(|bytes| !bytes.is_empty()) {
            timeout(LINE_WAIT_MAX, (&mut reader).take(LINE_BYTES_MAX).read_until(b'\n', &mut line))
                .await
                .ok();
            let text = String::from_utf8_lossy(&line);
            io::stderr().write_all(format!("{prefix}{}\n", text.trim_end()).as_bytes()).ok();
            if is_isolated && lacks_internet(&text) {
                NOTE.call_once(|| say(NO_INTERNET));
            }
            line.clear();
        }
    });
    Ok(writer)
}
