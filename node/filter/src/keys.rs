//! The entries of the program's maps of networks.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use aya::maps::lpm_trie;
use ipnet::IpNet;
use nix::libc::{IPPROTO_TCP, IPPROTO_UDP};

/// The protocol, the IP version and the port come before the address.
const ADDRESS_AT: usize = 4;
pub(crate) type KeyBytes = [u8; ADDRESS_AT + 16];

/// A port on which the node serves clients.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Listener {
    Tcp(SocketAddr),
    Udp(SocketAddr),
}

/// The `struct end` of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    protocol: u8,
    port: u16,
    network: IpNet,
}

impl Key {
    pub fn of_banned(network: IpNet) -> Self {
        Self { protocol: 0, port: 0, network }
    }

    pub fn encode(self) -> lpm_trie::Key<KeyBytes> {
        let (version, address) = match self.network.network() {
            IpAddr::V4(address) => (4, address.octets().to_vec()),
            IpAddr::V6(address) => (6, address.octets().to_vec()),
        };
        let [port_high, port_low] = self.port.to_be_bytes();
        let mut bytes = KeyBytes::default();
        bytes[..ADDRESS_AT].copy_from_slice(&[self.protocol, version, port_high, port_low]);
        bytes[ADDRESS_AT..][..address.len()].copy_from_slice(&address);
        lpm_trie::Key::new(8 * ADDRESS_AT as u32 + u32::from(self.network.prefix_len()), bytes)
    }
}

/// Where the listeners receive packets, and whether another node may have a connection there.
pub(crate) fn of_listeners(
    listeners: &[Listener],
    local: &[IpNet],
    anycast: &[IpNet],
) -> BTreeMap<Key, bool> {
    let mut entries = BTreeMap::new();
    for listener in listeners {
        // QUIC finds its node without the kernel.
        let (protocol, address, anycast) = match listener {
            Listener::Tcp(address) => (IPPROTO_TCP, address, anycast),
            Listener::Udp(address) => (IPPROTO_UDP, address, &[][..]),
        };
        let key = |network| Key { protocol: protocol as u8, port: address.port(), network };
        let bound = if address.ip().is_unspecified() {
            IpNet::new_assert(address.ip(), 0)
        } else {
            IpNet::from(address.ip())
        };

        for reached in local.iter().filter_map(|local| intersection(*local, bound)) {
            entries.entry(key(reached)).or_insert(false);
            for shared in anycast.iter().filter_map(|prefix| intersection(*prefix, reached)) {
                entries.insert(key(shared), true);
            }
        }
    }
    entries
}

fn intersection(one: IpNet, other: IpNet) -> Option<IpNet> {
    if one.contains(&other) {
        Some(other)
    } else if other.contains(&one) {
        Some(one)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(listener: Listener, local: &str, anycast: &str) -> Vec<String> {
        let networks = |text: &str| Vec::from_iter(text.split(' ').map(|network| network.parse().unwrap()));
        let entries = of_listeners(&[listener], &networks(local), &networks(anycast));
        entries.iter().map(|(key, is_anycast)| format!("{} {is_anycast}", key.network)).collect()
    }

    #[test]
    fn only_local_addresses_of_a_listener_are_filtered() {
        let tcp = |address: &str| Listener::Tcp(address.parse().unwrap());
        let local = "10.0.0.2/32 192.0.2.1/32 198.51.100.0/23 2001:db8::1/128";
        let anycast = "192.0.2.0/24 198.51.100.0/24 203.0.113.0/24 2001:db8::/48";
        assert_eq!(
            entries(tcp("0.0.0.0:80"), local, anycast),
            ["10.0.0.2/32 false", "192.0.2.1/32 true", "198.51.100.0/23 false", "198.51.100.0/24 true"]
        );
        assert_eq!(entries(tcp("198.51.100.7:80"), local, anycast), ["198.51.100.7/32 true"]);
        assert_eq!(entries(tcp("[::]:80"), local, anycast), ["2001:db8::1/128 true"]);
        let udp = Listener::Udp("[::]:443".parse().unwrap());
        assert_eq!(entries(udp, local, anycast), ["2001:db8::1/128 false"]);
    }
}
