//! Lets simulated agents share the tables that they have received separately.
//!
//! A thousand agents that have each learned of a thousand members hold a million tables, of which a thousand differ. An
//! agent copies a shared table before it changes it, so sharing does not affect a run.

use super::catalog::{Catalog, Owner};
use crate::model::NodeKey;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Variants of one owner's table that are kept. Equal entries can come with different histories.
const VARIANTS_MAX: usize = 4;
/// Larger tables are not shared, because each change would copy and compare all their entries.
const ENTRIES_MAX: usize = 64;

/// The latest tables of each owner.
#[derive(Debug, Default)]
pub struct TablePool(BTreeMap<NodeKey, VecDeque<Arc<Owner>>>);

impl TablePool {
    /// Gives `catalog` the pool's copy of the owner's table, or adds the table to the pool.
    pub(super) fn exchange(&mut self, catalog: &mut Catalog, owner: NodeKey) {
        let is_worth_it = |table: &Arc<Owner>| table.slot_count() <= ENTRIES_MAX && !table.is_behind();
        let Some(table) = catalog.shared_owner(owner).filter(is_worth_it) else { return };
        let variants = self.0.entry(owner).or_default();
        if variants.iter().any(|it| Arc::ptr_eq(it, &table)) {
            return;
        }
        if let Some(equal) = variants.iter().find(|it| **it == table) {
            return catalog.share_owner(owner, Arc::clone(equal));
        }
        variants.truncate(VARIANTS_MAX - 1);
        variants.push_front(table);
    }
}
