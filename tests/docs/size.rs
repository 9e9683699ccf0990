//! Keeps the manual small enough to read. `CONTRIBUTING.md` says where other text belongs.

use super::pages::Page;

const USER_WORDS_MAX: usize = 68_000;
const TOP_PAGES_MAX: usize = 22;

/// Nobody has to read these to use Shoal. They are for another audience, generated, or reached from a finding or an alert.
const NOT_COUNTED: [&str; 6] =
    ["internals/", "consul/", "cli.md", "reference/api-schemas.md", "doctor.md", "alerts.md"];
/// How a row of the generated table of metrics begins.
const METRIC_ROW: &str = "| `shoal_";

#[test]
fn guides_and_reference_stay_within_their_word_limit() {
    let mut words = 0;
    for page in Page::all() {
        let Some(name) = page.name.strip_prefix("docs/") else { continue };
        if NOT_COUNTED.iter().any(|prefix| name.starts_with(prefix)) {
            continue;
        }
        let written = page.text.lines().filter(|line| !line.starts_with(METRIC_ROW));
        words += written.flat_map(str::split_whitespace).count();
    }
    assert!(
        words <= USER_WORDS_MAX,
        "the guides and the reference have {words} words: expected at most {USER_WORDS_MAX}. \
         Move a mechanism to its module's documentation instead of shortening sentences"
    );
}

#[test]
fn top_of_the_manual_has_few_pages() {
    let pages = Page::all();
    let in_docs = pages.iter().filter_map(|page| page.name.strip_prefix("docs/"));
    let top: Vec<&str> = in_docs.filter(|name| !name.contains('/')).collect();
    assert!(
        top.len() <= TOP_PAGES_MAX,
        "docs/ has {top:?}: expected at most {TOP_PAGES_MAX} pages outside its folders"
    );
}
