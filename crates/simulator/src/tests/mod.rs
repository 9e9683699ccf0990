//! Tests that need the engine and several parts of the protocol, but no [`World`](crate::World).

mod two_clusters;
