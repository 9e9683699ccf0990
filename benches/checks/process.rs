//! The resource usage of a process, and a persistent connection to an agent.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// CPU time of a process so far. Linux counts it in hundredths of a second.
pub(crate) fn cpu(pid: i32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    let fields: Vec<&str> = stat.rsplit(')').next().expect("has a name").split_whitespace().collect();
    let ticks: u64 = fields[11..13].iter().map(|n| n.parse::<u64>().expect("a number")).sum();
    Duration::from_millis(ticks * 10)
}

/// A number of kilobytes in the status of a process.
fn status_kb(pid: i32, field: &str) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix(field)).expect("Linux has this line");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}

/// Resident memory of a process, in megabytes.
pub(crate) fn resident_mb(pid: i32) -> f64 {
    status_kb(pid, "VmRSS:") / 1024.0
}

/// Resident memory of a process without the pages of its program file, in kilobytes.
pub(crate) fn anonymous_kb(pid: i32) -> f64 {
    status_kb(pid, "RssAnon:")
}

/// The value below which this share of `sorted` lies.
pub(crate) fn quantile(sorted: &[f64], share: f64) -> f64 {
    let at = ((sorted.len() as f64 - 1.0) * share).round() as usize;
    sorted.get(at).copied().unwrap_or(f64::NAN)
}

/// One persistent connection for many requests.
pub(crate) struct Connection {
    stream: BufReader<UnixStream>,
}

impl Connection {
    pub(crate) fn open(socket: &Path) -> Self {
        Self { stream: BufReader::new(UnixStream::connect(socket).expect("an agent listens")) }
    }

    /// Sends a request, reads the whole answer, and returns its status.
    pub(crate) fn put(&mut self, target: &str, body: &str) -> u16 {
        self.ask("PUT", target, body)
    }

    /// Like [`Self::put`], with any method.
    pub(crate) fn ask(&mut self, method: &str, target: &str, body: &str) -> u16 {
        let length = body.len();
        let head =
            format!("{method} {target} HTTP/1.1\r\nhost: local\r\ncontent-length: {length}\r\n\r\n{body}");
        self.stream.get_mut().write_all(head.as_bytes()).expect("is sent");
        let (mut status, mut length) = (0, 0);
        loop {
            let mut line = String::new();
            self.stream.read_line(&mut line).expect("an answer");
            let line = line.trim_end().to_ascii_lowercase();
            if let Some(rest) = line.strip_prefix("http/1.1 ") {
                status = rest[..3].parse().expect("a status");
            } else if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().expect("a length");
            } else if line.is_empty() {
                break;
            }
        }
        std::io::copy(&mut self.stream.by_ref().take(length), &mut std::io::sink()).expect("a body");
        status
    }
}
