//! What reads of the catalog share: waiting, filtering, rendering and caching.

pub(super) mod blocking;
pub(super) mod catalog;
pub(super) mod clusters;
pub(super) mod filter;
pub(super) mod lookups;
pub(super) mod member_shape;
pub(super) mod pieces;
pub(super) mod rendered;
pub(super) mod shapes;
pub(super) mod startup;
pub(super) mod topics;
