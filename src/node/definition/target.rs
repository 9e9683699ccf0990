//! Parses the fields that define the target of an active check.

use super::json::{DecodeError, Object};
use crate::model::{CheckTarget, CheckTls, HttpCheck};

/// The target of a check, if it has one. Also records whether any option of a target was given.
#[derive(Debug, Default, PartialEq)]
pub(super) struct RawTarget {
    target: Option<CheckTarget>,
    /// Whether options of a target were given. They do not define a target by themselves, but the check is
    /// not empty then.
    has_options: bool,
}

impl RawTarget {
    pub(super) fn read(object: &Object<'_>) -> Result<Self, DecodeError> {
        let tls = CheckTls {
            server_name: object.text("TLSServerName")?,
            skips_verification: object.flag("TLSSkipVerify")?,
        };
        let (method, body, headers) = (object.text("Method")?, object.text("Body")?, object.lists("Header")?);
        let stays = object.flag("DisableRedirects")?;
        let mut has_options = tls != CheckTls::default() || stays;
        has_options |= !method.is_empty() || !body.is_empty() || !headers.is_empty();
        let over = |wanted: bool| wanted.then(|| tls.clone());
        let (tcp_tls, grpc_tls) = (object.flag("TCPUseTLS")?, object.flag("GRPCUseTLS")?);
        // This option is on by default, so setting it does not make the object a check.
        let h2_tls = object.flag_or("H2PingUseTLS", true)?;
        has_options |= tcp_tls || grpc_tls;
        let (http, tcp, udp) = (object.text("HTTP")?, object.text("TCP")?, object.text("UDP")?);
        let (grpc, h2ping, args) =
            (object.text("GRPC")?, object.text("H2PING")?, object.texts("ScriptArgs")?);
        let target = if !args.is_empty() {
            Some(CheckTarget::Script { args })
        } else if !http.is_empty() {
            Some(CheckTarget::Http(HttpCheck {
                url: http,
                method: if method.is_empty() { "GET".to_owned() } else { method },
                headers,
                body,
                follows_redirects: !stays,
                tls,
            }))
        } else if !tcp.is_empty() {
            Some(CheckTarget::Tcp { address: tcp, tls: over(tcp_tls) })
        } else if !udp.is_empty() {
            Some(CheckTarget::Udp { address: udp })
        } else if !grpc.is_empty() {
            let (address, service) = grpc.split_once('/').unwrap_or((&grpc, ""));
            let (address, service) = (address.to_owned(), service.to_owned());
            Some(CheckTarget::Grpc { address, service, tls: over(grpc_tls) })
        } else if !h2ping.is_empty() {
            Some(CheckTarget::H2Ping { address: h2ping, tls: over(h2_tls) })
        } else {
            None
        };
        Ok(Self { target, has_options })
    }

    pub(super) const fn is_some(&self) -> bool {
        self.target.is_some()
    }

    pub(super) const fn get(&self) -> Option<&CheckTarget> {
        self.target.as_ref()
    }

    pub(super) const fn take(&mut self) -> Option<CheckTarget> {
        self.target.take()
    }
}
