//! Several UDP sockets on one port, each with its own endpoint.
//!
//! A connection id ends with the number of its endpoint's socket, and the kernel steers by that number. A client thus keeps its
//! endpoint when it changes its address, and when another process takes over the port. Handshakes go to the sockets of the newest
//! process, by the first byte of their id.
//!
//! Closing a socket renumbers the others. A process therefore keeps all sockets of the port open, passes them on, and reads those
//! that no earlier process still reads. The ids of other nodes have any number, so none may lead to a socket that nobody reads.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    os::{linux::net::SocketAddrExt, unix::net as unix},
    time::Duration,
};

use nix::{
    libc::{
        BPF_ABS, BPF_ALU, BPF_B, BPF_H, BPF_JA, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_LD, BPF_MOD, BPF_RET,
        sock_filter,
    },
    sys::stat::fstat,
};
use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid};
use starling_base::listen::{
    self, Overlap, inherited,
    shared_port::{self, step},
};
use starling_flows::quic::{ConnectionIds, ID_BYTES, NAMING_BYTES};

/// Where an id has the number of its socket.
const NUMBER_AT: usize = NAMING_BYTES;
/// Packets for the sockets of a former process are lost for at most this long after its end.
const FORMER_CHECK_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Port {
    /// In the kernel's order, which gives each its number.
    pub(crate) sockets: Vec<UdpSocket>,
    /// The numbers of those that this process reads.
    pub(crate) own: Vec<u16>,
    /// The numbers of those that former processes read.
    former: Vec<u16>,
    pub(super) is_inherited: bool,
    claims: Vec<unix::UnixDatagram>,
}

/// Takes `count` sockets, or one if the system cannot steer packets among them.
pub(crate) fn bind(address: SocketAddr, count: usize) -> io::Result<Port> {
    let mut sockets: Vec<_> = std::iter::from_fn(|| inherited::udp(address)).collect();
    let is_inherited = !sockets.is_empty();
    if !is_inherited {
        // It does not share its port yet, so this fails if another process is there.
        sockets.push(listen::quic(address)?);
    }
    let mut port = Port { sockets, own: Vec::new(), former: Vec::new(), is_inherited, claims: Vec::new() };
    match port.claim(count).and_then(|()| port.steer()) {
        Err(error) if !is_inherited => {
            tracing::warn!(%address, %error, "HTTP/3 has one socket instead of {count}");
            port.sockets.truncate(1);
            port.own = vec![0];
        }
        steered => steered?,
    }
    Ok(port)
}

