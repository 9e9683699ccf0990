//! Removes passwords and keys from texts that others read: outputs of checks, errors and the log.

mod assignments;

use std::borrow::Cow;

/// Replaces each secret.
const HIDDEN: &str = "***";

/// Parameters with one of these parts in their name have secret values.
const SECRET_PARTS: &[&str] = &[
    "passw",
    "passphrase",
    "pwd",
    "secret",
    "token",
    "apikey",
    "api_key",
    "api-key",
    "credential",
    "signature",
];
/// Parameters with one of these names have secret values.
const SECRET_NAMES: &[&str] = &["pass", "key", "sig", "auth", "access_key", "code"];

/// Replaces everything that looks like a key in base64 with `***`, also one that lacks a few characters. People paste
/// keys into all kinds of places, and errors repeat what they reject.
#[doc(hidden)]
pub fn without_keys(text: &str) -> String {
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || c == '+' || c == '/';
    let shown = text.split_inclusive(|c| !is_base64(c)).flat_map(|part| {
        let (word, end) = part.split_at(part.trim_end_matches(|c| !is_base64(c)).len());
        // Two fifths of a key are capitals, and as many are small letters. Paths and names have few of one kind.
        let has_fifth = |is: fn(&u8) -> bool| word.bytes().filter(is).count() * 5 >= word.len();
        let is_random =
            word.len() >= 40 && has_fifth(u8::is_ascii_uppercase) && has_fifth(u8::is_ascii_lowercase);
        [if is_random || word.len() >= 43 && end == "=" { HIDDEN } else { word }, end]
    });
    shown.collect()
}

/// Whether the name of a setting suggests that its value is a secret.
#[doc(hidden)]
pub fn names_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_PARTS.iter().chain(&["key", "encrypt", "authorization"]).any(|part| name.contains(part))
}

/// Replaces each password with `***`: the one before the host of a URL (`//user:password@`), and the values of names that
/// suggest a secret (`?token=...`, `password=...`, `"secret": "..."`, `Authorization: ...`).
pub fn without_passwords(text: &str) -> Cow<'_, str> {
    // These come first, because an `@` in a password of a JDBC URL would look like the end of its user.
    let text = assignments::mask(text);
    let mut shown = String::new();
    let mut rest = &*text;
    while let Some(at) = rest.find("://") {
        let (before, url) = rest.split_at(at + 3);
        let end = url.find(ends_url).unwrap_or(url.len());
        let (url, after) = url.split_at(end);
        shown.push_str(before);
        push_url(&mut shown, url);
        rest = after;
    }
    if shown.is_empty() {
        return text;
    }
    shown.push_str(rest);
    Cow::Owned(shown)
}

fn ends_url(c: char) -> bool {
    c.is_whitespace() || c.is_control() || matches!(c, '"' | '\'' | '<' | '>' | '`')
}

/// Appends the part of a URL after `scheme://`, without its passwords.
fn push_url(shown: &mut String, url: &str) {
    let end = url.find(['/', '?', '#']).unwrap_or(url.len());
    let at = url[..end].rfind('@').or_else(|| {
        // In `//user:pass/word@host` no port follows the colon, so the slash is part of a password that was
        // not percent-encoded.
        let (_, port) = url[..end].rsplit_once(':').filter(|_| !url.starts_with('['))?;
        let is_port = !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit());
        if is_port { None } else { url.rfind('@') }
    });
    let rest = match at {
        None => url,
        Some(at) => {
            let (user, rest) = url.split_at(at);
            match user.split_once(':') {
                None => shown.push_str(user),
                // If the password is empty, the user name is the secret, as with API keys.
                Some((_, "")) => {
                    shown.push_str(HIDDEN);
                    shown.push(':');
                }
                Some((name, _)) => {
                    shown.push_str(name);
                    shown.push(':');
                    shown.push_str(HIDDEN);
                }
            }
            rest
        }
    };
    let Some((path, query)) = rest.split_once('?') else { return shown.push_str(rest) };
    shown.push_str(path);
    let mut separator = '?';
    for pair in query.split('&') {
        shown.push(std::mem::replace(&mut separator, '&'));
        match pair.split_once('=') {
            Some((name, value)) if !value.is_empty() && is_secret(name) => {
                shown.push_str(name);
                shown.push('=');
                shown.push_str(HIDDEN);
            }
            _ => shown.push_str(pair),
        }
    }
}

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.contains(&name.as_str()) || SECRET_PARTS.iter().any(|part| name.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_passwords_in_urls_and_nothing_else() {
        for (text, shown) in [
            ("HTTP GET http://u:p@h:1/x: 500", "HTTP GET http://u:***@h:1/x: 500"),
            ("Get \"https://u:p%40@h/\": refused", "Get \"https://u:***@h/\": refused"),
            ("http://u:a@b@h/ and postgres://app:x@db", "http://u:***@h/ and postgres://app:***@db"),
            ("http://u:pa/ss?w@h/", "http://u:***@h/"),
            ("http://sk_live:@h/", "http://***:@h/"),
            ("http://h/?a=1&token=abc&Api_Key=d&key=", "http://h/?a=1&token=***&Api_Key=***&key="),
            ("http://h?passwd=x", "http://h?passwd=***"),
        ] {
            assert_eq!(without_passwords(text), shown);
        }
        for text in [
            "",
            "a@b.example: u:p@h",
            "http://h:80/a@b?x=y@z",
            "http://[::1]:80/a@b",
            "ssh://git@h/x",
            "http://h/monkey?monkey=1",
            "://",
        ] {
            assert_eq!(without_passwords(text), text);
        }
    }

    #[test]
    fn hides_keys_but_no_paths_or_hashes() {
        let key = "q83vEjRWeJC/3+4RIjNEVWZ3iJmqu8zd7v8AESIzRFU=";
        assert_eq!(without_keys(&format!("ä {key:?}, --x={}ö", &key[..41])), "ä \"***=\", --x=***ö");
        for plain in ["/home/Alice/Projects/discovery/configuration/keys", &"0a1b".repeat(16), ""] {
            assert_eq!(without_keys(plain), plain);
        }
    }
}
