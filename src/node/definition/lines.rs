//! Finds the line number of a byte in a text.

/// The start of each line of a text. It is computed once, so that a file with thousands of definitions is not
/// scanned again for each of them.
#[derive(Debug)]
pub(crate) struct LineIndex {
    /// The position after each line feed.
    starts: Vec<usize>,
}

impl LineIndex {
    pub(crate) fn new(text: &str) -> Self {
        Self { starts: text.match_indices('\n').map(|(at, _)| at + 1).collect() }
    }

    /// The line number, from 1, of the byte at position `at`.
    pub(crate) fn at(&self, at: usize) -> usize {
        1 + self.starts.partition_point(|start| *start <= at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_feed_belongs_to_the_line_that_it_ends() {
        let lines = LineIndex::new("a\n\nbc\n");
        let found: Vec<usize> = (0..=6).map(|at| lines.at(at)).collect();
        assert_eq!(found, [1, 1, 2, 3, 3, 3, 4]);
        assert_eq!(LineIndex::new("").at(0), 1);
    }
}
