//! Requests to Consul's HTTP API, which Shoal's agents serve as well.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

/// Where an agent serves the API.
#[derive(Debug, Clone)]
pub(crate) enum Api {
    Socket(PathBuf),
    Tcp(String),
}

/// A response with status 200.
#[derive(Debug)]
pub(crate) struct Response {
    /// `X-Consul-Index`, or 0.
    pub(crate) index: u64,
    pub(crate) body: String,
}

impl Api {
    pub(crate) fn get(&self, path: &str) -> io::Result<Response> {
        self.send("GET", path, "")
    }

    pub(crate) fn put(&self, path: &str, body: &str) {
        self.send("PUT", path, body).unwrap_or_else(|e| panic!("PUT {path} at {self:?}: {e}"));
    }

    fn send(&self, method: &str, path: &str, body: &str) -> io::Result<Response> {
        // HTTP 1.0, so that the response ends with the connection.
        let request = format!("{method} {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let text = match self {
            Self::Socket(path) => exchange(UnixStream::connect(path)?, &request),
            Self::Tcp(address) => exchange(TcpStream::connect(address)?, &request),
        }?;
        let parts = text.split_once("\r\n\r\n").filter(|(head, _)| head.split(' ').nth(1) == Some("200"));
        let Some((head, body)) = parts else { return Err(io::Error::other(text)) };
        let head = head.to_ascii_lowercase();
        let index = head.lines().find_map(|line| line.strip_prefix("x-consul-index:")?.trim().parse().ok());
        Ok(Response { index: index.unwrap_or_default(), body: body.to_owned() })
    }
}

fn exchange(mut stream: impl Read + Write, request: &str) -> io::Result<String> {
    stream.write_all(request.as_bytes())?;
    io::read_to_string(stream)
}
