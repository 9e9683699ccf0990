//! Full-screen terminal views.
//!
//! This module takes over the terminal, and restores it when a view ends by a key, an error or a panic. It
//! also defines the style that all views share. The content belongs to the views.

mod layout;
mod style;
mod terminal;
mod wrap;

pub(crate) use layout::{take_bottom, take_top};
pub(crate) use style::{bold, dim, of_member, of_status};
pub(crate) use terminal::{Screen, as_text, width};
pub(crate) use wrap::wrap_options;
