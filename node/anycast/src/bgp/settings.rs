//! The keys of `[anycast.bgp]`.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
};

use starling_base::text;
use starling_proto::settings::{Format, Section, formats};

use super::{bfd, password::Password};

/// This reserved number stands for an AS number that is too long for two octets (RFC 6793 section 9).
pub(super) const AS_TRANS: u32 = 23_456;

const PEERS_MAX: usize = 64;

starling_proto::settings! {
    /// With this table, the node speaks BGP itself. [Routing](routing.md) describes the routers' side.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// This is the node's AS number.
        asn: u32 = as_number().required(),
        /// This is the node's BGP identifier, which differs from node to node.
        router_id: Ipv4Addr = ipv4().try_map(unicast).computed("", || Ipv4Addr::UNSPECIFIED).required(),
        peers: Vec<PeerSettings> = tables(),
    }
    then Self::check;

    /// The node has a session with each of 1 to 64 routers.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct PeerSettings {
        /// The router has this directly connected address.
        address: IpAddr = ip().try_map(unicast).computed("", || Ipv4Addr::UNSPECIFIED.into()).required(),
        /// The router listens on this TCP port.
        port: u16 = number(1..=65_535).default(179),
        /// This is the router's AS number. The node's own number makes the session internal (iBGP).
        asn: u32 = as_number().required(),
        /// The node uses this source address.
        local: Option<IpAddr> = ip().try_map(unicast).optional().shown("the kernel's choice"),
        /// Both sides sign their segments with this password of at most 80 bytes (TCP MD5, RFC 2385).
        password: Option<Password> = parsed("a password").secret().try_map(Password::new).optional(),
        /// This file holds the password instead.
        password_file: Option<PathBuf> = file().optional(),
        /// IPv4 routes have this next hop.
        next_hop_v4: Option<Ipv4Addr> = ipv4().try_map(unicast).optional().shown("the source of an IPv4 session"),
        /// IPv6 routes have this next hop.
        next_hop_v6: Option<Ipv6Addr> = ipv6().try_map(unicast).optional().shown("the source of an IPv6 session"),
        /// The node offers this hold time, and the shorter of both offers applies (RFC 4271 section 4.2). The node
        /// refuses a router that offers 0, unless BFD monitors it.
        hold_s: u16 = seconds(3..=65_535).default("9s"),
        /// The TCP handshake may take this long.
        connect_timeout_ms: u64 = millis(1..).default("2s"),
        /// The node waits this long after a failed session, and twice as long after each further failure.
        retry_min_ms: u64 = millis(1..).default("250ms"),
        /// The node never waits longer after a failed session.
        retry_max_ms: u64 = millis(1..).default("10s"),
        /// The node sends at most this many prefixes of each family. Set it to the router's [limit](peering.md#prefix-limits).
        prefixes_max: Option<usize> = number(1..).optional().shown("no limit"),
        /// The node ends the session for five minutes if the router sends more prefixes of one family (RFC 4486).
        received_prefixes_max: Option<usize> = number(0..=2_000_000).optional().shown("no limit"),
        bfd: Option<bfd::Settings> = optional_table(),
    }
    then Self::check;
}

impl Settings {
    fn check(&mut self, section: &Section<'_>) {
        section.ensure(!self.peers.is_empty(), "peers", "there is no router: name at least one");
        section.at_most("peers", PEERS_MAX);
        // BFD identifies a router by its address alone (RFC 5881 section 3).
        let has_bfd = |address| self.peers.iter().any(|peer| peer.address == address && peer.bfd.is_some());
        let names = self.peers.iter().map(|peer| match has_bfd(peer.address) {
            true => format!("BFD knows a router by its address, and {}", peer.address),
            false => SocketAddr::new(peer.address, peer.port).to_string(),
        });
        section.unique("peers", "address", names);
    }
}

impl PeerSettings {
    /// A router with the defaults for all other keys.
    pub fn new(address: IpAddr, asn: u32) -> Self {
        Self { address, asn, ..Self::default() }
    }

    pub(crate) fn has_next_hop(&self, is_ipv4: bool) -> bool {
        let is_set = if is_ipv4 { self.next_hop_v4.is_some() } else { self.next_hop_v6.is_some() };
        is_set || self.address.is_ipv4() == is_ipv4
    }

    fn check(&mut self, section: &Section<'_>) {
        if let Some(local) = self.local.filter(|local| local.is_ipv4() != self.address.is_ipv4()) {
            section.problem("local", format!("{local} is not of the same family as `address`"));
        }
        let message = "the time is longer than `retry_max`";
        section.ensure(self.retry_min_ms <= self.retry_max_ms, "retry_min_ms", message);
        if let Some(file) = &self.password_file {
            let message = "set only one of `password` and `password_file`";
            section.ensure(self.password.is_none(), "password_file", message);
            let read = text::read_configured(file).and_then(|text| Password::new(text.trim().to_owned()));
            self.password = section.ok("password_file", read);
        }
    }
}

/// Refuses the numbers that RFC 7607, RFC 6793 and RFC 7300 reserve.
pub(crate) fn as_number() -> Format<u32> {
    let is_usable = |asn: &u32| !matches!(*asn, 0 | AS_TRANS | 65_535 | u32::MAX);
    formats::parsed("an AS number").rule("that AS number is reserved", is_usable)
}

fn unicast<T: Copy + Into<IpAddr>>(written: T) -> Result<T, String> {
    let address: IpAddr = written.into();
    // A link-local address would need the name of an interface.
    if matches!(address, IpAddr::V6(address) if address.is_unicast_link_local()) {
        return Err(format!("{address} is link-local: give a global address"));
    }
    if address.is_unspecified() || address.is_multicast() || address == Ipv4Addr::BROADCAST {
        return Err(format!("{address} is not the address of a machine"));
    }
    Ok(written)
}
