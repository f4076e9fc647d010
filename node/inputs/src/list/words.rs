//! What one word of a list is.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;
use starling_proto::places;

use super::{entry, number_of};

/// The first and the last address, of one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span(pub IpAddr, pub IpAddr);

/// The texts are entries in their one spelling.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Word {
    Addresses(Span),
    /// It is nearly an address, such as `192.0.2` or `10.0.0.0/33`.
    Mistyped,
    /// A name with a dot.
    Host(String),
    /// `AS64500`.
    System(String),
    Country(String),
    Number(String),
    Plain(String),
    Other,
}

impl Word {
    pub fn of(text: &str) -> Self {
        if let Some(span) = Span::parse(text) {
            return Self::Addresses(span);
        }
        let is_digit = |c: char| c.is_ascii_digit();
        let numbers =
            text.split('.').take_while(|part| !part.is_empty() && part.chars().all(is_digit)).count();
        let Ok(word) = entry(text.strip_suffix('.').filter(|name| name.contains('.')).unwrap_or(text)) else {
            let is_near = (numbers >= 3 && !is_date(text)) || text.contains("::");
            return if is_near { Self::Mistyped } else { Self::Other };
        };
        let labels = || word.strip_prefix("*.").unwrap_or(&word).split('.');
        let is_host = word.contains('.')
            && labels().all(|label| !label.is_empty() && !label.contains('*'))
            && labels().next_back().is_some_and(|last| last.len() > 1 && !last.starts_with(is_digit));
        match () {
            () if is_host => Self::Host(word),
            () if numbers >= 3 => Self::Mistyped,
            // No value can match these.
            () if word.starts_with('.') || word.contains('*') => Self::Other,
            () if word.chars().all(is_digit) && word.len() < text.len() => Self::System(word),
            () if word.chars().all(is_digit) => Self::Number(word),
            () if word.len() == 2 && places::country(&word.to_ascii_uppercase()).is_some() => {
                Self::Country(word)
            }
            () => Self::Plain(word),
        }
    }

    /// The entry of a word that can be nothing but a host, an AS number or a country.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Host(entry) | Self::System(entry) | Self::Country(entry) => Some(entry),
            _ => None,
        }
    }

    pub fn span(&self) -> Option<Span> {
        if let Self::Addresses(span) = self { Some(*span) } else { None }
    }
}

impl Span {
    /// Reads an address, perhaps with a port, `NETWORK/LENGTH`, `NETWORK/MASK`, `FIRST-LAST` or `FIRST..LAST`.
    pub fn parse(text: &str) -> Option<Self> {
        if let Some(address) = address(text) {
            return Some(Self(address, address));
        }
        if let Some((first, rest)) = text.split_once('/') {
            let first = first.parse().ok().or_else(|| address(first))?;
            let length = rest.parse().ok().or_else(|| ipnet::ip_mask_to_prefix(address(rest)?).ok())?;
            return Self::network(first, length);
        }
        let (first, last) = text.split_once("..").or_else(|| text.split_once(['-', '–']))?;
        Self::between(address(first)?, address(last)?)
    }

    pub fn network(address: IpAddr, length: u8) -> Option<Self> {
        let network = IpNet::new(address, length).ok()?;
        Self::between(network.network().to_canonical(), network.broadcast().to_canonical())
    }

    pub fn between(first: IpAddr, last: IpAddr) -> Option<Self> {
        (first.is_ipv4() == last.is_ipv4() && first <= last).then_some(Self(first, last))
    }

    pub fn single(self) -> Option<IpAddr> {
        (self.0 == self.1).then_some(self.0)
    }

    pub fn entry(self) -> String {
        let host_bits = (number_of(self.0) ^ number_of(self.1)).count_ones() as u8;
        let length = if self.0.is_ipv4() { 32 } else { 128 } - host_bits;
        match Self::network(self.0, length) == Some(self) {
            true if host_bits == 0 => self.0.to_string(),
            true => format!("{}/{length}", self.0),
            false => format!("{}..{}", self.0, self.1),
        }
    }
}

fn address(text: &str) -> Option<IpAddr> {
    // `010.000.000.001` is decimal, but some programs read `010.0.0.1` as octal.
    let padded = || {
        let mut parts = text.split('.').map(|part| part.parse().ok().filter(|_| part.len() == 3));
        let address = Ipv4Addr::new(parts.next()??, parts.next()??, parts.next()??, parts.next()??);
        parts.next().is_none().then_some(address.into())
    };
    let address = text.parse().ok().or_else(|| Some(text.parse::<SocketAddr>().ok()?.ip())).or_else(padded);
    address.map(|address: IpAddr| address.to_canonical())
}

/// `31.12.2026` or `2026.12.31`. With a year of two digits, it could be a shortened address.
fn is_date(text: &str) -> bool {
    let numbers: Option<Vec<u16>> = text.split('.').map(|part| part.parse().ok()).collect();
    matches!(numbers.as_deref(), Some([1..=31, 1..=12, 1970..2100] | [1970..2100, 1..=12, 1..=31]))
}

/// The headings and keys of the two ends of a range.
pub(super) const ENDS: [&str; 2] = ["start from begin low min", "end to high max"];
