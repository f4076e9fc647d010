//! Several UDP sockets on one port, each with its own endpoint.
//!
//! The kernel picks the socket by the first byte of a packet's connection id, and an endpoint issues only ids that lead to
//! itself. A client that changes its address thus keeps its endpoint. Closing a socket renumbers the others, so all must
//! stay open until the last connection has ended.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use nix::{
    libc::{
        BPF_A, BPF_ABS, BPF_ALU, BPF_B, BPF_JA, BPF_JMP, BPF_JSET, BPF_LD, BPF_MOD, BPF_RET, sock_filter,
        sock_fprog,
    },
    sys::socket::{setsockopt, sockopt::AttachReusePortCbpf},
};
use quinn_proto::{ConnectionId, ConnectionIdGenerator, HashedConnectionIdGenerator, InvalidCid};
use socket2::SockRef;
use starling_base::listen;

/// Binds `count` sockets in the kernel's order, or one if the system cannot steer packets among them.
pub(crate) fn bind(address: SocketAddr, count: usize) -> io::Result<Vec<UdpSocket>> {
    // The first one does not share its port yet, so it fails if another process is there.
    let mut sockets = vec![listen::quic(address)?];
    if count > 1 {
        match join(&sockets[0], count) {
            Ok(others) => sockets.extend(others),
            Err(error) => tracing::warn!(%address, %error, "HTTP/3 has one socket instead of {count}"),
        }
    }
    Ok(sockets)
}

fn join(first: &UdpSocket, count: usize) -> io::Result<Vec<UdpSocket>> {
    let address = first.local_addr()?;
    SockRef::from(first).set_reuse_port(true)?;
    let another = |_| {
        let socket = listen::udp(address)?;
        listen::enlarge_buffers(&socket);
        socket.set_reuse_port(true)?;
        socket.bind(&address.into())?;
        Ok(UdpSocket::from(socket))
    };
    let others = (1..count).map(another).collect::<io::Result<_>>()?;
    let step = |code: u32, k| sock_filter { code: code as u16, jt: 0, jf: 0, k };
    let load_byte = |offset| step(BPF_LD | BPF_B | BPF_ABS, offset);
    // The highest bit marks a long header, whose id begins at byte 6 instead of 1 (RFC 8999 section 5).
    let mut program = [
        load_byte(0),
        sock_filter { jf: 2, ..step(BPF_JMP | BPF_JSET, 0x80) },
        load_byte(6),
        step(BPF_JMP | BPF_JA, 1),
        load_byte(1),
        step(BPF_ALU | BPF_MOD, count as u32),
        step(BPF_RET | BPF_A, 0),
    ];
    setsockopt(
        first,
        AttachReusePortCbpf,
        &sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() },
    )?;
    Ok(others)
}

/// The hashed part of an id has only 24 random bits, and `quinn` does not check that the id of a Retry is unused. Without these further
/// bytes, some handshakes at a busy node would reach another client's connection, and time out.
const RANDOM_BYTES: usize = 4;

/// The connection ids that lead to one of `count` sockets.
pub(super) struct SocketIds {
    pub(super) all: HashedConnectionIdGenerator,
    pub(super) socket: usize,
    pub(super) count: usize,
}

impl SocketIds {
    fn leads_here(&self, id: &ConnectionId) -> bool {
        id.first().is_some_and(|byte| usize::from(*byte) % self.count == self.socket)
    }
}

impl ConnectionIdGenerator for SocketIds {
    fn generate_cid(&mut self) -> ConnectionId {
        loop {
            let id = self.all.generate_cid();
            if self.leads_here(&id) {
                return ConnectionId::new(&[&id[..], &rand::random::<[u8; RANDOM_BYTES]>()].concat());
            }
        }
    }

    /// The kernel steers a batch from one address by its first packet. A stray one must not reset another endpoint's connection.
    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        let hashed = id.get(..self.all.cid_len()).filter(|_| self.leads_here(id)).ok_or(InvalidCid)?;
        self.all.validate(&ConnectionId::new(hashed))
    }

    fn cid_len(&self) -> usize {
        self.all.cid_len() + RANDOM_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        self.all.cid_lifetime()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn the_ids_of_a_busy_endpoint_are_valid_and_distinct() {
        let mut ids = SocketIds { all: HashedConnectionIdGenerator::new(), socket: 1, count: 2 };
        let issued: HashSet<_> = (0..20_000).map(|_| ids.generate_cid()).collect();
        assert_eq!(issued.len(), 20_000);
        assert!(issued.iter().all(|id| id.len() == ids.cid_len() && ids.validate(id).is_ok()));
    }
}
