//! Translates settings of Consul's agent into Shoal's.

pub(crate) mod cloud_providers;
