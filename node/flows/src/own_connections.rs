//! Asks the kernel whether this machine has a TCP connection, as `ss` does: see sock_diag(7). That needs no privilege, and
//! covers the connections of all processes of the node, and those that are still opening or closing.

use std::{
    io::{self, Read},
    net::IpAddr,
};

use bytes::BufMut;
use nix::libc::{AF_INET, AF_INET6, AF_NETLINK, IPPROTO_TCP, NETLINK_SOCK_DIAG, NLM_F_REQUEST};
use socket2::{Socket, Type};

use crate::packet::Flow;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_FIN_WAIT1: u8 = 4;
const TCP_FIN_WAIT2: u8 = 5;
const TCP_TIME_WAIT: u8 = 6;
const TCP_LAST_ACK: u8 = 9;
const TCP_LISTEN: u8 = 10;
const TCP_CLOSING: u8 = 11;
/// The lengths of `struct nlmsghdr`, and of that with `struct inet_diag_req_v2`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = 72;

#[derive(Debug, PartialEq)]
pub(crate) enum Found {
    Open,
    /// This side has closed it, and may have bytes left to send. A killed process leaves its connections so, for minutes.
    Closing,
}

pub(crate) struct OwnConnections(Socket);

impl OwnConnections {
    pub fn open() -> io::Result<Self> {
        let kind = Type::DGRAM.nonblocking();
        Socket::new(AF_NETLINK.into(), kind, Some(NETLINK_SOCK_DIAG.into())).map(Self)
    }

    pub fn find(&self, flow: Flow) -> io::Result<Option<Found>> {
        // The kernel has queued its reply when this returns.
        self.0.send(&request(flow))?;
        let mut reply = [0; HEADER_BYTES + 2];
        (&self.0).read_exact(&mut reply)?;
        if u16::from_ne_bytes([reply[4], reply[5]]) != SOCK_DIAG_BY_FAMILY {
            return Ok(None);
        }
        Ok(match reply[HEADER_BYTES + 1] {
            // Without the connection, the kernel finds the listener of its port, or the rest of an earlier one from the same port.
            TCP_LISTEN | TCP_TIME_WAIT => None,
            TCP_FIN_WAIT1 | TCP_FIN_WAIT2 | TCP_LAST_ACK | TCP_CLOSING => Some(Found::Closing),
            _ => Some(Found::Open),
        })
    }
}

fn request(Flow { client, service }: Flow) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(REQUEST_BYTES);
    bytes.put_u32_ne(REQUEST_BYTES as u32);
    bytes.put_u16_ne(SOCK_DIAG_BY_FAMILY);
    bytes.put_u16_ne(NLM_F_REQUEST as u16);
    bytes.resize(HEADER_BYTES, 0);

    let family = if client.is_ipv4() { AF_INET } else { AF_INET6 };
    let (all_states, any_interface, no_cookie) = (u32::MAX, 0, u64::MAX);
    bytes.put_slice(&[family as u8, IPPROTO_TCP as u8, 0, 0]);
    bytes.put_u32_ne(all_states);
    bytes.put_u16(service.port());
    bytes.put_u16(client.port());
    for address in [service.ip(), client.ip()] {
        let end = bytes.len() + 16;
        match address {
            IpAddr::V4(address) => bytes.put_slice(&address.octets()),
            IpAddr::V6(address) => bytes.put_slice(&address.octets()),
        }
        bytes.resize(end, 0);
    }
    bytes.put_u32_ne(any_interface);
    bytes.put_u64_ne(no_cookie);
    bytes
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_is_found_and_neither_its_listener_nor_a_closed_port() {
        let own = OwnConnections::open().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let service = listener.local_addr().unwrap();
        let stream = TcpStream::connect(service).unwrap();
        let client = stream.local_addr().unwrap();
        let stranger = SocketAddr::from(([127, 0, 0, 2], client.port()));

        assert_eq!(own.find(Flow { client, service }).unwrap(), Some(Found::Open));
        assert_eq!(own.find(Flow { client: stranger, service }).unwrap(), None);
        assert_eq!(own.find(Flow { client, service: stranger }).unwrap(), None);

        let (accepted, _) = listener.accept().unwrap();
        accepted.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(own.find(Flow { client, service }).unwrap(), Some(Found::Closing));
    }
}
