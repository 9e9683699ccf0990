//! Removes passwords and keys from texts that others read: outputs of checks, errors and the log.

mod assignments;
mod json;
#[cfg(test)]
mod tests;

use assignments::{is_in_name, secret_after};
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
pub fn names_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_PARTS.iter().chain(&["key", "encrypt", "authorization"]).any(|part| name.contains(part))
}

/// Replaces each password with `***`: the one before the host of a URL (`//user:password@`), and the values of names that
/// suggest a secret (`?token=...`, `password=...`, `"secret": "..."`, `Authorization: ...`).
///
/// JSON in the text stays valid.
pub fn without_passwords(text: &str) -> Cow<'_, str> {
    let shown = mask(text, 0);
    if shown == text { Cow::Borrowed(text) } else { Cow::Owned(shown) }
}

/// Masks a text that is nested in `depth` levels of JSON.
///
/// One pass looks for both JSON and assignments, because either can contain the other: `Cookie: a={"b":1}` is one secret.
fn mask(text: &str, depth: usize) -> String {
    let mut shown = String::new();
    // The free text since the last JSON. Its URLs are masked after its assignments, because an `@` in a password of a JDBC
    // URL would look like the end of its user.
    let mut free = String::new();
    let mut copied = 0;
    let mut at = 0;
    while let Some(skipped) = text[at..].find(|c| is_in_name(c) || c == '"' || c == '[') {
        let start = at + skipped;
        let (before, rest) = text.split_at(start);
        let (name, after) = rest.split_at(rest.find(|c| !is_in_name(c)).unwrap_or(rest.len()));
        at = start + name.len().max(1);
        if name.is_empty() {
            // Without a string, an array has nothing to mask, and may be part of a URL's password.
            if !before.ends_with('\\')
                && let Some((masked, length)) = json::mask_prefix(before, rest, depth)
                && masked.contains('"')
            {
                free.push_str(&text[copied..start]);
                push_with_masked_urls(&mut shown, &std::mem::take(&mut free));
                shown.push_str(&masked);
                at = start + length;
                copied = at;
            }
        } else if let Some(value) = secret_after(before, name, after)
            && !value.is_empty()
        {
            free.extend([&text[copied..at + value.start], HIDDEN]);
            at += value.end;
            copied = at;
        }
    }
    free.push_str(&text[copied..]);
    push_with_masked_urls(&mut shown, &free);
    shown
}

fn push_with_masked_urls(shown: &mut String, text: &str) {
    let mut rest = text;
    while let Some(at) = rest.find("://") {
        let (before, url) = rest.split_at(at + 3);
        let end = url.find(ends_url).unwrap_or(url.len());
        let (url, after) = url.split_at(end);
        shown.push_str(before);
        push_url(shown, url);
        rest = after;
    }
    shown.push_str(rest);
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
