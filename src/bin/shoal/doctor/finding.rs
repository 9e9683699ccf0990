//! The report of a diagnosis: findings, and examinations without findings.

pub(crate) use super::names::{FindingCause, FindingName};
use serde::Serialize;

/// The severity of a finding, ordered from mild to severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// For information. No action is necessary.
    Note,
    /// Something works, but only partly, or it may stop working.
    Warning,
    /// Something does not work.
    Critical,
}

impl Severity {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// A host that a finding is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FindingSubject {
    Node(String),
    GossipAddress(String),
}

/// One observation, with its meaning and its remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct DoctorFinding {
    pub(crate) name: FindingName,
    pub(crate) severity: Severity,
    /// The subject in words: a node, an address or a file. A long list is cut.
    pub(crate) about: String,
    /// The hosts at fault, if the name's cause is [`FindingCause::Subjects`].
    #[serde(skip)]
    pub(crate) subjects: Vec<FindingSubject>,
    /// The observation, with its figures.
    pub(crate) seen: String,
    /// What the observation means.
    pub(crate) means: String,
    /// What to do about it.
    #[serde(rename = "do")]
    pub(crate) remedy: String,
}

impl DoctorFinding {
    pub(crate) fn new(name: FindingName, severity: Severity, about: impl Into<String>) -> Self {
        let (seen, means, remedy) = Default::default();
        Self { name, severity, about: about.into(), subjects: Vec::new(), seen, means, remedy }
    }

    pub(crate) fn of_nodes(mut self, nodes: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.subjects.extend(nodes.into_iter().map(|node| FindingSubject::Node(node.into())));
        self
    }

    pub(crate) fn of_address(mut self, address: &str) -> Self {
        self.subjects.push(FindingSubject::GossipAddress(address.to_owned()));
        self
    }

    pub(crate) fn seen(mut self, text: impl Into<String>) -> Self {
        self.seen = text.into();
        self
    }

    pub(crate) fn means(mut self, text: impl Into<String>) -> Self {
        self.means = text.into();
        self
    }

    pub(crate) fn remedy(mut self, text: impl Into<String>) -> Self {
        self.remedy = text.into();
        self
    }
}

/// An examination without problems.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct PassedDiagnostic {
    pub(crate) what: &'static str,
    pub(crate) seen: String,
}

/// The result of all examinations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct DoctorReport {
    /// The most severe first, after [`DoctorReport::sort`].
    pub(crate) findings: Vec<DoctorFinding>,
    pub(crate) passed: Vec<PassedDiagnostic>,
}

impl DoctorReport {
    pub(crate) fn add(&mut self, finding: DoctorFinding) {
        self.findings.push(finding);
    }

    pub(crate) fn pass(&mut self, what: &'static str, seen: impl Into<String>) {
        self.passed.push(PassedDiagnostic { what, seen: seen.into() });
    }

    /// Adds `what` as passed if all findings after the first `before` are notes.
    pub(crate) fn pass_since(&mut self, before: usize, what: &'static str, seen: impl Into<String>) {
        if self.findings[before.min(self.findings.len())..].iter().all(|f| f.severity == Severity::Note) {
            self.pass(what, seen);
        }
    }

    pub(crate) fn sort(&mut self) {
        self.findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    }

    /// Whether no action is necessary.
    pub(crate) fn is_well(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity == Severity::Note)
    }
}
