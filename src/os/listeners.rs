//! Tells where TCP servers listen and whether they hang, without a connection and without a new descriptor, port or process.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

/// The kernel walks its whole table of sockets for a reading, so the checks of a host share one for this long.
const READING_LASTS: Duration = Duration::from_millis(250);
/// `TCP_LISTEN`, as the column `st` shows it.
const LISTEN: &str = "0A";

/// Keeps the kernel's tables of sockets open.
#[derive(Debug)]
pub(crate) struct TcpListeners {
    tables: Vec<File>,
    /// The connections that wait to be accepted, for each port with a listener.
    reading: Option<(Instant, BTreeMap<u16, u64>)>,
}

impl TcpListeners {
    /// `None` on systems other than Linux, and without a free descriptor.
    pub(crate) fn open() -> Option<Self> {
        let mut tables = vec![File::open(super::network_table("tcp")).ok()?];
        match File::open(super::network_table("tcp6")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            table => tables.push(table.ok()?),
        }
        Some(Self { tables, reading: None })
    }

    /// Whether nothing listens on the port, at any address. False if that is unknown.
    pub(crate) fn is_closed(&mut self, port: u16) -> bool {
        self.queues().is_some_and(|queues| !queues.contains_key(&port))
    }

    /// How many connections the port's listeners have not accepted yet. 0 if that is unknown.
    pub(crate) fn waiting(&mut self, port: u16) -> u64 {
        self.queues().and_then(|queues| queues.get(&port).copied()).unwrap_or(0)
    }

    /// The address of each listener. `None` if they are unknown.
    #[cfg(feature = "agent")]
    pub(crate) fn addresses(&self) -> Option<Vec<SocketAddr>> {
        Some(self.read()?.into_iter().map(|(address, _)| address).collect())
    }

    fn queues(&mut self) -> Option<&BTreeMap<u16, u64>> {
        if self.reading.as_ref().is_none_or(|(at, _)| at.elapsed() >= READING_LASTS) {
            self.reading = None;
            let mut queues = BTreeMap::new();
            for (address, waiting) in self.read()? {
                *queues.entry(address.port()).or_default() += waiting;
            }
            self.reading = Some((Instant::now(), queues));
        }
        self.reading.as_ref().map(|(_, queues)| queues)
    }

    /// Each listener, with the connections that it has not accepted yet.
    fn read(&self) -> Option<Vec<(SocketAddr, u64)>> {
        let mut listeners = Vec::new();
        for mut table in &self.tables {
            table.rewind().ok()?;
            for line in BufReader::new(table).lines().skip(1) {
                let line = line.ok()?;
                let mut columns = line.split_whitespace();
                let (address, state) = (columns.nth(1)?, columns.nth(1)?);
                // Listeners come first, and a host without free ports has many thousands of other rows.
                if state != LISTEN {
                    break;
                }
                let waiting = u64::from_str_radix(columns.next()?.split_once(':')?.1, 16).ok()?;
                listeners.push((parse_address(address)?, waiting));
            }
        }
        Some(listeners)
    }
}

/// The kernel prints an address as 32-bit words in the host's byte order.
pub(crate) fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}
