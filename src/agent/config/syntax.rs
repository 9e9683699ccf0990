//! Turns a parser's error into one with its probable cause, and without secrets.

use super::ConfigFault;
use std::path::Path;

/// Adds the probable cause to a parser's error.
pub(super) fn fault(path: &Path, text: &str, error: &str, is_json: bool) -> ConfigFault {
    let cause = crate::model::syntax_error_cause(text, error, is_json)
        .map_or_else(String::new, |cause| format!(" ({cause})"));
    let error: Vec<String> = error.trim_end().lines().map(without_secret).collect();
    ConfigFault::Syntax { path: path.to_owned(), error: format!("{}{cause}", error.join("\n")) }
}

/// The parser quotes the line of the file as `3 | token = abc`. It may hold a secret after the name of one, or alone if
/// a token file was given as the configuration.
fn without_secret(quoted: &str) -> String {
    let Some((number, line)) = quoted.split_once(" | ").filter(|(number, _)| !number.trim().is_empty())
    else {
        return quoted.to_owned();
    };
    let words: Vec<&str> = line.split_inclusive([' ', '=', ':']).collect();
    match words.iter().position(|word| crate::model::names_secret(word)) {
        _ if words.len() == 1 && !line.starts_with('[') => format!("{number} | ***"),
        Some(name) => format!("{number} | {}***", words[..=name].concat()),
        None => quoted.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syntax_error_names_lookalikes_fences_and_comments() {
        for (text, is_json, expected) in [
            ("```toml\na = 1\n```", false, "e (the file begins with the fence of a code block"),
            ("a = 1\nb\u{a0}= 2", false, "e (line 2 has a no-break space)"),
            ("a = \u{201c}x\u{201d}", false, "e (line 1 has a typographic quotation mark)"),
            ("{\n  // why\n}", true, "e (line 2 is a comment, which JSON does not have)"),
            ("a = ", false, "e"),
        ] {
            let ConfigFault::Syntax { error, .. } = fault(Path::new("f"), text, "e\n", is_json) else {
                panic!("another fault")
            };
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
