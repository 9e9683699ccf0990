//! HTTP requests to other programs: a container engine, Consul, the API server of Kubernetes.
//!
//! With [`ServerUrl::send`], each request has a connection of its own: most servers get few requests, or long ones.
//! [`ConnectionPool`] is for one that gets many.

mod cached_files;
mod certificate;
mod identity;
mod lines;
mod pool;
mod tls;
mod trust;

pub(crate) use cached_files::{CachedFiles, expire_cached_files};
pub(crate) use certificate::{CertificateRole, OwnCertificate, ValidityPeriod};
pub(crate) use identity::RenewedIdentity;
pub use lines::BodyLines;
pub(crate) use pool::ConnectionPool;
pub use tls::{TlsFiles, TlsSettings, certificates, identity};
pub(crate) use trust::{TrustedCertificates, plain_error};

use bytes::Bytes;
use http::header::{HOST, HeaderValue};
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

/// Maximum time to resolve a name, connect, and agree on TLS. It allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between the probes of a silent connection. A watch whose server has vanished ends after four times as long.
const KEEPALIVE: Duration = Duration::from_secs(10);

/// Where a server listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerUrl {
    Unix(PathBuf),
    /// An IPv6 address in `host` has its brackets.
    Tcp {
        host: String,
        port: u16,
        is_tls: bool,
    },
}

impl ServerUrl {
    pub const WANT: &str = "http://HOST:PORT, https://HOST:PORT or unix:///PATH";

    /// Reads one of [`Self::WANT`]. `HOST:PORT` alone is plain HTTP.
    pub fn parse(text: &str) -> Option<Self> {
        if let Some(path) = text.strip_prefix("unix://") {
            return path.starts_with('/').then(|| Self::Unix(path.into()));
        }
        let uri: Uri = text.parse().ok()?;
        let (is_tls, usual_port) = match uri.scheme_str() {
            None => (false, None),
            Some("http") => (false, Some(80)),
            Some("https") => (true, Some(443)),
            Some(_) => return None,
        };
        let (authority, host) = (uri.authority()?.as_str(), uri.host()?);
        let port = if authority == host { usual_port } else { uri.port_u16() }?;
        let is_bare = matches!(uri.path(), "" | "/") && uri.query().is_none() && !authority.contains('@');
        (is_bare && !host.is_empty()).then(|| Self::Tcp { host: host.to_owned(), port, is_tls })
    }

    /// Sends a request, and returns when the head of the answer has arrived.
    pub async fn send(
        &self,
        tls: &TlsSettings,
        mut request: Request<Bytes>,
    ) -> Result<Response<Incoming>, OutboundError> {
        let stream = self.connect(tls).await.map_err(OutboundError::Connect)?;
        request
            .headers_mut()
            .insert(HOST, HeaderValue::try_from(self.authority()).expect("it was part of a URI"));
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The task ends with the answer. Errors reach the caller that reads it.
        tokio::spawn(async move { connection.await.ok() });
        Ok(sender.send_request(request.map(Full::new)).await?)
    }

    fn authority(&self) -> String {
        match self {
            Self::Unix(_) => "localhost".to_owned(),
            Self::Tcp { host, port, .. } => format!("{host}:{port}"),
        }
    }

    async fn connect(&self, tls: &TlsSettings) -> io::Result<Box<dyn ByteStream>> {
        if matches!(self, Self::Tcp { is_tls: true, .. }) {
            // A slow disk must not use up the server's time.
            tls.config().await?;
        }
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, self.open(tls)).await;
        stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    async fn open(&self, tls: &TlsSettings) -> io::Result<Box<dyn ByteStream>> {
        match self {
            Self::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
            Self::Tcp { host, port, is_tls } => {
                let host = host.trim_matches(['[', ']']);
                let stream = TcpStream::connect((host, *port)).await?;
                stream.set_nodelay(true)?;
                let probes =
                    TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE).with_retries(3);
                SockRef::from(&stream).set_tcp_keepalive(&probes)?;
                Ok(if *is_tls { Box::new(tls.connect(host, stream).await?) } else { Box::new(stream) })
            }
        }
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp { host, port, is_tls } => {
                write!(f, "http{}://{host}:{port}", if *is_tls { "s" } else { "" })
            }
        }
    }
}

trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A request got no whole answer.
#[derive(Debug, thiserror::Error)]
pub enum OutboundError {
    /// The request was not sent.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The server may have got it.
    #[error("{0}")]
    Broken(String),
}

impl OutboundError {
    /// Whether no trusted authority has signed the server's certificate.
    pub fn is_unknown_issuer(&self) -> bool {
        matches!(self, Self::Connect(error) if tls::is_unknown_issuer(error))
    }
}

impl From<hyper::Error> for OutboundError {
    fn from(error: hyper::Error) -> Self {
        // hyper's own text is "connection error" also for a refused certificate.
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
        Self::Broken(format!("{error}{}", cause.unwrap_or_default()))
    }
}

/// Reads the whole body of an answer.
pub async fn read_body(body: Incoming, bytes_max: usize) -> Result<Bytes, OutboundError> {
    match Limited::new(body, bytes_max).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => {
            Err(OutboundError::Broken(format!("the answer is too long: expected at most {bytes_max} bytes")))
        }
        Err(error) => Err(OutboundError::Broken(format!("the answer broke off: {error}"))),
    }
}

/// The reason in the body of a refusal: its field `message` if it is JSON, or else its beginning.
pub async fn read_reason(body: Incoming) -> String {
    #[derive(serde::Deserialize)]
    struct JsonRefusal {
        message: String,
    }
    let body = read_body(body, 64 << 10).await.unwrap_or_default();
    let text = serde_json::from_slice(&body)
        .map_or_else(|_| String::from_utf8_lossy(&body).into_owned(), |JsonRefusal { message }| message);
    text.trim().chars().take(1_000).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_urls_without_path_and_password() {
        let shown = |text| ServerUrl::parse(text).map(|url| url.to_string());
        for same in ["https://[fd00::1]:8501", "http://consul:8500", "unix:///run/consul.sock"] {
            assert_eq!(shown(same).as_deref(), Some(same));
        }
        assert_eq!(shown("10.0.0.1:8500").as_deref(), Some("http://10.0.0.1:8500"));
        assert_eq!(shown("https://api.example/").as_deref(), Some("https://api.example:443"));
        for wrong in [
            "",
            "consul",
            "ftp://a:1",
            "http://a:1/v1",
            "http://u:p@a:1",
            "http://a:99999",
            "unix://a",
            "a b:1",
        ] {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }
}
