//! The sockets between nodes.
//!
//! Messages arrive at the UDP port of the link, so that no firewall needs a new rule. The kernel steers them to a second socket
//! of that port by their first bytes.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
};

use nix::{
    libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W, MSG_ERRQUEUE, sock_filter},
    sys::socket::{setsockopt, sockopt},
};
use socket2::SockRef;
use starling_base::listen::{
    self, PassedSocket, inherited,
    shared_port::{self, step},
};

use crate::message::MARK;

/// Where a node receives messages, and the socket from which it sends them.
pub struct Port {
    pub(crate) address: SocketAddr,
    pub(crate) receiver: UdpSocket,
    /// It has a port of its own. The recipient's kernel may merge datagrams from one port, and steers them by the first.
    pub(crate) sender: UdpSocket,
}

impl Port {
    /// Shares the port of the link's socket, which must be the first of that port.
    pub fn beside(link: PassedSocket) -> io::Result<Self> {
        let (address, link) = (link.address, UdpSocket::from(link.socket));
        let receiver = match inherited::udp(address) {
            Some(inherited) => inherited,
            None => shared_port::another(&link)?,
        };
        let mut program = [
            step(BPF_LD | BPF_W | BPF_ABS, 0),
            sock_filter { jf: 1, ..step(BPF_JMP | BPF_JEQ, u32::from_be_bytes(MARK)) },
            step(BPF_RET, 1),
            step(BPF_RET, 0),
        ];
        shared_port::steer(&link, &mut program)?;

        let sender = listen::quic(SocketAddr::new(address.ip(), 0))?;
        if address.is_ipv4() {
            setsockopt(&sender, sockopt::Ipv4RecvErr, &true)?;
        } else {
            setsockopt(&sender, sockopt::Ipv6RecvErr, &true)?;
        }
        Ok(Self { address, receiver, sender })
    }

    /// The destination of the next sent datagram for which an ICMP error has come back: see `IP_RECVERR` in ip(7).
    pub(crate) fn next_refusal(&self) -> Option<SocketAddr> {
        let (_, address) = SockRef::from(&self.sender).recv_from_with_flags(&mut [], MSG_ERRQUEUE).ok()?;
        address.as_socket()
    }

    /// The socket that a successor adopts, after that of the link.
    pub fn copy_socket(&self) -> io::Result<PassedSocket> {
        PassedSocket::copy(self.address, &self.receiver)
    }
}
