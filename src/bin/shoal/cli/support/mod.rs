//! Flags, parsers and wording that several commands share.

pub(super) mod address_argument;
pub(super) mod address_notes;
pub(super) mod args;
pub(super) mod change_text;
pub(super) mod check_output;
pub(super) mod proxies;
pub(super) mod routing_status;
pub(super) mod service_health;
pub(super) mod service_name;
pub(super) mod status_age;
pub(super) mod usage;
