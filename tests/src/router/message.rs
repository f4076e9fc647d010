//! BGP messages as bytes (RFC 4271 section 4), read as far as a node's routes go.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr},
};

use tokio::io::{AsyncRead, AsyncReadExt};

use super::Incoming;

/// A route as it was announced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    pub prefix: String,
    pub next_hop: String,
    pub path: Vec<u32>,
    pub med: Option<u32>,
    /// Only iBGP carries this.
    pub local_preference: Option<u32>,
    /// Communities, as `64512:1`.
    pub communities: Vec<String>,
    /// Large communities, as `64512:1:2`.
    pub large_communities: Vec<String>,
}

impl Route {
    /// Whether the node asks for its traffic to go elsewhere (RFC 8326).
    pub fn is_shut_down_gracefully(&self) -> bool {
        self.communities.iter().any(|community| community == "65535:0")
    }
}

pub(super) enum Message {
    Open,
    Update(Vec<Incoming>),
    Notification(u8, u8, String),
    Other,
}

const OPEN: u8 = 1;
const UPDATE: u8 = 2;
const NOTIFICATION: u8 = 3;
const KEEPALIVE: u8 = 4;

/// The OPEN of a router that speaks IPv4, IPv6 and AS numbers of four octets.
pub(super) fn open(asn: u16) -> Vec<u8> {
    const HOLD_S: u16 = 90;
    let ([a, b], [h, l]) = (asn.to_be_bytes(), HOLD_S.to_be_bytes());
    let capabilities = [1, 4, 0, 1, 0, 1, 1, 4, 0, 2, 0, 1, 65, 4, 0, 0, a, b];
    let length = capabilities.len() as u8;
    message(OPEN, &[&[4, a, b, h, l, 10, 0, 0, 1, length + 2, 2, length], &capabilities[..]].concat())
}

pub(super) fn keepalive() -> Vec<u8> {
    message(KEEPALIVE, &[])
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = (19 + body.len()) as u16;
    [&[0xff; 16], &length.to_be_bytes()[..], &[kind], body].concat()
}

impl Message {
    /// The next message; an error at the end, or for what is no message.
    pub async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut header = [0; 19];
        from.read_exact(&mut header).await?;
        let length = usize::from(u16::from_be_bytes([header[16], header[17]]));
        let mut body = vec![0; length.checked_sub(19).ok_or(io::ErrorKind::InvalidData)?];
        from.read_exact(&mut body).await?;
        let mut body = Bytes(&body);
        Ok(match header[18] {
            OPEN => Self::Open,
            UPDATE => Self::Update(update(&mut body).ok_or(io::ErrorKind::InvalidData)?),
            NOTIFICATION => {
                let (code, subcode) = (body.number(1).unwrap_or(0) as u8, body.number(1).unwrap_or(0) as u8);
                // The first octet is the length of the message.
                let words = String::from_utf8_lossy(body.0.get(1..).unwrap_or_default()).into_owned();
                Self::Notification(code, subcode, words)
            }
            _ => Self::Other,
        })
    }
}

/// RFC 4271 section 4.3; IPv6 as in RFC 4760.
fn update(body: &mut Bytes<'_>) -> Option<Vec<Incoming>> {
    let length = body.number(2)?;
    let gone = body.part(length)?.prefixes(false)?;
    let mut news: Vec<Incoming> = gone.into_iter().map(Incoming::Gone).collect();
    let length = body.number(2)?;
    let mut attributes = body.part(length)?;
    let (mut route, mut further) = (Route::default(), Vec::new());
    while !attributes.0.is_empty() {
        let (flags, kind) = (attributes.number(1)?, attributes.number(1)?);
        let length = attributes.number(if flags & 0x10 != 0 { 2 } else { 1 })?;
        let mut value = attributes.part(length)?;
        match kind {
            2 => {
                while !value.0.is_empty() {
                    let (_, count) = (value.number(1)?, value.number(1)?);
                    route.path.extend(value.part(4 * count)?.numbers(4));
                }
            }
            3 => route.next_hop = Ipv4Addr::from(value.number(4)? as u32).to_string(),
            4 => route.med = value.number(4).map(|med| med as u32),
            5 => route.local_preference = value.number(4).map(|preference| preference as u32),
            8 => {
                let pairs = value.numbers(2);
                route.communities = pairs.chunks(2).map(joined).collect();
            }
            14 => {
                value.part(3)?;
                let length = value.number(1)?;
                let next_hop: [u8; 16] = value.part(length)?.0.get(..16)?.try_into().ok()?;
                route.next_hop = Ipv6Addr::from(next_hop).to_string();
                value.part(1)?;
                further = value.prefixes(true)?;
            }
            15 => {
                value.part(3)?;
                news.extend(value.prefixes(true)?.into_iter().map(Incoming::Gone));
            }
            32 => route.large_communities = value.numbers(4).chunks(3).map(joined).collect(),
            _ => {}
        }
    }
    let announced = body.prefixes(false)?.into_iter().chain(further);
    news.extend(announced.map(|prefix| Incoming::Route(Route { prefix, ..route.clone() })));
    Some(news)
}

fn joined(numbers: &[u32]) -> String {
    numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(":")
}

/// Bytes that are read from their beginning.
struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    fn part(&mut self, length: usize) -> Option<Bytes<'a>> {
        let (part, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(Bytes(part))
    }

    fn number(&mut self, octets: usize) -> Option<usize> {
        Some(self.part(octets)?.0.iter().fold(0, |number, octet| number << 8 | usize::from(*octet)))
    }

    fn numbers(&self, octets: usize) -> Vec<u32> {
        let number = |part: &[u8]| part.iter().fold(0, |number, octet| number << 8 | u32::from(*octet));
        self.0.chunks_exact(octets).map(number).collect()
    }

    fn prefixes(&mut self, is_v6: bool) -> Option<Vec<String>> {
        let mut prefixes = Vec::new();
        while !self.0.is_empty() {
            let bits = self.number(1)?;
            let mut octets = [0; 16];
            let part = self.part(bits.div_ceil(8))?.0;
            octets.get_mut(..part.len())?.copy_from_slice(part);
            let address = match octets {
                octets if is_v6 => Ipv6Addr::from(octets).to_string(),
                [a, b, c, d, ..] => Ipv4Addr::new(a, b, c, d).to_string(),
            };
            prefixes.push(format!("{address}/{bits}"));
        }
        Some(prefixes)
    }
}
