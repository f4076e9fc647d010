//! Keeps the bytes that wait in the kernel in proportion to the connection's rate.
//!
//! A connection is measured only when its responses exceed a batch, so a small hit costs no system call here.

use std::{
    io,
    os::fd::AsFd,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use socket2::SockRef;
use starling_base::{
    flight::{FlightLimit, Sample},
    tcp,
};
use starling_proto::priority::{Path, TcpBuffers};
use tokio::{
    io::Interest,
    net::TcpStream,
    time::{Instant, Sleep, sleep_until},
};

const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(10);
/// Linux appends writes to its last unsent buffer until that is this long, whatever `TCP_NOTSENT_LOWAT` says.
const KERNEL_BUFFER_BYTES: usize = 64 << 10;
/// TCP's first windows need no limit, and give too few round trips to smooth.
const UNMEASURED_BYTES: u64 = 48 << 10;

#[derive(Default)]
pub(super) struct Pacing {
    /// The sizes that the socket has, and when they were measured.
    measured: Option<(TcpBuffers, Instant)>,
    /// The bytes written since the kernel's queue was last known to be short.
    unchecked_bytes: usize,
    written_bytes: u64,
    flight: FlightLimit,
    /// The next batch waits for this. It waits only once, so a silent client causes no polling.
    pause: Option<Pin<Box<Sleep>>>,
}

impl Pacing {
    pub fn buffers(&self) -> TcpBuffers {
        self.measured.map_or(TcpBuffers::INITIAL, |(buffers, _)| buffers)
    }

    pub fn count_written(&mut self, bytes: usize) {
        self.unchecked_bytes += bytes;
        self.written_bytes += bytes as u64;
    }

    /// Ready when the kernel needs the next batch. `has_backlog` says whether more waits than has been framed.
    pub fn poll_ready(
        &mut self,
        cx: &mut Context<'_>,
        socket: &TcpStream,
        has_backlog: bool,
    ) -> Poll<io::Result<()>> {
        // Without a backlog, a response that arrives in small pieces could still fill the kernel's queue.
        if !has_backlog && self.unchecked_bytes < self.buffers().unsent_bytes {
            return Poll::Ready(Ok(()));
        }
        if self.pause.is_none() {
            self.measure(socket);
            if self.buffers().unsent_bytes <= KERNEL_BUFFER_BYTES {
                ready!(poll_writable(cx, socket))?;
            }
            self.pause = self.end_of_pause(socket).map(|end| Box::pin(sleep_until(end)));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        self.unchecked_bytes = 0;
        Poll::Ready(Ok(()))
    }

    /// When the bytes under way will have fallen to the limit, if they exceed it.
    fn end_of_pause(&mut self, socket: &TcpStream) -> Option<Instant> {
        if self.written_bytes < UNMEASURED_BYTES || self.flight.has_ended() {
            return None;
        }
        let now = Instant::now();
        let tcp::Info { delivery_rate: rate, rtt, undelivered_bytes, .. } = tcp::info(socket)?;
        self.flight.observe(Sample { total_bytes: self.written_bytes, rate, rtt }, now.into_std());
        // A rate that was measured too low must not hold up the connection for long.
        Some(now + self.flight.time_to_drain(undelivered_bytes)?.min(rtt / 4))
    }

    fn measure(&mut self, socket: &TcpStream) {
        let now = Instant::now();
        if self.measured.is_some_and(|(_, at)| now < at + MEASUREMENT_INTERVAL) {
            return;
        }
        let buffers = match tcp::info(socket) {
            // Some sandboxes report zeros.
            Some(tcp::Info { congestion_window_bytes: bytes @ 1.., rtt, rtt_min, .. }) => {
                let congestion_window_bytes = bytes.min(self.flight.bytes().unwrap_or(u64::MAX));
                let path = Path { congestion_window_bytes, rtt, rtt_min };
                if self.flight.has_ended() { TcpBuffers::of(&path) } else { TcpBuffers::for_page(&path) }
            }
            _ => TcpBuffers::LARGEST,
        };
        if self.measured.is_none_or(|(before, _)| before != buffers) {
            // The connection works without it.
            let _ = SockRef::from(socket).set_tcp_notsent_lowat(buffers.unsent_bytes as u32);
        }
        self.measured = Some((buffers, now));
    }
}

/// Asks the kernel whether the socket is below its mark. Tokio alone takes a socket for writable until a write fails.
fn poll_writable(cx: &mut Context<'_>, socket: &TcpStream) -> Poll<io::Result<()>> {
    // A negative result also makes the kernel send an event once the socket is writable.
    let check = || match poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLOUT)], PollTimeout::ZERO) {
        Ok(0) => Err(io::ErrorKind::WouldBlock.into()),
        // The write reports a broken socket.
        _ => Ok(()),
    };
    loop {
        ready!(socket.poll_write_ready(cx))?;
        if socket.try_io(Interest::WRITABLE, check).is_ok() {
            return Poll::Ready(Ok(()));
        }
    }
}
