//! Keeps the sockets that outlive a reload.
//!
//! The leader holds every listener, so that a caller's handshake never depends on which process runs. It is also the only process
//! with a thread in the network of the names, so it creates the sockets there. A successor asks for a socket with a line of JSON,
//! and gets an error number with the descriptors (`SCM_RIGHTS`, unix(7)).

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};
use socket2::Socket;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, BufRead as _, BufReader, IoSlice, IoSliceMut, Write as _};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};

/// `--listen` has a socket for each IP version.
const SOCKETS_MAX: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum SocketKey {
    /// The sockets of `--listen`.
    Port,
    /// These are in the network of the names.
    Tcp(SocketAddr),
    NameServer,
    /// A new sock_diag socket for each request, because responses to a shared one would get mixed up.
    Diag,
}

pub(super) type SocketFactory = Box<dyn Fn(SocketKey) -> io::Result<Vec<Socket>> + Send>;

pub(super) struct SocketStore(Mutex<Option<StoredSockets>>);

struct StoredSockets {
    kept: BTreeMap<SocketKey, Vec<Socket>>,
    create: SocketFactory,
}

impl SocketStore {
    pub(super) fn new(create: SocketFactory) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Some(StoredSockets { kept: BTreeMap::new(), create }))))
    }

    pub(super) fn of_port(sockets: Vec<Socket>) -> Arc<Self> {
        let (kept, create) =
            ([(SocketKey::Port, sockets)].into(), Box::new(|_| Err(nix::Error::ENOENT.into())));
        Arc::new(Self(Mutex::new(Some(StoredSockets { kept, create }))))
    }

    fn get(&self, key: SocketKey) -> io::Result<Vec<Socket>> {
        let mut stored = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let StoredSockets { kept, create } = stored.as_mut().ok_or(nix::Error::ESHUTDOWN)?;
        let sockets = match kept.entry(key) {
            Entry::Vacant(_) if key == SocketKey::Diag => return create(key),
            Entry::Vacant(entry) => entry.insert(create(key)?),
            Entry::Occupied(entry) => entry.into_mut(),
        };
        sockets.iter().map(Socket::try_clone).collect()
    }

    /// A port is free once the process that serves it has closed it too.
    pub(super) fn close(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Answers a successor's requests until it exits.
    pub(super) fn serve(&self, stream: &UnixStream) -> io::Result<()> {
        for line in BufReader::new(stream).lines() {
            let result = self.get(serde_json::from_str(&line?)?);
            let number =
                result.as_ref().err().map_or(0, |error| error.raw_os_error().unwrap_or(nix::libc::EIO));
            let descriptors = Vec::from_iter(result.iter().flatten().map(|socket| socket.as_fd()));
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_MAX))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !descriptors.is_empty() {
                control.push(SendAncillaryMessage::ScmRights(&descriptors));
            }
            sendmsg(stream, &[IoSlice::new(&number.to_ne_bytes())], &mut control, SendFlags::empty())?;
        }
        Ok(())
    }
}

/// Where a process gets its sockets. A request blocks, but only for a thread that does nothing else.
pub(super) enum SocketSource {
    Own(Arc<SocketStore>),
    Leader(UnixStream),
}

impl SocketSource {
    pub(super) fn get(&self, key: SocketKey) -> io::Result<Vec<Socket>> {
        let mut stream = match self {
            Self::Own(store) => return store.get(key),
            Self::Leader(stream) => stream,
        };
        stream.write_all(format!("{}\n", serde_json::json!(key)).as_bytes())?;
        let (mut number, mut space) =
            ([0; 4], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_MAX))]);
        let mut control = RecvAncillaryBuffer::new(&mut space);
        rustix::io::retry_on_intr(|| {
            recvmsg(stream, &mut [IoSliceMut::new(&mut number)], &mut control, RecvFlags::empty())
        })?;
        match (control.drain().next(), i32::from_ne_bytes(number)) {
            (Some(RecvAncillaryMessage::ScmRights(descriptors)), _) => {
                Ok(descriptors.map(Socket::from).collect())
            }
            (_, 0) => Err(io::Error::other("no socket has arrived from the proxy's first process")),
            (_, number) => Err(io::Error::from_raw_os_error(number)),
        }
    }

    pub(super) fn get_one(&self, key: SocketKey) -> io::Result<Socket> {
        self.get(key)?.pop().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}
