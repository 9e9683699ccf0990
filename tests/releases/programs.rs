//! Programs written for a release still compile with this version of the crate, and behave as before.
//!
//! A renamed item keeps a deprecated alias under its old name, and a call keeps its types.

#![allow(deprecated, reason = "what is deprecated still works")]

#[path = "0663c49/tests.rs"]
mod release_0663c49;
#[path = "3611a43/tests.rs"]
mod release_3611a43;
#[path = "52b6f35/tests.rs"]
mod release_52b6f35;
#[path = "62bb510/tests.rs"]
mod release_62bb510;
#[path = "7874bdf/tests.rs"]
mod release_7874bdf;
#[path = "8c16ee1/tests.rs"]
mod release_8c16ee1;
#[path = "dc1c511/tests.rs"]
mod release_dc1c511;
