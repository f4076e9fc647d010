//! The validity of a node's prefixes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::traffic::Prefix;

/// The validity of the node's prefixes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Rpki")]
pub struct Report {
    /// The AS that originates the prefixes.
    pub asn: u32,
    /// The validator that was asked last.
    pub validator: String,
    /// Why the session is down.
    pub fault: Option<String>,
    /// The time since a validator last confirmed the ROAs.
    pub age_s: Option<u64>,
    pub prefixes: Vec<PrefixValidity>,
}

impl Report {
    /// What an operator must act on.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        let invalid =
            self.prefixes.iter().filter(|one| one.validity == Validity::Invalid).map(|one| {
                format!("{} is RPKI-invalid, so many networks drop it: {}", one.prefix, one.reason)
            });
        invalid.chain(
            self.fault.iter().map(|fault| format!("no RPKI validator answers, and all routes stay: {fault}")),
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Validity {
    Valid,
    Invalid,
    /// No ROA covers the prefix.
    NotFound,
    /// The node has no current ROAs.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PrefixValidity {
    #[schemars(with = "String")]
    pub prefix: Prefix,
    pub validity: Validity,
    pub reason: String,
    /// A matching ROA allows longer prefixes too, which a hijacker can announce with a forged origin (RFC 9319).
    pub is_loose: bool,
}

impl Validity {
    pub const ALL: [Self; 4] = [Self::Valid, Self::Invalid, Self::NotFound, Self::Unknown];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Invalid => "invalid",
            Self::NotFound => "not_found",
            Self::Unknown => "unknown",
        }
    }
}
