//! Diagnostic messages: they test whether datagrams get from one member to another, and up to which size.
//!
//! They serve troubleshooting only, and do not change any member's state.

use crate::model::NodeKey;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A diagnostic message. An answer is never larger than its question.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exam {
    /// Asks for an answer if this datagram arrives.
    Question {
        /// Distinguishes this question from others of the same member.
        number: u32,
        /// The member that asks.
        from: NodeKey,
        /// The member that is asked.
        to: NodeKey,
    },
    /// Answers a question. The datagram is padded to the size of the question.
    Answer {
        /// Number of the question.
        number: u32,
        /// The member that answers.
        from: NodeKey,
        /// Source address of the question, as the answering member saw it.
        saw: SocketAddr,
        /// Wall clock of the answering member, in milliseconds since 1970; 0 if unknown.
        unix_ms: u64,
    },
    /// Asks which questions of `asker` have arrived at `about`. It is sent to `about` itself, or to a third
    /// member that asks `about`.
    Inquiry {
        /// Number of the diagnostic: that of its questions without the last bits (see `QUESTION_BITS`).
        number: u32,
        /// The member that sent the questions.
        asker: NodeKey,
        /// The member that is asked.
        to: NodeKey,
        /// The member at which they should have arrived.
        about: NodeKey,
    },
    /// Answers an [`Exam::Inquiry`]. A third member passes the answer on.
    Report {
        /// Number of the diagnostic.
        number: u32,
        /// The member that sent the questions.
        asker: NodeKey,
        /// The member at which they should have arrived.
        about: NodeKey,
        /// One bit for each question that has arrived. The last bits of the question's number select it.
        arrived: u8,
    },
}

/// The last bits of a question's number. They distinguish the questions of one diagnostic.
pub(crate) const QUESTION_BITS: u32 = 0b111;
