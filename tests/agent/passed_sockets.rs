//! Sockets that stay open while no agent runs, held by this process in place of systemd.

use crate::support::{Answer, PATIENCE, Place, poll, request, shoal};
use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use std::fs::{self, File};
use std::io::{IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::process::{Child, Command, Stdio};

/// Moves the sockets from the standard streams to the descriptors after them, and becomes the agent.
const PASS: &str = r#"exec 3<&0 4<&1 5<&2 0</dev/null 1>/dev/null 2>>"$LOG"; LISTEN_PID=$$ exec "$@""#;

struct Manager {
    place: Place,
    notified: UnixDatagram,
    agent: Option<Child>,
}

impl Manager {
    fn new() -> Self {
        let place = Place::new();
        let notified = UnixDatagram::bind(place.path("notify")).expect("a socket");
        notified.set_read_timeout(Some(PATIENCE)).expect("is set");
        Self { place, notified, agent: None }
    }

    /// Starts an agent with at most three named sockets.
    fn run(&mut self, sockets: &[(&str, &OwnedFd)], more: &[&str]) {
        let program = shoal();
        let mut command = Command::new("/bin/sh");
        for (name, value) in program.get_envs() {
            assert!(value.is_none(), "settings are removed only");
            command.env_remove(name);
        }
        command
            .args(["-c", PASS, "sh"])
            .arg(program.get_program())
            .arg("agent")
            .args(self.place.flags("one"));
        let names: Vec<&str> = sockets.iter().map(|(name, _)| *name).collect();
        command.args(more).env("LOG", self.place.path("log")).env("NOTIFY_SOCKET", self.place.path("notify"));
        command
            .env("FDSTORE", "8")
            .env("LISTEN_FDS", names.len().to_string())
            .env("LISTEN_FDNAMES", names.join(":"));
        let mut streams = sockets.iter().map(|(_, fd)| Stdio::from(fd.try_clone().expect("a duplicate")));
        let mut next = || streams.next().unwrap_or_else(Stdio::null);
        command.stdin(next()).stdout(next()).stderr(next());
        self.agent = Some(command.spawn().expect("the shell starts"));
    }

    /// The next notification, with the descriptors that came with it.
    fn notification(&self) -> (String, Vec<OwnedFd>) {
        let (mut text, mut space) = ([0; 4_096], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(4))]);
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut into = [IoSliceMut::new(&mut text)];
        let received = recvmsg(&self.notified, &mut into, &mut control, RecvFlags::CMSG_CLOEXEC);
        let length = received.unwrap_or_else(|error| panic!("{error}:\n{}", self.log())).bytes;
        let rights = control.drain().filter_map(|message| match message {
            RecvAncillaryMessage::ScmRights(descriptors) => Some(descriptors),
            _ => None,
        });
        let mut descriptors: Vec<OwnedFd> = rights.flatten().collect();
        let text = String::from_utf8_lossy(&text[..length]).trim_end().to_owned();
        if text.starts_with("STATUS=") {
            return self.notification();
        }
        if text == "BARRIER=1" {
            // The agent waits until this one is closed.
            descriptors.clear();
        }
        (text, descriptors)
    }

    /// Waits until the agent is ready. Returns the notifications before that.
    fn ready(&self) -> Vec<(String, Vec<OwnedFd>)> {
        std::iter::repeat_with(|| self.notification()).take_while(|(text, _)| text != "READY=1").collect()
    }

    fn end(&mut self, number: Signal) -> Option<i32> {
        let agent = self.agent.as_ref().expect("it was started");
        signal::kill(Pid::from_raw(agent.id().cast_signed()), number).expect("it is ours");
        self.exit_code()
    }

    fn exit_code(&mut self) -> Option<i32> {
        let mut agent = self.agent.take().expect("it was started");
        poll(PATIENCE, || agent.try_wait().expect("can be asked")).expect("it ends").code()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.place.path("log")).unwrap_or_default()
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.kill().ok();
            agent.wait().ok();
        }
    }
}

const WEB: &str = r#"{"Name": "web", "Port": 80}"#;

