//! The way of every request: find its route, admit its caller, and run its handler.

pub(super) mod counts;
pub(super) mod origin;
pub(super) mod recording;
pub(super) mod route;
pub(super) mod subjects;