impl Port {
    fn claim(&mut self, count: usize) -> io::Result<()> {
        for number in 0..u16::MAX {
            if usize::from(number) == self.sockets.len() {
                self.sockets.push(shared_port::another(&self.sockets[0])?);
            }
            match unix::UnixDatagram::bind_addr(&self.claim_of(number)?) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => continue,
                claim => self.claims.push(claim?),
            }
            self.own.push(number);
            if self.own.len() == count {
                self.former = self.read_by_others()?;
                return Ok(());
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    /// A claim is a name in the abstract namespace of unix(7), which the kernel frees however the process ends.
    fn claim_of(&self, number: u16) -> io::Result<unix::SocketAddr> {
        let name = format!("starling-quic-{}", fstat(&self.sockets[usize::from(number)])?.st_ino);
        unix::SocketAddr::from_abstract_name(name)
    }

    fn read_by_others(&self) -> io::Result<Vec<u16>> {
        let mut numbers = Vec::new();
        for number in (0..self.sockets.len() as u16).filter(|number| !self.own.contains(number)) {
            if unix::UnixDatagram::unbound()?.connect_addr(&self.claim_of(number)?).is_ok() {
                numbers.push(number);
            }
        }
        Ok(numbers)
    }

    /// Steers packets away from the sockets of each former process that ends, until a successor takes over the steering.
    pub(crate) async fn follow_former(&mut self, overlap: &Overlap) {
        while !self.former.is_empty() {
            tokio::time::sleep(FORMER_CHECK_EVERY).await;
            if overlap.has_begun() {
                return;
            }
            let Ok(former) = self.read_by_others() else { continue };
            if former != self.former {
                self.former = former;
                if let Err(error) = self.steer() {
                    tracing::warn!(%error, "HTTP/3 packets of other nodes may be lost");
                }
            }
        }
    }

    fn steer(&self) -> io::Result<()> {
        if self.sockets.len() == 1 {
            return Ok(());
        }
        let load_byte = |offset| step(BPF_LD | BPF_B | BPF_ABS, offset);
        let choose = |value: u32, number: u16| {
            [sock_filter { jf: 1, ..step(BPF_JMP | BPF_JEQ, value) }, step(BPF_RET, number.into())]
        };
        // A short header names its socket, unless nobody reads that.
        let mut of_short_header = vec![step(BPF_LD | BPF_H | BPF_ABS, 1 + NUMBER_AT as u32)];
        of_short_header
            .extend(self.own.iter().chain(&self.former).flat_map(|&number| choose(number.into(), number)));
        of_short_header.push(load_byte(1));

        let mut program = vec![
            // The highest bit marks a long header, whose id begins at byte 6 instead of 1 (RFC 8999 section 5).
            load_byte(0),
            sock_filter { jf: 2, ..step(BPF_JMP | BPF_JSET, 0x80) },
            load_byte(6),
            step(BPF_JMP | BPF_JA, of_short_header.len() as u32),
        ];
        program.extend(of_short_header);
        // The first byte of the id picks one of this process's sockets.
        program.push(step(BPF_ALU | BPF_MOD, self.own.len() as u32));
        program.extend((0..).zip(&self.own).flat_map(|(place, &number)| choose(place, number)));
        // No packet comes this far, but the kernel wants every jump to have a target.
        program.push(step(BPF_RET, 0));
        shared_port::steer(&self.sockets[0], &mut program)
    }
}

/// One socket among those of its port.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) number: u16,
    /// Its position among the `count` sockets of this process.
    pub(super) position: usize,
    pub(super) count: usize,
    pub(super) is_inherited: bool,
    pub(super) overlap: Overlap,
}

impl Place {
    fn gets_handshake(&self, id: &[u8]) -> bool {
        id.first().is_some_and(|byte| usize::from(*byte) % self.count == self.position)
    }

    /// Whether no other endpoint can have a connection with this id.
    fn answers_for(&self, id: &[u8]) -> bool {
        let Some(&[high, low]) = id.get(NUMBER_AT..) else { return false };
        let number = u16::from_be_bytes([high, low]);
        let is_alone = !self.is_inherited && !self.overlap.has_begun();
        number == self.number || (is_alone && usize::from(number) >= self.count)
    }
}

/// The connection ids that lead to one socket.
pub(super) struct SocketIds {
    pub(super) of_node: ConnectionIds,
    pub(super) place: Place,
}

impl ConnectionIdGenerator for SocketIds {
    fn generate_cid(&mut self) -> ConnectionId {
        loop {
            let naming = self.of_node.generate();
            if self.place.gets_handshake(&naming) {
                return ConnectionId::new(&[&naming[..], &self.place.number.to_be_bytes()].concat());
            }
        }
    }

    /// The kernel steers a batch from one address by its first packet. A stray one must not reset another endpoint's connection.
    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        if self.of_node.is_own(id) && self.place.answers_for(id) { Ok(()) } else { Err(InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use starling_base::secret::ClusterSecret;

    use super::*;

    fn ids(number: u16) -> SocketIds {
        let place = Place { number, position: 1, count: 2, is_inherited: false, overlap: Overlap::default() };
        SocketIds { of_node: ConnectionIds::alone(&ClusterSecret::derive(b"node.key")), place }
    }

    #[test]
    fn the_ids_of_a_busy_endpoint_are_valid_and_distinct() {
        let mut ids = ids(1);
        let issued: HashSet<_> = (0..20_000).map(|_| ids.generate_cid()).collect();
        assert_eq!(issued.len(), 20_000);
        assert!(issued.iter().all(|id| id.len() == ids.cid_len() && ids.validate(id).is_ok()));
    }

    #[test]
    fn an_endpoint_resets_no_connection_that_another_may_have() {
        let (own, of_sibling, of_other_process) = (ids(1), ids(0).generate_cid(), ids(3).generate_cid());
        assert!(own.validate(&of_sibling).is_err());
        assert!(own.validate(&of_other_process).is_ok(), "that process has ended");
        own.place.overlap.begin();
        assert!(own.validate(&of_other_process).is_err(), "it may be the successor");
    }
}
