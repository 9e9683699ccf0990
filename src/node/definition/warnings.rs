//! What is legal in a definition, but probably not what its author wants.

use super::check::INTERVAL_MIN;
use super::duration;
use crate::model::{CheckDefinition, CheckKind};

pub(crate) fn short_interval(check: &CheckDefinition) -> Option<String> {
    let interval = duration::to_std(duration::parse(&check.interval).ok()?);
    if !matches!(check.kind, CheckKind::ActiveCheck(_)) || interval >= INTERVAL_MIN {
        return None;
    }
    Some(format!(
        "check {} runs once a second, which is the limit, and not every {}",
        check.id, check.interval
    ))
}
