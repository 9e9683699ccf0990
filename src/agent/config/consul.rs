//! The settings for Consul's servers, which get requests for keys, sessions and ACLs; see `docs/consul/migrating.md#forward-keys-sessions-and-acls`.

use super::tokens::read_token;
use super::{ConfigFault, RawConfig, Remark};
use crate::host::outbound::{CertificateRole, OwnCertificate, ServerUrl, TlsFiles, TlsSettings};
use crate::serve::api::ConsulServers;
use crate::serve::api::access::Token;
use std::path::{Path, PathBuf};

/// A request may try each of them.
const SERVERS_MAX: usize = 16;

#[derive(Debug, Clone, Default)]
pub(super) struct ConsulConfig {
    pub(super) urls: Vec<ServerUrl>,
    pub(super) token_file: Option<PathBuf>,
    token: Option<Token>,
    pub(super) files: TlsFiles,
    pub(super) tls: TlsSettings,
}

impl ConsulConfig {
    pub(super) fn from_raw(raw: &RawConfig) -> Result<Self, ConfigFault> {
        let want = format!("at most {SERVERS_MAX} of {}", ServerUrl::WANT);
        let urls: Option<Vec<_>> =
            raw.texts("consul", &want)?.iter().map(|url| ServerUrl::parse(url)).collect();
        let urls = urls.filter(|urls| urls.len() <= SERVERS_MAX).ok_or_else(|| raw.fault("consul", want))?;
        let path = |key| raw.parsed(key, "a path", |text| Some(PathBuf::from(text)));
        let files = TlsFiles {
            ca: path("consul_ca_file")?,
            cert: path("consul_cert_file")?,
            key: path("consul_key_file")?,
            server_name: raw.text("consul_server_name", "a host name")?.map(str::to_owned),
        };
        let token_file = path("consul_token_file")?;
        Ok(Self {
            urls,
            token: token_file
                .as_deref()
                .map(|path| read_token(raw, "consul_token_file", path))
                .transpose()?,
            token_file,
            tls: files
                .load()
                .map_err(|problem| raw.fault("consul", format!("usable files for TLS: {problem}")))?,
            files,
        })
    }

    /// `None` without servers.
    pub(super) fn servers(&self) -> Option<ConsulServers> {
        let Self { urls, tls, token, .. } = self.clone();
        (!urls.is_empty()).then(|| ConsulServers::new(urls, &tls, token))
    }

    pub(super) fn own_certificate(&self) -> Option<OwnCertificate> {
        let path = self.files.cert.clone()?;
        Some(OwnCertificate { key: "consul_cert_file", path, role: CertificateRole::Client })
    }

    pub(super) const fn lends_token(&self) -> bool {
        self.token.is_some() && !self.urls.is_empty()
    }

    /// Warns of servers to which the TLS settings do not apply. Switching them to TLS would break a working setup.
    pub(super) fn unused_tls(&self) -> Option<Remark> {
        let is_plain = |url: &&ServerUrl| matches!(url, ServerUrl::Tcp { is_tls: false, .. });
        let plain: Vec<String> = self.urls.iter().filter(is_plain).map(ToString::to_string).collect();
        if plain.is_empty() || self.files == TlsFiles::default() {
            return None;
        }
        let text = format!(
            "consul: tokens and values travel unencrypted to {}, because consul_ca_file and the other TLS settings \
             apply only to https://: expected https://HOST:PORT with Consul's HTTPS port, or no TLS settings",
            plain.join(", ")
        );
        Some(Remark::new(text, false))
    }

    pub(super) fn used_files(&self) -> impl Iterator<Item = &Path> {
        [&self.token_file, &self.files.ca, &self.files.cert, &self.files.key]
            .into_iter()
            .flat_map(Option::as_deref)
    }
}
