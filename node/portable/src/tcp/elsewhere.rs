//! Only Linux tells enough of a connection for these settings, so other systems keep their defaults.

use tokio::net::TcpStream;

pub fn bound_buffer_if_near(_: &TcpStream) {}

pub fn leave_bbr_if_local(_: &TcpStream) {}
