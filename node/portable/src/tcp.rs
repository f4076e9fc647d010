//! What the kernel knows of a TCP connection, and settings of its buffer and rate.

use std::{
    os::fd::AsRawFd,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use nix::{
    libc,
    sys::socket::{setsockopt, sockopt::RcvBuf},
};
use socket2::SockRef;
use starling_proto::AddressClass;
use tokio::net::TcpStream;

/// A buffer of this size carries over 100 MB/s within this round trip.
const NEAR_BUFFER_BYTES: usize = 256 << 10;
const NEAR: Duration = Duration::from_millis(2);

/// A longer round trip may lead out of the building.
const LOCAL: Duration = Duration::from_micros(500);

static IS_CONGESTION_CHOSEN: AtomicBool = AtomicBool::new(false);

mod options {
    use nix::{libc, setsockopt_impl, sockopt_impl};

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
    /// The repetitions or probes in a row that the other side has not answered.
    pub unanswered: u8,
    pub since_acknowledgement: Duration,
    pub congestion_window_bytes: u64,
    /// The written bytes that are not known to have arrived. Each segment counts as a full one.
    #[doc(hidden)]
    pub undelivered_bytes: u64,
    /// The bytes a second that arrived during a recent round trip.
    #[doc(hidden)]
    pub delivery_rate: u64,
    /// The segments that have arrived behind a gap. It stays zero before Linux 5.4.
    #[doc(hidden)]
    pub received_out_of_order: u32,
}

impl Info {
    /// Whether the round trip is so short that the connection needs no large window, and recovers from a loss at once.
    #[doc(hidden)]
    pub fn is_near(&self) -> bool {
        self.rtt_min < NEAR
    }
}

pub fn info(socket: &TcpStream) -> Option<Info> {
    let words = read_info(socket)?;
    let [_state, _congestion, repetitions, probes] = words[0].to_ne_bytes();
    let (unacknowledged, selectively_acknowledged, unsent_bytes) = (words[6], words[7], words[36]);
    let segments_under_way = unacknowledged.saturating_sub(selectively_acknowledged);
    let delivery_rate = [words[40], words[41]].map(u32::to_ne_bytes);
    Some(Info {
        segment_bytes: words[4],
        stalled: Duration::from_millis(words[11].max(words[14]).into()),
        rtt: Duration::from_micros(words[17].into()),
        repeated: words[25],
        rtt_min: Duration::from_micros(words[37].into()),
        sent: words[39],
        unanswered: repetitions.max(probes),
        since_acknowledgement: Duration::from_millis(words[14].into()),
        congestion_window_bytes: u64::from(words[20]) * u64::from(words[4]),
        undelivered_bytes: u64::from(segments_under_way) * u64::from(words[4]) + u64::from(unsent_bytes),
        delivery_rate: u64::from_ne_bytes(*delivery_rate.as_flattened().first_chunk()?),
        received_out_of_order: words[56],
    })
}

/// `None` also where the system returns fewer fields than Linux 4.9, as QEMU's user mode does.
fn read_info(socket: &TcpStream) -> Option<[u32; 57]> {
    const BYTES_MIN: libc::socklen_t = 42 * 4;
    let mut words = [0; 57];
    let (start, mut bytes) = (words.as_mut_ptr().cast(), size_of_val(&words) as libc::socklen_t);
    #[expect(unsafe_code, reason = "the wrapper of `nix` panics on a short answer")]
    // SAFETY: The kernel writes at most `bytes` at `start`, and any bits are valid words.
    let result =
        unsafe { libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, start, &mut bytes) };
    (result == 0 && bytes >= BYTES_MIN).then_some(words)
}

/// Keeps the kernel from growing the receive buffer of a connection that needs no large window. A paused download would fill
/// megabytes there, and at `net.ipv4.tcp_mem` all connections of the machine slow down.
pub fn bound_buffer_if_near(socket: &TcpStream) {
    if info(socket).is_some_and(|info| info.is_near()) {
        // The connection works without it.
        let _ = setsockopt(socket, RcvBuf, &NEAR_BUFFER_BYTES);
    }
}

/// Takes a connection within the local network off BBR, unless the operator has chosen that. BBR sends at about the rate that it
/// has measured, so nearly each burst of packets waits for a timer. Such a path does not need that, and downloads pay for it with CPU.
#[doc(hidden)]
pub fn leave_bbr_if_local(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    if !IS_CONGESTION_CHOSEN.load(Relaxed)
        && socket.tcp_congestion().is_ok_and(|name| name.starts_with(b"bbr"))
        // A SYN proxy makes distant clients seem near, but they keep their public addresses.
        && stream.peer_addr().is_ok_and(|peer| AddressClass::of(peer.ip().to_canonical()).is_internal())
        && info(stream).is_some_and(|info| info.rtt_min < LOCAL)
    {
        // Every kernel allows Reno, and Cubic behaves like it at this distance.
        let _ = socket.set_tcp_congestion(b"reno");
    }
}

/// From now on, all connections keep the congestion control that they begin with.
#[doc(hidden)]
pub fn keep_congestion_control() {
    IS_CONGESTION_CHOSEN.store(true, Relaxed);
}

/// Limits the bytes that are sent each second, where the kernel can.
pub fn limit_rate(socket: &TcpStream, rate: Option<u32>) {
    let _ = setsockopt(socket, options::MaxPacingRate, &rate.unwrap_or(u32::MAX));
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_local_connection_leaves_bbr_unless_that_was_chosen() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let keeps_bbr = || {
            SockRef::from(&stream).set_tcp_congestion(b"bbr").expect("the need `bbr` is met");
            leave_bbr_if_local(&stream);
            SockRef::from(&stream).tcp_congestion().unwrap().starts_with(b"bbr")
        };
        // A stalled machine can lengthen even this round trip.
        assert_eq!(keeps_bbr(), info(&stream).unwrap().rtt_min >= LOCAL);
        keep_congestion_control();
        assert!(keeps_bbr());
    }
}
