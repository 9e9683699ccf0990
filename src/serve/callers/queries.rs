//! Prepared queries have callers too. They are recorded under `NAME.query`, as in DNS, and also for the query's service.

use crate::view::View;

const SUFFIX: &str = ".query";

/// The name under which the callers of a prepared query are recorded.
pub fn query_row_name(query: &str) -> String {
    format!("{query}{SUFFIX}")
}

/// Whether a recorded name stands for a prepared query, defined or not.
pub(super) fn is_query(view: &View, name: &str) -> bool {
    name.ends_with(SUFFIX) && view.service(name).is_none()
}

/// Whether a recorded name refers to a registered service or a defined query.
pub fn is_defined(view: &View, name: &str) -> bool {
    view.service(name).is_some() || name.strip_suffix(SUFFIX).is_some_and(|query| view.query(query).is_some())
}
