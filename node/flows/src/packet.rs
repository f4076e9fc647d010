//! Finds the TCP connection that an IP packet belongs to.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

const ICMP: u8 = 1;
const TCP: u8 = 6;
const ICMP6: u8 = 58;
const ICMP_HEADER_BYTES: usize = 8;

/// A TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Flow {
    pub client: SocketAddr,
    pub service: SocketAddr,
}

struct IpPacket<'a> {
    source: IpAddr,
    destination: IpAddr,
    protocol: u8,
    payload: &'a [u8],
}

impl Flow {
    /// The connection of a client's segment, or of the server's segment that an ICMP error quotes.
    pub fn of(packet: &[u8]) -> Option<Self> {
        let packet = IpPacket::read(packet)?;
        if matches!(packet.protocol, ICMP | ICMP6) {
            let (service, client) = IpPacket::read(packet.payload.get(ICMP_HEADER_BYTES..)?)?.tcp_ends()?;
            return Some(Self { client, service });
        }
        let (client, service) = packet.tcp_ends()?;
        Some(Self { client, service })
    }
}

impl<'a> IpPacket<'a> {
    fn read(bytes: &'a [u8]) -> Option<Self> {
        let first = bytes.first()?;
        match first >> 4 {
            // RFC 791 section 3.1
            4 => Some(Self {
                source: (*bytes.get(12..)?.first_chunk::<4>()?).into(),
                destination: (*bytes.get(16..)?.first_chunk::<4>()?).into(),
                protocol: bytes[9],
                payload: bytes.get(4 * usize::from(first & 0xf)..)?,
            }),
            // RFC 8200 section 3
            6 => Some(Self {
                source: (*bytes.get(8..)?.first_chunk::<16>()?).into(),
                destination: (*bytes.get(24..)?.first_chunk::<16>()?).into(),
                protocol: bytes[6],
                payload: &bytes[40..],
            }),
            _ => None,
        }
    }

    /// The source and the destination of a TCP segment.
    fn tcp_ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        if self.protocol != TCP {
            return None;
        }
        let port = |at: usize| Some(u16::from_be_bytes(*self.payload.get(at..)?.first_chunk()?));
        Some(((self.source, port(0)?).into(), (self.destination, port(2)?).into()))
    }
}

/// The fuzz target for the packets of strangers.
pub fn fuzz(packet: &[u8]) {
    if let Some(Flow { client, service }) = Flow::of(packet) {
        assert_eq!(client.is_ipv4(), service.is_ipv4());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow_of(packet: &str) -> Option<String> {
        let flow = Flow::of(&hex::decode(packet.replace(' ', "")).unwrap())?;
        Some(format!("{} {}", flow.client, flow.service))
    }

    #[test]
    fn a_segment_and_an_error_about_the_reply_have_one_connection() {
        let wanted = Some("198.51.100.7:40000 192.0.2.1:443".to_owned());
        assert_eq!(flow_of("45000028 00004000 4006 0000 c6336407 c0000201 9c4001bb"), wanted);
        assert_eq!(
            flow_of("4600002c 00004000 4006 0000 c6336407 c0000201 01010100 9c4001bb"),
            wanted,
            "with options"
        );
        let error = "45000038 00000000 4001 0000 cb007101 c0000201 03040000 00000500";
        assert_eq!(
            flow_of(&format!("{error} 450005dc 00004000 3f06 0000 c0000201 c6336407 01bb9c40")),
            wanted
        );
        assert_eq!(flow_of(&format!("{error} 450005dc 00004000 3f11 0000 c0000201 c6336407 01bb9c40")), None);

        let wanted = Some("[2001:db8::7]:40000 [2001:db8::1]:443".to_owned());
        let [client, service, router] = [7, 1, 9].map(|last| format!("20010db8{last:024x}"));
        assert_eq!(flow_of(&format!("60000000 0014 06 40 {client} {service} 9c4001bb")), wanted);
        let error = format!("60000000 0034 3a 40 {router} {service} 02000000 00000500");
        assert_eq!(flow_of(&format!("{error} 60000000 05b4 06 3f {service} {client} 01bb9c40")), wanted);
    }
}
