//! Runs real agents as processes of their own, with just enough HTTP to talk to them.
//!
//! Nothing here waits for a fixed time: everything polls until a deadline. Dropping an agent kills it.

#![allow(dead_code, reason = "each test target uses its own part")]

use nix::sys::signal::{self, Signal};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use std::fmt::Display;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A timeout that suffices for everything here on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// The directory of one agent.
pub(crate) struct Place {
    dir: tempfile::TempDir,
}

impl Place {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().expect("a temporary directory") }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The flags of an agent with a socket and data directory of its own, on a port that the system chooses.
    pub(crate) fn flags(&self, node: &str) -> Vec<String> {
        let path = |name: &str| self.path(name).display().to_string();
        ["--node", node, "--bind", "127.0.0.1:0"]
            .into_iter()
            .map(str::to_owned)
            .chain(["--socket".to_owned(), path("agent.sock"), "--data-dir".to_owned(), path("data")])
            .collect()
    }

    /// Starts an agent here and waits until it is ready.
    pub(crate) fn start(&self, node: &str, more: &[&str]) -> Agent {
        self.start_at(node, "127.0.0.1:0", more)
    }

    /// Like [`Self::start`], with this gossip address. At another address than before, a restarted agent first
    /// has to find out that nobody else uses its name.
    pub(crate) fn start_at(&self, node: &str, gossip: &str, more: &[&str]) -> Agent {
        let mut flags = self.flags(node);
        flags[3] = gossip.to_owned();
        flags.extend(more.iter().map(|&f| f.to_owned()));
        Agent::start(shoal(), &flags, self.path("log"))
    }

    /// Like [`Self::start`], with this `PATH`.
    pub(crate) fn start_with_path(&self, node: &str, more: &[&str], path: &str) -> Agent {
        let (mut command, mut flags) = (shoal(), self.flags(node));
        command.env("PATH", path);
        flags.extend(more.iter().map(|&f| f.to_owned()));
        Agent::start(command, &flags, self.path("log"))
    }
}

/// The binary, without settings for agents from the environment of the tests.
pub(crate) fn shoal() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_shoal"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("SHOAL_") {
            command.env_remove(name);
        }
    }
    command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
    command
}

