//! Probes the three mesh ports of other nodes.
//!
//! The probes use new connections, because a firewall keeps old ones open. They need nothing new of the other node, so
//! they also work against earlier releases.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures_util::future::join_all;
use starling_api::doctor::Finding;
use starling_link::{AskErrorKind, Link};
use starling_proto::{
    NodeId,
    members::{Addresses, Status, View},
};
use tokio::{net::UdpSocket, time::timeout};

use super::CHECK_TIMEOUT;
use crate::stall;

/// In a larger mesh each node probes those whose ids follow its own, so that every node is probed as often.
const PEERS_MAX: usize = 32;
const UDP_ATTEMPTS: usize = 4;
const UDP_TIMEOUT: Duration = Duration::from_millis(600);
/// Servers ignore smaller first datagrams (RFC 9000 section 14.1).
const DATAGRAM_BYTES: usize = 1_200;

pub(super) async fn findings(link: &Link, view: &View) -> Vec<Finding> {
    let following = view.members.circle_from(view.me).skip(1);
    let peers =
        following.filter(|(_, member)| member.is_expected() && member.status != Status::Left).take(PEERS_MAX);
    join_all(peers.map(|(id, _)| probe(link, view, *id))).await.concat()
}

async fn probe(link: &Link, view: &View, id: NodeId) -> Vec<Finding> {
    let member = &view.members[&id];
    let (Addresses { mesh, link_quic }, name) = (member.profile.addresses, member.profile.name());
    let (own_tcp, own_udp) = link.addresses();
    let (greeting, has_gossip, has_quic) = tokio::join!(
        timeout(CHECK_TIMEOUT, link.greet(mesh, Some(id))),
        speaks_quic(own_tcp.ip(), mesh),
        speaks_quic(own_udp.ip(), link_quic),
    );
    let greeting =
        greeting.map_or(Err(AskErrorKind::Silent), |result| result.map(drop).map_err(|error| error.kind));
    if matches!(greeting, Err(AskErrorKind::Connect | AskErrorKind::Silent)) && !has_gossip && !has_quic {
        let problem = format!("{name} answers at none of its ports: TCP and UDP {mesh}, and UDP {link_quic}");
        let remedy = "start it; if it runs, allow these ports from all nodes in its firewall";
        return vec![Finding::failure("ports", problem, remedy)];
    }
    let closed = |protocol: &str, address: SocketAddr, purpose: &str| {
        let problem = format!("{name} does not answer at {protocol} {address}, which carries {purpose}");
        let remedy =
            format!("allow {protocol} port {} from all nodes in the firewall of {name}", address.port());
        Finding::failure("ports", problem, remedy)
    };
    let mut findings = Vec::new();
    match greeting {
        Ok(()) => {}
        Err(AskErrorKind::NotAdmitted(why)) => findings.push(Finding::failure(
            "ports",
            format!("the handshake with {name} at TCP {mesh} fails"),
            "check that this address leads to that node, and that both nodes have valid tickets of one cluster",
        ).because(why)),
        Err(_) => {
            if stall::connects(mesh).await {
                let problem = format!("a connection to {name} at TCP {mesh} opens, and then stalls");
                findings.push(Finding::failure("ports", problem, stall::REMEDY));
            } else {
                findings.push(closed("TCP", mesh, "joining, buckets and fetches"));
            }
        }
    }
    if !has_gossip {
        findings.push(closed("UDP", mesh, "gossip"));
    }
    if !has_quic {
        let claim = &member.profile.ticket.claim;
        let is_needed = view.members.values().any(|other| !other.profile.ticket.claim.shares_pop(claim));
        findings.push(closed("UDP", link_quic, "purges and other calls between PoPs").failing_if(is_needed));
    }
    findings
}

/// Offers a reserved version of QUIC. A server answers that with its own versions, and keeps no state (RFC 9000 section 6).
async fn speaks_quic(own: IpAddr, address: SocketAddr) -> bool {
    let id: [u8; 8] = rand::random();
    let mut datagram = [&[0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 8][..], &id, &[8], &id].concat();
    datagram.resize(DATAGRAM_BYTES, 0);
    let expected = [&[0, 0, 0, 0, 8][..], &id].concat();
    let from = match address {
        _ if own.is_ipv4() == address.is_ipv4() => own,
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let Ok(socket) = UdpSocket::bind((from, 0)).await else { return false };
    let mut reply = [0; 256];
    for _ in 0..UDP_ATTEMPTS {
        if socket.send_to(&datagram, address).await.is_ok()
            && let Ok(Ok(_)) = timeout(UDP_TIMEOUT, socket.recv(&mut reply)).await
            && reply[1..].starts_with(&expected)
        {
            return true;
        }
    }
    false
}
