//! Compact catalog records. Each record is one immutable, reference-counted allocation.
//!
//! An agent in a large cluster stores a million instances, but reads only a few of them at a time. With one
//! heap allocation per text, the overhead would be several times the size of the texts. A packed record
//! stores its texts one after the other, and readers borrow them from it. Equal records have equal bytes.
//!
//! The layout is private to this module. It is never sent or written to disk.

mod check;
mod service;
mod text;

pub use check::{CheckText, PackedCheck};
pub use service::{PackedService, ServiceText};

use super::{EntryKey, Extensions};
use std::fmt;
use std::sync::Arc;
use text::{PackedReader, PackedWriter};

/// The format of the bytes after the id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Form {
    Deleted,
    Raw,
    Service,
    Check,
    Hidden,
}

/// The form, the kind, and the length of the id in two bytes.
const HEADER_BYTES: usize = 4;

/// A catalog entry of any kind with its id, or a marker for a deleted entry.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct PackedEntry(Arc<[u8]>);

impl PackedEntry {
    /// Marks the entry with this kind and id as deleted.
    pub fn deleted(kind: u8, id: &str) -> Self {
        Self(Arc::from(header(Form::Deleted, kind, id)))
    }

    /// An entry stored as the bytes that its owner wrote.
    pub fn raw(kind: u8, id: &str, body: &[u8]) -> Self {
        let mut out = header(Form::Raw, kind, id);
        out.extend_from_slice(body);
        Self(Arc::from(out))
    }

    /// An entry that this version cannot show, stored as the bytes that its owner wrote. The agent relays it
    /// and never reads it.
    pub fn hidden(kind: u8, id: &str, body: &[u8]) -> Self {
        let mut out = header(Form::Hidden, kind, id);
        out.extend_from_slice(body);
        Self(Arc::from(out))
    }

    /// The number of the entry's kind: see [`super::entry_kind`].
    pub fn kind(&self) -> u8 {
        self.0[1]
    }

    /// The id of the entry; empty for a node.
    pub fn id(&self) -> &str {
        text::utf8(self.id_bytes())
    }

    /// The id as bytes. They compare faster than text, and sort in the same order.
    pub fn id_bytes(&self) -> &[u8] {
        &self.0[HEADER_BYTES..self.id_end()]
    }

    fn id_end(&self) -> usize {
        HEADER_BYTES + usize::from(u16::from_le_bytes([self.0[2], self.0[3]]))
    }

    /// Compares entries in the order of their [`EntryKey`]s.
    pub(crate) fn key_cmp(&self, kind: u8, id: &str) -> std::cmp::Ordering {
        self.kind().cmp(&kind).then_with(|| self.id_bytes().cmp(id.as_bytes()))
    }

    /// The key of the entry.
    pub fn key(&self) -> EntryKey {
        EntryKey::from_parts(self.kind(), self.id())
    }

    /// Whether the entry is a marker for a deleted entry.
    pub(crate) fn is_deleted(&self) -> bool {
        self.form() == Form::Deleted as u8
    }

    /// Whether this version cannot show the entry.
    pub fn is_hidden(&self) -> bool {
        self.form() == Form::Hidden as u8
    }

    /// The owner's bytes, if the entry is stored in that form and may be read.
    pub fn raw_body(&self) -> Option<&[u8]> {
        (self.form() == Form::Raw as u8).then(|| &self.0[self.id_end()..])
    }

    /// The owner's bytes for relaying, if the entry is stored in that form.
    pub(crate) fn relayed_body(&self) -> Option<&[u8]> {
        let kept = [Form::Raw as u8, Form::Hidden as u8].contains(&self.form());
        kept.then(|| &self.0[self.id_end()..])
    }

    /// The entry as a service instance, if it is one in readable form.
    pub(crate) fn as_service(&self) -> Option<PackedService> {
        (self.form() == Form::Service as u8).then(|| PackedService(self.clone()))
    }

    /// The entry as a check, if it is one in readable form.
    pub fn as_check(&self) -> Option<PackedCheck> {
        (self.form() == Form::Check as u8).then(|| PackedCheck(self.clone()))
    }

    /// The size of the entry in bytes, without the overhead of the allocator.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    fn form(&self) -> u8 {
        self.0[0]
    }

    fn reader(&self) -> PackedReader<'_> {
        PackedReader::new(self.id_bytes(), &self.0[self.id_end()..])
    }
}

impl fmt::Debug for PackedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PackedEntry({:?}, {} bytes)", self.key(), self.size())
    }
}

impl From<PackedService> for PackedEntry {
    fn from(service: PackedService) -> Self {
        service.0
    }
}

impl From<PackedCheck> for PackedEntry {
    fn from(check: PackedCheck) -> Self {
        check.0
    }
}

fn header(form: Form, kind: u8, id: &str) -> Vec<u8> {
    let length = u16::try_from(id.len()).expect("ids are at most 512 bytes");
    let mut out = Vec::with_capacity(256);
    out.push(form as u8);
    out.push(kind);
    out.extend(length.to_le_bytes());
    out.extend_from_slice(id.as_bytes());
    out
}

fn write_extensions(out: &mut PackedWriter<'_>, extensions: &Extensions) {
    out.number(extensions.len());
    for (field, bytes) in extensions {
        out.number(usize::from(*field));
        out.bytes(bytes);
    }
}

fn read_extensions(from: &mut PackedReader<'_>) -> Extensions {
    (0..from.number()).map(|_| (from.short(), from.bytes().to_vec())).collect()
}

#[cfg(test)]
mod tests;
