//! A query's OPT record (RFC 6891): size, version, client subnet (RFC 7871), cookie (RFC 7873) and NSID (RFC 5001).
//!
//! The options are read here and not by hickory, which accepts a client subnet with bits beyond its length or octets
//! to spare: which client is meant would be a guess.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Code of the name server identifier option.
pub(super) const NSID: u16 = 3;
/// Code of the client subnet option.
pub(super) const SUBNET: u16 = 8;
/// Code of the cookie option.
pub(super) const COOKIE: u16 = 10;
/// Octets of a client's cookie.
pub(super) const CLIENT_COOKIE_BYTES: usize = 8;

/// The OPT record of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Edns {
    /// The largest reply over UDP that the client takes, in bytes.
    pub(super) udp_bytes_max: u16,
    /// The version of EDNS asked for; 0 is the only one there is.
    pub(super) version: u8,
    /// The DO bit. It is echoed, although nothing is signed (RFC 3225 section 3).
    pub(super) is_dnssec_ok: bool,
    /// The client requests the server's identifier (RFC 5001).
    pub(super) wants_nsid: bool,
    pub(super) subnet: Option<Subnet>,
    pub(super) cookie: Option<Cookie>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Subnet {
    /// As it was sent: 1, 2, or 0 for none at all.
    pub(super) family: u16,
    /// The address, zero beyond `bits`.
    pub(super) address: IpAddr,
    /// The source prefix length.
    pub(super) bits: u8,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cookie {
    pub(super) client: [u8; CLIENT_COOKIE_BYTES],
    /// 8 to 32 octets, or none.
    pub(super) server: Vec<u8>,
}

/// An option that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Malformed;

impl Edns {
    /// Reads the class and TTL fields of an OPT record (RFC 6891 section 6.1.3).
    pub(super) fn new(class: u16, ttl: u32) -> Self {
        let [_, version, flags, _] = ttl.to_be_bytes();
        Self { udp_bytes_max: class, version, is_dnssec_ok: flags & 0x80 != 0, ..Self::default() }
    }

    /// Parses version 0 options. Unknown ones are ignored (RFC 6891 section 6.1.2). A repeated known one is malformed.
    pub(super) fn read_options(&mut self, mut data: &[u8]) -> Result<(), Malformed> {
        while !data.is_empty() {
            let (code, after) = u16_of(data)?;
            let (length, after) = u16_of(after)?;
            let (value, after) = after.split_at_checked(usize::from(length)).ok_or(Malformed)?;
            data = after;
            match code {
                NSID => self.wants_nsid = true,
                SUBNET if self.subnet.is_some() => return Err(Malformed),
                SUBNET => self.subnet = Some(Subnet::read(value)?),
                COOKIE if self.cookie.is_some() => return Err(Malformed),
                COOKIE => self.cookie = Some(Cookie::read(value)?),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Subnet {
    /// RFC 7871 section 6: in a query the scope is 0, there are as many octets as the bits need, and the bits
    /// beyond are 0.
    fn read(value: &[u8]) -> Result<Self, Malformed> {
        let (family, rest) = u16_of(value)?;
        let [bits, scope, octets @ ..] = rest else { return Err(Malformed) };
        let bits_max = match family {
            0 => 0,
            1 => 32,
            2 => 128,
            _ => return Err(Malformed),
        };
        if *scope != 0 || *bits > bits_max || octets.len() != usize::from(bits.div_ceil(8)) {
            return Err(Malformed);
        }
        let spare = bits.wrapping_neg() % 8;
        if octets.last().is_some_and(|last| last & !(0xff << spare) != 0) {
            return Err(Malformed);
        }
        let address = match family {
            2 => IpAddr::V6(Ipv6Addr::from(padded::<16>(octets))),
            _ => IpAddr::V4(Ipv4Addr::from(padded::<4>(octets))),
        };
        Ok(Self { family, address, bits: *bits })
    }

    /// Echoes the option with the answer's scope prefix length (RFC 7871 section 7.2.1).
    pub(super) fn reply(&self, scope: u8) -> Vec<u8> {
        let mut value = Vec::with_capacity(20);
        value.extend(self.family.to_be_bytes());
        value.extend([self.bits, scope]);
        let octets = usize::from(self.bits.div_ceil(8));
        match self.address {
            IpAddr::V4(v4) => value.extend(&v4.octets()[..octets]),
            IpAddr::V6(v6) => value.extend(&v6.octets()[..octets]),
        }
        value
    }
}

impl Cookie {
    /// RFC 7873 section 5.2.2.
    fn read(value: &[u8]) -> Result<Self, Malformed> {
        let (client, server) = value.split_first_chunk().ok_or(Malformed)?;
        match server.len() {
            0 | 8..=32 => Ok(Self { client: *client, server: server.to_vec() }),
            _ => Err(Malformed),
        }
    }
}

fn u16_of(data: &[u8]) -> Result<(u16, &[u8]), Malformed> {
    let (number, rest) = data.split_first_chunk().ok_or(Malformed)?;
    Ok((u16::from_be_bytes(*number), rest))
}

/// Pads the octets with zeros.
fn padded<const N: usize>(octets: &[u8]) -> [u8; N] {
    let mut all = [0; N];
    for (to, from) in all.iter_mut().zip(octets) {
        *to = *from;
    }
    all
}
