//! Counters of the DNS server, with a fixed set of labels. All threads share them; each count is one relaxed
//! atomic addition.

use super::query::rtype;
use crate::view::Exposition;
use std::sync::atomic::{AtomicU64, Ordering};

/// Record types that are counted separately. All others are counted together.
const TYPES: [(&str, u16); 8] = [
    ("A", rtype::A),
    ("AAAA", rtype::AAAA),
    ("SRV", rtype::SRV),
    ("PTR", rtype::PTR),
    ("TXT", rtype::TXT),
    ("ANY", rtype::ANY),
    ("SOA", rtype::SOA),
    ("NS", rtype::NS),
];

/// How a query was answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// With records.
    Answered,
    /// The name exists but has no record of this type (NODATA).
    NoData,
    /// The name does not exist.
    NxDomain,
    /// The query is malformed.
    FormErr,
    /// The query could not be answered.
    ServFail,
    /// The query requests an unsupported operation: a zone transfer, an update, or another version of EDNS.
    NotImp,
    /// The name or class is not served here.
    Refused,
    /// A recursor answered.
    Forwarded,
}

const OUTCOMES: [&str; 8] =
    ["answered", "nodata", "nxdomain", "formerr", "servfail", "notimp", "refused", "forwarded"];

/// Why a query or a connection was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dropped {
    /// The message is shorter than a header.
    Short,
    /// The message is a response.
    NotAQuery,
    /// The response could not be sent.
    Unsent,
    /// The limit of TCP connections was reached.
    Connection,
    /// A TCP connection was idle, or its client did not read the responses.
    Stalled,
}

const DROPPED: [&str; 5] = ["short", "not_a_query", "unsent", "connections_full", "connection_stalled"];

/// Counters since the start of the agent.
#[derive(Debug, Default)]
pub struct Metrics {
    requests: [[AtomicU64; OUTCOMES.len()]; TYPES.len() + 1],
    dropped: [AtomicU64; DROPPED.len()],
    cut: AtomicU64,
    recursors_failed: AtomicU64,
    recursions_refused: AtomicU64,
    connections: AtomicU64,
}

impl Metrics {
    /// Counts an answered query. `cut` means that records were omitted.
    pub fn answered(&self, rtype: u16, outcome: Outcome, cut: bool) {
        let kind = TYPES.iter().position(|(_, number)| *number == rtype).unwrap_or(TYPES.len());
        self.requests[kind][outcome as usize].fetch_add(1, Ordering::Relaxed);
        if cut {
            self.cut.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a dropped query or connection.
    pub fn dropped(&self, why: Dropped) {
        self.dropped[why as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a recursor that failed to answer.
    pub fn recursor_failed(&self) {
        self.recursors_failed.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a query that was rejected because too many are waiting.
    pub fn recursion_refused(&self) {
        self.recursions_refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a new TCP connection.
    pub fn connected(&self) {
        self.connections.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the end of a TCP connection.
    pub fn disconnected(&self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }

    /// Appends all metrics.
    pub fn expose(&self, out: &mut Exposition) {
        let load = |n: &AtomicU64| n.load(Ordering::Relaxed);
        let names = TYPES.iter().map(|(name, _)| *name).chain(["other"]);
        for (name, outcomes) in names.zip(&self.requests) {
            for (outcome, n) in OUTCOMES.iter().zip(outcomes) {
                let labels = [("type", name), ("outcome", outcome)];
                out.labelled("shoal_dns_requests_total", &labels, load(n));
            }
        }
        for (reason, n) in DROPPED.iter().zip(&self.dropped) {
            out.labelled("shoal_dns_dropped_total", &[("reason", reason)], load(n));
        }
        for (name, n) in [
            ("shoal_dns_answers_cut_total", &self.cut),
            ("shoal_dns_recursor_failures_total", &self.recursors_failed),
            ("shoal_dns_recursions_refused_total", &self.recursions_refused),
            ("shoal_dns_tcp_connections", &self.connections),
        ] {
            out.value(name, load(n));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_a_fixed_set_of_labels() {
        let metrics = Metrics::default();
        for rtype in 0..=u16::MAX {
            metrics.answered(rtype, Outcome::Answered, rtype == 1);
        }
        metrics.dropped(Dropped::Stalled);
        let mut out = Exposition::default();
        metrics.expose(&mut out);
        let text = out.into_text();
        assert!(text.contains("shoal_dns_requests_total{type=\"A\",outcome=\"answered\"} 1\n"), "{text}");
        assert!(text.contains("{type=\"other\",outcome=\"answered\"} 65528\n"), "{text}");
        assert!(text.contains("shoal_dns_answers_cut_total 1\n"), "{text}");
        assert!(text.contains("{reason=\"connection_stalled\"} 1\n"), "{text}");
        assert_eq!(text.lines().filter(|l| l.starts_with("shoal_dns_requests")).count(), 72);
    }
}
