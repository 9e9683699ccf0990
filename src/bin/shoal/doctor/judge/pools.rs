//! The pools that clients share, such as connections.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, metric, times};

/// The metrics of one pool.
#[derive(Debug, Clone)]
pub(crate) struct PoolFacts {
    name: String,
    used: u64,
    limit: u64,
    /// Refusals and evictions since the agent started.
    refusals: u64,
}

impl PoolFacts {
    /// Reads them from all metrics of an agent.
    pub(crate) fn all(metrics: &str) -> Vec<Self> {
        let names = metrics
            .lines()
            .filter_map(|line| line.strip_prefix("shoal_pool_limit{pool=\"")?.split('"').next());
        let pool = |name: &str| {
            let value = |family: &str, more: &str| {
                metric::<u64>(metrics, &format!("{family}{{pool=\"{name}\"{more}}}"))
            };
            let refusals =
                |action: &str| value("shoal_pool_refusals_total", &format!(",action=\"{action}\""));
            Self {
                name: name.to_owned(),
                used: value("shoal_pool_used", ""),
                limit: value("shoal_pool_limit", ""),
                refusals: refusals("refused").saturating_add(refusals("evicted")),
            }
        };
        names.map(pool).collect()
    }
}

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    for PoolFacts { name, used, limit, refusals } in facts.pools.iter().filter(|pool| pool.refusals > 0) {
        // The room that is reserved for the socket stays free.
        let severity = if *used >= limit - limit / 8 { Severity::Warning } else { Severity::Note };
        report.add(
            DoctorFinding::new(FindingName::PoolFull, severity, name)
                .seen(format!(
                    "{name} has refused or evicted a client {}, and {used} of {limit} are in use",
                    times(*refusals)
                ))
                .means("a client that holds too much loses connections or requests")
                .remedy(
                    "look for \"a pool that clients share is full\" in the agent's log: it names an affected client",
                ),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_that_was_full_is_a_warning_until_it_has_room() {
        for (used, evicted, expected) in
            [(120, 0, None), (120, 3, Some(Severity::Warning)), (9, 3, Some(Severity::Note))]
        {
            let metrics = format!(
                "shoal_pool_used{{pool=\"a\"}} {used}\nshoal_pool_limit{{pool=\"a\"}} 128\n\
                 shoal_pool_refusals_total{{pool=\"a\",action=\"evicted\"}} {evicted}\n"
            );
            let mut report = DoctorReport::default();
            judge(&Facts { pools: PoolFacts::all(&metrics), ..Facts::default() }, &mut report);
            assert_eq!(report.findings.first().map(|finding| finding.severity), expected);
        }
    }
}
