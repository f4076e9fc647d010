//! Addresses of a PoP by family.

use std::net::IpAddr;

use starling_proto::traffic::PopWeight;

/// The kind of address that is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// A records.
    V4,
    /// AAAA records.
    V6,
}

impl Family {
    /// The addresses of a PoP.
    pub fn of(self, pop: &PopWeight) -> Vec<IpAddr> {
        match self {
            Self::V4 => pop.ipv4.iter().copied().map(IpAddr::V4).collect(),
            Self::V6 => pop.ipv6.iter().copied().map(IpAddr::V6).collect(),
        }
    }

    /// Whether the PoP has an address of this family.
    pub fn is_of(self, pop: &PopWeight) -> bool {
        match self {
            Self::V4 => !pop.ipv4.is_empty(),
            Self::V6 => !pop.ipv6.is_empty(),
        }
    }
}