/// The result of a process that ended by itself.
pub(crate) struct Finished {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// Runs the binary until it ends, which must happen within [`PATIENCE`].
pub(crate) fn finish(args: &[String]) -> Finished {
    let mut child =
        shoal().args(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary starts");
    let Some(status) = end_of(&mut child, PATIENCE) else {
        child.kill().expect("is killed");
        panic!("still running: shoal {args:?}");
    };
    let output = child.wait_with_output().expect("its output is there");
    Finished {
        code: status.code(),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn end_of(child: &mut Child, patience: Duration) -> Option<ExitStatus> {
    poll(patience, || child.try_wait().expect("can be asked"))
}

/// Calls `ask` until it returns a value or `patience` is over.
pub(crate) fn poll<T>(patience: Duration, mut ask: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + patience;
    loop {
        if let Some(answer) = ask() {
            return Some(answer);
        }
        if Instant::now() >= deadline {
            return None;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Runs an async program to its end, which must come within [`PATIENCE`]. `log` returns what explains a failure.
pub(crate) fn run_program<E: Display>(
    program: impl Future<Output = Result<(), E>>,
    log: impl Fn() -> String,
) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let done = runtime.block_on(async { tokio::time::timeout(PATIENCE, program).await });
    done.expect("ends in time").unwrap_or_else(|error| panic!("{error}\n{}", log()));
}

/// A running agent.
pub(crate) struct Agent {
    child: Child,
    log: PathBuf,
    socket: PathBuf,
    /// The lines that it printed until it was ready.
    pub(crate) printed: Vec<String>,
}

impl Agent {
    pub(crate) fn start(mut command: Command, flags: &[String], log: PathBuf) -> Self {
        let stderr = std::fs::OpenOptions::new().create(true).append(true).open(&log).expect("a log file");
        let mut child = command
            .arg("agent")
            .args(flags)
            .stdout(Stdio::piped())
            .stderr(stderr)
            .spawn()
            .expect("the binary starts");
        let stdout = child.stdout.take().expect("is piped");
        let (to_us, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if to_us.send(line).is_err() {
                    return;
                }
            }
        });
        let mut printed = Vec::new();
        let deadline = Instant::now() + PATIENCE;
        while !printed.last().is_some_and(|l: &String| l.starts_with("join ")) {
            let left = deadline.saturating_duration_since(Instant::now());
            match lines.recv_timeout(left) {
                Ok(line) => printed.push(line),
                Err(_) => {
                    child.kill().ok();
                    child.wait().ok();
                    let log = std::fs::read_to_string(&log).unwrap_or_default();
                    panic!("not ready; it printed {printed:?} and logged:\n{log}");
                }
            }
        }
        let socket = PathBuf::from(after("socket", &printed));
        Self { child, log, socket, printed }
    }

    pub(crate) fn gossip(&self) -> String {
        after("gossip", &self.printed)
    }

    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    /// All that it has logged so far. Its log thread sleeps only once it has written everything.
    pub(crate) fn log(&self) -> String {
        let is_writing = |thread: std::fs::DirEntry| {
            let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
            stat.contains("(shoal-log) R") || stat.contains("(shoal-log) D")
        };
        let threads =
            || std::fs::read_dir(format!("/proc/{}/task", self.child.id())).into_iter().flatten().flatten();
        poll(PATIENCE, || (!threads().any(is_writing)).then_some(()));
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        signal::kill(self.pid(), signal).expect("the process exists until it is waited for");
        if signal == Signal::SIGSTOP {
            // Its threads stop one after the other. Until the last one has, the agent may still answer.
            waitpid(self.pid(), Some(WaitPidFlag::WUNTRACED)).expect("it is a child of this process");
        }
    }

    /// Waits until it ends by itself, and returns its exit code.
    pub(crate) fn exit_code(&mut self, patience: Duration) -> i32 {
        let Some(status) = end_of(&mut self.child, patience) else {
            panic!("still running:\n{}", self.log())
        };
        status.code().unwrap_or_else(|| panic!("ended by {status}:\n{}", self.log()))
    }

    /// Kills it without warning, like a power failure.
    pub(crate) fn kill(mut self) {
        // It may have ended already.
        self.child.kill().ok();
        self.child.wait().expect("ends");
    }

    pub(crate) fn get(&self, target: &str) -> Answer {
        self.ask("GET", target, "")
    }

    pub(crate) fn put(&self, target: &str, body: &str) -> Answer {
        self.ask("PUT", target, body)
    }

    fn ask(&self, method: &str, target: &str, body: &str) -> Answer {
        Answer::read(self.send(method, target, body))
    }

    /// The index in an answer about `target`, for a blocking query.
    pub(crate) fn get_index(&self, target: &str) -> u64 {
        self.get(target).index.unwrap_or(1)
    }

    /// Sends a request without waiting for its answer.
    pub(crate) fn send(&self, method: &str, target: &str, body: &str) -> UnixStream {
        let mut stream = UnixStream::connect(&self.socket)
            .unwrap_or_else(|e| panic!("{}: {e}\n{}", self.socket.display(), self.log()));
        stream.set_read_timeout(Some(PATIENCE)).expect("is set");
        write_request(&mut stream, method, target, body);
        stream
    }

    /// Repeats the request until `good` accepts the JSON of the answer, and returns that.
    pub(crate) fn get_until(
        &self,
        target: &str,
        good: impl Fn(&serde_json::Value) -> bool,
    ) -> serde_json::Value {
        let mut last = String::new();
        let found = poll(PATIENCE, || {
            let answer = self.get(target);
            last.clone_from(&answer.body);
            let json = serde_json::from_str(&answer.body).ok()?;
            good(&json).then_some(json)
        });
        found.unwrap_or_else(|| panic!("{target}: the last answer was {last}\n{}", self.log()))
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

fn after(word: &str, lines: &[String]) -> String {
    let line = lines.iter().find_map(|l| l.strip_prefix(word));
    line.unwrap_or_else(|| panic!("no {word} in {lines:?}")).trim().to_owned()
}

/// An HTTP answer.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// The value of `X-Consul-Index`, if there is one.
    pub(crate) index: Option<u64>,
    pub(crate) body: String,
}

impl Answer {
    /// Reads to the end of the connection.
    pub(crate) fn read(mut stream: impl Read) -> Self {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).expect("the answer comes to an end");
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
        let status = head.split(' ').nth(1).and_then(|s| s.parse().ok());
        let status = status.unwrap_or_else(|| panic!("not HTTP: {text:?}"));
        let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
        let index = head.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("x-consul-index").then(|| value.trim().parse().ok())?
        });
        Self { status, index, body: if chunked { unchunk(body) } else { body.to_owned() } }
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }
}

fn unchunk(mut body: &str) -> String {
    let mut whole = String::new();
    while let Some((size, rest)) = body.split_once("\r\n") {
        let size = usize::from_str_radix(size.trim(), 16).expect("a chunk has a size");
        whole.push_str(&rest[..size]);
        body = rest[size..].trim_start_matches("\r\n");
    }
    whole
}

/// Writes one request, after which the server closes the connection.
pub(crate) fn write_request(stream: &mut impl Write, method: &str, target: &str, body: &str) {
    stream.write_all(request(method, target, body).as_bytes()).expect("the request is sent");
}

/// The text of a request.
pub(crate) fn request(method: &str, target: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{method} {target} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
    )
}
