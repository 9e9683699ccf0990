//! Stands in for `network` on systems other than Linux.

use super::range::NameRange;
use crate::proxy::store::SocketFactory;
use anyhow::bail;
use ipnet::Ipv4Net;
use std::sync::Arc;

const NEEDS_LINUX: &str = "names need Linux; use `shoal proxy SERVICE --listen PORT` here";

pub(crate) enum NamesNetwork {}

impl NamesNetwork {
    pub(crate) async fn create_on_host(_range: NameRange, _callers: &[Ipv4Net]) -> anyhow::Result<Self> {
        bail!(NEEDS_LINUX)
    }

    pub(crate) async fn remove() -> anyhow::Result<()> {
        bail!(NEEDS_LINUX)
    }

    pub(super) const fn has_existed_before(&self) -> bool {
        match *self {}
    }

    pub(super) const fn has_undelivered_bytes(&self) -> bool {
        match *self {}
    }

    pub(super) fn into_factory(self: Arc<Self>) -> SocketFactory {
        match *self {}
    }
}
