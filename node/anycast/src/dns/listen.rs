//! The DNS server's sockets.

use std::{
    io,
    net::{SocketAddr, UdpSocket as StdSocket},
};

use starling_base::listen;
use tokio::net::{TcpListener, UdpSocket};

use super::udp;

const BACKLOG: i32 = 1024;
/// The requested receive buffer per socket, in bytes. The kernel may grant less.
const RECEIVE_BYTES: usize = 1 << 20;
/// Tries to find a port that is free for TCP and for UDP, when the system is to choose it.
const PORT_TRIES: usize = 16;

/// One address: a listener for TCP, and sockets for UDP among which the system spreads clients.
pub(super) struct Sockets {
    pub(super) address: SocketAddr,
    pub(super) tcp: TcpListener,
    pub(super) udp: Vec<udp::Socket>,
}

impl Sockets {
    /// Binds all sockets of an address. TCP comes first: it fails if another process is there, where UDP would share
    /// its queries.
    pub(super) fn bind(address: SocketAddr, udp_sockets: usize) -> io::Result<Self> {
        let mut tries = if address.port() == 0 { PORT_TRIES } else { 1 };
        loop {
            tries -= 1;
            match Self::try_bind(address, udp_sockets) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries > 0 => {}
                bound => return bound,
            }
        }
    }

    fn try_bind(address: SocketAddr, udp_sockets: usize) -> io::Result<Self> {
        let tcp = listen::tcp(address, BACKLOG)?;
        let address = tcp.local_addr()?;
        let udp = (0..udp_sockets.max(1)).map(|_| bind_udp(address)).collect::<io::Result<_>>()?;
        Ok(Self { address, tcp, udp })
    }
}

fn bind_udp(address: SocketAddr) -> io::Result<udp::Socket> {
    let socket = listen::udp(address)?;
    socket.set_reuse_port(true)?;
    socket.set_recv_buffer_size(RECEIVE_BYTES)?;
    socket.bind(&address.into())?;
    udp::Socket::new(UdpSocket::from_std(StdSocket::from(socket))?)
}
