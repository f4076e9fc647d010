//! Finds an address of this machine, without sending anything.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr, UdpSocket},
};

/// Addresses for documentation, to which only a default route leads.
const OUTSIDE: [&str; 2] = ["198.51.100.1:9", "[2001:db8::1]:9"];

/// The source address of the route to the first of these peers that has one, or else of the default route.
pub fn local_address(peers: &[String]) -> Option<IpAddr> {
    let source = |to: SocketAddr| {
        let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(to).and_then(|()| socket.local_addr()).ok().map(|local| local.ip())
    };
    peers.iter().map(String::as_str).chain(OUTSIDE).filter_map(|to| to.parse().ok()).find_map(source)
}

/// The former address while the machine has it, or else its present one.
pub(super) fn present(former: SocketAddr, peers: &[String]) -> SocketAddr {
    if !is_lost(former) {
        return former;
    }
    // The first node has no peers, but may still be in the network of its former address.
    let found = local_address(&[peers, &[former.to_string()]].concat());
    found.map_or(former, |address| SocketAddr::new(address, former.port()))
}

pub(super) fn is_lost(address: SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}
