//! Several UDP sockets on one port, among which a program of classic BPF chooses: see `SO_REUSEPORT` in socket(7).
//!
//! The sockets are numbered in the order in which they were bound. Closing one gives its number to the last.

use std::{io, net::UdpSocket};

use nix::{
    libc::{sock_filter, sock_fprog},
    sys::socket::{setsockopt, sockopt::AttachReusePortCbpf},
};
use socket2::SockRef;

/// Binds one more socket to the port of `first`.
pub fn another(first: &UdpSocket) -> io::Result<UdpSocket> {
    let address = first.local_addr()?;
    SockRef::from(first).set_reuse_port(true)?;
    let socket = super::udp(address)?;
    super::enlarge_buffers(&socket);
    socket.set_reuse_port(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Sets the program for the port of `socket`. It reads a datagram's payload, and returns the number of a socket.
pub fn steer(socket: &UdpSocket, program: &mut [sock_filter]) -> io::Result<()> {
    let program = sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    Ok(setsockopt(socket, AttachReusePortCbpf, &program)?)
}

/// An instruction whose jumps lead to the next one.
pub fn step(code: u32, operand: u32) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf: 0, k: operand }
}
