//! Sockets that the service manager or an earlier process has opened, with the clients that wait in them.

use std::{
    io,
    net::{Shutdown, SocketAddr, TcpListener, UdpSocket},
    os::fd::{AsFd, OwnedFd},
};

use listenfd::ListenFd;
use parking_lot::Mutex;
use socket2::{SockRef, Type};

/// The sockets that no listener has claimed yet, in their order. They are global to the process, like its environment.
static UNCLAIMED: Mutex<Vec<PassedSocket>> = Mutex::new(Vec::new());

/// A TCP listener or a UDP socket that several processes share.
#[derive(Debug)]
pub struct PassedSocket {
    /// The address that a listener asks for. Its port may be 0.
    pub address: SocketAddr,
    pub socket: OwnedFd,
}

impl PassedSocket {
    pub fn copy(address: SocketAddr, socket: impl AsFd) -> io::Result<Self> {
        Ok(Self { address, socket: socket.as_fd().try_clone_to_owned()? })
    }

    /// The listeners of `LISTEN_FDS` (sd_listen_fds(3)). Call this before starting threads, because it changes the environment.
    pub fn of_service_manager() -> Vec<Self> {
        let mut given = ListenFd::from_env();
        // Other kinds of descriptors are left alone.
        (0..given.len())
            .filter_map(|index| given.take_tcp_listener(index).ok().flatten())
            .filter_map(|listener| {
                Some(Self { address: listener.local_addr().ok()?, socket: listener.into() })
            })
            .collect()
    }

    /// Makes a listener refuse connections, and frees its address. Closing would not, since another process has it too.
    pub fn refuse(&self) {
        let _ = SockRef::from(&self.socket).shutdown(Shutdown::Both);
    }

    /// Whether it holds the UDP port of one of these addresses, but at another address.
    pub fn blocks_udp(&self, wanted: &[SocketAddr]) -> bool {
        self.is(Type::DGRAM)
            && !wanted.contains(&self.address)
            && wanted.iter().any(|address| address.port() == self.address.port())
    }

    fn is(&self, kind: Type) -> bool {
        SockRef::from(&self.socket).r#type().is_ok_and(|own| own == kind)
    }
}

/// Adopts the service manager's listeners, which [`tcp`](super::tcp) then returns by address. Those that are not `wanted` are shut
/// down. Call this before starting threads, because it changes the environment.
pub fn inherit(wanted: &[SocketAddr]) {
    adopt(&PassedSocket::of_service_manager(), wanted);
}

/// Offers copies of these sockets to the listeners that are bound next. TCP listeners that are not `wanted` are shut down.
pub fn adopt(sockets: &[PassedSocket], wanted: &[SocketAddr]) {
    for passed in sockets {
        if passed.is(Type::STREAM) && !wanted.contains(&passed.address) {
            passed.refuse();
        } else {
            // Without a copy, the listener reports that its address is in use.
            UNCLAIMED.lock().extend(PassedSocket::copy(passed.address, &passed.socket));
        }
    }
}

pub fn close_unclaimed() {
    UNCLAIMED.lock().clear();
}

/// It listens again if a process that failed has shut it down.
pub fn tcp(address: SocketAddr, backlog: i32) -> io::Result<Option<TcpListener>> {
    let Some(listener) = claim(address, Type::STREAM).map(TcpListener::from) else { return Ok(None) };
    listener.set_nonblocking(true)?;
    SockRef::from(&listener).listen(backlog)?;
    Ok(Some(listener))
}

pub fn udp(address: SocketAddr) -> Option<UdpSocket> {
    claim(address, Type::DGRAM).map(UdpSocket::from)
}

fn claim(address: SocketAddr, kind: Type) -> Option<OwnedFd> {
    let mut unclaimed = UNCLAIMED.lock();
    let place = unclaimed.iter().position(|passed| passed.address == address && passed.is(kind))?;
    Some(unclaimed.remove(place).socket)
}
