//! Who uses a service: records the lookups on this host, and collects the cluster's lookups on demand.
//!
//! ```text
//! API, DNS ─► recorder ─► table ◄─ loop ◄──► other members
//!                │          │       ▲
//!            identities   store   surveyor ◄─ API ─► report
//! ```
//!
//! The table and the protocol are in [`crate::core::callers`]. A lookup costs two short locks and no allocation, unless its
//! caller is new. Times are on the node's monotonic clock, so a step of the wall clock cannot age or expire a row.

mod aliases;
mod breadth;
mod connections;
mod coverage;
mod identities;
mod proxies;
mod queries;
mod recorder;
pub mod report;
mod store;
mod surveyor;
#[cfg(test)]
mod tests;

pub use crate::core::callers::{ANY_CLUSTER, CallerSelection, LookupInterface, REMEMBERED_FOR};
pub(crate) use identities::{CallerSource, program_name};
pub(crate) use proxies::ReportRefusal;
pub use queries::{is_defined, query_row_name};
pub(crate) use recorder::{CallerRecorder, ObservedLookup, RestoredCallers, WatchRecord};
pub(crate) use store::{CallerFile, CallerStore};
pub(crate) use surveyor::CallerSurveyor;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The name under which callers are recorded that may use any service, such as the readers of all checks.
pub(crate) const ANY_SERVICE: &str = "(any service)";

/// No value in this module is left half changed by a panic in a way that matters more than losing it would.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
