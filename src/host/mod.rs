//! The operating system and the network, as the rest of Shoal uses them. Nothing here knows of members or services.

pub mod edge;
pub mod os;
#[cfg(feature = "agent")]
pub mod outbound;
pub mod subnet;
