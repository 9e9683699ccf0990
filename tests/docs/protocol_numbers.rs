//! Compares the numbers in `docs/internals/protocol.md` with the constants in the code.
//!
//! Each row of `protocol_numbers.tsv` has a source file, a constant, the unit of the number in the text, and a phrase with
//! `{}` in place of that number. The constants are read from the source, because most of them are private.

use super::pages::root;
use regex::Regex;
use std::fs;

const NUMBER_WORDS: [&str; 12] =
    ["one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve"];

/// The value of a constant, the number of a frame if `name` is in quotes, or the number of a row if `name` is
/// `table::ROW`. A duration is in seconds.
fn constant(file: &str, name: &str) -> Result<f64, String> {
    let source = fs::read_to_string(root().join(file)).map_err(|error| error.to_string())?;
    let definition = if name.starts_with('"') {
        format!(r"(\s)([0-9]+) {name}")
    } else if let Some((table, row)) = name.split_once("::") {
        format!(r"mod {table}:[^}}]*?(\s)([0-9]+) +{row} ")
    } else {
        format!(r"const {name}: [^=]+=\s*(?:Duration::from_(secs|millis)\()?([0-9_.]+)\)?;")
    };
    let found =
        Regex::new(&definition).expect("is valid").captures(&source).ok_or("expected a literal value")?;
    let value: f64 = found[2].replace('_', "").parse().map_err(|_| "expected a number")?;
    Ok(if found.get(1).is_some_and(|unit| unit.as_str() == "millis") { value / 1_000.0 } else { value })
}

/// The number that `text` has in place of the phrase's `{}`.
fn documented(text: &str, phrase: &str) -> Result<f64, String> {
    let number = format!(r"\b([0-9](?:[0-9,.]*[0-9])?|(?i:{}))", NUMBER_WORDS.join("|"));
    let pattern = Regex::new(&regex::escape(phrase).replace(r"\{\}", &number)).expect("is valid");
    let found: Vec<_> = pattern.captures_iter(text).collect();
    let [found] = found.as_slice() else {
        return Err(format!("the page has {phrase:?} {} times: expected once", found.len()));
    };
    match NUMBER_WORDS.iter().zip(1u8..).find(|(word, _)| word.eq_ignore_ascii_case(&found[1])) {
        Some((_, value)) => Ok(value.into()),
        None => found[1].replace(',', "").parse().map_err(|_| format!("{} is no number", &found[1])),
    }
}

fn compare(text: &str, row: &str) -> Result<(), String> {
    let [file, name, unit, phrase] = row.split('\t').collect::<Vec<_>>()[..] else {
        return Err("expected four columns".to_owned());
    };
    let factor = match unit {
        "-" | "s" => 1.0,
        "ms" => 0.001,
        "min" => 60.0,
        "h" => 3_600.0,
        "%" => 0.01,
        "KiB" => 1_024.0,
        _ => return Err(format!("{unit} is no known unit")),
    };
    let (in_code, on_page) = (constant(file, name)?, documented(text, phrase)? * factor);
    if (in_code - on_page).abs() > 1e-9 {
        return Err(format!("the code has {in_code}, but the page has {on_page}"));
    }
    Ok(())
}

#[test]
fn numbers_of_the_specification_match_the_constants() {
    let page = fs::read_to_string(root().join("docs/internals/protocol.md")).expect("is there");
    let text = page.split_whitespace().collect::<Vec<_>>().join(" ");
    let rows = include_str!("protocol_numbers.tsv").lines();
    let faults: Vec<String> =
        rows.filter_map(|row| Some(format!("{row}: {}", compare(&text, row).err()?))).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn every_entry_kind_and_extension_field_is_compared() {
    let source =
        fs::read_to_string(root().join("crates/protocol/src/model/wire_numbers.rs")).expect("is there");
    let tables = Regex::new(r"mod (\w+):([^}]*)").expect("is valid");
    let rows = Regex::new(r"(?m)^ +[0-9]+ +(\w+)").expect("is valid");
    assert!(tables.is_match(&source));
    for table in tables.captures_iter(&source) {
        for row in rows.captures_iter(&table[2]) {
            let name = format!("{}::{}", &table[1], &row[1]);
            let is_listed = include_str!("protocol_numbers.tsv").contains(&format!("\t{name}\t"));
            assert!(is_listed, "{name} needs a row in protocol_numbers.tsv");
        }
    }
}
