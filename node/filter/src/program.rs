//! The program in the kernel, and its maps.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result};
use aya::{
    Ebpf, EbpfLoader, VerifierLogLevel,
    maps::{Array, LpmTrie, Map, MapData, MapError, PerCpuArray},
    programs::{
        SchedClassifier, TcAttachType,
        tc::{self, SchedClassifierLink},
    },
    util::KernelVersion,
};
use ipnet::IpNet;
use nix::time::{ClockId, clock_gettime};

use crate::{
    bans::BANNED_NETWORKS_MAX,
    keys::{Key, KeyBytes},
    network::{Framing, Interface},
};

static OBJECT: &[u8] = aya::include_bytes_aligned!("../bpf/filter.o");
/// The entry points of the program.
const FROM_ETHERNET: &str = "starling_ether";
const FROM_IP: &str = "starling_ip";
const FROM_NODE: &str = "starling_node";
/// The filter stays active for this long after it was renewed.
const LEASE: Duration = Duration::from_secs(30);

pub(crate) struct Program {
    ebpf: Ebpf,
    device_index: u32,
    seed: u64,
    has_bans: bool,
    /// By the index of the interface. Dropping a link detaches the program.
    links: BTreeMap<u32, SchedClassifierLink>,
    /// The interfaces that did not take the program at the last attempt.
    refusing: Vec<u32>,
    listeners: BTreeMap<Key, bool>,
}

impl Program {
    /// Loads the program, and attaches it only to the node's device.
    pub fn load(device_index: u32) -> Result<Self> {
        const REFUSED: &str = "the kernel refuses the eBPF program, which needs Linux 5.10 and CAP_BPF";
        let mut loader = EbpfLoader::new();
        loader.map_max_entries("banned", BANNED_NETWORKS_MAX as u32);
        // The log would fill the error with thousands of lines.
        loader.verifier_log_level(VerifierLogLevel::DISABLE);
        let mut program = Self {
            ebpf: loader.load(OBJECT).context(REFUSED)?,
            device_index,
            seed: rand::random(),
            has_bans: false,
            links: BTreeMap::new(),
            refusing: Vec::new(),
            listeners: BTreeMap::new(),
        };
        for name in [FROM_ETHERNET, FROM_IP, FROM_NODE] {
            program.entry_point(name).load().context(REFUSED)?;
        }
        program
            .attach_to(device_index, FROM_NODE)
            .context("the TUN device does not take the eBPF program")?;
        Ok(program)
    }

    /// Attaches the program to the interfaces that lack it, and forgets those that have gone.
    pub fn attach(&mut self, interfaces: &[Interface]) -> Result<()> {
        let device_index = self.device_index;
        self.links
            .retain(|index, _| *index == device_index || interfaces.iter().any(|one| one.index == *index));
        let refused_before = std::mem::take(&mut self.refusing);
        for Interface { index, name, framing } in interfaces {
            if self.links.contains_key(index) {
                continue;
            }
            let entry_point = match framing {
                Framing::Ethernet => FROM_ETHERNET,
                Framing::Ip => FROM_IP,
            };
            match self.attach_to(*index, entry_point) {
                Ok(()) => {}
                Err(error) if refused_before.contains(index) => {
                    return Err(error.context(format!("the interface {name} does not take the eBPF program")));
                }
                // The interface of a container may have just been deleted.
                Err(_) => self.refusing.push(*index),
            }
        }
        Ok(())
    }

    fn attach_to(&mut self, index: u32, entry_point: &str) -> Result<()> {
        if KernelVersion::current()? < KernelVersion::new(6, 6, 0) {
            // The interface may have this queueing discipline already. If it lacks it, the next step fails.
            let _ = tc::qdisc_add_clsact(index);
        }
        let program = self.entry_point(entry_point);
        let id = program.attach(index, TcAttachType::Ingress)?;
        let link = program.take_link(id)?;
        self.links.insert(index, link);
        Ok(())
    }

    pub fn renew(&mut self) -> Result<()> {
        let lease_end = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?) + LEASE;
        let state = [self.device_index.into(), self.seed, lease_end.as_nanos() as u64, self.has_bans.into()];
        Ok(Array::try_from(self.map("state"))?.set(0, &state, 0)?)
    }

    /// The program looks only at packets for these ports.
    pub fn add_port(&mut self, port: u16) -> Result<()> {
        let mut ports: Array<_, u64> = self.map("ports").try_into()?;
        let index = u32::from(port / 64);
        let bits = ports.get(&index, 0)? | 1 << (port % 64);
        Ok(ports.set(index, &bits, 0)?)
    }

    pub fn set_listeners(&mut self, wanted: BTreeMap<Key, bool>) -> Result<()> {
        if wanted == self.listeners {
            return Ok(());
        }
        let former = std::mem::replace(&mut self.listeners, wanted.clone());
        let mut map = self.networks("listeners")?;
        for (key, is_anycast) in &wanted {
            map.insert(&key.encode(), &u8::from(*is_anycast), 0)
                .context("the kernel takes no more addresses")?;
        }
        for key in former.keys().filter(|key| !wanted.contains_key(key)) {
            map.remove(&key.encode())?;
        }
        Ok(())
    }

    pub fn ban(&mut self, networks: &[IpNet]) -> Result<()> {
        let mut map = self.networks("banned")?;
        for network in networks {
            map.insert(&Key::of_banned(*network).encode(), &1, 0).context("the kernel takes no more bans")?;
        }
        self.has_bans = true;
        self.renew()
    }

    pub fn unban(&mut self, networks: &[IpNet]) -> Result<()> {
        let mut map = self.networks("banned")?;
        for network in networks {
            map.remove(&Key::of_banned(*network).encode())?;
        }
        Ok(())
    }

    pub fn banned_packets(&mut self) -> Result<u64> {
        let counts: PerCpuArray<_, u64> = self.map("banned_packets").try_into()?;
        Ok(counts.get(&0, 0)?.iter().sum())
    }

    fn networks(&mut self, name: &str) -> Result<LpmTrie<&mut MapData, KeyBytes, u8>, MapError> {
        self.map(name).try_into()
    }

    fn map(&mut self, name: &str) -> &mut Map {
        self.ebpf.map_mut(name).expect("the program has this map")
    }

    fn entry_point(&mut self, name: &str) -> &mut SchedClassifier {
        let program = self.ebpf.program_mut(name).expect("the program has this entry point");
        program.try_into().expect("it is a classifier")
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::{SHA256, digest};

    use super::*;

    #[test]
    fn the_object_file_is_built_from_the_current_source() {
        let hash = hex::encode(digest(&SHA256, include_bytes!("../bpf/filter.c")));
        assert!(
            OBJECT.windows(hash.len()).any(|bytes| bytes == hash.as_bytes()),
            "run node/filter/bpf/build"
        );
    }
}
