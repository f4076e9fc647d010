//! A BGP speaker that only announces (RFC 4271): the node tells the routers of its PoP which prefixes it serves.
//!
//! The session lives in the node, so the route lives as long as the node: a process that is killed has its
//! connections closed by the kernel and its routes withdrawn at once, and one that is frozen is noticed by BFD.
//! The speaker connects and never listens; what a router announces is ignored.
//!
//! | file | what it is for |
//! | --- | --- |
//! | `settings` | what the operator says |
//! | `message` | messages on the wire |
//! | `adj_rib_out` | what a router was told, and what is to follow |
//! | `machine` | a session as a state machine |
//! | `session` | the connection, and what the machine wants done |
//! | `password` | what both sides sign with |
//! | `speaker` | all sessions, and which of them begin or end when the settings change |
//! | `bfd` | whether a router is heard, in fractions of a second |
//!
//! Said: origin, AS path with prepends, next hop, MED, local preference (inside an AS), communities and large
//! communities. Known to both sides: AS numbers of four octets (RFC 6793), IPv4 and IPv6 (RFC 4760), route refresh
//! (RFC 2918), shutdown communication (RFC 9003), passwords (TCP MD5, RFC 2385). Not spoken, on purpose: graceful
//! restart (RFC 4724), which keeps the routes of a dead node.

mod adj_rib_out;
pub mod bfd;
mod machine;
mod message;
mod password;
mod session;
mod settings;
mod speaker;

use std::{io, net::SocketAddr};

use starling_proto::traffic::Prefix;

pub(super) use self::settings::as_number;
pub use self::{
    machine::Phase,
    message::Family,
    password::Password,
    settings::{PeerSettings, Settings},
    speaker::Bgp,
};

/// How the session with one router stands.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[schemars(rename = "Router")]
pub struct PeerState {
    /// The router.
    pub router: SocketAddr,
    /// Its AS number.
    pub asn: u32,
    /// Where the session stands.
    pub phase: Phase,
    /// Families that are told in it.
    pub families: Vec<Family>,
    /// The prefixes that the router has from this node: what was written to its connection, not what waits to be.
    #[schemars(with = "Vec<String>")]
    pub advertised: Vec<Prefix>,
    /// The hold time agreed on, in milliseconds.
    pub hold_ms: u64,
    /// Sessions that came up since the start.
    pub sessions: u64,
    /// UPDATEs of the router, none of which were read.
    pub updates_ignored: u64,
    /// Why there is no session, in words.
    pub fault: Option<String>,
    /// What BFD says; none without BFD.
    pub bfd: Option<bfd::State>,
}

impl PeerState {
    fn new(peer: &PeerSettings) -> Self {
        Self {
            router: SocketAddr::new(peer.address, peer.port),
            asn: peer.asn,
            phase: Phase::Idle,
            families: Vec::new(),
            advertised: Vec::new(),
            hold_ms: 0,
            sessions: 0,
            updates_ignored: 0,
            fault: None,
            bfd: peer.bfd.as_ref().map(|_| bfd::State::Down),
        }
    }
}

/// Why the speaker cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BgpError {
    /// BFD has no socket.
    #[error("BFD cannot use {address}: {error} (does another BFD daemon run here?)")]
    Bfd {
        /// Where it wanted to listen.
        address: SocketAddr,
        /// Why not.
        error: io::Error,
    },
}

/// The class of packets that keep a network together: DSCP CS6 (RFC 4594 section 3.1).
const NETWORK_CONTROL: u32 = 0xc0;

/// Marks what is sent by this socket, so that a full link does not drop it first; where that cannot be, it is sent
/// unmarked.
fn mark(socket: &socket2::Socket, is_ipv4: bool) {
    let marked =
        if is_ipv4 { socket.set_tos_v4(NETWORK_CONTROL) } else { socket.set_tclass_v6(NETWORK_CONTROL) };
    if let Err(error) = marked {
        tracing::debug!(%error, "packets to a router cannot be marked with a DSCP");
    }
}

/// Has all that this socket sends leave with a TTL of 255, which nothing has that passed a router: those that look for
/// it take nothing else (RFC 5082, RFC 5881 section 5), and to the others it is all the same.
fn send_as_neighbour(socket: &socket2::Socket, is_ipv4: bool) -> io::Result<()> {
    let ttl = u32::from(u8::MAX);
    if is_ipv4 { socket.set_ttl_v4(ttl) } else { socket.set_unicast_hops_v6(ttl) }
}
