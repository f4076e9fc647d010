//! The PROXY protocol, versions 1 and 2, by which a TCP load balancer reports the client's address.
//!
//! It is accepted from trusted proxies only. No HTTP request or TLS handshake starts like its header, so that is
//! optional unless the operator demands it. A proxy that sends no header counts as the client. Section numbers refer to
//! <https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt>.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use starling_base::handler::Scheme;
use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    time::{sleep, timeout},
};

/// The start of a version 2 header (2.2).
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest header of version 1, its end included (2.1).
const V1_BYTES_MAX: usize = 107;
/// The longest accepted version 2 header. It may carry a client certificate, which is ignored.
const V2_BYTES_MAX: usize = 8 << 10;
/// The polling interval for the rest of a partial header.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// The client that a header describes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProxiedClient {
    /// `None` for the proxy's own connections, such as health checks.
    pub(crate) from: Option<SocketAddr>,
    /// Whether the proxy terminated TLS.
    pub(crate) scheme: Option<Scheme>,
}

/// The result of parsing a connection's first bytes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Read {
    /// More bytes are needed.
    More,
    /// No header.
    Other,
    /// A header of this many bytes.
    Header(usize, ProxiedClient),
    /// A malformed header.
    Broken,
}

/// Takes a header from the start of a connection, if there is one. An error means that the connection is of no use.
pub(crate) async fn take(
    stream: &mut TcpStream,
    is_required: bool,
    time_limit: Duration,
) -> io::Result<ProxiedClient> {
    let absent =
        || (!is_required).then(ProxiedClient::default).ok_or(io::Error::from(io::ErrorKind::InvalidData));
    let reading = async {
        let mut bytes = vec![0; 256];
        loop {
            let seen = stream.peek(&mut bytes).await?;
            match read(&bytes[..seen]) {
                _ if seen == 0 => return absent(),
                Read::Other => return absent(),
                Read::Header(length, told) => {
                    stream.read_exact(&mut bytes[..length]).await?;
                    return Ok(told);
                }
                Read::Broken => return Err(io::ErrorKind::InvalidData.into()),
                Read::More if seen == bytes.len() => bytes.resize(V2_BYTES_MAX, 0),
                // Peeked bytes keep the socket readable, so readiness cannot signal more.
                Read::More => sleep(LOOK_AGAIN).await,
            }
        }
    };
    // A silent client is left to the request head timeout.
    timeout(time_limit, reading).await.unwrap_or_else(|_| absent())
}

pub(crate) fn read(bytes: &[u8]) -> Read {
    let begins = |with: &[u8]| bytes.iter().zip(with).all(|(a, b)| a == b);
    let (v1, v2) = (b"PROXY ", &SIGNATURE[..]);
    match bytes.len() {
        length if begins(v1) => {
            if length < v1.len() {
                Read::More
            } else {
                version1(bytes)
            }
        }
        length if begins(v2) => {
            if length < v2.len() {
                Read::More
            } else {
                version2(bytes)
            }
        }
        _ => Read::Other,
    }
}

/// `PROXY TCP4 192.0.2.7 198.51.100.1 4711 443`, and the end of the line.
fn version1(bytes: &[u8]) -> Read {
    let Some(end) = bytes.windows(2).take(V1_BYTES_MAX - 1).position(|pair| pair == b"\r\n") else {
        return if bytes.len() < V1_BYTES_MAX { Read::More } else { Read::Broken };
    };
    let line = std::str::from_utf8(&bytes[..end]).unwrap_or_default();
    let words: Vec<&str> = line.split(' ').collect();
    let from = match words[..] {
        ["PROXY", "UNKNOWN", ..] => None,
        ["PROXY", "TCP4", from, _, port, _] => address::<Ipv4Addr>(from, port),
        ["PROXY", "TCP6", from, _, port, _] => address::<Ipv6Addr>(from, port),
        _ => return Read::Broken,
    };
    match (from, words[1]) {
        (None, "TCP4" | "TCP6") => Read::Broken,
        _ => Read::Header(end + 2, ProxiedClient { from, scheme: None }),
    }
}

fn address<T: std::str::FromStr + Into<IpAddr>>(address: &str, port: &str) -> Option<SocketAddr> {
    Some(SocketAddr::new(address.parse::<T>().ok()?.into(), port.parse().ok()?))
}

