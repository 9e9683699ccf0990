//! Pages through the connections of a host's proxies.
//!
//! In a survey of one service, they follow the callers, under cursors beyond every caller's. So the request is the same as without
//! them. An asker of an earlier version follows those cursors too, and skips the frame that it does not know.

use crate::wire::callers::{CallerKey, CallerPage, ConnectionRow, ServiceHash};
use crate::wire::codec;
use std::collections::BTreeMap;

const SECTION: ServiceHash = ServiceHash(u64::MAX);

/// A service's rows, each under a number that does not change while it exists.
pub type ConnectionRows = BTreeMap<u64, ConnectionRow>;

/// Returns the rows that go with a `page` of callers, within `room` bytes, and makes the page lead to the rest.
pub(super) fn next_rows(
    page: &mut CallerPage,
    after: Option<CallerKey>,
    all: impl FnOnce() -> ConnectionRows,
    room: usize,
) -> Vec<ConnectionRow> {
    if page.next.is_some() {
        return Vec::new();
    }
    let first = after.filter(|after| after.service == SECTION).map_or(0, |after| after.caller);
    let used: usize = page.rows.iter().map(|row| codec::encode(row).len()).sum();
    let (mut room, mut rows) = (room.saturating_sub(used), Vec::new());
    for (number, row) in all().split_off(&first) {
        let Some(left) = room.checked_sub(codec::encode(&row).len()) else {
            page.next = Some(CallerKey { service: SECTION, caller: number });
            break;
        };
        room = left;
        rows.push(row);
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn pages_have_each_row_once(ids in prop::collection::btree_map(any::<u64>(), "[a-z]{0,200}", 0..40), room in 220..900_usize) {
            let all = ConnectionRows::from_iter(ids.into_iter().map(|(number, id)| (number, ConnectionRow { id, ..Default::default() })));
            let (mut after, mut read) = (None, Vec::new());
            loop {
                let mut page = CallerPage::default();
                let rows = next_rows(&mut page, after, || all.clone(), room);
                prop_assert!(rows.iter().map(|row| codec::encode(row).len()).sum::<usize>() <= room);
                read.extend(rows);
                if page.next.is_none() {
                    break;
                }
                prop_assert!(page.next > after);
                after = page.next;
            }
            prop_assert_eq!(read, Vec::from_iter(all.into_values()));
        }
    }
}
