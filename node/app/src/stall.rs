//! Tells a path that drops large packets from a closed port.

use std::time::Duration;

use tokio::{
    net::{TcpStream, ToSocketAddrs},
    time::timeout,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) const REMEDY: &str = "unless a machine is overloaded, the path drops large packets: lower the MTU of both \
                                 machines, or allow ICMP between them";

/// Whether a TCP connection opens. That takes only small packets, unlike the handshake of TLS.
pub(crate) async fn connects(address: impl ToSocketAddrs) -> bool {
    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}
