//! Client transports, cleartext or TLS.

use std::time::Duration;

use nix::{getsockopt_impl, libc, sockopt_impl, sys::socket::getsockopt};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;

/// The positions of `tcpi_last_data_sent` and `tcpi_last_ack_recv` among the words of Linux's `struct tcp_info`.
const LAST_DATA_SENT: usize = 11;
const LAST_ACK_RECEIVED: usize = 14;

sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u32; LAST_ACK_RECEIVED + 1]);

/// A connection to a client.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    fn socket(&self) -> &TcpStream;

    /// The socket, if what is written goes to it unchanged.
    fn as_cleartext(&self) -> Option<&TcpStream> {
        None
    }

    /// Makes the drop send a reset, so that a truncated response does not look complete.
    fn reset_on_drop(&self) {
        // Failure means that the socket is closed already.
        let _ = self.socket().set_zero_linger();
    }

    /// How long the client has taken nothing. A blocked write does not show that, because the kernel asks for more only
    /// when hundreds of kilobytes have left.
    fn stall_time(&self) -> Duration {
        getsockopt(self.socket(), TcpInfo).map_or(Duration::MAX, |info| {
            Duration::from_millis(info[LAST_DATA_SENT].max(info[LAST_ACK_RECEIVED]).into())
        })
    }
}

impl Transport for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }

    fn as_cleartext(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Transport for TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }
}
