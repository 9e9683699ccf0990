//! Explains syntax errors whose cause the parser does not show.
//!
//! Text that was copied from a web page or a chat can contain typographic variants of characters, or the
//! fences of a code block. A parser only reports what it expected in their place.

use super::ConfigFault;
use std::path::Path;

/// Characters that editors and web pages substitute for others.
const LOOKALIKES: &[(char, &str)] = &[
    ('\u{a0}', "a no-break space"),
    ('\u{202f}', "a no-break space"),
    ('\u{200b}', "a space without width"),
    ('\u{feff}', "a byte-order mark inside the text"),
    ('\u{201c}', "a typographic quotation mark"),
    ('\u{201d}', "a typographic quotation mark"),
    ('\u{201e}', "a typographic quotation mark"),
    ('\u{2018}', "a typographic quotation mark"),
    ('\u{2019}', "a typographic quotation mark"),
];

/// Adds the probable cause to a parser's error.
pub(super) fn fault(path: &Path, text: &str, error: &str, is_json: bool) -> ConfigFault {
    let cause = cause(text, is_json).map_or_else(String::new, |cause| format!(" ({cause})"));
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

fn cause(text: &str, is_json: bool) -> Option<String> {
    if text.trim_start().starts_with("```") {
        return Some(
            "the file begins with the fence of a code block: take out the lines with ```".to_owned(),
        );
    }
    let lines = || text.lines().zip(1..);
    let is_comment = |line: &str| line.starts_with("//") || line.starts_with('#') || line.starts_with("/*");
    if is_json && let Some((_, at)) = lines().find(|(line, _)| is_comment(line.trim_start())) {
        return Some(format!("line {at} is a comment, which JSON does not have"));
    }
    lines().find_map(|(line, at)| {
        let (_, name) = LOOKALIKES.iter().find(|(c, _)| line.contains(*c))?;
        Some(format!("line {at} has {name}"))
    })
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
