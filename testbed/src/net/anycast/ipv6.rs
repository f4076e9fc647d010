//! The IPv6 addresses of an anycast network. All derive from IPv4 addresses, so none is recorded.
//!
//! The link between `10.B.1.2` and `10.B.1.254` is `fd01:B:102:1fe::/64`, and its ends are `::102` and `::1fe`.

use std::net::{Ipv4Addr, Ipv6Addr};

use anyhow::Result;
use ipnet::IpNet;

use super::last;
use crate::net::ip;

/// The address of `own` on its link to `peer`.
pub fn on_link(own: Ipv4Addr, peer: Ipv4Addr) -> Ipv6Addr {
    let group = |address: Ipv4Addr| address.to_bits() as u16;
    let network = own.octets()[1].into();
    Ipv6Addr::new(0xfd01, network, group(own.min(peer)), group(own.max(peer)), 0, 0, 0, group(own))
}

/// The range that holds all links within a /24.
pub fn range(subnet: Ipv4Addr) -> IpNet {
    IpNet::new_assert(on_link(subnet, subnet).into(), 40).trunc()
}

/// A part of a provider's [`range`] in which no link lies.
pub fn spare_range(subnet: Ipv4Addr) -> IpNet {
    let unused = last(subnet, 128);
    IpNet::new_assert(on_link(unused, unused).into(), 48).trunc()
}

/// Turns IPv6 on for one interface. Its addresses work at once, and outlast a lost carrier.
pub fn enable(namespace: &str, interface: &str) -> Result<()> {
    for (name, value) in [("accept_dad", "0"), ("keep_addr_on_down", "1"), ("disable_ipv6", "0")] {
        ip::set(namespace, &format!("ipv6/conf/{interface}/{name}"), value)?;
    }
    Ok(())
}

/// Gives the end `own` of a link its address.
pub fn add_address(namespace: &str, interface: &str, own: Ipv4Addr, peer: Ipv4Addr) -> Result<()> {
    enable(namespace, interface)?;
    let address = format!("{}/64", on_link(own, peer));
    ip::run(&["-n", namespace, "address", "add", &address, "dev", interface, "nodad"]).map(drop)
}

pub fn add_default_route(namespace: &str, own: Ipv4Addr, gateway: Ipv4Addr) -> Result<()> {
    let via = on_link(gateway, own).to_string();
    ip::run(&["-n", namespace, "-6", "route", "add", "default", "via", &via, "dev", "uplink"]).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ends_of_a_link_share_a_network_within_the_range_of_their_subnet() {
        let at = |last| Ipv4Addr::new(10, 7, 240, last);
        assert_eq!(on_link(at(1), at(254)).to_string(), "fd01:7:f001:f0fe::f001");
        assert_eq!(on_link(at(254), at(1)).to_string(), "fd01:7:f001:f0fe::f0fe");
        assert_eq!(range(at(0)).to_string(), "fd01:7:f000::/40");
        assert_eq!(spare_range(at(0)).to_string(), "fd01:7:f080::/48");
    }
}
