//! Values of this node: state that the program around the agent publishes.
//!
//! They live in the node's catalog table only. So they survive whatever changes the table's generation during
//! this run, and end with it.

use super::Agent;
use crate::model::{Instant, LocalError, ValueKey};
use crate::wire::value;
use bytes::Bytes;

impl Agent {
    /// Publishes a value under `key`, or deletes it with `None`. An empty value is a value too. Nothing is sent
    /// if nothing changes. Values last until the agent ends: they are not part of [`Self::local`], which is
    /// saved.
    pub fn put_value(
        &mut self,
        key: &ValueKey,
        value: Option<Bytes>,
        now: Instant,
    ) -> Result<(), LocalError> {
        self.cx.at(now);
        if !self.cx.own.serves_host() {
            return Err(LocalError::Leaving);
        }
        let entry = value::entry_key(key);
        let known = self
            .replica
            .catalog()
            .packed(self.cx.own.key(), &entry)
            .and_then(|(_, _, entry)| entry.raw_body());
        if known == value.as_deref() {
            return Ok(());
        }
        if let Some(value) = &value {
            self.validate_value(key, value, known.is_none())?;
        }
        self.replica.own_table(&self.members).tell(entry, value, &mut self.cx);
        self.settle(now);
        Ok(())
    }

    fn validate_value(&self, key: &ValueKey, value: &Bytes, is_new: bool) -> Result<(), LocalError> {
        let (bytes, max) = (value.len(), self.cx.config.max_record_bytes);
        if bytes > max {
            return Err(LocalError::RecordTooLarge { what: format!("value {key:?}"), bytes, max });
        }
        let (have, max) =
            (self.entries_with(self.registrations.state()), self.cx.config.max_entries_per_node);
        if is_new && have >= max {
            return Err(LocalError::TooManyEntries { have, max });
        }
        Ok(())
    }
}
