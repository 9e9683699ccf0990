//! Clients that get their endpoints over xDS: gRPC clients and Envoy.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, times};

/// The metrics of xDS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct XdsFacts {
    pub(crate) streams: u64,
    pub(crate) rejected: u64,
}

impl XdsFacts {
    /// Reads them from all metrics of an agent.
    pub(crate) fn of(metrics: &str) -> Self {
        let value = |name| super::metric(metrics, name);
        Self { streams: value("shoal_xds_streams"), rejected: value("shoal_xds_rejected_total") }
    }
}

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let XdsFacts { streams, rejected } = facts.xds;
    if rejected > 0 {
        report.add(
            DoctorFinding::new(FindingName::XdsRejected, Severity::Warning, "xDS")
                .seen(format!("gRPC clients or Envoy rejected a response {}", times(rejected)))
                .means("they keep the endpoints that they had, and miss changes")
                .remedy("look for \"rejected\" in the agent's log: it has the client's name and its reason"),
        );
    } else if streams > 0 {
        let streams = usize::try_from(streams).unwrap_or(usize::MAX);
        let before = report.findings.len();
        report.pass_since(before, "xds", format!("{} of gRPC clients and Envoy", count(streams, "stream")));
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::names;
    use super::*;

    #[test]
    fn rejected_responses_are_found_in_the_metrics() {
        let metrics = "# TYPE shoal_xds_streams gauge\nshoal_xds_streams 3\nshoal_xds_rejected_total 2\n";
        let xds = XdsFacts::of(metrics);
        assert_eq!(xds, XdsFacts { streams: 3, rejected: 2 });
        assert_eq!(names(judge, |facts| facts.xds = xds), ["xds_rejected"]);
        assert_eq!(names(judge, |facts| facts.xds = XdsFacts { rejected: 0, ..xds }), [""; 0]);
        assert_eq!(XdsFacts::of("no metrics"), XdsFacts::default());
    }
}
