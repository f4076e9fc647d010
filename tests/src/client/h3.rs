//! A minimal HTTP/3 client (RFC 9114) that shares no code with the node.

use std::{io, net::SocketAddr, sync::Arc};

use quinn::{ClientConfig, Connection, Endpoint, SendStream, crypto::rustls::QuicClientConfig};

use super::{TestCa, tls::client};

/// A connection over QUIC.
pub struct H3Client {
    connection: Connection,
    host: String,
    _endpoint: Endpoint,
    _control: SendStream,
}

impl H3Client {
    /// Connects to a node that shows a certificate of `ca` for `host`.
    pub async fn connect(ca: &TestCa, address: SocketAddr, host: &str) -> io::Result<Self> {
        let config = QuicClientConfig::try_from(client(ca.roots(), &["h3"]).map_err(io::Error::other)?);
        let config = ClientConfig::new(Arc::new(config.map_err(io::Error::other)?));
        let local = if address.ip().is_loopback() { [127, 0, 0, 1] } else { [0; 4] };
        let endpoint = Endpoint::client(SocketAddr::from((local, 0)))?;
        let connecting = endpoint.connect_with(config, address, host).map_err(io::Error::other)?;
        let connection = connecting.await?;
        let mut control = connection.open_uni().await?;
        // A control stream, with settings of which none is named.
        control.write_all(&[0x0, 0x4, 0x0]).await?;
        Ok(Self { connection, host: host.to_owned(), _endpoint: endpoint, _control: control })
    }

    /// The raw connection, for tests that violate the protocol.
    pub fn quic(&self) -> &Connection {
        &self.connection
    }

    /// The frame that asks for a path, followed by `more` field lines of the static table.
    pub fn request(&self, path: &str, more: &[u8]) -> Vec<u8> {
        // RFC 9204: no dynamic table; `:method: GET` and `:scheme: https`; then values for `:authority` and `:path`.
        let mut fields = vec![0, 0, 0xc0 | 17, 0xc0 | 23];
        for (name, value) in [(0x50, self.host.as_str()), (0x51, path)] {
            fields.extend([name, u8::try_from(value.len()).expect("a short text")]);
            fields.extend_from_slice(value.as_bytes());
        }
        fields.extend_from_slice(more);
        let length = u32::try_from(fields.len()).expect("few fields") | 0x8000_0000;
        [&[0x1][..], &length.to_be_bytes(), &fields].concat()
    }

    /// The body of a 200; another status is an error.
    pub async fn get(&self, path: &str) -> io::Result<Vec<u8>> {
        let (mut send, mut receive) = self.connection.open_bi().await?;
        send.write_all(&self.request(path, &[])).await?;
        send.finish()?;
        let answer = receive.read_to_end(1 << 20).await.map_err(io::Error::other)?;
        let (mut rest, mut body, mut is_ok) = (&answer[..], Vec::new(), false);
        while !rest.is_empty() {
            let (kind, length) = (integer(&mut rest), integer(&mut rest));
            let (payload, after) = rest.split_at(length);
            match kind {
                0x0 => body.extend_from_slice(payload),
                // `:status: 200` comes first.
                0x1 => is_ok = payload[2] == 0xc0 | 25,
                _ => {}
            }
            rest = after;
        }
        if is_ok { Ok(body) } else { Err(io::Error::other("the status is not 200")) }
    }
}

/// RFC 9000 section 16.
fn integer(bytes: &mut &[u8]) -> usize {
    let (integer, rest) = bytes.split_at(1 << (bytes[0] >> 6));
    *bytes = rest;
    integer[1..].iter().fold(usize::from(integer[0] & 0x3f), |value, byte| value << 8 | usize::from(*byte))
}
