//! Sends bare TCP segments from a provider's crowd to a service address.
//!
//! The socket belongs to the namespace of the provider's clients, from which no route leaves the testbed.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::task::spawn_blocking;

use super::clients::HTTP_PORT;
use crate::net::{anycast::Provider, inside};

pub const SYN: u8 = 0x02;
pub const ACK: u8 = 0x10;
const TCP: u8 = 6;
/// With `IPPROTO_RAW`, the sender writes the IP header.
const RAW: i32 = 255;
const TCP_HEADER_BYTES: u8 = 20;
/// Segments leave in bursts of this size.
const BURST: u32 = 20;

#[derive(Clone, Copy, Debug)]
pub struct Segment {
    pub vip: IpAddr,
    /// The number of its source in the crowd.
    pub source: u16,
    pub flags: u8,
}

impl Segment {
    /// The source's address. In IPv6, each has a /64 of its own.
    pub fn source(&self, provider: &Provider) -> IpAddr {
        match provider.crowd_of(self.vip).network() {
            IpAddr::V4(crowd) => Ipv4Addr::from_bits(crowd.to_bits() | u32::from(self.source)).into(),
            IpAddr::V6(crowd) => {
                Ipv6Addr::from_bits(crowd.to_bits() | u128::from(self.source) << 64 | 1).into()
            }
        }
    }
}

/// Sends each segment once, and returns the bytes of their packets.
pub async fn send(provider: &Provider, segments: Vec<Segment>, per_s: u32) -> Result<u64> {
    let provider = provider.clone();
    spawn_blocking(move || inside(&provider.clients, || send_here(&provider, &segments, per_s))?).await?
}

fn send_here(provider: &Provider, segments: &[Segment], per_s: u32) -> Result<u64> {
    let (mut ipv4, mut ipv6) = (None, None);
    let began = Instant::now();
    let mut bytes = 0;
    for (number, segment) in (0..).zip(segments) {
        if number % BURST == 0 {
            std::thread::sleep((Duration::from_secs(number.into()) / per_s).saturating_sub(began.elapsed()));
        }
        let to = SocketAddr::new(segment.vip, 0);
        let socket = match if to.is_ipv4() { &mut ipv4 } else { &mut ipv6 } {
            Some(socket) => socket,
            none => none.insert(Socket::new(Domain::for_address(to), Type::RAW, Some(Protocol::from(RAW)))?),
        };
        let packet = packet(segment.source(provider), segment, number)?;
        bytes +=
            socket.send_to(&packet, &to.into()).with_context(|| format!("cannot send {segment:?}"))? as u64;
    }
    Ok(bytes)
}

/// The segment in an IP packet. Its port and sequence numbers derive from `number`, so that each is of another connection.
fn packet(from: IpAddr, segment: &Segment, number: u32) -> Result<Vec<u8>> {
    let (header, addresses) = match (from, segment.vip) {
        // The kernel fills in the length, the id and the checksum.
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            (vec![0x45, 0, 0, 0, 0, 0, 0, 0, 64, TCP, 0, 0], [from.octets(), to.octets()].concat())
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            (vec![0x60, 0, 0, 0, 0, TCP_HEADER_BYTES, TCP, 64], [from.octets(), to.octets()].concat())
        }
        (from, to) => bail!("{from} and {to} are of different families"),
    };
    let port = 1_024 + (number % 60_000) as u16;
    let sequence = number.wrapping_mul(0x9e37_79b9).to_be_bytes();
    let mut tcp = [
        &port.to_be_bytes()[..],
        &HTTP_PORT.to_be_bytes(),
        &sequence,
        &sequence,
        &[(TCP_HEADER_BYTES / 4) << 4, segment.flags, 0xff, 0xff, 0, 0, 0, 0],
    ]
    .concat();
    let sum = checksum(&[&addresses[..], &[0, TCP, 0, TCP_HEADER_BYTES], &tcp].concat());
    tcp[16..18].copy_from_slice(&sum.to_be_bytes());
    Ok([header, addresses, tcp].concat())
}

/// RFC 1071, for an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let mut sum: u32 = bytes.as_chunks().0.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}
