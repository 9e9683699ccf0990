//! HTTP checks.
//!
//! The status code of the response decides the result. It counts as soon as the head of the response has
//! arrived in time, even if the body is incomplete. The body is read only up to a limit and never longer than
//! the timeout.

mod request;

use super::capture::OutputTail;
use super::connection::{Connection, Versions};
use super::{CheckFault, Context, Finding, fault};
use crate::model::{ActiveCheck, CheckStatus, HttpCheck};
use ::http::{Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::ext::ReasonPhrase;
use request::CheckRequest;

/// Maximum number of requests in one run, including redirects.
const REQUESTS_MAX: usize = 10;

/// Maximum number of bytes that are read of a body; most of them are only counted. Servers of long pages can
/// complete their response, but an endless stream is cut off.
const BODY_BYTES_MAX: u64 = 1 << 20;

/// Sends the request and follows redirects.
pub(super) async fn run(http: &HttpCheck, check: &ActiveCheck, context: &Context) -> Finding {
    let mut seen = HttpProgress { url: http.url.clone(), answer: None };
    let bytes_max = check.output_bytes_max;
    let fetched = tokio::time::timeout(check.timeout, fetch(http, bytes_max, context, &mut seen)).await;
    if let Some(answer) = seen.answer {
        return answer.finding(http);
    }
    let fault = fetched.unwrap_or(Ok(())).err().unwrap_or_else(|| CheckFault::timeout(check.timeout));
    Finding::critical(format!("{} {:?}: {fault}", request::operation(http), seen.url))
}

/// The progress of a run, which is still available after a timeout.
struct HttpProgress {
    /// The URL that is currently requested.
    url: String,
    /// The response, as far as it has arrived.
    answer: Option<HttpCheckResponse>,
}

struct HttpCheckResponse {
    status: StatusCode,
    /// The reason phrase after the status code.
    phrase: String,
    body: OutputTail,
}

impl HttpCheckResponse {
    fn new(response: &Response<Incoming>, bytes_max: usize) -> Self {
        let status = response.status();
        let own = response.extensions().get::<ReasonPhrase>();
        let own = own.map(|phrase| String::from_utf8_lossy(phrase.as_bytes()).into_owned());
        let phrase = own.unwrap_or_else(|| status.canonical_reason().unwrap_or_default().to_owned());
        Self { status, phrase, body: OutputTail::new(bytes_max) }
    }

    fn finding(&self, http: &HttpCheck) -> Finding {
        let status = match self.status {
            StatusCode::TOO_MANY_REQUESTS => CheckStatus::Warning,
            status if status.is_success() => CheckStatus::Passing,
            _ => CheckStatus::Critical,
        };
        let (method, url) = (request::method_word(http), &http.url);
        let (number, phrase, body) = (self.status.as_u16(), &self.phrase, self.body.text());
        Finding { status, output: format!("HTTP {method} {url}: {number} {phrase} Output: {body}") }
    }
}

async fn fetch(
    http: &HttpCheck,
    bytes_max: usize,
    context: &Context,
    seen: &mut HttpProgress,
) -> Result<(), CheckFault> {
    let mut request = CheckRequest::new(http)?;
    for _ in 0..REQUESTS_MAX {
        let tls = request.is_https().then_some(&http.tls);
        let mut connection = Connection::open(request.endpoint(), tls, Versions::Any, context).await?;
        let message = request.message(connection.version())?;
        let response = connection.send(message).await.map_err(|e| CheckFault::new(fault::reason(&e)))?;
        if http.follows_redirects
            && let Some(next) = request.redirected(&response)?
        {
            request = next;
            seen.url = request.url().to_owned();
            continue;
        }
        let answer = seen.answer.insert(HttpCheckResponse::new(&response, bytes_max));
        read(response.into_body(), &mut answer.body).await;
        return Ok(());
    }
    Err(CheckFault::new(format!("stopped after {REQUESTS_MAX} redirects")))
}

/// Reads a body until it ends, the connection breaks, or the limit is reached.
async fn read(mut body: Incoming, capture: &mut OutputTail) {
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return };
        if let Some(data) = frame.data_ref() {
            capture.push(data);
        }
        if capture.total() > BODY_BYTES_MAX {
            return;
        }
    }
    capture.end();
}
