//! An HTTP server on a free port, whose answers a test decides.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

#[derive(Debug, Clone)]
pub(crate) struct SeenRequest {
    /// `METHOD TARGET`.
    pub(crate) line: String,
    /// In lower case.
    pub(crate) headers: String,
    pub(crate) body: String,
}

pub(crate) struct ScriptedServer {
    pub(crate) addr: SocketAddr,
    seen: Arc<Mutex<Vec<SeenRequest>>>,
}

impl ScriptedServer {
    /// `answer` returns the status and the body, or `None` to close the connection. It may wait.
    pub(crate) fn start(
        answer: impl Fn(&SeenRequest) -> Option<(u16, String)> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let server = Self { addr: listener.local_addr().expect("it is bound"), seen: Arc::default() };
        let (seen, answer) = (Arc::clone(&server.seen), Arc::new(answer));
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let (seen, answer) = (Arc::clone(&seen), Arc::clone(&answer));
                std::thread::spawn(move || {
                    let request = read(&stream)?;
                    seen.lock().expect("not poisoned").push(request.clone());
                    let (status, body) = answer(&request)?;
                    let head = format!(
                        "HTTP/1.1 {status} X\r\nX-Consul-Index: 7\r\nConnection: close\r\nContent-Length: {}",
                        body.len()
                    );
                    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).ok()
                });
            }
        });
        server
    }

    pub(crate) fn seen(&self) -> Vec<SeenRequest> {
        self.seen.lock().expect("not poisoned").clone()
    }
}

fn read(stream: &TcpStream) -> Option<SeenRequest> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let (line, headers) =
        (head.first()?.trim_end_matches(" HTTP/1.1").to_owned(), head[1..].join("\n").to_lowercase());
    let length =
        headers.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
    let mut body = String::new();
    reader.take(length).read_to_string(&mut body).ok()?;
    Some(SeenRequest { line, headers, body })
}
