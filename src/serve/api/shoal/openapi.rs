//! The description of the API in the OpenAPI format.
//!
//! The document is the file `openapi.json`. Its paths are written by hand, and `tests/docs/api_schemas` generates its
//! schemas from the API's types. Tests ensure that it contains all routes of the table with their methods and nothing
//! else, and that responses match its schemas.

use crate::serve::api::call::reply::{HttpReply, set_header, text};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};

pub(crate) const DOCUMENT: &str = include_str!("../openapi.json");

pub(crate) fn document() -> HttpReply {
    let mut reply = text(StatusCode::OK, DOCUMENT);
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    set_header(&mut reply, "cache-control", "max-age=3600");
    reply
}
