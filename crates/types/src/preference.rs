//! The keys of metadata with which an instance says when it is returned. As metadata they reach linked clusters, and
//! clients of Consul can set them.

/// A number from 0, the default, to 65,535. An instance is returned only if none with a lower number passes.
pub const PRIORITY_KEY: &str = "shoal-priority";
/// `true` if callers of the service need every instance, whatever its zone and priority.
pub const ALL_INSTANCES_KEY: &str = "shoal-all-instances";
/// `true` if lookups of the service return an instance only while it is the only one that passes.
pub const SINGLE_WRITER_KEY: &str = "shoal-single-writer";
