use super::text::PackedWriter;
use super::{Form, PackedEntry, header, read_extensions, write_extensions};
use crate::model::{CheckId, CheckRecord, CheckStatus, Extensions, InstanceId, check_field, entry_kind};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A [`CheckRecord`] in one allocation.
#[derive(Clone, PartialEq, Eq)]
pub struct PackedCheck(pub(super) PackedEntry);

/// The fields of a [`PackedCheck`], with texts borrowed from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckText<'a> {
    /// Unique on its node.
    pub id: &'a str,
    /// Display name.
    pub name: &'a str,
    /// The instance it belongs to; `None` for a check of the node.
    pub service_id: Option<&'a str>,
    /// The current status.
    pub status: CheckStatus,
    /// Notes from the registration.
    pub notes: &'a str,
    /// See [`CheckRecord::output`].
    pub output: &'a str,
    /// Name of the kind; empty if it has none.
    pub kind: &'a str,
    /// Interval as registered; may be empty.
    pub interval: &'a str,
    /// Timeout as registered; may be empty.
    pub timeout: &'a str,
    /// Fields of newer versions.
    pub extensions: Extensions,
}

const STATUS: usize = 3;
const OF_INSTANCE: usize = 4;
const EXTENDED: usize = 8;

const fn status_bits(status: CheckStatus) -> usize {
    match status {
        CheckStatus::Passing => 0,
        CheckStatus::Warning => 1,
        CheckStatus::Critical => 2,
    }
}

const fn status_of(flags: usize) -> CheckStatus {
    match flags & STATUS {
        0 => CheckStatus::Passing,
        1 => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    }
}

impl PackedCheck {
    /// Packs `record`.
    pub fn new(record: &CheckRecord) -> Self {
        let r = record;
        let id = r.id.as_str();
        let mut out = PackedWriter::after(id, header(Form::Check, entry_kind::CHECK, id));
        let extended = !r.extensions.is_empty();
        out.number(
            status_bits(r.status)
                + usize::from(r.service_id.is_some()) * OF_INSTANCE
                + usize::from(extended) * EXTENDED,
        );
        if let Some(service) = &r.service_id {
            out.text(service.as_str());
        }
        for text in [&r.name, &r.notes, &r.output, &r.kind, &r.interval, &r.timeout] {
            out.text(text);
        }
        if extended {
            write_extensions(&mut out, &r.extensions);
        }
        Self(PackedEntry(Arc::from(out.finish())))
    }

    /// Unique on its node.
    pub fn id(&self) -> &str {
        self.0.id()
    }

    /// The id as bytes. They compare faster than text, and sort in the same order.
    pub fn id_bytes(&self) -> &[u8] {
        self.0.id_bytes()
    }

    /// The current status.
    pub fn status(&self) -> CheckStatus {
        status_of(self.0.reader().number())
    }

    /// The instance it belongs to; `None` for a check of the node.
    pub fn service_id(&self) -> Option<&str> {
        let mut from = self.0.reader();
        (from.number() & OF_INSTANCE != 0).then(|| from.text())
    }

    /// Reads all fields, with borrowed texts.
    pub fn read(&self) -> CheckText<'_> {
        let mut from = self.0.reader();
        let flags = from.number();
        CheckText {
            id: self.id(),
            status: status_of(flags),
            service_id: (flags & OF_INSTANCE != 0).then(|| from.text()),
            name: from.text(),
            notes: from.text(),
            output: from.text(),
            kind: from.text(),
            interval: from.text(),
            timeout: from.text(),
            extensions: if flags & EXTENDED != 0 { read_extensions(&mut from) } else { Extensions::new() },
        }
    }

    /// See [`CheckRecord::set_removal_delay`].
    pub fn removal_delay(&self) -> Option<Duration> {
        let seconds = self.read().extensions.remove(&check_field::REMOVAL_DELAY)?.try_into().ok()?;
        Some(Duration::from_secs(u32::from_le_bytes(seconds).into()))
    }

    /// Reads all fields into an owned record.
    pub fn unpack(&self) -> CheckRecord {
        let text = self.read();
        let valid = "it was packed from one";
        CheckRecord {
            id: CheckId::new(text.id).expect(valid),
            name: text.name.to_owned(),
            service_id: text.service_id.map(|id| InstanceId::new(id).expect(valid)),
            status: text.status,
            notes: text.notes.to_owned(),
            output: text.output.to_owned(),
            kind: text.kind.to_owned(),
            interval: text.interval.to_owned(),
            timeout: text.timeout.to_owned(),
            extensions: text.extensions,
        }
    }
}

impl fmt::Debug for PackedCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.read().fmt(f)
    }
}
