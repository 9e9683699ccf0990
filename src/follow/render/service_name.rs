//! The forms of a name in `service()` that come from consul-template: `TAG.NAME@CLUSTER~NEAR|HEALTH`.
//!
//! Every character is valid in the name of a service too. So a name stands for the first of its readings that has an
//! instance, healthy or not; otherwise it would mean another service during an outage. The whole name comes first. Dots are
//! then tried as in DNS, from the right.

use super::table::InstanceSelection;

/// Maximum number of dots at which a tag can end, as in DNS.
const DOTS_MAX: usize = 8;
const HEALTH_WORDS: [&str; 5] = ["any", "passing", "warning", "critical", "maintenance"];

/// One meaning of a name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct NameReading<'a> {
    pub(super) service: &'a str,
    pub(super) tag: Option<&'a str>,
    pub(super) cluster: Option<&'a str>,
    /// A list for [`is_health_filter`].
    pub(super) health: Option<&'a str>,
}

impl NameReading<'_> {
    /// Adds the tag and the cluster to `selection`.
    pub(super) fn narrow(&self, mut selection: InstanceSelection) -> InstanceSelection {
        selection.tags.extend(self.tag.map(str::to_owned));
        selection.cluster = self.cluster.map(str::to_owned);
        selection
    }
}

/// Whether the text is a list of health statuses with commas, or `any`.
pub(super) fn is_health_filter(text: &str) -> bool {
    text.split(',').all(|word| HEALTH_WORDS.contains(&word.trim()))
}

/// The meanings of a name, in the order of precedence. There is at least one.
pub(super) fn readings(name: &str) -> Vec<NameReading<'_>> {
    let (rest, health) = match split_end(name, '|') {
        (rest, Some(health)) if is_health_filter(health) => (rest, Some(health)),
        _ => (name, None),
    };
    // Instances are always sorted by node, so that a file does not change with the round-trip times.
    let (rest, _near) = split_end(rest, '~');
    let (rest, cluster) = split_end(rest, '@');
    let bare = NameReading { service: rest, tag: None, cluster, health };
    let mut all = vec![NameReading { service: name, ..NameReading::default() }, bare];
    all.dedup();
    for (at, _) in rest.rmatch_indices('.').take(DOTS_MAX) {
        let (tag, service) = (&rest[..at], &rest[at + 1..]);
        if !tag.is_empty() && !service.is_empty() {
            all.push(NameReading { service, tag: Some(tag), ..bare });
        }
    }
    all
}

/// Splits at the last `mark`, if there is text on both sides.
fn split_end(text: &str, mark: char) -> (&str, Option<&str>) {
    match text.rsplit_once(mark) {
        Some((rest, end)) if !rest.is_empty() && !end.is_empty() => (rest, Some(end)),
        _ => (text, None),
    }
}
