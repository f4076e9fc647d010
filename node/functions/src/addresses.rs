//! Which addresses a function may connect to.

use std::{
    io::ErrorKind::{AddrNotAvailable, InvalidInput, NetworkUnreachable},
    net::{IpAddr, Ipv4Addr, UdpSocket},
};

use ipnet::IpNet;
use starling_proto::AddressClass;

/// Linux without IPv6 gives this error.
const EAFNOSUPPORT: i32 = 97;

/// Whether an address is public, and not of this machine.
pub fn is_remote(address: IpAddr) -> bool {
    may_connect(address, &[], false)
}

/// The machine's own public addresses lead past its firewall, so they serve only for the ports of the web.
pub fn may_connect(address: IpAddr, allowed: &[IpNet], is_web_port: bool) -> bool {
    let address = address.to_canonical();
    is_allowed(address, allowed)
        && (is_web_port || allowed.iter().any(|network| network.contains(&address)) || !is_own(address))
}

/// It sends nothing. In doubt, as without a free socket, an address counts as local.
fn is_own(address: IpAddr) -> bool {
    let routed = UdpSocket::bind((address, 0)).and_then(|socket| socket.connect(socket.local_addr()?));
    !routed.is_err_and(|error| {
        matches!(error.kind(), AddrNotAvailable | InvalidInput | NetworkUnreachable)
            || error.raw_os_error() == Some(EAFNOSUPPORT)
    })
}

fn is_allowed(address: IpAddr, allowed: &[IpNet]) -> bool {
    let address = match address.to_canonical() {
        // NAT64 leads to the embedded address (RFC 6052).
        IpAddr::V6(address) if address.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            Ipv4Addr::from(address.to_bits() as u32).into()
        }
        address => address,
    };
    AddressClass::of(address) == AddressClass::Public
        || allowed.iter().any(|network| network.contains(&address))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use proptest::prelude::*;

    use super::*;

    fn allows(address: &str, allowed: &[IpNet]) -> bool {
        is_allowed(address.parse().unwrap(), allowed)
    }

    #[test]
    fn only_public_and_listed_addresses_are_allowed() {
        let refused = "0.0.0.0 127.0.0.1 10.1.2.3 172.31.255.255 192.168.0.1 169.254.169.254 100.100.100.200 224.0.0.1 \
            255.255.255.255 :: ::1 ::ffff:127.0.0.1 ::127.0.0.1 64:ff9b::a00:1 64:ff9b:1::1 2002:7f00:1:: 2001::1 fd00:ec2::254 \
            fe80::1 ff02::1";
        refused.split(' ').for_each(|address| assert!(!allows(address, &[]), "{address}"));
        for address in ["1.1.1.1", "172.32.0.0", "::ffff:8.8.8.8", "64:ff9b::808:808", "2606:4700::1111"] {
            assert!(allows(address, &[]), "{address}");
        }
        let listed = ["10.1.0.0/16".parse().unwrap()];
        assert!(
            allows("10.1.2.3", &listed) && allows("::ffff:10.1.2.3", &listed) && !allows("10.2.0.0", &listed)
        );
    }

    proptest! {
        #[test]
        fn the_special_addresses_of_the_standard_library_are_refused_in_every_spelling(first in prop_oneof![
            Just(10_u8), Just(127), Just(169), Just(172), Just(192), any::<u8>()
        ], rest: [u8; 3]) {
            let address = Ipv4Addr::new(first, rest[0], rest[1], rest[2]);
            let translated = Ipv6Addr::from_bits(0x64_ff9b << 96 | u128::from(address.to_bits()));
            let is_public = is_allowed(address.into(), &[]);
            prop_assert_eq!([address.to_ipv6_mapped(), translated].map(|one| is_allowed(one.into(), &[])), [is_public; 2]);
            let is_special = address.is_private() || address.is_loopback() || address.is_link_local() || address.is_multicast();
            prop_assert!(!(is_special && is_public));
        }
    }
}
