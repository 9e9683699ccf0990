//! The Rust API of this release, written by `public_items.py`. If a line does not compile, the change
//! breaks applications: see `../README.md`.

use shoal::model::SINGLE_WRITER_KEY as _;
use shoal_client::model::SINGLE_WRITER_KEY as _;
const _: () = { fn check<'this>(a0: &'this shoal::Node, a1: &str) -> Option<Vec<shoal::node::Endpoint>> { <shoal::Node>::try_resolve(a0, a1) } };
const _: () = { fn check(a0: shoal::Service) -> shoal::Service { <shoal::Service>::single_writer(a0) } };
const _: () = { const fn check() -> &'static str { shoal::model::SINGLE_WRITER_KEY } };
