//! Tells the agent why a client looks services up, for its record of callers.

use super::calls::encode;
use super::{Client, Error};
use std::sync::Arc;

/// Why a client looks services up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LookupPurpose {
    /// To call them. This is the default.
    Call,
    /// To show or check them. The agent does not record these lookups.
    Monitor,
    /// To render a template.
    Template,
    /// To forward connections. The agent records those from the proxy's reports instead.
    Proxy,
}

impl Client {
    /// A client of the same agent and cluster, with a connection of its own. Call this after [`Self::with_token`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_purpose(&self, purpose: LookupPurpose) -> Self {
        let word = match purpose {
            LookupPurpose::Call => None,
            LookupPurpose::Monitor => Some("monitor"),
            LookupPurpose::Template => Some("template"),
            LookupPurpose::Proxy => Some("proxy"),
        };
        Self { transport: Arc::new(self.transport.with_purpose(word)), cluster: self.cluster.clone() }
    }

    /// Like a library's client, the result waits for an agent that has announced its restart.
    #[doc(hidden)]
    #[must_use]
    pub fn waiting_for_restarts(&self) -> Self {
        let transport = self.transport.with_purpose(self.transport.purpose).with_retried_outages(false);
        Self { transport: Arc::new(transport), cluster: self.cluster.clone() }
    }

    /// Makes a template count as a current caller of these services until this returns, which takes 25 seconds.
    #[doc(hidden)]
    pub async fn keep_template_current(&self, services: &[String]) -> Result<(), Error> {
        let cluster = self.cluster.as_deref().map(|name| format!("?dc={}", encode(name))).unwrap_or_default();
        self.put(&format!("/v1/shoal/callers/template{cluster}"), Some(&services.into())).await
    }
}
