use textwrap::{Options, WordSeparator, WordSplitter};

/// Makes `textwrap` break lines only at spaces, so that flags, paths and names can be copied whole.
pub(crate) fn wrap_options(columns: usize) -> Options<'static> {
    Options::new(columns)
        .word_separator(WordSeparator::AsciiSpace)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn breaks_long_lines_between_words() {
        assert_eq!(textwrap::wrap("one two three", wrap_options(7)), ["one two", "three"]);
        assert_eq!(
            textwrap::wrap("see --data-dir /var/lib", wrap_options(4)),
            ["see", "--data-dir", "/var/lib"]
        );
    }
}
