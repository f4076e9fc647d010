//! What the kernel knows of a TCP connection, and limits on its buffer and rate.

use std::time::Duration;

use nix::sys::socket::{getsockopt, setsockopt, sockopt::RcvBuf};
use tokio::net::TcpStream;

/// A buffer of this size carries over 100 MB/s within this round trip.
const NEAR_BUFFER_BYTES: usize = 256 << 10;
const NEAR: Duration = Duration::from_millis(2);

mod options {
    use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};

    sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u32; 40]);
    sockopt_impl!(MaxPacingRate, SetOnly, libc::SOL_SOCKET, libc::SO_MAX_PACING_RATE, u32);
}

/// Fields of Linux's `struct tcp_info`. The counters wrap around.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Info {
    pub segment_bytes: u32,
    /// The time since data was last sent or acknowledged, whichever is longer.
    pub stalled: Duration,
    pub rtt: Duration,
    pub rtt_min: Duration,
    /// Segments with data, including the repeated ones.
    pub sent: u32,
    pub repeated: u32,
}

pub fn info(socket: &TcpStream) -> Option<Info> {
    let words = getsockopt(socket, options::TcpInfo).ok()?;
    Some(Info {
        segment_bytes: words[4],
        stalled: Duration::from_millis(words[11].max(words[14]).into()),
        rtt: Duration::from_micros(words[17].into()),
        repeated: words[25],
        rtt_min: Duration::from_micros(words[37].into()),
        sent: words[39],
    })
}

/// Keeps the kernel from growing the receive buffer of a connection that needs no large window. A paused download would fill
/// megabytes there, and at `net.ipv4.tcp_mem` all connections of the machine slow down.
pub fn bound_buffer_if_near(socket: &TcpStream) {
    if info(socket).is_some_and(|info| info.rtt_min < NEAR) {
        // The connection works without it.
        let _ = setsockopt(socket, RcvBuf, &NEAR_BUFFER_BYTES);
    }
}

/// Limits the bytes that are sent each second, where the kernel can.
pub fn limit_rate(socket: &TcpStream, rate: Option<u32>) {
    let _ = setsockopt(socket, options::MaxPacingRate, &rate.unwrap_or(u32::MAX));
}
