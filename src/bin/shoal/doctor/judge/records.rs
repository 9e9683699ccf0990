//! Records of other members that are missing from this agent's answers.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count};

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    for record in &facts.examination.records {
        let node = &record.node;
        if record.hidden > 0 {
            report.add(
                DoctorFinding::new(FindingName::RecordsHidden, Severity::Warning, node)
                    .seen(format!("{} of {node} cannot be shown by this agent", count(record.hidden, "record")))
                    .means(
                        "a newer version wrote them, or they contain invalid text, such as an invalid address: this \
                         agent relays them, but leaves them out of its answers",
                    )
                    .remedy(format!(
                        "upgrade this agent if {node} runs a newer version; otherwise register the service again on \
                         {node}, whose agent then names the invalid text"
                    )),
            );
        }
        if let Some(why) = &record.refused {
            let limit = match why.as_str() {
                "record_oversize" => "larger than max_record_bytes of this agent",
                "record_full" => "more than max_entries_per_node of this agent, or its table is full",
                _ => "invalid",
            };
            report.add(
                DoctorFinding::new(FindingName::RecordsRefused, Severity::Warning, node)
                    .seen(format!("this agent refused records of {node}: {limit}"))
                    .means("services or checks of that node are missing on this host only")
                    .remedy(
                        "set the same limits as on the other hosts and restart this agent: it then requests the records again",
                    ),
            );
        }
    }
    report.pass_since(before, "records", "all records of other members are valid");
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use super::*;
    use shoal_protocol::model::RecordFacts;

    #[test]
    fn finds_hidden_and_refused_records_with_node_and_reason() {
        let found = found(judge, |facts| {
            let refused = Some("record_oversize".to_owned());
            facts.examination.records = vec![RecordFacts { node: "n2".to_owned(), hidden: 2, refused }];
        });
        assert_eq!(
            found.iter().map(|f| f.name.as_str()).collect::<Vec<_>>(),
            ["records_hidden", "records_refused"]
        );
        assert!(found.iter().all(|f| f.about == "n2" && f.severity == Severity::Warning));
        assert!(found[0].seen.starts_with("2 records of n2"), "{}", found[0].seen);
        assert!(found[1].seen.ends_with("larger than max_record_bytes of this agent"), "{}", found[1].seen);
    }
}
