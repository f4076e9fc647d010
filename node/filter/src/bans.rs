//! Cuts the exempt networks out of the banned ones, since the kernel knows only one set.

use std::collections::BTreeSet;

use ipnet::IpNet;

/// The kernel holds at most this many networks. Each takes about 150 bytes.
pub const BANNED_NETWORKS_MAX: usize = 1_000_000;

/// Networks that cover exactly the addresses which are banned and not exempt.
pub fn without_exempt(banned: impl IntoIterator<Item = IpNet>, exempt: &[IpNet]) -> BTreeSet<IpNet> {
    // These are sorted and do not overlap.
    let exempt = IpNet::aggregate(&exempt.to_vec());
    let mut kept = BTreeSet::new();
    let mut unjudged = Vec::from_iter(banned);
    while let Some(network) = unjudged.pop() {
        let next = exempt.get(exempt.partition_point(|one| one.broadcast() < network.network()));
        match next {
            Some(exempt) if exempt.contains(&network) => {}
            Some(exempt) if network.contains(exempt) => {
                let halves = network.subnets(network.prefix_len() + 1);
                unjudged.extend(halves.expect("it is larger than the exempt network"));
            }
            _ => drop(kept.insert(network.trunc())),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv6Addr};

    use proptest::prelude::*;

    use super::*;

    fn address(is_ipv4: bool, last: u8) -> IpAddr {
        if is_ipv4 { [10, 0, 0, last].into() } else { Ipv6Addr::from(u128::from(last)).into() }
    }

    fn networks() -> impl Strategy<Value = Vec<IpNet>> {
        let network = (any::<bool>(), any::<u8>(), 0..=8_u8).prop_map(|(is_ipv4, last, host_bits)| {
            IpNet::new_assert(address(is_ipv4, last), if is_ipv4 { 32 } else { 128 } - host_bits)
        });
        prop::collection::vec(network, 0..6)
    }

    proptest! {
        #[test]
        fn an_address_is_dropped_if_it_is_banned_and_not_exempt(banned in networks(), exempt in networks()) {
            let dropped = Vec::from_iter(without_exempt(banned.clone(), &exempt));
            for address in (0..=u8::MAX).flat_map(|last| [address(true, last), address(false, last)]) {
                let is_in = |networks: &[IpNet]| networks.iter().any(|network| network.contains(&address));
                prop_assert_eq!(is_in(&dropped), is_in(&banned) && !is_in(&exempt), "{}", address);
            }
        }
    }
}