fn send(mut stream: impl Write, method: &str, target: &str, body: &str) {
    stream.write_all(request(method, target, body).as_bytes()).expect("is queued");
}

fn is_ok(stream: impl std::io::Read) -> bool {
    Answer::read(stream).status == 200
}

#[test]
fn callers_wait_on_the_sockets_of_a_unit_until_an_agent_runs() {
    let mut manager = Manager::new();
    let path = manager.place.path("agent.sock");
    let unix = UnixListener::bind(&path).expect("binds");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("are set");
    let http = TcpListener::bind("127.0.0.1:0").expect("binds");
    let addr = http.local_addr().expect("is bound");
    let (unix, http) = (OwnedFd::from(unix), OwnedFd::from(http));
    for _ in 0..2 {
        let local = UnixStream::connect(&path).expect("is queued");
        send(&local, "PUT", "/v1/agent/service/register", WEB);
        let remote = TcpStream::connect(addr).expect("is queued");
        send(&remote, "GET", "/v1/agent/self", "");
        // A socket with the name of its unit can serve any setting.
        manager.run(&[("shoal.socket", &unix), ("http", &http)], &["--http", &addr.to_string()]);
        let before = manager.ready();
        assert!(is_ok(local) && is_ok(remote), "{}", manager.log());
        assert!(before.is_empty(), "the unit keeps them open already: {before:?}");
        // Even an agent that leaves the cluster does not touch the file of the unit.
        assert_eq!(manager.end(Signal::SIGTERM), Some(0), "{}", manager.log());
        assert_eq!(manager.notification().0, "STOPPING=1");
        let mode = fs::metadata(&path).expect("is still there").permissions().mode();
        assert_eq!(mode & 0o777, 0o640);
    }
}

#[test]
fn dns_queries_wait_on_the_sockets_of_a_unit() {
    let mut manager = Manager::new();
    let (udp, tcp) = poll(PATIENCE, || {
        let udp = UdpSocket::bind("127.0.0.1:0").expect("binds");
        let tcp = TcpListener::bind(udp.local_addr().expect("is bound")).ok()?;
        Some((udp, tcp))
    })
    .expect("a port that is free for both");
    let addr = udp.local_addr().expect("is bound");
    let client = UdpSocket::bind("127.0.0.1:0").expect("binds");
    client.set_read_timeout(Some(PATIENCE)).expect("is set");
    // A query for the addresses of one.node.consul.
    let query = b"\x12\x34\x01\x00\0\x01\0\0\0\0\0\0\x03one\x04node\x06consul\0\0\x01\0\x01";
    client.send_to(query, addr).expect("is queued");
    let (udp, tcp) = (OwnedFd::from(udp), OwnedFd::from(tcp));
    manager.run(&[("shoal.socket", &tcp), ("shoal.socket", &udp)], &["--dns", &addr.to_string()]);
    let mut answer = [0; 512];
    let length = client.recv(&mut answer).unwrap_or_else(|error| panic!("{error}:\n{}", manager.log()));
    assert_eq!((&answer[..2], &answer[6..8]), (&query[..2], &[0, 1][..]), "{:?}", &answer[..length]);
    TcpStream::connect(addr).expect("listens");
}

#[test]
fn rejects_a_unit_socket_without_a_setting() {
    let mut manager = Manager::new();
    let socket = TcpListener::bind("127.0.0.1:0").expect("binds");
    let addr = socket.local_addr().expect("is bound");
    // While this socket does not listen, the agent can bind the same port, but the kernel gives it to no other test.
    let reserved = tokio::net::TcpSocket::new_v4().expect("a socket");
    reserved.set_reuseaddr(true).expect("is set");
    reserved.bind((addr.ip(), 0).into()).expect("binds");
    let other = reserved.local_addr().expect("is bound").to_string();
    let socket = OwnedFd::from(socket);
    let plain = OwnedFd::from(File::open("/dev/null").expect("opens"));
    let unused = format!("no setting uses ListenStream={addr} (named \"web\")");
    let cases: [(&str, &OwnedFd, &[&str], &str); 4] = [
        ("web", &socket, &[], &unused),
        ("web", &socket, &["--http", &other], &unused),
        ("dns", &socket, &["--http", &addr.to_string()], "(named \"dns\")"),
        ("file", &plain, &[], "the descriptor named \"file\" cannot be used"),
    ];
    for (name, socket, flags, expected) in cases {
        fs::write(manager.place.path("log"), "").expect("is emptied");
        manager.run(&[(name, socket)], flags);
        assert_eq!(manager.exit_code(), Some(2), "{}", manager.log());
        assert!(manager.log().contains(expected), "{} does not contain {expected}", manager.log());
        assert!(!manager.place.path("agent.sock").exists(), "nothing is left");
    }
}

