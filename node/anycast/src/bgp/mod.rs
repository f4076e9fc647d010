//! A BGP speaker that only announces (RFC 4271): the node tells the routers of its PoP which prefixes it serves.
//!
//! The session runs in the node, so its routes end with the node. The kernel closes a killed process's connections,
//! which withdraws the routes at once, and BFD detects a frozen process. The speaker never listens, and ignores the
//! router's announcements.
//!
//! | file | what it is for |
//! | --- | --- |
//! | `settings` | configuration |
//! | `message` | messages on the wire |
//! | `adj_rib_out` | the routes advertised to a router |
//! | `limits` | prefix limits in both directions |
//! | `machine` | a session as a state machine |
//! | `session` | I/O for the state machine |
//! | `password` | TCP MD5 signatures |
//! | `speaker` | all sessions, and which of them begin or end when the settings change |
//! | `bfd` | sub-second failure detection |
//!
//! Attributes sent: origin, AS path with prepends, next hop, MED, local preference (iBGP), communities and large
//! communities. Supported extensions: four-octet AS numbers (RFC 6793), IPv4 and IPv6 (RFC 4760), route refresh (RFC
//! 2918), shutdown communication (RFC 9003) and TCP MD5 (RFC 2385). Graceful restart (RFC 4724) is omitted because it
//! would keep a dead node's routes.

mod adj_rib_out;
pub mod bfd;
mod limits;
mod machine;
mod message;
mod password;
mod session;
mod settings;
mod speaker;
#[cfg(test)]
mod tests;

use std::{io, net::SocketAddr};

pub use starling_api::bgp::{Family, PeerState, Phase};

pub(super) use self::settings::as_number;
pub use self::{
    password::Password,
    settings::{PeerSettings, Settings},
    speaker::Bgp,
};

fn idle_state(peer: &PeerSettings) -> PeerState {
    PeerState {
        router: SocketAddr::new(peer.address, peer.port),
        asn: peer.asn,
        phase: Phase::Idle,
        families: Vec::new(),
        advertised: Vec::new(),
        withheld: Vec::new(),
        hold_ms: 0,
        sessions: 0,
        updates_ignored: 0,
        fault: None,
        bfd: peer.bfd.as_ref().map(|_| bfd::State::Down),
    }
}

/// Why the speaker cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BgpError {
    /// The BFD socket cannot be opened.
    #[error("BFD cannot use {address}: {error} (does another BFD daemon run here?)")]
    Bfd { address: SocketAddr, error: io::Error },
}

/// The network control class, DSCP CS6 (RFC 4594 section 3.1).
const NETWORK_CONTROL: u32 = 0xc0;

/// Marks the socket's packets, if possible, so that a congested link does not drop them first.
fn mark(socket: &socket2::Socket, is_ipv4: bool) {
    let marked =
        if is_ipv4 { socket.set_tos_v4(NETWORK_CONTROL) } else { socket.set_tclass_v6(NETWORK_CONTROL) };
    if let Err(error) = marked {
        tracing::debug!(%error, "packets to a router cannot be marked with a DSCP");
    }
}

/// Sets the TTL to 255, which routers with TTL security require (RFC 5082, RFC 5881 section 5) and others ignore.
fn send_as_neighbour(socket: &socket2::Socket, is_ipv4: bool) -> io::Result<()> {
    let ttl = u32::from(u8::MAX);
    if is_ipv4 { socket.set_ttl_v4(ttl) } else { socket.set_unicast_hops_v6(ttl) }
}
