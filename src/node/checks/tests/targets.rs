//! Servers that serve as targets of checks.

use super::super::tls::Roots;
use super::Context;
use rcgen::{CertificateParams, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// Handles each connection with `serve` until the runtime ends.
pub(super) async fn serve<F, S>(mut serve: S) -> SocketAddr
where
    S: FnMut(TcpStream) -> F + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let addr = listener.local_addr().expect("is bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    addr
}

/// Accepts connections and never responds.
pub(super) async fn hanging() -> SocketAddr {
    serve(|stream| async move {
        std::future::pending::<()>().await;
        drop(stream);
    })
    .await
}

/// Accepts connections and resets them after the first byte.
pub(super) async fn resetting() -> SocketAddr {
    serve(|mut stream| async move {
        let _ = stream.read(&mut [0; 1]).await;
        socket2::SockRef::from(&stream).set_linger(Some(std::time::Duration::ZERO)).expect("is set");
    })
    .await
}

/// Reads the head of a request. The result is empty if the client closed the connection.
pub(super) async fn head<S: AsyncRead + Unpin>(stream: &mut S) -> String {
    let mut text = Vec::new();
    while !text.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => text.push(byte),
            Err(_) => break,
        }
    }
    String::from_utf8(text).expect("is text")
}

/// Responds to each request with `answer` and closes the connection.
pub(super) async fn answering(answer: &'static str) -> SocketAddr {
    serve(move |mut stream| async move {
        head(&mut stream).await;
        let _ = stream.write_all(answer.as_bytes()).await;
    })
    .await
}

/// A self-signed server certificate.
pub(super) struct Identity {
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
}

impl Identity {
    /// A certificate for `good.example`.
    pub(super) fn new() -> Self {
        Self::with(|_| {})
    }

    /// A certificate for `good.example` after these changes.
    pub(super) fn with(change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::new(["good.example".to_owned()]).expect("is a name");
        change(&mut params);
        let key = KeyPair::generate().expect("is made");
        let certificate = params.self_signed(&key).expect("is made").der().clone();
        Self { certificate, key: PrivateKeyDer::try_from(key.serialize_der()).expect("is a key") }
    }

    /// A context that trusts this certificate.
    pub(super) fn trusted(&self) -> Context {
        Context { roots: Roots::of(vec![self.certificate.clone()]), ..Context::new() }
    }

    /// A TLS acceptor that uses this certificate.
    pub(super) fn acceptor(&self, protocols: &[&[u8]]) -> TlsAcceptor {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().expect("are known");
        let chain = vec![self.certificate.clone()];
        let mut config =
            builder.with_no_client_auth().with_single_cert(chain, self.key.clone_key()).expect("fits");
        config.alpn_protocols = protocols.iter().map(|p| p.to_vec()).collect();
        TlsAcceptor::from(Arc::new(config))
    }
}

/// Responds to each request over TLS with `answer` and closes the connection.
pub(super) async fn answering_with_tls(identity: &Identity, answer: &'static str) -> SocketAddr {
    let acceptor = identity.acceptor(&[]);
    serve(move |stream| {
        let acceptor = acceptor.clone();
        async move {
            let Ok(mut stream) = acceptor.accept(stream).await else { return };
            head(&mut stream).await;
            let _ = stream.write_all(answer.as_bytes()).await;
            let _ = stream.shutdown().await;
        }
    })
    .await
}
