//! What every handler works with: the request, the response, and the way to the agent's loop.

pub(super) mod certificates;
pub(super) mod exchange;
pub(super) mod query;
pub(super) mod recording;
pub(super) mod refusals;
pub(super) mod reply;
mod signing;
pub(super) mod unread;
mod warnings;

use crate::serve::api::App;
use crate::serve::api::access::policy::Permission;
use crate::serve::api::access::tokens::Requester;
use crate::view::View;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::BodyExt as _;
use query::QueryString;
use reply::{Failure, HandlerResult};
use std::sync::Arc;
use std::time::Duration;
use unread::UnreadBody;

/// A request with everything that handlers need.
pub(crate) struct Call {
    pub(crate) app: Arc<App>,
    pub(crate) method: Method,
    /// The part of the path after the endpoint's prefix, decoded.
    pub(crate) id: String,
    pub(crate) query: QueryString,
    /// Whether the request leaves the choice of the cluster to the agent.
    pub(crate) is_anywhere: bool,
    /// Whether the setting `consul` would send this request to Consul's servers.
    pub(crate) is_forwardable: bool,
    pub(crate) headers: HeaderMap,
    /// The sender of the request.
    pub(crate) caller: Requester,
    /// Path and query as received.
    pub(crate) question: String,
    /// The request body. The part that the handler does not read is discarded after the answer is known.
    pub(crate) body: Arc<UnreadBody>,
}

/// Maximum time for receiving a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

impl Call {
    /// Runs a handler that reads `size` entries, without delaying other requests.
    pub(crate) async fn list(
        &self,
        size: fn(&View) -> usize,
        handler: fn(&Self) -> HandlerResult,
    ) -> HandlerResult {
        let size = size(&self.app.view.load());
        self.app.lanes.run(size, || handler(self)).await
    }

    /// Checks a permission that depends on the content of the request.
    pub(crate) fn permits(&self, permission: Permission<'_>) -> Result<(), Failure> {
        Ok(self.app.access.permits(self.caller, permission)?)
    }

    /// Whether the caller has a permission that adds to the response.
    pub(crate) fn may(&self, permission: Permission<'_>) -> bool {
        self.app.access.has(self.caller, permission)
    }

    /// Whether the caller asked for indented JSON.
    pub(crate) fn pretty(&self) -> bool {
        self.query.has("pretty")
    }

    /// Reads the request body, limited in size and time.
    pub(crate) async fn body(&mut self) -> Result<Vec<u8>, Failure> {
        let most = self.app.info.limits.body_bytes_max;
        let mut body = self.body.take();
        let read = http_body_util::Limited::new(&mut body, most).collect();
        let read = tokio::time::timeout(BODY_TIMEOUT, read).await;
        // A body that has stalled is not waited for again.
        if read.is_ok() {
            self.body.put_back(body);
        }
        match read {
            Ok(Ok(body)) => Ok(self.body.keep(body.to_bytes()).to_vec()),
            Ok(Err(e)) if e.is::<http_body_util::LengthLimitError>() => {
                let text = format!("Request body too large: expected at most {most} bytes");
                Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, text))
            }
            Ok(Err(_)) => Err(Failure::bad("Request decode failed: unexpected EOF")),
            Err(_) => Err(Failure::new(StatusCode::REQUEST_TIMEOUT, "The request body did not arrive")),
        }
    }
}
