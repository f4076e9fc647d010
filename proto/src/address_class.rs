//! What an IP address is set aside for, by IANA's registries of special addresses (RFC 6890).

use core::net::IpAddr;

/// Each caller decides which classes it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressClass {
    Loopback,
    /// The networks of RFC 1918, and unique local addresses (RFC 4193).
    Private,
    LinkLocal,
    /// The range for carriers' NAT (RFC 6598), which many VPNs use.
    Shared,
    /// Another IPv4 or global unicast address that leads to no host of the Internet, such as one for documentation.
    Special,
    /// Another IPv6 address outside global unicast, such as an IPv4-mapped one.
    Unroutable,
    Public,
}

impl AddressClass {
    pub fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => match address.octets() {
                [127, ..] => Self::Loopback,
                [10, ..] | [172, 16..32, ..] | [192, 168, ..] => Self::Private,
                [169, 254, ..] => Self::LinkLocal,
                [100, 64..128, ..] => Self::Shared,
                [0 | 224.., ..] | [192, 0, 0 | 2, _] | [192, 88, 99, _] => Self::Special,
                [198, 18 | 19, ..] | [198, 51, 100, _] | [203, 0, 113, _] => Self::Special,
                // Azure serves this public address locally.
                [168, 63, 129, 16] => Self::Special,
                _ => Self::Public,
            },
            IpAddr::V6(address) => match address.segments() {
                [0, 0, 0, 0, 0, 0, 0, 1] => Self::Loopback,
                [0xfc00..=0xfdff, ..] => Self::Private,
                [0xfe80..=0xfebf, ..] => Self::LinkLocal,
                [0x2001, 0..0x200 | 0xdb8, ..] | [0x2002, ..] | [0x3fff, 0..0x1000, ..] => Self::Special,
                [0x2000..=0x3fff, ..] => Self::Public,
                _ => Self::Unroutable,
            },
        }
    }

    /// Whether a node may name the address to visitors anywhere. That includes the ranges for documentation, which labs use.
    pub fn is_global(self) -> bool {
        matches!(self, Self::Public | Self::Special)
    }

    /// Whether the address leads to another machine, but only from nearby, as behind NAT.
    pub fn is_nearby(self) -> bool {
        self != Self::Loopback && !self.is_global()
    }

    /// Whether the address is of this machine or of a private network.
    pub fn is_internal(self) -> bool {
        matches!(self, Self::Loopback | Self::Private)
    }
}

#[cfg(test)]
mod tests {
    use core::net::{Ipv4Addr, Ipv6Addr};

    use ipnet::IpNet;

    use super::{AddressClass::*, *};

    /// The first row that has an address gives its class.
    const NETWORKS: [(AddressClass, &str); 8] = [
        (Loopback, "127.0.0.0/8 ::1/128"),
        (Private, "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 fc00::/7"),
        (LinkLocal, "169.254.0.0/16 fe80::/10"),
        (Shared, "100.64.0.0/10"),
        (Special, "0.0.0.0/8 168.63.129.16/32 192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 198.18.0.0/15"),
        (Special, "198.51.100.0/24 203.0.113.0/24 224.0.0.0/3 2001::/23 2001:db8::/32 2002::/16 3fff::/20"),
        (Unroutable, "::/3 ::ffff:10.0.0.0/104 4000::/2 8000::/1"),
        (Public, "0.0.0.0/0 2000::/3"),
    ];

    fn with_neighbours(address: IpAddr) -> [IpAddr; 3] {
        [-1, 0, 1].map(|step| match address {
            IpAddr::V4(v4) => Ipv4Addr::from_bits(v4.to_bits().wrapping_add_signed(step)).into(),
            IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits().wrapping_add_signed(step.into())).into(),
        })
    }

    #[test]
    fn a_class_ends_where_its_networks_end() {
        let mut networks: Vec<(AddressClass, IpNet)> = Vec::new();
        for (class, row) in NETWORKS {
            networks.extend(row.split(' ').map(|network| (class, network.parse().unwrap())));
        }
        let ends = networks.iter().flat_map(|(_, network)| [network.network(), network.broadcast()]);
        for address in ends.flat_map(with_neighbours) {
            let (class, _) = networks.iter().find(|(_, network)| network.contains(&address)).unwrap();
            assert_eq!(AddressClass::of(address), *class, "{address}");
        }
    }

    #[test]
    fn an_address_is_global_or_nearby_unless_it_is_loopback() {
        let classes = [Loopback, Private, LinkLocal, Shared, Unroutable, Special, Public];
        assert_eq!(classes.map(AddressClass::is_global), [false, false, false, false, false, true, true]);
        assert_eq!(classes.map(AddressClass::is_nearby), [false, true, true, true, true, false, false]);
    }

    #[test]
    fn only_loopback_and_private_addresses_are_internal() {
        let addresses = ["127.0.0.1", "10.1.2.3", "fd00::1", "100.64.0.1", "fe80::1", "203.0.113.7"];
        let found = addresses.map(|text| AddressClass::of(text.parse().unwrap()).is_internal());
        assert_eq!(found, [true, true, true, false, false, false]);
    }
}
