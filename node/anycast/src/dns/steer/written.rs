//! The `clients` that the operator wrote for PoPs.

use std::{collections::HashMap, net::IpAddr};

use ipnet::IpNet;

use super::block;

/// The prefixes of one family.
#[derive(Default)]
pub(super) struct Written {
    holders: HashMap<IpNet, Vec<usize>>,
    /// The lengths there are, longest first.
    lengths: Vec<u8>,
    sorted: Vec<(u128, u8)>,
}

impl Written {
    /// Takes prefixes with the index of their PoP.
    pub(super) fn new(prefixes: impl Iterator<Item = (IpNet, usize)>) -> Self {
        let mut holders = HashMap::<_, Vec<_>>::new();
        prefixes.for_each(|(prefix, index)| holders.entry(prefix.trunc()).or_default().push(index));
        holders.values_mut().for_each(Vec::dedup);
        let mut sorted: Vec<_> = holders.keys().map(|one| (aligned(one.addr()), one.prefix_len())).collect();
        sorted.sort_unstable();
        let mut lengths: Vec<_> = holders.keys().map(IpNet::prefix_len).collect();
        lengths.sort_unstable_by(|a, b| b.cmp(a));
        lengths.dedup();
        Self { holders, lengths, sorted }
    }

    /// The PoPs of each matching prefix, longest prefix first.
    pub(super) fn homes(&self, client: IpNet) -> Vec<&[usize]> {
        let known = self.lengths.iter().filter(|&&length| length <= client.prefix_len());
        known
            .filter_map(|&length| self.holders.get(&block(client.addr(), length)))
            .map(Vec::as_slice)
            .collect()
    }

    /// The length of the widest network around an address in which all addresses match the same prefixes. Its two
    /// neighbours in the sorted list decide that.
    pub(super) fn scope(&self, address: IpAddr) -> u8 {
        let address = aligned(address);
        let next = self.sorted.partition_point(|(start, _)| *start <= address);
        let neighbours = self.sorted[next.saturating_sub(1)..].iter().take(2);
        neighbours
            .map(|&(start, length)| length.min((start ^ address).leading_zeros() as u8 + 1))
            .max()
            .unwrap_or(0)
    }
}

fn aligned(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(v4.to_bits()) << 96,
        IpAddr::V6(v6) => v6.to_bits(),
    }
}
