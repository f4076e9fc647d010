//! BGP attributes of announced prefixes.

use core::{fmt, str::FromStr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An IP prefix.
pub type Prefix = ipnet::IpNet;

/// A standard community (RFC 1997): 16 bits of an AS and 16 of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Community(pub u16, pub u16);

/// A large community (RFC 8092): an AS and two values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LargeCommunity(pub u32, pub u32, pub u32);

/// An invalid community string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a community: write numbers separated by colons, such as 65535:0")]
pub struct CommunityError(String);

/// Where a prefix comes from (RFC 4271 section 5.1.1); the lesser is preferred.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "BgpOrigin")]
pub enum Origin {
    /// From within the AS.
    #[default]
    Igp,
    /// By EGP.
    Egp,
    /// Learned by other means.
    Incomplete,
}

/// The attributes of an announced prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct Attributes {
    /// The ORIGIN attribute.
    pub origin: Origin,
    /// Extra copies of the local AS in the path, beyond the one that BGP adds.
    pub prepends: u8,
    /// The local preference. Higher wins within the AS.
    pub local_preference: u32,
    /// The MED. Lower wins among routes from one neighbour AS.
    pub med: u32,
    /// In ascending order, each once.
    #[schemars(with = "Vec<[u16; 2]>")]
    pub communities: Vec<Community>,
    /// In ascending order, each once.
    #[schemars(with = "Vec<[u32; 3]>")]
    pub large_communities: Vec<LargeCommunity>,
}

/// One prefix, and whether it is announced from here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Advert {
    /// The prefix.
    #[schemars(with = "String")]
    pub prefix: Prefix,
    /// Its attributes; none when it is withdrawn.
    pub attributes: Option<Attributes>,
    /// A human-readable reason.
    pub reason: String,
}

impl Advert {
    /// Compares the routes, ignoring the reason, which changes with every number in it.
    pub fn is_same_route(&self, other: &Self) -> bool {
        self.prefix == other.prefix && self.attributes == other.attributes
    }
}

impl Community {
    /// "This path is about to go away" (RFC 8326).
    pub const GRACEFUL_SHUTDOWN: Self = Self(65_535, 0);
}

impl Default for Attributes {
    fn default() -> Self {
        Self {
            origin: Origin::Igp,
            prepends: 0,
            local_preference: 100,
            med: 0,
            communities: Vec::new(),
            large_communities: Vec::new(),
        }
    }
}

impl fmt::Display for Community {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0, self.1)
    }
}

impl fmt::Display for LargeCommunity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.0, self.1, self.2)
    }
}

impl FromStr for Community {
    type Err = CommunityError;

    fn from_str(text: &str) -> Result<Self, CommunityError> {
        numbers(text).map(|[asn, value]| Self(asn, value)).ok_or_else(|| CommunityError(text.to_owned()))
    }
}

impl FromStr for LargeCommunity {
    type Err = CommunityError;

    fn from_str(text: &str) -> Result<Self, CommunityError> {
        numbers(text).map(|[asn, a, b]| Self(asn, a, b)).ok_or_else(|| CommunityError(text.to_owned()))
    }
}

/// Exactly `N` numbers with colons between them, digits only.
fn numbers<T: FromStr, const N: usize>(text: &str) -> Option<[T; N]> {
    let parts: Option<Vec<T>> = text
        .split(':')
        .take(N + 1)
        .map(|part| part.bytes().all(|byte| byte.is_ascii_digit()).then(|| part.parse().ok()).flatten())
        .collect();
    parts?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_reason_is_no_other_route() {
        let told = |reason: &str, attributes| Advert {
            prefix: ipnet::Ipv4Net::default().into(),
            attributes,
            reason: reason.to_owned(),
        };
        let one = told("room for 50 of 200", None);
        assert!(one.is_same_route(&told("room for 51 of 200", None)));
        assert!(!one.is_same_route(&told("room for 50 of 200", Some(Attributes::default()))));
    }

    #[test]
    fn a_community_is_read_as_it_is_written() {
        assert_eq!("65535:0".parse(), Ok(Community::GRACEFUL_SHUTDOWN));
        assert_eq!(Community::GRACEFUL_SHUTDOWN.to_string(), "65535:0");
        assert_eq!("4200000000:1:2".parse(), Ok(LargeCommunity(4_200_000_000, 1, 2)));
        assert_eq!(LargeCommunity(4_200_000_000, 1, 2).to_string(), "4200000000:1:2");
        for wrong in ["", ":", "1", "1:2:3", "65536:1", "+1:2", "1: 2", "a:b"] {
            assert!(wrong.parse::<Community>().is_err(), "{wrong}");
        }
    }
}
