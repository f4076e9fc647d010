//! Who may join a mesh: tickets, signed by the cluster key.
//!
//! The operator keeps the cluster's ed25519 key, and signs a [`Claim`] for each node: its id, name, PoP, region and
//! expiry. A node presents its [`Ticket`] first on every connection, and the peer verifies it with the cluster's public
//! key alone. A stolen ticket is useless without the node's secret key, which the transport authenticates.
//!
//! What is signed is `starling ticket v1`, a zero byte and the claim in bincode, so that no signature made for
//! another purpose passes for a ticket, and none of this version for one of the next. In a file a ticket is one
//! line: `starling-ticket-v1` and the hexadecimal bincode of the whole. The public key of a cluster is written
//! `starling-cluster-v1` and its peer id.
//!
//! Without a cluster key a mesh is open: tickets say who a node is but prove nothing, so they are taken from
//! loopback addresses only.

use core::{fmt, net::IpAddr, str::FromStr};

use libp2p_identity::Keypair;
use serde::{Deserialize, Serialize};

use crate::{
    NodeId, UnixMs,
    codec::{Trailing, decode_bare, encode_bare},
};

/// The domain separation prefix of the signed bytes.
const SIGNED: &[u8] = b"starling ticket v1\0";

/// The first word of a ticket's text.
const TICKET_WORD: &str = "starling-ticket-v1";

/// The first word of the text of a cluster's public key.
const CLUSTER_WORD: &str = "starling-cluster-v1";

/// The length limit of a ticket's text. Three 64-character names need about 800 bytes.
const TEXT_BYTES_MAX: usize = 2_048;

/// The longest name of a node, region or PoP.
pub const NAME_BYTES_MAX: usize = 64;

/// What a ticket says of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub node: NodeId,
    pub name: String,
    pub region: String,
    pub pop: String,
    /// Whether it may be a member of the region's Raft group.
    pub may_shield: bool,
    /// The expiry time; `u64::MAX` for never.
    pub expires_ms: UnixMs,
}

impl Claim {
    /// Whether both stand in one PoP: the same name in two regions is two PoPs.
    pub fn shares_pop(&self, other: &Self) -> bool {
        (&self.region, &self.pop) == (&other.region, &other.pop)
    }

    /// Whether both have one name in one region, as a machine and its replacement do.
    pub fn shares_name(&self, other: &Self) -> bool {
        self.full_name() == other.full_name()
    }

    /// A name counts only inside its region.
    pub fn full_name(&self) -> (&str, &str) {
        (&self.region, &self.name)
    }
}

/// A claim signed by the cluster key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    pub claim: Claim,
    /// The cluster key's ed25519 signature (64 bytes); none in an open mesh.
    pub signature: Option<Vec<u8>>,
}

/// Which tickets a node accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Any ticket from a loopback address. Signatures are ignored.
    Open,
    /// Tickets signed by this cluster key, from any address.
    Cluster(NodeId),
}

/// Why a ticket is invalid. The presenter is at fault, and retrying the same ticket cannot help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    /// The mesh is closed, and nobody signed this ticket.
    #[error("the ticket of {name} is not signed, and this cluster takes signed ones only")]
    Unsigned { name: String },
    /// The signature is not the cluster's, or not of this claim.
    #[error("the ticket of {name} was signed by another cluster, or changed since")]
    NotOurs { name: String },
    #[error("the ticket of {name} expired on {}", date(*expires_ms))]
    Expired { name: String, expires_ms: UnixMs },
    /// An operator has shut the node's key out of the mesh.
    #[error("the ticket of {name} is revoked")]
    Revoked { name: String },
    /// The ticket was issued to a different node.
    #[error("the ticket is that of {claimed}, but {shown_by} shows it")]
    OtherNode {
        /// The node in the claim.
        claimed: NodeId,
        /// The node that presented it.
        shown_by: NodeId,
    },
    /// An open mesh accepts only loopback addresses.
    #[error("{from} is not a loopback address, and a mesh without a cluster key admits no others")]
    NotLoopback { from: IpAddr },
    /// A name in the claim is invalid.
    #[error(
        "the {part} {text:?} is not a valid name: use 1 to 64 letters, digits, dots, hyphens and \
     underscores"
    )]
    Name {
        /// `name`, `region` or `pop`.
        part: &'static str,
        /// The invalid name, truncated for logs.
        text: String,
    },
    /// The key cannot sign tickets.
    #[error("a cluster key is an ed25519 key")]
    Key,
    /// The text is not a ticket.
    #[error("this is not a ticket, which is {TICKET_WORD} followed by hexadecimal digits")]
    Text,
    /// The text is not a cluster public key.
    #[error("this is no public key of a cluster: it begins with {CLUSTER_WORD} and goes on with a peer id")]
    ClusterText,
}

