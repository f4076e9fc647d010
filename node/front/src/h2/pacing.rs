//! Keeps the bytes that wait in the kernel in proportion to the connection's rate.
//!
//! A connection is measured only when its responses exceed a batch, so a small hit costs no system call here.

use std::{
    io,
    os::fd::AsFd,
    task::{Context, Poll, ready},
    time::Duration,
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use socket2::SockRef;
use starling_base::tcp;
use starling_proto::priority::{Path, TcpBuffers};
use tokio::{io::Interest, net::TcpStream, time::Instant};

const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(10);
/// Linux appends writes to its last unsent buffer until that is this long, whatever `TCP_NOTSENT_LOWAT` says.
const KERNEL_BUFFER_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Pacing {
    /// The sizes that the socket has, and when they were measured.
    measured: Option<(TcpBuffers, Instant)>,
    /// The bytes written since the kernel's queue was last known to be short.
    unchecked_bytes: usize,
}

impl Pacing {
    pub fn buffers(&self) -> TcpBuffers {
        self.measured.map_or(TcpBuffers::INITIAL, |(buffers, _)| buffers)
    }

    pub fn count_written(&mut self, bytes: usize) {
        self.unchecked_bytes += bytes;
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
        self.measure(socket);
        if self.buffers().unsent_bytes <= KERNEL_BUFFER_BYTES {
            ready!(poll_writable(cx, socket))?;
        }
        self.unchecked_bytes = 0;
        Poll::Ready(Ok(()))
    }

    fn measure(&mut self, socket: &TcpStream) {
        let now = Instant::now();
        if self.measured.is_some_and(|(_, at)| now < at + MEASUREMENT_INTERVAL) {
            return;
        }
        let buffers = match tcp::info(socket) {
            // Some sandboxes report zeros.
            Some(tcp::Info { congestion_window_bytes: bytes @ 1.., rtt, rtt_min, .. }) => {
                TcpBuffers::of(&Path { congestion_window_bytes: bytes, rtt, rtt_min })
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
