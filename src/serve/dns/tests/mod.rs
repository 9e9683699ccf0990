//! Tables of queries and responses. The responses are parsed by a library that did not write them.

mod answers;
mod bounds;
mod clusters;
pub(super) mod world;
