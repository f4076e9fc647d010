//! A connection to an origin through a connector, which ends when the node cuts it off or the connector has vanished.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use starling_agent::wire::{SILENCE_MAX, Tls};
use starling_origin::connector::Carrier;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Instant, Sleep, sleep},
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

pub(super) struct Carried {
    tls: Tls,
    cut_off: Pin<Box<WaitForCancellationFutureOwned>>,
    session_lost: Pin<Box<WaitForCancellationFutureOwned>>,
    progressed: Instant,
    timer: Pin<Box<Sleep>>,
}

impl Carried {
    pub(super) fn new(tls: Tls, cut_off: CancellationToken, session_lost: CancellationToken) -> Self {
        Self {
            tls,
            cut_off: Box::pin(cut_off.cancelled_owned()),
            session_lost: Box::pin(session_lost.cancelled_owned()),
            progressed: Instant::now(),
            timer: Box::pin(sleep(Duration::ZERO)),
        }
    }

    fn poll_guarded<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut Tls>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let aborted = |why: &str| Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)));
        if self.cut_off.as_mut().poll(cx).is_ready() {
            return aborted("the connector is revoked or was stopped");
        }
        match poll(Pin::new(&mut self.tls), cx) {
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                aborted("the connector or its server broke the connection")
            }
            Poll::Ready(result) => Poll::Ready(result),
            Poll::Pending => {
                // A full uplink can silence a session while downloads go on, so only a silent connection ends with it.
                ready!(self.session_lost.as_mut().poll(cx));
                self.timer.as_mut().reset(self.progressed + SILENCE_MAX);
                ready!(self.timer.as_mut().poll(cx));
                aborted("the connector has vanished")
            }
        }
    }

    fn note_progress<T>(&mut self, result: T) -> Poll<T> {
        self.progressed = Instant::now();
        Poll::Ready(result)
    }
}

impl Carrier for Carried {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self.tls.get_ref().0)
    }
}

impl AsyncRead for Carried {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(self.poll_guarded(cx, |tls, cx| tls.poll_read(cx, buf)));
        self.note_progress(read)
    }
}

impl AsyncWrite for Carried {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.poll_guarded(cx, |tls, cx| tls.poll_write_vectored(cx, bufs)));
        self.note_progress(written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_guarded(cx, |tls, cx| tls.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_guarded(cx, |tls, cx| tls.poll_shutdown(cx))
    }
}
