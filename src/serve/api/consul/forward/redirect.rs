//! Redirects a path with empty, `.` or `..` segments to its clean form, as Consul's router (Go's `ServeMux`) does.
//!
//! The servers cannot be left to do that. Their redirect would lack the parameter `token`, and a proxy in front of them might
//! resolve `..` to an endpoint that is not forwarded.
//!
//! The status is 307, as since Go 1.26. After the 301 of older versions, Go's client repeats a write as a GET, and reports
//! success although nothing was written.

use crate::serve::api::call::reply::{HttpReply, set_header, text};
use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

/// What Go escapes in a path segment.
const ESCAPED: &AsciiSet = &{
    let (mut set, mut rest) = (CONTROLS.add(b' '), b"!\"#%'()*<>?[\\]^`{|}".as_slice());
    while let [byte, others @ ..] = rest {
        (set, rest) = (set.add(*byte), others);
    }
    set
};

/// `None` if the path of `target` is clean.
pub(super) fn to_clean_path(method: &Method, target: &str) -> Option<HttpReply> {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let decoded: Vec<u8> = percent_decode_str(path).collect();
    let segments = decoded.split(|byte| *byte == b'/');
    // Whether escaped slashes and single dots count depends on Consul's version, so the servers decide.
    if !path.contains("//")
        && !path.split('/').any(|segment| segment == ".")
        && !segments.clone().any(|segment| segment == b"..")
    {
        return None;
    }
    let mut clean = Vec::new();
    for segment in segments {
        match segment {
            b"" | b"." => {}
            b".." => drop(clean.pop()),
            _ => clean.push(percent_encode(segment, ESCAPED).to_string()),
        }
    }
    if decoded.ends_with(b"/") {
        clean.push(String::new());
    }
    let clean_path = format!("/{}", clean.join("/"));
    // The client would repeat its method, so a write to the key `../agent/leave` would stop the agent.
    let family: String = path.split_inclusive('/').take(3).collect();
    if !method.is_safe() && !clean_path.starts_with(&family) {
        let reason =
            format!("Invalid path {path:?}: it resolves to {clean_path}, expected a path below {family}");
        return Some(text(StatusCode::BAD_REQUEST, reason));
    }
    let location = format!("{clean_path}{query}");
    let body = if method == Method::GET {
        format!("<a href=\"{}\">Temporary Redirect</a>.\n\n", location.replace('&', "&amp;"))
    } else {
        String::new()
    };
    // As plain text, so a browser runs nothing that the query string contains.
    let mut reply = text(StatusCode::TEMPORARY_REDIRECT, body);
    set_header(&mut reply, "location", &location);
    Some(reply)
}
