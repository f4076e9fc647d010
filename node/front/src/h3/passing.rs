//! A socket that passes on the datagrams of other nodes' connections, and takes those that other nodes have passed here.
//!
//! The endpoint sees a passed datagram as if it had come from the client, and so responds directly.

use std::{
    io::{self, IoSliceMut},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit},
};
use starling_flows::{Flows, quic::Routed};

pub(super) struct PassingSocket {
    pub(super) socket: Arc<dyn AsyncUdpSocket>,
    pub(super) address: SocketAddr,
    pub(super) flows: Flows,
}

impl PassingSocket {
    /// Leaves in a batch only the datagrams for this node. One client may have connections to several nodes from one port.
    fn sort(&self, batch: &mut RecvMeta, buffer: &mut [u8]) {
        if let Some(opened) = self.flows.open_envelope(&buffer[..batch.len]) {
            let length = opened.datagram_bytes;
            *batch = RecvMeta {
                addr: opened.client,
                len: length,
                stride: length,
                ecn: None,
                dst_ip: Some(opened.service),
            };
            return;
        }

        let service = SocketAddr::new(batch.dst_ip.unwrap_or(self.address.ip()), self.address.port());
        let mut kept_bytes = 0;
        for start in (0..batch.len).step_by(batch.stride.max(1)) {
            let datagram = start..batch.len.min(start + batch.stride);
            match self.flows.route(&buffer[datagram.clone()], batch.addr, service) {
                Routed::Here => {
                    if kept_bytes < start {
                        buffer.copy_within(datagram.clone(), kept_bytes);
                    }
                    kept_bytes += datagram.len();
                }
                Routed::Passed => {}
                Routed::Reset(contents) => {
                    let (destination, src_ip) = (batch.addr, batch.dst_ip);
                    let reset =
                        Transmit { destination, ecn: None, contents: &contents, segment_size: None, src_ip };
                    // The client's next packet causes another.
                    let _ = self.socket.try_send(&reset);
                }
            }
        }
        batch.len = kept_bytes;
    }
}

impl AsyncUdpSocket for PassingSocket {
    fn poll_recv(
        &self,
        context: &mut Context,
        buffers: &mut [IoSliceMut<'_>],
        batches: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.socket.poll_recv(context, buffers, batches))?;
        for (batch, buffer) in batches.iter_mut().zip(buffers).take(count) {
            self.sort(batch, buffer);
        }
        Poll::Ready(Ok(count))
    }

    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        self.socket.try_send(transmit)
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

impl std::fmt::Debug for PassingSocket {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.socket.fmt(out)
    }
}
