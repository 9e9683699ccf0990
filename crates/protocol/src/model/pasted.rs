//! Explains syntax errors whose cause the parser does not show.
//!
//! Text that was copied from a web page or a chat can contain typographic variants of characters, or the
//! fences of a code block. A parser only reports what it expected in their place.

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

/// The probable cause of a syntax error in a TOML or JSON file, if it has a common one.
/// `error` is the parser's message.
pub fn syntax_error_cause(text: &str, error: &str, is_json: bool) -> Option<String> {
    pasting_mistake(text, is_json).or_else(|| toml_mistake(text, error))
}

/// What somebody who is used to YAML or INI files writes on the line of the error. The line may hold a secret.
fn toml_mistake(text: &str, error: &str) -> Option<String> {
    let at: usize = error.strip_prefix("TOML parse error at line ")?.split(',').next()?.parse().ok()?;
    let line = text.lines().nth(at.checked_sub(1)?)?.trim();
    let value = line.split_once('=').map(|(_, value)| value.trim_start().trim_start_matches(['[', ' ']));
    match value {
        _ if line.starts_with(['/', ';']) => Some("comments begin with #".to_owned()),
        None if line.contains(':') => {
            Some("this is TOML, not YAML or JSON: write key = \"value\"".to_owned())
        }
        Some("True" | "False" | "yes" | "no" | "on" | "off") => {
            Some("write true or false, or put a string in quotes".to_owned())
        }
        Some(value)
            if !error.contains("duplicate") && !value.is_empty() && !value.starts_with(['"', '\'', '{']) =>
        {
            Some("strings, addresses and durations need quotes: write key = \"value\"".to_owned())
        }
        _ => None,
    }
}

fn pasting_mistake(text: &str, is_json: bool) -> Option<String> {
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
