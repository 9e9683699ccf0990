//! Prepared queries as entries in the table of the node that defines them.

use super::codec::{self, Malformed};
use crate::model::{EntryKey, PreparedQuery, entry_kind};
use std::sync::Arc;

/// The key of the entry that holds the query with this name.
pub fn entry_key(name: &str) -> EntryKey {
    EntryKey::Other(entry_kind::QUERY, Arc::from(name.to_lowercase()))
}

/// The lower-case name of the query in this entry; `None` if it holds none.
pub fn name_of(entry: &EntryKey) -> Option<&Arc<str>> {
    match entry {
        EntryKey::Other(entry_kind::QUERY, name) if !name.is_empty() => Some(name),
        _ => None,
    }
}

/// Encodes the body of an entry.
pub fn encode(query: &PreparedQuery) -> Vec<u8> {
    codec::encode(query)
}

/// Decodes the body of an entry. Fails if the query does not have the name of its entry.
pub fn decode(name: &str, body: &[u8]) -> Result<PreparedQuery, Malformed> {
    let query: PreparedQuery = codec::decode(body)?;
    if query.name.to_lowercase() == name { Ok(query) } else { Err(Malformed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_is_found_under_its_name_only() {
        let query =
            PreparedQuery { name: "Cart".to_owned(), service: "cart".to_owned(), ..Default::default() };
        let entry = entry_key(&query.name);
        let name = name_of(&entry).expect("is a query");
        assert_eq!(decode(name, &encode(&query)), Ok(query.clone()));
        assert_eq!(decode("web", &encode(&query)), Err(Malformed));
        assert_eq!(name_of(&EntryKey::Node), None);
    }
}
