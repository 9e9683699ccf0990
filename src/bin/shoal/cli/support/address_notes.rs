//! Notes about the address of a service that was just registered.

use crate::cli::support::args::Definition;
use crate::console::output::Output;
use shoal::client::{Endpoint, ServiceInstance};

/// The address of an instance, as given on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) struct AddressArgument {
    address: String,
    port: u16,
}

impl AddressArgument {
    pub(in crate::cli) fn of(definition: &Definition) -> Self {
        let address = definition.address.clone().unwrap_or_default();
        Self { address, port: definition.port.unwrap_or_default() }
    }

    fn shown(&self) -> String {
        let address = if self.address.is_empty() { "this node" } else { &self.address };
        if self.port == 0 { address.to_owned() } else { Endpoint::join(address, self.port) }
    }

    /// Reports that the registration replaced `known` with another address.
    pub(in crate::cli) fn print_notes(
        &self,
        id: &str,
        name: &str,
        known: Option<&ServiceInstance>,
        output: &mut Output<'_>,
    ) {
        if let Some(known) = known {
            let before = Self { address: known.address.clone(), port: known.port };
            let (old, new) = (before.shown(), self.shown());
            if !known.name.eq_ignore_ascii_case(name) {
                output.note(format_args!(
                    "{id} was an instance of {} and is now an instance of {name}",
                    known.name
                ));
            } else if before != *self {
                output.note(format_args!(
                    "{id} moved from {old} to {new}; to register a second instance, pass --id"
                ));
            }
        }
    }
}
