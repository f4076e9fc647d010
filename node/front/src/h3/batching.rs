//! Sends the packets that a connection has ready with as few system calls as the kernel allows.
//!
//! `quinn` offers ten packets at a time, and its task yields after twenty. Here that task goes on while it has more, and the socket
//! joins them. They leave before the task yields, so no packet waits for one that the pacer or the congestion window still holds back.

use std::{
    cell::RefCell,
    future::poll_fn,
    io::{self, IoSliceMut},
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use quinn::{
    AsyncUdpSocket, Runtime, UdpPoller,
    udp::{EcnCodepoint, RecvMeta, Transmit},
};
use starling_base::quic_runtime::{self, Task};

/// The kernel takes a batch as one UDP datagram over IPv4.
const BYTES_MAX: usize = 65_507;

tokio::task_local! {
    static BATCH: RefCell<Batch>;
}

/// The socket of an endpoint, which must also use its [runtime](Self::runtime).
#[derive(Debug)]
pub(super) struct BatchingSocket(pub(super) Arc<dyn AsyncUdpSocket>);

#[derive(Default)]
struct Batch {
    /// It is `None` while the batch is empty.
    envelope: Option<Envelope>,
    contents: Vec<u8>,
}

/// What all packets of a batch have in common. Only the last may be shorter.
#[derive(Clone, Copy, PartialEq)]
struct Envelope {
    destination: SocketAddr,
    src_ip: Option<IpAddr>,
    ecn: Option<EcnCodepoint>,
    packet_bytes: usize,
}

impl Envelope {
    fn of(&Transmit { destination, src_ip, ecn, .. }: &Transmit, packet_bytes: usize) -> Self {
        Self { destination, src_ip, ecn, packet_bytes }
    }
}

impl Batch {
    /// The envelope of the packets that may still join.
    fn open_envelope(&self) -> Option<Envelope> {
        self.envelope.filter(|envelope| self.contents.len().is_multiple_of(envelope.packet_bytes))
    }

    fn can_take(&self, transmit: &Transmit, packets_max: usize) -> bool {
        self.open_envelope().is_some_and(|envelope| {
            let (bytes, packet_bytes) = (transmit.contents.len(), envelope.packet_bytes);
            envelope == Envelope::of(transmit, transmit.segment_size.unwrap_or(bytes.max(packet_bytes)))
                && self.contents.len() + bytes <= BYTES_MAX.min(packets_max * packet_bytes)
        })
    }

    /// After an error, nothing of `transmit` has been taken.
    fn add(&mut self, transmit: &Transmit, socket: &dyn AsyncUdpSocket) -> io::Result<()> {
        if !self.can_take(transmit, socket.max_transmit_segments()) {
            self.send(socket)?;
            // Nothing can follow a short packet, and little does follow a single one.
            let full_size =
                transmit.segment_size.filter(|size| transmit.contents.len().is_multiple_of(*size));
            let Some(packet_bytes) = full_size else { return socket.try_send(transmit) };
            self.envelope = Some(Envelope::of(transmit, packet_bytes));
            self.contents.reserve(BYTES_MAX);
        }
        self.contents.extend_from_slice(transmit.contents);
        Ok(())
    }

    /// The batch stays only if the socket is full.
    fn send(&mut self, socket: &dyn AsyncUdpSocket) -> io::Result<()> {
        let Some(Envelope { destination, src_ip, ecn, packet_bytes }) = self.envelope else { return Ok(()) };
        let (contents, segment_size) = (&self.contents, Some(packet_bytes));
        let sent = socket.try_send(&Transmit { destination, src_ip, ecn, contents, segment_size });
        if !sent.as_ref().is_err_and(is_full) {
            *self = Self::default();
        }
        sent
    }
}

fn is_full(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

/// Polls a task of `quinn` again while the packets of another such turn would fit the batch.
fn poll_turns(task: &mut Task, context: &mut Context<'_>) -> Poll<()> {
    let joinable_bytes = || {
        BATCH.with(|batch| {
            let batch = batch.borrow();
            batch.open_envelope().map_or(0, |_| batch.contents.len())
        })
    };
    loop {
        let before = joinable_bytes();
        let polled = task.as_mut().poll(context);
        let after = joinable_bytes();
        if polled.is_ready() || after <= before || after + (after - before) > BYTES_MAX {
            return polled;
        }
    }
}

/// Runs a task of `quinn`, and sends its batch whenever it yields.
fn with_batches(mut task: Task, socket: Arc<dyn AsyncUdpSocket>) -> impl Future<Output = ()> {
    let mut poller = None;
    let run = poll_fn(move |context| {
        let polled = poll_turns(&mut task, context);
        while BATCH.with(|batch| batch.borrow_mut().send(&*socket)).is_err_and(|error| is_full(&error)) {
            let poller = poller.get_or_insert_with(|| Arc::clone(&socket).create_io_poller());
            if !matches!(poller.as_mut().poll_writable(context), Poll::Ready(Ok(()))) {
                break;
            }
        }
        polled
    });
    BATCH.scope(RefCell::default(), run)
}

impl BatchingSocket {
    pub(super) fn runtime(&self) -> Arc<dyn Runtime> {
        let socket = Arc::clone(&self.0);
        quic_runtime::wrapping_tasks(move |task| with_batches(task, Arc::clone(&socket)))
    }
}

impl AsyncUdpSocket for BatchingSocket {
    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        // Refusals of handshakes come from a task that is not one of `quinn`.
        BATCH
            .try_with(|batch| batch.borrow_mut().add(transmit, &*self.0))
            .unwrap_or_else(|_| self.0.try_send(transmit))
    }

    fn poll_recv(
        &self,
        context: &mut Context,
        buffers: &mut [IoSliceMut<'_>],
        batches: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_recv(context, buffers, batches)
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.0).create_io_poller()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.0.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.0.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.0.may_fragment()
    }
}

#[cfg(test)]
mod tests;
