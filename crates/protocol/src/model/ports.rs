//! Services with several named ports.
//!
//! [`ServiceRecord::port`] holds the default port, for the clients that know only one. An extension field holds all named ports.

use super::{Extensions, Port, ServiceRecord, service_field};

/// Maximum length of a port name in bytes: that of a DNS label.
pub const PORT_NAME_BYTES_MAX: usize = 63;

/// A port with a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedPort {
    /// Unique within its service.
    pub name: String,
    /// The port number.
    pub port: Port,
    /// Whether queries without a port name get this port.
    pub is_default: bool,
}

/// Reads the named ports of a service, in the order of registration. Stops at the first damaged one.
pub fn named_ports(extensions: &Extensions) -> Vec<NamedPort> {
    let mut rest = extensions.get(&service_field::PORTS).map_or(&[][..], Vec::as_slice);
    let mut ports = Vec::new();
    while let [low, high, is_default, length, more @ ..] = rest {
        let Some((name, after)) = more.split_at_checked(usize::from(*length)) else { break };
        let Ok(name) = std::str::from_utf8(name) else { break };
        let port = Port::from_le_bytes([*low, *high]);
        ports.push(NamedPort { name: name.to_owned(), port, is_default: *is_default != 0 });
        rest = after;
    }
    ports
}

impl ServiceRecord {
    /// Sets the named ports of the service. Names are cut to [`PORT_NAME_BYTES_MAX`] bytes.
    pub fn set_named_ports(&mut self, ports: &[NamedPort]) {
        let mut bytes = Vec::new();
        for port in ports {
            let name = &port.name.as_bytes()[..port.name.len().min(PORT_NAME_BYTES_MAX)];
            bytes.extend(port.port.to_le_bytes());
            bytes.extend([u8::from(port.is_default), name.len() as u8]);
            bytes.extend(name);
        }
        if bytes.is_empty() {
            self.extensions.remove(&service_field::PORTS);
        } else {
            self.extensions.insert(service_field::PORTS, bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{InstanceId, ServiceName};

    #[test]
    fn named_ports_keep_their_order_and_stop_at_damaged_bytes() {
        let port = |name: &str, port, is_default| NamedPort { name: name.to_owned(), port, is_default };
        let ports = [port("grpc", 9090, false), port("http", 65_535, true)];
        let id = InstanceId::new("api").expect("valid");
        let mut service = ServiceRecord::new(id, ServiceName::new("api").expect("valid"));
        service.set_named_ports(&ports);
        assert_eq!(named_ports(&service.extensions), ports);
        service.extensions.values_mut().for_each(|bytes| bytes.truncate(bytes.len() - 1));
        assert_eq!(named_ports(&service.extensions), ports[..1]);
        service.set_named_ports(&[]);
        assert_eq!(service.extensions, Extensions::new());
    }
}
