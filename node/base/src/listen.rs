//! Shared code of all listeners: sockets, the accept loop, and limits on connections and rates.

mod accept;
mod connection_limiter;
pub mod inherited;
mod overlap;
mod rate_limiter;
pub mod shared_port;

use std::{
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener as StdListener, UdpSocket},
};

use socket2::{Domain, Protocol, Socket, Type};
pub use starling_portable::peer_tls::RECORD_BYTES as TLS_RECORD_BYTES;
use tokio::net::TcpListener;

pub use self::{
    accept::{Drained, accept, log_panic},
    connection_limiter::{ConnectionLimiter, ConnectionLimits, ConnectionPermit, Full},
    inherited::{PassedSocket, inherit},
    overlap::Overlap,
    rate_limiter::{Rate, RateLimiter},
};

/// Buffers of a UDP socket for QUIC, where the system allows.
pub const QUIC_BYTES: usize = 4 << 20;

/// Listens on `address`. A recently used address can be reused at once.
pub fn tcp(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    if let Some(listener) = inherited::tcp(address, backlog)? {
        return TcpListener::from_std(listener);
    }
    let socket = socket(address, Type::STREAM, Protocol::TCP)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    TcpListener::from_std(StdListener::from(socket))
}

/// A UDP socket of the family of `address`, to be bound.
pub fn udp(address: SocketAddr) -> io::Result<Socket> {
    socket(address, Type::DGRAM, Protocol::UDP)
}

/// A UDP socket at `address` that holds bursts of QUIC, as far as the system allows.
pub fn quic(address: SocketAddr) -> io::Result<UdpSocket> {
    if let Some(socket) = inherited::udp(address) {
        return Ok(socket);
    }
    let socket = udp(address)?;
    // Smaller buffers work too.
    for (setting, granted) in enlarge_buffers(&socket) {
        tracing::info!(
            "the system gives a UDP socket for QUIC a buffer of {granted} bytes: in bursts it may lose packets. Set \
             {setting} to {QUIC_BYTES} or more"
        );
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Requests [`QUIC_BYTES`] for both buffers. Returns each sysctl that silently capped one, with the size that it allowed.
pub fn enlarge_buffers(socket: &Socket) -> Vec<(&'static str, usize)> {
    let _ = socket.set_recv_buffer_size(QUIC_BYTES);
    let _ = socket.set_send_buffer_size(QUIC_BYTES);
    // Linux reports twice the size, to include its bookkeeping: socket(7).
    let granted = |size: io::Result<usize>| {
        size.map_or(0, |bytes| if cfg!(target_os = "linux") { bytes / 2 } else { bytes })
    };
    let sizes = [
        ("net.core.rmem_max", granted(socket.recv_buffer_size())),
        ("net.core.wmem_max", granted(socket.send_buffer_size())),
    ];
    sizes.into_iter().filter(|(_, bytes)| *bytes < QUIC_BYTES).collect()
}

/// The key for per-client limits. An IPv6 client usually owns a whole /64.
pub fn client(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(v6) => match v6.to_ipv4_mapped() {
            Some(v4) => IpAddr::V4(v4),
            None => {
                let [a, b, c, d, ..] = v6.segments();
                IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
            }
        },
        v4 => v4,
    }
}

fn socket(address: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    if address.is_ipv6() {
        // `[::]` is for IPv6 alone, so that it can be listed beside `0.0.0.0`.
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}