/// The layout is signature, version and command, family, length, addresses, and TLVs.
fn version2(bytes: &[u8]) -> Read {
    let Some(&[command, family, high, low]) = bytes.get(12..16).and_then(|head| head.first_chunk()) else {
        return Read::More;
    };
    let length = 16 + usize::from(u16::from_be_bytes([high, low]));
    if command >> 4 != 2 || length > V2_BYTES_MAX {
        return Read::Broken;
    }
    let Some(rest) = bytes.get(16..length) else { return Read::More };
    let (addresses, from) = match (command & 15, family) {
        // LOCAL: the proxy's own.
        (0, _) => return Read::Header(length, ProxiedClient::default()),
        (1, 0x11) => (
            12,
            rest.first_chunk::<12>()
                .map(|all| at(Ipv4Addr::from([all[0], all[1], all[2], all[3]]), &all[8..10])),
        ),
        (1, 0x21) => (
            36,
            rest.first_chunk::<36>().map(|all| {
                let from: [u8; 16] = std::array::from_fn(|at| all[at]);
                at(Ipv6Addr::from(from), &all[32..34])
            }),
        ),
        // Other families give no usable address.
        (1, _) => return Read::Header(length, ProxiedClient::default()),
        _ => return Read::Broken,
    };
    match from {
        Some(from) => {
            Read::Header(length, ProxiedClient { from: Some(from), scheme: scheme(&rest[addresses..]) })
        }
        None => Read::Broken,
    }
}

fn at(address: impl Into<IpAddr>, port: &[u8]) -> SocketAddr {
    SocketAddr::new(address.into(), u16::from_be_bytes([port[0], port[1]]))
}

/// `PP2_TYPE_SSL` (2.2.6): its first byte says whether the client came over TLS.
fn scheme(mut extensions: &[u8]) -> Option<Scheme> {
    while let Some((&[kind, high, low], rest)) = extensions.split_first_chunk() {
        let length = usize::from(u16::from_be_bytes([high, low]));
        let (value, rest) = rest.split_at_checked(length)?;
        if kind == 0x20 {
            return value.first().map(|client| if client & 1 == 1 { Scheme::Https } else { Scheme::Http });
        }
        extensions = rest;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(text: &str) -> ProxiedClient {
        ProxiedClient { from: Some(text.parse().expect("an address")), scheme: None }
    }

    fn header2(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let length = u16::try_from(rest.len()).expect("short").to_be_bytes();
        [&SIGNATURE[..], &[command, family], &length, rest].concat()
    }

    #[test]
    fn a_header_gives_the_clients_address() {
        let v4 = [192, 0, 2, 7, 198, 51, 100, 1, 0x12, 0x67, 1, 187];
        let tls = [&v4[..], &[4, 0, 1, 9, 0x20, 0, 5, 1, 0, 0, 0, 0]].concat();
        let v6 = [&[0x20, 1, 0xd, 0xb8][..], &[0; 11], &[7], &[0; 16], &[0x12, 0x67, 1, 187]].concat();
        for (header, told) in [
            (b"PROXY TCP4 192.0.2.7 198.51.100.1 4711 443\r\n".to_vec(), from("192.0.2.7:4711")),
            (b"PROXY TCP6 2001:db8::7 2001:db8::1 4711 443\r\n".to_vec(), from("[2001:db8::7]:4711")),
            (b"PROXY UNKNOWN\r\n".to_vec(), ProxiedClient::default()),
            (header2(0x21, 0x11, &v4), from("192.0.2.7:4711")),
            (
                header2(0x21, 0x11, &tls),
                ProxiedClient { scheme: Some(Scheme::Https), ..from("192.0.2.7:4711") },
            ),
            (header2(0x21, 0x21, &v6), from("[2001:db8::7]:4711")),
            (header2(0x20, 0, &[]), ProxiedClient::default()),
            (header2(0x21, 0x31, &[0; 216]), ProxiedClient::default()),
        ] {
            let text = String::from_utf8_lossy(&header).into_owned();
            let followed = [&header[..], b"GET / HTTP/1.1\r\n"].concat();
            assert_eq!(read(&followed), Read::Header(header.len(), told), "{text:?}");
            for length in 0..header.len() {
                assert_eq!(read(&header[..length]), Read::More, "{length} bytes of {text:?}");
            }
        }
    }

    #[test]
    fn a_connection_without_the_header_is_left_unread() {
        for other in
            [&b"POST / HTTP/1.1\r\n"[..], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"\r\nGET /", b"\x16\x03\x01"]
        {
            assert_eq!(read(other), Read::Other, "{other:?}");
        }
        for broken in [
            &b"PROXY TCP4 2001:db8::7 ::1 1 2\r\n"[..],
            b"PROXY TCP4 192.0.2.7 198.51.100.1 99999 443\r\n",
            b"PROXY HTTP\r\n",
            &[&b"PROXY UNKNOWN"[..], &[b' '; 100]].concat(),
            &header2(0x11, 0x11, &[0; 12]),
            &header2(0x21, 0x11, &[0; 11]),
            &header2(0x22, 0x11, &[0; 12]),
            &header2(0x21, 0x11, &[0; V2_BYTES_MAX]),
        ] {
            assert_eq!(read(broken), Read::Broken, "{broken:?}");
        }
    }
}
