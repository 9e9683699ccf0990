//! The loop's callers: the queue of their requests, and the responses that wait for the end of the turn.
//!
//! Responses are deferred until the view is published, so a caller can always read the change that was confirmed
//! to it.

use crate::node::persist::pending::{DeferredReply, answer_later};
use crate::node::request::{Reply, Request, RequestError};
use tokio::sync::mpsc;

/// Requests that the queue holds. When it is full, callers wait and are admitted in the order of their arrival, so no kind
/// of request can starve another.
const REQUESTS_MAX: usize = 1_024;

/// Incoming requests and deferred responses.
pub(super) struct Requesters {
    requests: mpsc::Receiver<Request>,
    responses: Vec<DeferredReply>,
    /// Requests for the surrounding program.
    reloads: Vec<Reply<()>>,
    is_embedded: bool,
}

impl Requesters {
    /// Also returns the sender of the queue.
    pub(super) fn new() -> (Self, mpsc::Sender<Request>) {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        (Self { requests, responses: Vec::new(), reloads: Vec::new(), is_embedded: false }, sender)
    }

    pub(super) const fn set_embedded(&mut self, is_embedded: bool) {
        self.is_embedded = is_embedded;
    }

    /// Whether the caller is a user's program that embeds the node; see
    /// [`NodeProgram::is_embedded`](crate::node::NodeProgram::is_embedded).
    pub(super) const fn is_embedded(&self) -> bool {
        self.is_embedded
    }

    /// Waits for a request. Never returns once all senders are gone.
    pub(super) async fn next(&mut self) -> Request {
        match self.requests.recv().await {
            Some(request) => request,
            None => std::future::pending().await,
        }
    }

    pub(super) fn poll_request(&mut self) -> Option<Request> {
        self.requests.try_recv().ok()
    }

    /// How many queued requests must be handled before a leave begins. An embedded node reports success when it
    /// queues a message, so its leave must not overtake that message.
    pub(super) fn due_before_leave(&self) -> usize {
        if self.is_embedded { self.requests.len() } else { 0 }
    }

    /// Responds at the end of the turn.
    pub(super) fn respond<T: Send + 'static>(&mut self, reply: Reply<T>, result: Result<T, RequestError>) {
        self.defer(answer_later(reply, result));
    }

    /// Like [`Self::respond`], for several callers.
    pub(super) fn respond_all<T: Send + 'static>(
        &mut self,
        responses: impl IntoIterator<Item = (Reply<T>, Result<T, RequestError>)>,
    ) {
        responses.into_iter().for_each(|(reply, result)| self.respond(reply, result));
    }

    /// Like [`Self::respond`], for a response that is already built.
    pub(super) fn defer(&mut self, response: DeferredReply) {
        self.responses.push(response);
    }

    /// Sends the deferred responses. The view must be published first.
    pub(super) fn send_responses(&mut self) {
        self.responses.drain(..).for_each(|send| send());
    }

    pub(super) fn queue_reload(&mut self, reply: Reply<()>) {
        self.reloads.push(reply);
    }

    /// Returns the callers that want the configuration to be read again.
    pub(super) fn take_reloads(&mut self) -> impl Iterator<Item = Reply<()>> {
        self.reloads.drain(..)
    }

    /// Accepts no further requests.
    pub(super) fn close(&mut self) {
        self.requests.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{HolderCommand, InstanceId, LocalCommand};
    use crate::node::request::HolderRequest;
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    #[test]
    fn responses_wait_until_they_are_sent() {
        let (mut requesters, ..) = Requesters::new();
        let (reply, mut response) = oneshot::channel();
        requesters.respond(reply, Ok(7));
        assert!(response.try_recv().is_err());
        requesters.send_responses();
        assert_eq!(response.try_recv(), Ok(Ok(7)));
    }

    #[test]
    fn only_requests_of_an_embedded_node_go_before_its_leave() {
        let (mut requesters, requests) = Requesters::new();
        requests.try_send(Request::Reload(oneshot::channel().0)).expect("has room");
        assert_eq!(requesters.due_before_leave(), 0);
        requesters.set_embedded(true);
        assert_eq!(requesters.due_before_leave(), 1);
    }

    #[test]
    fn flood_of_registrations_does_not_starve_a_holder() {
        let (mut requesters, requests) = Requesters::new();
        let deregistration = || {
            let command = LocalCommand::DeregisterService(InstanceId::new("web").expect("is valid"));
            Request::Local(command, oneshot::channel().0)
        };
        while requests.try_send(deregistration()).is_ok() {}
        let release = HolderRequest { command: HolderCommand::Release(7), reply: oneshot::channel().0 };
        let mut holder = Box::pin(requests.send(Request::Holder(release)).fuse());
        assert!((&mut holder).now_or_never().is_none(), "the queue is full");

        let mut served_first = 0;
        while !matches!(requesters.poll_request().expect("the queue is never empty"), Request::Holder(_)) {
            served_first += 1;
            assert!(served_first <= REQUESTS_MAX, "a later request has overtaken the holder's");
            // The flood tries to take each free place before the holder's task runs.
            while requests.try_send(deregistration()).is_ok() {}
            (&mut holder).now_or_never();
        }
    }

    #[test]
    fn closed_queue_delivers_its_rest_and_then_never_wakes_the_loop() {
        let (mut requesters, requests) = Requesters::new();
        requests.try_send(Request::Reload(oneshot::channel().0)).expect("has room");
        drop(requests);
        assert!(requesters.next().now_or_never().is_some());
        assert!(requesters.next().now_or_never().is_none());
    }
}
