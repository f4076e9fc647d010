//! The state of the sessions with routers.

use std::net::SocketAddr;

use starling_proto::traffic::Prefix;

use crate::bfd;

/// The state of the session with one router.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[schemars(rename = "Router")]
pub struct PeerState {
    /// The router.
    pub router: SocketAddr,
    /// Its AS number.
    pub asn: u32,
    /// The session state.
    pub phase: Phase,
    /// The negotiated address families.
    pub families: Vec<Family>,
    /// The prefixes advertised to the router, excluding updates that are still queued.
    #[schemars(with = "Vec<String>")]
    pub advertised: Vec<Prefix>,
    /// The prefixes that `prefixes_max` keeps from the router.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    pub withheld: Vec<Prefix>,
    /// The hold time agreed on, in milliseconds.
    pub hold_ms: u64,
    /// Sessions that came up since the start.
    pub sessions: u64,
    /// UPDATEs received from the router. All are ignored.
    pub updates_ignored: u64,
    /// Why the session is down.
    pub fault: Option<String>,
    /// The BFD state, if BFD is enabled.
    pub bfd: Option<bfd::State>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "BgpState")]
pub enum Phase {
    /// Waiting for the next connection attempt.
    Idle,
    /// A connection is being made.
    Connect,
    /// Waiting for the router's OPEN.
    OpenSent,
    /// Waiting for the router's first KEEPALIVE.
    OpenConfirm,
    /// The router has this node's routes.
    Established,
    /// The node is leaving.
    Stopped,
}

/// The supported address families.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AddressFamily")]
pub enum Family {
    /// IPv4 unicast.
    V4,
    /// IPv6 unicast.
    V6,
}

impl Family {
    pub fn of(prefix: &Prefix) -> Self {
        match prefix {
            Prefix::V4(_) => Self::V4,
            Prefix::V6(_) => Self::V6,
        }
    }
}
