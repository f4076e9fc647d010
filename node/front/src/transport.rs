//! Client transports, cleartext or TLS.

use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;

/// A connection to a client.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Makes the drop send a reset, so that a truncated response does not look complete.
    fn reset_on_drop(&self);

    /// The socket, if what is written goes to it unchanged.
    fn as_cleartext(&self) -> Option<&TcpStream> {
        None
    }
}

impl Transport for TcpStream {
    fn reset_on_drop(&self) {
        // Failure means that the socket is closed already.
        let _ = self.set_zero_linger();
    }

    fn as_cleartext(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Transport for TlsStream<TcpStream> {
    fn reset_on_drop(&self) {
        self.get_ref().0.reset_on_drop();
    }
}
