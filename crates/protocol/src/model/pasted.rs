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
#[doc(hidden)]
pub fn syntax_error_cause(text: &str, is_json: bool) -> Option<String> {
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
