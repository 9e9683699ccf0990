//! Regular expressions in filters.

use regex::{Regex, RegexBuilder};
use std::sync::OnceLock;

/// Maximum size of a compiled regular expression in bytes.
const BYTES_MAX: usize = 1 << 20;

/// A valid regular expression. It is compiled again when it is needed after [`Self::release`].
#[derive(Debug)]
pub(super) struct Pattern {
    text: String,
    compiled: OnceLock<Regex>,
}

impl Pattern {
    pub(super) fn new(text: String) -> Result<Self, regex::Error> {
        let compiled = OnceLock::from(compile(&text)?);
        Ok(Self { text, compiled })
    }

    /// Frees the memory of the compiled expression.
    pub(super) fn release(&mut self) {
        self.compiled = OnceLock::new();
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        let again = || compile(&self.text).expect("the same text was compiled before");
        self.compiled.get_or_init(again).is_match(text)
    }
}

fn compile(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text).size_limit(BYTES_MAX).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_pattern_takes_no_memory_until_it_is_used_again() {
        let mut pattern = Pattern::new("^w[a-z]b$".to_owned()).expect("valid");
        assert!(pattern.compiled.get().is_some());
        pattern.release();
        assert!(pattern.compiled.get().is_none());
        assert!(pattern.is_match("web") && !pattern.is_match("db"));
        assert!(Pattern::new("(.{1000}){1000}".to_owned()).is_err(), "it would be too large");
    }
}
