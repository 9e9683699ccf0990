/// The value of an environment variable, without the quotes that Docker leaves around it.
pub fn unquoted(text: &str) -> &str {
    let text = text.trim();
    ['"', '\''].iter().find_map(|quote| text.strip_circumfix(*quote, *quote)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_quotes_only_in_pairs() {
        for (text, bare) in
            [(" \"a b\" ", "a b"), ("'a'", "a"), ("\"a", "\"a"), ("\"\"", ""), ("\"", "\""), ("a", "a")]
        {
            assert_eq!(unquoted(text), bare, "{text}");
        }
    }
}
