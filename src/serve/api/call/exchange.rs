//! Sends requests to the agent's loop, and converts its errors to responses.

use super::Call;
use super::reply::Failure;
use crate::model::phrases::NO_TTL;
use crate::model::{KeyringError, LocalError};
use crate::node::definition::Invalid;
use crate::node::request::{Reply, Request, RequestError};
use crate::serve::api::App;
use crate::serve::api::access::Caller;
use crate::serve::history::{ChangeAuthor, ChangeTarget, PendingChange};
use http::StatusCode;
use tokio::sync::oneshot;

pub(crate) fn unknown_service(id: &str) -> Failure {
    let text =
        format!("Unknown service ID {id:?}. Ensure that the service ID is passed, not the service name.");
    Failure::not_found(text)
}

pub(crate) fn unknown_check(id: &str) -> Failure {
    Invalid::unknown_check(id).into()
}

/// Converts an error of the agent's loop to an answer.
pub(crate) fn refused(error: RequestError) -> Failure {
    let text = error.to_string();
    match error {
        RequestError::Local(LocalError::UnknownService(id)) => unknown_service(&id),
        RequestError::Local(LocalError::UnknownCheck(id)) => unknown_check(&id),
        RequestError::Local(LocalError::NotTtl(id)) => {
            Failure::internal(format!("CheckID {:?} {NO_TTL}", id.as_str()))
        }
        RequestError::Local(
            LocalError::RecordTooLarge { .. }
            | LocalError::TooManyEntries { .. }
            | LocalError::CheckTaken { .. },
        ) => Failure::bad(text),
        RequestError::Local(LocalError::Leaving) | RequestError::ShuttingDown | RequestError::Busy(_) => {
            Failure::new(StatusCode::SERVICE_UNAVAILABLE, text)
        }
        RequestError::Keyring(KeyringError::Unknown(_)) => Failure::not_found(text),
        RequestError::Keyring(KeyringError::Leaving) => Failure::new(StatusCode::SERVICE_UNAVAILABLE, text),
        RequestError::Keyring(_) => Failure::new(StatusCode::CONFLICT, text),
        RequestError::UnknownCluster(_) => Failure::not_found(text),
        RequestError::Fire(error) => event_refusal(&error),
        RequestError::NotDurable(_)
        | RequestError::NotKept(_)
        | RequestError::Join(_)
        | RequestError::ForceLeave(_)
        | RequestError::Reload(_) => Failure::internal(text),
    }
}

/// Converts the reason why an event was rejected to an answer.
fn event_refusal(error: &crate::model::UserEventError) -> Failure {
    use crate::model::UserEventError::{FiltersTooLarge, Leaving, NoName, TooLarge, TooMany};
    let status = match error {
        NoName => StatusCode::BAD_REQUEST,
        // Consul answers an oversized event with 500 too.
        TooLarge { .. } | FiltersTooLarge { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        TooMany { .. } => StatusCode::TOO_MANY_REQUESTS,
        Leaving => StatusCode::SERVICE_UNAVAILABLE,
    };
    Failure::new(status, error.to_string())
}

impl App {
    /// Limits the time of an exchange with the agent's loop.
    pub(crate) async fn within_timeout<T>(&self, exchange: impl Future<Output = T>) -> Result<T, Failure> {
        let patience = self.info.limits.request_timeout;
        tokio::time::timeout(patience, exchange).await.map_err(|_| {
            let seconds = patience.as_secs();
            let text =
                format!("The agent did not reply within {seconds} s; it may still execute the request");
            Failure::new(StatusCode::SERVICE_UNAVAILABLE, text)
        })
    }
}

impl Call {
    /// Makes the history name the caller for changes of `target`.
    pub(crate) fn expect_change(
        &self,
        target: impl FnOnce() -> Option<ChangeTarget>,
        reason: Option<&str>,
    ) -> Option<PendingChange<'_>> {
        let history = &self.app.history.as_ref()?.history;
        let author = match self.caller.peer {
            Caller::Unix { uid, pid, .. } => ChangeAuthor::Process { uid, pid, program: None },
            Caller::Tcp(addr) => {
                ChangeAuthor::Remote(addr.ip(), self.caller.token().map(|name| name.as_str().to_owned()))
            }
            Caller::Unknown => return None,
        };
        Some(history.expect_change(target()?, author, reason))
    }

    /// Sends a request to the agent's loop and waits for the reply. The loop may execute the request even if
    /// the caller has disconnected or the time is over.
    pub(crate) async fn ask<T>(
        &self,
        make: impl FnOnce(Reply<T>) -> Request,
    ) -> Result<Result<T, RequestError>, Failure> {
        let (reply, answer) = oneshot::channel();
        let request = make(reply);
        let pending = self.expect_change(|| ChangeTarget::of_request(&request), None);
        let exchange = async {
            self.app.requests.send(request).await.map_err(|_| RequestError::ShuttingDown)?;
            answer.await.map_err(|_| RequestError::ShuttingDown)?
        };
        let result = self.app.within_timeout(exchange).await?;
        pending.into_iter().for_each(PendingChange::answered);
        Ok(result)
    }
}
