//! Finds the local servers that listen only on loopback, where their checks pass while callers are refused.
//!
//! It reads the kernel's table of listeners. So it also covers the services that this host does not look up.

use super::finding::{DoctorFinding, FindingName, Severity};
use shoal::host::os::listeners::{ListeningSocket, TcpListeners};
use shoal_types::Usability;
use shoal_types::api::RoutingRow;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// Reports the usable ones among this host's `instances` whose port is open only on loopback.
pub(crate) fn loopback_only(instances: &[RoutingRow]) -> Vec<DoctorFinding> {
    let mut listeners: BTreeMap<u16, Vec<ListeningSocket>> = BTreeMap::new();
    for socket in TcpListeners::current() {
        listeners.entry(socket.address.port()).or_default().push(socket);
    }
    let mut findings = Vec::new();
    for service in instances {
        let (Ok(ip), Some(bound)) = (service.address.parse(), listeners.get(&service.port)) else { continue };
        let is_usable = service.routing.verdict == Usability::Usable;
        // Only an address of this host can be bound. The command may run in a container, or the instance elsewhere.
        if is_usable && accepts_only_on_loopback(bound, ip) && UdpSocket::bind((ip, 0)).is_ok() {
            findings.push(
                DoctorFinding::new(FindingName::ListensOnLoopback, Severity::Warning, &service.id)
                    .seen(format!(
                        "port {} accepts connections on loopback, but refuses them at {ip}",
                        service.port
                    ))
                    .means("its own checks pass, but it does not listen at the address for callers")
                    .remedy(format!("make the server listen on {ip} or on all addresses")),
            );
        }
    }
    findings
}

/// Whether these listeners accept connections to loopback, and refuse those to `ip`.
fn accepts_only_on_loopback(bound: &[ListeningSocket], ip: IpAddr) -> bool {
    let accepts = |ip: IpAddr| bound.iter().any(|socket| socket.serves(ip));
    !accepts(ip) && (accepts(Ipv4Addr::LOCALHOST.into()) || accepts(Ipv6Addr::LOCALHOST.into()))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn table_of_listeners_agrees_with_real_connections() {
        let addresses = ["127.0.0.1", "127.0.0.2", "0.0.0.0", "::1", "::ffff:127.0.0.1"];
        // A host may lack IPv6.
        for listener in addresses.iter().filter_map(|ip| TcpListener::bind((*ip, 0)).ok()) {
            let own = listener.local_addr().expect("is bound");
            let mut bound = TcpListeners::current();
            bound.retain(|socket| socket.address.port() == own.port());
            let connects = |ip: &str| TcpStream::connect((ip, own.port())).is_ok();
            assert_eq!(
                accepts_only_on_loopback(&bound, [127, 0, 0, 2].into()),
                !connects("127.0.0.2") && (connects("127.0.0.1") || connects("::1")),
                "{own}"
            );
        }
    }
}