impl Claim {
    /// Validates the node, region and PoP names.
    pub fn check_names(&self) -> Result<(), TicketError> {
        for (part, text) in [("name", &self.name), ("region", &self.region), ("pop", &self.pop)] {
            if !is_name(text) {
                let text = text.chars().take(NAME_BYTES_MAX).collect();
                return Err(TicketError::Name { part, text });
            }
        }
        Ok(())
    }

    fn signed_bytes(&self) -> Vec<u8> {
        let mut bytes = SIGNED.to_vec();
        bytes.extend(encode_bare(self));
        bytes
    }
}

impl Ticket {
    /// Signs a claim with the cluster key.
    pub fn issue(claim: Claim, cluster: &Keypair) -> Result<Self, TicketError> {
        claim.check_names()?;
        NodeId::of(&cluster.public()).map_err(|_| TicketError::Key)?;
        let signature = cluster.sign(&claim.signed_bytes()).map_err(|_| TicketError::Key)?;
        Ok(Self { claim, signature: Some(signature) })
    }

    /// Creates an unsigned ticket for an open mesh.
    pub fn open(claim: Claim) -> Result<Self, TicketError> {
        claim.check_names()?;
        Ok(Self { claim, signature: None })
    }

    pub fn has_expired(&self, now: UnixMs) -> bool {
        self.claim.expires_ms != UnixMs::MAX && self.claim.expires_ms <= now
    }

    /// As one line for a file; [`str::parse`] reads it back.
    pub fn to_text(&self) -> String {
        self.to_string()
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TICKET_WORD} {}", hex::encode(encode_bare(self)))
    }
}

impl FromStr for Ticket {
    type Err = TicketError;

    /// Reads the line, with or without white space around it. The names are checked, the signature is not.
    fn from_str(text: &str) -> Result<Self, TicketError> {
        let hex = after_word(text, TICKET_WORD).ok_or(TicketError::Text)?;
        // A mail program may have broken the line.
        let hex: String = hex.split_whitespace().collect();
        let bytes = hex::decode(hex).map_err(|_| TicketError::Text)?;
        let ticket =
            decode_bare::<TEXT_BYTES_MAX, Self>(&bytes, Trailing::Refused).map_err(|_| TicketError::Text)?;
        ticket.claim.check_names()?;
        Ok(ticket)
    }
}

impl Admission {
    /// Whether the node that proved to be `shown_by`, calling from `from`, may join with this ticket.
    ///
    /// For a ticket that another node passes on (in a roster), `shown_by` is the node in the claim and `from` the
    /// address it is told to have.
    pub fn check(
        &self,
        ticket: &Ticket,
        shown_by: NodeId,
        from: IpAddr,
        now: UnixMs,
    ) -> Result<(), TicketError> {
        let claim = &ticket.claim;
        claim.check_names()?;
        if claim.node != shown_by {
            return Err(TicketError::OtherNode { claimed: claim.node, shown_by });
        }
        match self {
            Self::Open if !from.to_canonical().is_loopback() => Err(TicketError::NotLoopback { from }),
            Self::Open => Ok(()),
            Self::Cluster(cluster) => check_signature(ticket, *cluster),
        }?;
        if ticket.has_expired(now) {
            return Err(TicketError::Expired { name: claim.name.clone(), expires_ms: claim.expires_ms });
        }
        Ok(())
    }
}

/// The public key of a cluster, as one line for a file.
pub fn cluster_key_to_text(cluster: NodeId) -> String {
    format!("{CLUSTER_WORD} {cluster}")
}

/// The public key of a cluster, as [`cluster_key_to_text`] writes it or as the peer id alone.
pub fn cluster_key_from_text(text: &str) -> Result<NodeId, TicketError> {
    let id = after_word(text, CLUSTER_WORD).unwrap_or_else(|| text.trim());
    let cluster: NodeId = id.parse().map_err(|_| TicketError::ClusterText)?;
    cluster.public_key().map_err(|_| TicketError::ClusterText)?;
    Ok(cluster)
}

fn check_signature(ticket: &Ticket, cluster: NodeId) -> Result<(), TicketError> {
    let name = || ticket.claim.name.clone();
    let signature = ticket.signature.as_deref().ok_or_else(|| TicketError::Unsigned { name: name() })?;
    let key = cluster.public_key().map_err(|_| TicketError::Key)?;
    match key.verify(&ticket.claim.signed_bytes(), signature) {
        true => Ok(()),
        false => Err(TicketError::NotOurs { name: name() }),
    }
}

/// Whether a text may be a name: 1 to 64 letters, digits, `.`, `_` and `-`.
pub fn is_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(allowed)
}

/// Strips the required first word.
fn after_word<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let text = text.trim();
    let rest = text.strip_prefix(word)?;
    (text.len() <= TEXT_BYTES_MAX && rest.starts_with(char::is_whitespace)).then(|| rest.trim_start())
}

/// Formats a past time for messages.
fn date(ms: UnixMs) -> String {
    httpdate::fmt_http_date(std::time::UNIX_EPOCH + std::time::Duration::from_millis(ms))
}

#[cfg(test)]
mod tests;
