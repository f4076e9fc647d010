//! Finds the addresses at which visitors reach this node.

use std::net::{IpAddr, SocketAddr};

use starling_proto::AddressClass;

use crate::join::local_address;

/// Addresses for documentation, to which only a default route leads.
const OUTSIDE: [&str; 2] = ["198.51.100.1:9", "[2001:db8::1]:9"];

/// `advertised` is the node's address in its mesh.
pub(crate) fn public_addresses(listeners: &[SocketAddr], advertised: Option<IpAddr>) -> Vec<IpAddr> {
    // A mesh on loopback is meant for this machine alone.
    let is_local = advertised.is_some_and(|address| address.is_loopback());
    choose(listeners, advertised, if is_local { Vec::new() } else { routed() })
}

/// The source addresses of the default routes.
pub(super) fn routed() -> Vec<IpAddr> {
    OUTSIDE.iter().filter_map(|to| local_address(&[(*to).to_owned()])).collect()
}

/// Takes a global address of each family, or else the one that reaches furthest.
fn choose(listeners: &[SocketAddr], advertised: Option<IpAddr>, routed: Vec<IpAddr>) -> Vec<IpAddr> {
    let of_family = |address: IpAddr| listeners.iter().filter(move |at| at.is_ipv4() == address.is_ipv4());
    let mut all: Vec<_> = listeners.iter().map(SocketAddr::ip).collect();
    all.extend(advertised.filter(|address| of_family(*address).next().is_some()));
    all.extend(routed.into_iter().filter(|address| of_family(*address).any(|at| at.ip().is_unspecified())));
    all.retain(|address| !address.is_unspecified());
    let first =
        |is_ipv4| all.iter().copied().find(|address| address.is_ipv4() == is_ipv4 && is_global(address));
    let global: Vec<_> = [true, false].into_iter().filter_map(first).collect();
    if global.is_empty() { Vec::from_iter(all.into_iter().min_by_key(IpAddr::is_loopback)) } else { global }
}

pub(super) fn is_global(address: &IpAddr) -> bool {
    AddressClass::of(*address).is_global()
}

#[test]
fn a_node_prefers_a_global_address_of_each_family_that_it_listens_on() {
    fn list<T: std::str::FromStr>(text: &str) -> Vec<T> {
        text.split(' ').filter_map(|item| item.parse().ok()).collect()
    }
    for (listeners, advertised, routed, public) in [
        ("0.0.0.0:80 [::]:80", "203.0.113.1", "10.0.0.1 2001:db8::1", "203.0.113.1 2001:db8::1"),
        ("0.0.0.0:80", "100.64.0.1", "203.0.113.1 2001:db8::1", "203.0.113.1"),
        ("10.0.0.1:80", "203.0.113.1", "10.0.0.1", "203.0.113.1"),
        ("203.0.113.2:80", "203.0.113.1", "203.0.113.1", "203.0.113.2"),
        ("0.0.0.0:80 [::]:80", "10.0.0.1", "10.1.0.1 fd00::1", "10.0.0.1"),
        ("127.0.0.2:80", "127.0.0.1", "", "127.0.0.2"),
        ("127.0.0.1:80", "", "203.0.113.1", "127.0.0.1"),
    ] {
        assert_eq!(choose(&list(listeners), advertised.parse().ok(), list(routed)), list::<IpAddr>(public));
    }
}
