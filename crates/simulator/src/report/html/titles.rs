//! What the page calls each figure. The names in [`FIGURES`](crate::scenario::FIGURES) are for files and programs.

/// By a figure's name without its statistic.
const TITLES: &[(&str, &str)] = &[
    ("converged_s", "Time until all agents agree"),
    ("detected_first", "Time until the first agent sees a crash"),
    ("detected_full", "Time until all agents see a crash"),
    ("detected", "Time until an agent sees a crash"),
    ("silenced_first", "Time until the first agent fails a stalled host"),
    ("silenced_full", "Time until all agents fail a stalled host"),
    ("silenced_failed", "Stalls that count as failures"),
    ("propagated", "Time until an agent sees a change"),
    ("left", "Time until an agent sees a leave"),
    ("false_failures_total", "False alarms"),
    ("members_falsely_failed", "Live hosts marked failed"),
    ("false_failures", "False alarms about reachable hosts"),
    ("false_failures_at_healthy", "False alarms among healthy hosts"),
    ("false_failures_about_healthy", "False alarms about healthy hosts"),
    ("false_failures_strict", "False alarms"),
    ("oscillations", "Returns of one host after a failure"),
    ("rejoins_per_node_hour", "Rejoins per host"),
    ("status_changes", "Status changes"),
    ("probes_unanswered", "Unanswered probes"),
    ("members_alive", "Live members at the end"),
    ("wrong_views", "Outdated entries at the end"),
    ("cluster_sizes_seen", "Cluster sizes seen"),
    ("batches", "Membership changes at one agent"),
    ("bytes_per_node_s", "Traffic sent per host"),
    ("bytes_received_per_node_s", "Traffic received per host"),
    ("datagrams_per_node_s", "Datagrams sent per host"),
    ("datagrams_received_per_node_s", "Datagrams received per host"),
    ("bytes_peak_per_node_s", "Peak traffic of a host"),
    ("queue", "Changes waiting to be sent"),
    ("datagrams_overflowed", "Datagrams dropped on arrival"),
    ("datagrams_shed", "Datagrams dropped before sending"),
    ("refused_commands", "Refused commands"),
    ("zone_bytes", "Bytes between zones"),
    ("line_bytes", "Bytes between clusters"),
    ("linked", "Time until a linked cluster sees a change"),
    ("requests", "Requests"),
    ("requests_failed", "Failed requests"),
    ("requests_failed_share", "Share of failed requests"),
    ("requests_failed_peak", "Share of failed requests at the peak"),
    ("requests_failed_at_end", "Share of failed requests at the end"),
    ("requests_no_instance", "Requests that found no instance"),
    ("requests_dead", "Requests to a dead instance"),
    ("requests_overloaded", "Requests to an overloaded instance"),
    ("requests_timed_out", "Requests that timed out"),
    ("requests_retried", "Retries"),
    ("requests_failed_until", "Time of the last failure"),
    ("requests_left_zone", "Requests to another zone"),
    ("requests_to_standbys", "Requests to standbys"),
    ("instance_load", "Relative load of an instance"),
    ("requests_behind_caches", "Cache misses"),
    ("instances_withdrawn", "Running instances withdrawn"),
    ("instances_given_out", "Running instances that lookups return"),
    ("instances_gone", "Time until lookups drop a dead instance"),
    ("lasted_s", "Simulated time"),
    ("steps", "Simulated events"),
];

const STATISTICS: [(&str, &str); 5] = [
    ("_p50", "median"),
    ("_p99", "99th percentile"),
    ("_max", "maximum"),
    ("_min", "minimum"),
    ("_mean", "mean"),
];

/// The words for a figure. Any other text stays as it is.
pub(super) fn title(figure: &str) -> String {
    let split = STATISTICS.iter().find_map(|(suffix, word)| Some((figure.strip_suffix(suffix)?, *word)));
    let find = |name: &str| TITLES.iter().find(|(known, _)| *known == name).map(|(_, title)| *title);
    match split.and_then(|(stem, statistic)| Some((find(stem)?, statistic))) {
        Some((title, statistic)) => format!("{title}, {statistic}"),
        None => find(figure).unwrap_or(figure).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_figure_has_words() {
        for kind in crate::scenario::FIGURES {
            assert!(title(kind.name).starts_with(char::is_uppercase), "{}", kind.name);
        }
        assert_eq!(title("detected_full_p99"), "Time until all agents see a crash, 99th percentile");
    }
}
