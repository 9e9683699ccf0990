//! Who looks up which service.
//!
//! Every lookup happens on the caller's own host, so each agent keeps a [`CallerTable`] of its own callers, and nothing is
//! gossiped. An agent that wants to know about the whole cluster runs a *survey*: it asks every live member directly, page
//! by page. A tree would save it some datagrams, but a missing response has to be blamed on exactly one member, because
//! "nobody" is only worth something together with the list of those who could not tell.
//!
//! The threads that serve lookups write the table, so it belongs to the program around the agent. That program lends it to
//! [`CallerExchange::respond`] after datagrams have arrived.

mod connections;
mod surveys;
mod table;
#[cfg(test)]
mod tests;

pub use crate::wire::callers::{
    CallerCoverage, CallerIdentity, CallerKey, CallerPage, CallerQuery, CallerRow, CallerSelection,
    ConnectionRow, LookupInterface, ServiceHash,
};
pub use connections::ConnectionRows;
pub(crate) use surveys::CallerSurveys;
pub use surveys::{MemberCallers, SURVEYS_MAX, SurveyOutcome, SurveyState};
pub use table::{ANY_CLUSTER, CallerSnapshot, CallerTable, REMEMBERED_FOR, ServiceLookup};

use super::config::DATAGRAM_BYTES_MIN;
use super::context::Cx;
use super::members::Peers;
use super::replica::Replica;
use crate::wire::Frame;
use crate::wire::callers::CallerResponse;

/// Bytes of a response apart from its rows, at most.
const RESPONSE_BYTES: usize = 104;

/// Borrows the parts of an agent that surveys need. Send the agent's datagrams afterwards.
pub struct CallerExchange<'a> {
    pub(super) surveys: &'a mut CallerSurveys,
    pub(super) peers: &'a Peers,
    pub(super) replica: &'a mut Replica,
    pub(super) cx: &'a mut Cx,
}

impl CallerExchange<'_> {
    /// Begins to ask all other live members. Returns the number of the survey, or `None` if [`SURVEYS_MAX`] are running.
    pub fn begin(&mut self, query: CallerQuery) -> Option<u64> {
        self.surveys.begin(query, self.peers, self.cx)
    }

    /// The state of a survey. One that has ended is returned once.
    pub fn poll(&mut self, number: u64) -> SurveyState {
        self.surveys.poll(number)
    }

    /// Forgets a survey whose result nobody wants.
    pub fn cancel(&mut self, number: u64) {
        self.surveys.cancel(number);
    }

    /// Whether [`Self::respond`] has anything to do.
    pub fn has_requests(&self) -> bool {
        self.surveys.has_requests()
    }

    /// Responds to the members that have asked. Without a table they learn that this host does not record lookups.
    /// `connections` returns what the host's proxies report about a service.
    pub fn respond(
        &mut self,
        table: Option<&CallerTable>,
        connections: impl Fn(ServiceHash) -> ConnectionRows,
    ) {
        let cx = &mut *self.cx;
        while let Some(request) = self.surveys.poll_request() {
            // Not the source of the datagram, which anybody can forge.
            let Some(to) = self.peers.get(request.asker).map(|peer| peer.addr) else { continue };
            let mut bytes_max = cx.out.datagrams.plain_bytes_to(to);
            if request.wants_small {
                bytes_max = bytes_max.min(cx.config.plain_bytes(DATAGRAM_BYTES_MIN));
            }
            // A short page costs as much as a full one, because it may have taken a scan of the whole table.
            if !self.replica.charge_response(bytes_max, cx.now) {
                cx.out.count_drop("ask_over_rate");
                continue;
            }
            let mut datagram = cx.out.datagrams.build(bytes_max);
            let room = datagram.room().saturating_sub(RESPONSE_BYTES);
            let mut page =
                table.map(|it| it.page(request.query, request.after, room, cx.now)).unwrap_or_default();
            let further = match request.query.selection {
                CallerSelection::Service(service) if table.is_some() => {
                    connections::next_rows(&mut page, request.after, || connections(service), room)
                }
                _ => Vec::new(),
            };
            let (survey, after) = (request.survey, request.after);
            let response = CallerResponse { survey, responder: cx.own.key(), after, page };
            let fits = datagram.push(&Frame::CallersResponse(Box::new(response)))
                && (further.is_empty() || datagram.push(&Frame::Connections(further)));
            debug_assert!(fits, "a page is made to fit");
            cx.out.datagrams.push(super::Outgoing { to, bytes: datagram.finish() });
        }
    }
}
