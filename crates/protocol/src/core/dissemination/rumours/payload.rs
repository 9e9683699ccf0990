//! What rumours are about, what they contain, and their frames.

use crate::model::{EntryKey, Instant, NodeKey, UserEvent, UserEventId, entry_kind};
use crate::wire::Frame;
use crate::wire::frame::{
    AGE_UNKNOWN, Accusation, Charge, Head, MemberUpdate, Record, Restarting, SilenceNotice,
};
use std::sync::Arc;
use std::time::Duration;

/// Records that are older than this are sent without an age.
const AGE_MAX: Duration = Duration::from_secs(3_600);

/// What a rumour is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RumourTopic {
    /// The suspicion of a member by an accuser.
    Accusation(NodeKey, NodeKey),
    Member(NodeKey),
    Silence(NodeKey),
    /// The state of an owner's table.
    Head(NodeKey),
    /// One entry of an owner.
    Entry(NodeKey, EntryKey),
    /// The announcement of a restart.
    Restart(NodeKey),
    UserEvent(UserEventId),
}

impl RumourTopic {
    /// Return marks and port reports are spread and limited like the news about their members.
    pub(super) const fn is_member_record(&self) -> bool {
        matches!(self, Self::Entry(_, EntryKey::Other(entry_kind::RETURN_MARK | entry_kind::PORT_REPORT, _)))
    }
}

#[derive(Debug, Clone)]
pub(super) enum Payload {
    Accusation(Accusation),
    Member(MemberUpdate),
    Silence(SilenceNotice),
    Head(Head),
    Record(Box<Record>, Age),
    Restart(Restarting),
    UserEvent(Arc<UserEvent>, Age),
}

/// The age of a record, and the time at which it had that age. Each agent on the way adds the time for which
/// it kept the record, and its part of the round-trip time. So clocks of different hosts are never compared.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Age {
    was: Option<Duration>,
    at: Instant,
}

impl Age {
    /// The age of a record that is `was` old at `now`; `None` if that is unknown.
    pub(crate) const fn new(was: Option<Duration>, now: Instant) -> Self {
        Self { was, at: now }
    }

    /// The age of a record that was written at `now`.
    pub(crate) const fn none(now: Instant) -> Self {
        Self { was: Some(Duration::ZERO), at: now }
    }

    pub(crate) fn to_wire(self, now: Instant) -> u32 {
        let age = self.was.map(|was| was + now.since(self.at)).filter(|age| *age <= AGE_MAX);
        age.map_or(AGE_UNKNOWN, |age| u32::try_from(age.as_micros()).unwrap_or(AGE_UNKNOWN))
    }

    /// Decodes an age from the wire format; `None` if it is unknown.
    pub(crate) fn from_wire(age: u32) -> Option<Duration> {
        Some(Duration::from_micros(u64::from(age))).filter(|age| *age <= AGE_MAX)
    }
}

/// The frames with these rumours.
pub(super) fn frames<'a>(payloads: impl Iterator<Item = &'a Payload>, now: Instant) -> Vec<Frame> {
    let (mut accusations, mut members, mut heads) = (Vec::new(), Vec::new(), Vec::new());
    let (mut records, mut ages, mut frames) = (Vec::new(), Vec::new(), Vec::new());
    for payload in payloads {
        match payload {
            Payload::Accusation(accusation) => accusations.push(*accusation),
            Payload::Member(update) => members.push(*update),
            Payload::Head(head) => heads.push(*head),
            Payload::Record(record, age) => {
                records.push(Record::clone(record));
                ages.push(age.to_wire(now));
            }
            Payload::Silence(notice) => frames.push(Frame::Silent(*notice)),
            Payload::Restart(notice) => frames.push(Frame::Restarting(*notice)),
            // Each event has a frame of its own, so that a later version can add fields.
            Payload::UserEvent(event, age) => {
                frames.push(Frame::UserEvent(UserEvent::clone(event), age.to_wire(now)));
            }
        }
    }
    if !accusations.is_empty() {
        frames.push(Frame::Accusations(Charge::group(&accusations)));
    }
    if !members.is_empty() {
        frames.push(Frame::Members(members));
    }
    if !heads.is_empty() {
        frames.push(Frame::Heads(heads));
    }
    if !records.is_empty() {
        frames.extend([Frame::Records(records), Frame::Ages(ages)]);
    }
    frames
}
