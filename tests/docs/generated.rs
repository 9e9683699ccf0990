//! Keeps generated files current, and generates the table of metrics.

use super::pages::root;
use shoal_view::view::metrics::METRICS;
use std::fs;

/// Fails unless the file at `path` equals what `generate` makes of it. With `UPDATE_DOCS`, writes the file instead.
/// `generate` gets the present text, because most files have a part that is written by hand.
pub(crate) fn check_or_update(path: &str, generate: impl FnOnce(&str) -> String) {
    let file = root().join(path);
    let found = fs::read_to_string(&file).unwrap_or_else(|error| panic!("{path}: {error}"));
    let wanted = generate(&found);
    if found == wanted {
        return;
    }
    assert!(
        std::env::var_os("UPDATE_DOCS").is_some(),
        "{path} does not match the code: `UPDATE_DOCS=1 cargo test --test docs` regenerates it"
    );
    fs::write(&file, wanted).unwrap_or_else(|error| panic!("{path}: {error}"));
}

#[test]
fn table_of_metrics_matches_the_code() {
    const HEADER: &str = "| name | type | labels | meaning |\n|---|---|---|---|\n";
    let mut rows = String::new();
    for metric in METRICS {
        let labels: Vec<String> = metric.labels.iter().map(|label| format!("`{label}`")).collect();
        let labels = if labels.is_empty() { "-".to_owned() } else { labels.join(", ") };
        rows += &format!("| `{}` | {} | {labels} | {} |\n", metric.name, metric.kind.as_str(), metric.help);
    }
    check_or_update("docs/metrics.md", |page| {
        let (before, table) = page.split_once(HEADER).expect("the page has the table's header");
        let after: String = table.split_inclusive('\n').skip_while(|line| line.starts_with('|')).collect();
        format!("{before}{HEADER}{rows}{after}")
    });
}
