//! Quotes names for commands that a shell runs, or that people paste into one.

/// Quotes `text` as one word for a POSIX shell, if necessary.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-=:,+@".contains(c);
    // shlex would quote `=` and `,`, which flags are full of. Only a leading `=` is special: zsh expands it to a command's path.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    shlex::Quoter::new().allow_nul(true).quote(text).expect("only a NUL can be refused").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_shell_words_if_necessary() {
        assert_eq!(shell_word("simulations/s05.toml"), "simulations/s05.toml");
        assert_eq!(shell_word("my file.toml"), "'my file.toml'");
        assert_eq!(shell_word("it's"), r#""it's""#);
        assert_eq!(shell_word("--set=a,b"), "--set=a,b");
        assert_eq!(shell_word("=ls"), "'=ls'");
        assert_eq!(shell_word(""), "''");
    }
}
