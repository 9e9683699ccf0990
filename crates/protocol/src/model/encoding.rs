//! Decodes text files as editors on different systems save them.
//!
//! All files that a user writes are read with [`read_text`]. A byte-order mark selects UTF-8 or UTF-16, and a file
//! without one is UTF-8. Nothing is guessed, because a wrong guess would silently change names.

/// Why a file could not be decoded. The message names the cause and the remedy, and quotes no text from the file,
/// which may be a secret. Lines count from 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// UTF-16 without a byte-order mark and UTF-32 can be valid UTF-8, but are full of NULs.
    #[error(
        "line {line} has a NUL character, so this is UTF-16 without a byte-order mark, UTF-32 or no text at all: save the \
         file as UTF-8"
    )]
    Nul {
        /// The first line with a NUL.
        line: usize,
    },
    /// The bytes are invalid in the file's encoding.
    #[error(
        "line {line} is not valid {encoding}, so the file is damaged or in a code page such as Latin-1: save the file as \
         UTF-8"
    )]
    Malformed {
        /// The first invalid line.
        line: usize,
        /// The encoding that the byte-order mark or its absence has selected.
        encoding: &'static str,
    },
    /// Parsers would not see a line end there, so a comment would swallow the lines after it.
    #[error(
        "line {line} has a carriage return without a line feed: save the file with LF or CRLF line endings"
    )]
    LoneCarriageReturn {
        /// The first line with one.
        line: usize,
    },
}

/// Decodes a file. Removes the byte-order mark, and converts `\r\n` to `\n`.
pub fn read_text(bytes: Vec<u8>) -> Result<String, EncodingError> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    let text = text.replace("\r\n", "\n");
    let line_of = |wanted: char| 1 + text.chars().take_while(|c| *c != wanted).filter(|c| *c == '\n').count();
    if text.contains('\0') {
        return Err(EncodingError::Nul { line: line_of('\0') });
    }
    if is_malformed {
        return Err(EncodingError::Malformed {
            line: line_of(char::REPLACEMENT_CHARACTER),
            encoding: encoding.name(),
        });
    }
    // A final one hides nothing. The shell's `$(cat FILE)` leaves it behind a token from Windows.
    if text.trim_end().contains('\r') {
        return Err(EncodingError::LoneCarriageReturn { line: line_of('\r') });
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = 1\nb = \"Büro 🦀\"\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    fn utf32(text: &str, bytes: fn(u32) -> [u8; 4]) -> Vec<u8> {
        text.chars().map(u32::from).flat_map(bytes).collect()
    }

    #[test]
    fn reads_files_as_editors_save_them() {
        for text in [TEXT.to_owned(), TEXT.replace('\n', "\r\n")] {
            let marked = format!("\u{feff}{text}");
            for bytes in [
                text.into_bytes(),
                utf16(&marked, u16::to_le_bytes),
                utf16(&marked, u16::to_be_bytes),
                marked.into_bytes(),
            ] {
                assert_eq!(read_text(bytes.clone()).as_deref(), Ok(TEXT), "{bytes:x?}");
            }
        }
        for text in ["", "token\r", "\u{fffd}"] {
            assert_eq!(read_text(text.into()).as_deref(), Ok(text));
        }
    }

    #[test]
    fn rejects_utf_16_without_a_byte_order_mark_and_utf_32() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [
            utf16(TEXT, u16::to_le_bytes),
            utf16(TEXT, u16::to_be_bytes),
            utf32(TEXT, u32::to_le_bytes),
            utf32(TEXT, u32::to_be_bytes),
            utf32(&marked, u32::to_le_bytes),
            utf32(&marked, u32::to_be_bytes),
        ] {
            assert_eq!(read_text(bytes.clone()), Err(EncodingError::Nul { line: 1 }), "{bytes:x?}");
        }
        assert_eq!(read_text(b"a\nb\0".to_vec()), Err(EncodingError::Nul { line: 2 }));
    }

    #[test]
    fn rejects_invalid_bytes_and_names_the_line() {
        let valid = utf16("\u{feff}a\nb", u16::to_le_bytes);
        for (bytes, encoding) in [
            (b"a = 1\n# B\xfcro".to_vec(), "UTF-8"),
            (b"\xef\xbb\xbfa = 1\r\n# B\xfcro".to_vec(), "UTF-8"),
            ([&valid[..], &[0x00, 0xd8]].concat(), "UTF-16LE"),
            ([&valid[..], b"c"].concat(), "UTF-16LE"),
        ] {
            assert_eq!(read_text(bytes), Err(EncodingError::Malformed { line: 2, encoding }));
        }
    }

    #[test]
    fn rejects_a_carriage_return_that_could_hide_a_line() {
        for (text, line) in [("# a\rb = 1\r", 1), ("a = 1\r\n# b\rc = 1\n", 2)] {
            assert_eq!(read_text(text.into()), Err(EncodingError::LoneCarriageReturn { line }));
        }
    }
}
