//! Client transports, cleartext or TLS.

use std::{
    io::{self, IoSlice, Write},
    time::Duration,
};

use bytes::Buf;
use starling_base::tcp;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;

/// A connection to a client.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    fn socket(&self) -> &TcpStream;

    /// The socket, if what is written goes to it unchanged.
    fn as_cleartext(&self) -> Option<&TcpStream> {
        None
    }

    /// Encrypts the first `bytes` of `output` as one TLS record, which the next write or flush sends. Returns how many it took,
    /// which is zero without TLS or if the buffer is full.
    fn buffer_record(&mut self, _output: &mut impl Buf, _bytes: usize) -> io::Result<usize> {
        Ok(0)
    }

    /// Makes the drop send a reset, so that a truncated response does not look complete.
    fn reset_on_drop(&self) {
        // Failure means that the socket is closed already.
        let _ = self.socket().set_zero_linger();
    }

    /// How long the client has taken nothing. A blocked write does not show that, because the kernel asks for more only
    /// when hundreds of kilobytes have left.
    fn stall_time(&self) -> Duration {
        tcp::info(self.socket()).map_or(Duration::MAX, |info| info.stalled)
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

    fn buffer_record(&mut self, output: &mut impl Buf, bytes: usize) -> io::Result<usize> {
        let mut record = output.take(bytes);
        let mut slices = [IoSlice::new(&[]); 16];
        let count = record.chunks_vectored(&mut slices);
        let taken = self.get_mut().1.writer().write_vectored(&slices[..count])?;
        record.advance(taken);
        Ok(taken)
    }
}