#[test]
fn agent_stores_its_sockets_for_the_next_run() {
    let mut manager = Manager::new();
    let path = manager.place.path("agent.sock");
    manager.run(&[], &["--http", "127.0.0.1:0"]);
    let before = manager.ready();
    let [(api_text, api), (http_text, http)] = &before[..] else { panic!("{before:?}") };
    assert_eq!(api_text, "FDSTORE=1\nFDNAME=stored-api\nFDPOLL=0");
    assert_eq!(http_text, "FDSTORE=1\nFDNAME=stored-http\nFDPOLL=0");
    let (api, http) = (&api[0], &http[0]);
    let listener = TcpListener::from(http.try_clone().expect("a duplicate"));
    let addr = listener.local_addr().expect("is bound");
    let stored = [("stored-api", api), ("stored-http", http)];

    // Killed, or asked to leave: calls wait until the next run, or its socket file is made anew.
    for number in [Signal::SIGKILL, Signal::SIGTERM] {
        manager.end(number);
        let local = UnixStream::connect(&path).expect("is queued");
        send(&local, "PUT", "/v1/agent/service/register", WEB);
        let remote = TcpStream::connect(addr).expect("is queued");
        send(&remote, "GET", "/v1/agent/self", "");
        let config = manager.place.path("shoal.toml");
        fs::write(&config, "socket_mode = \"0640\"").expect("is written");
        manager.run(&stored, &["--http", &addr.to_string(), "--config", &config.display().to_string()]);
        let before: Vec<String> = manager.ready().into_iter().map(|(text, _)| text).collect();
        assert!(is_ok(local) && is_ok(remote), "{}", manager.log());
        assert!(before.iter().all(|text| text == "STOPPING=1"), "it stores nothing again: {before:?}");
        let mode = fs::metadata(&path).expect("is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o640, "the configuration decides about the agent's own socket");
    }

    // The configuration has changed, and somebody has removed the file.
    manager.end(Signal::SIGKILL);
    fs::remove_file(&path).expect("is removed");
    manager.run(&stored, &[]);
    let before: Vec<String> = manager.ready().into_iter().map(|(text, _)| text).collect();
    let expected = [
        "FDSTOREREMOVE=1\nFDNAME=stored-http",
        "FDSTOREREMOVE=1\nFDNAME=stored-api",
        "BARRIER=1",
        "FDSTORE=1\nFDNAME=stored-api\nFDPOLL=0",
    ];
    assert_eq!(before, expected, "{}", manager.log());
    send(UnixStream::connect(&path).expect("listens"), "GET", "/v1/agent/self", "");
}

#[test]
fn stored_socket_that_is_deleted_returns_and_works_in_the_next_run() {
    let mut manager = Manager::new();
    let path = manager.place.path("agent.sock");
    manager.run(&[], &[]);
    let (_, first) = manager.ready().remove(0);
    let stored = [("stored-api", &first[0])];
    manager.end(Signal::SIGKILL);
    manager.run(&stored, &[]);
    manager.ready();

    fs::remove_file(&path).expect("is removed");

    let restored = poll(PATIENCE, || UnixStream::connect(&path).ok()).expect("returns");
    send(&restored, "GET", "/v1/agent/self", "");
    assert!(is_ok(restored), "{}", manager.log());

    // The manager still has the socket whose file was deleted.
    manager.end(Signal::SIGKILL);
    manager.run(&stored, &[]);
    manager.ready();
    let next = UnixStream::connect(&path).expect("listens");
    send(&next, "GET", "/v1/agent/self", "");
    assert!(is_ok(next), "{}", manager.log());
}
