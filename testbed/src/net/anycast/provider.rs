//! What a provider changes by itself: its preference among PoPs, and the link to its clients.

use std::fs;

use anyhow::{Context, Result};

use super::{Provider, bird, config, tc};
use crate::net::{State, ip};

/// The MTU of a veth.
const MTU: u16 = 1_500;

impl State {
    /// Reconfigures a provider's BIRD, so that it prefers this PoP to all others. `None` restores the topology's order.
    pub fn prefer(&self, provider: &Provider, pop: Option<&str>) -> Result<()> {
        let anycast = self.anycast()?;
        let mut changed = provider.clone();
        changed.prefers.sort_by_key(|other| Some(other.as_str()) != pop);

        let socket = &anycast.birds[&provider.name];
        let file = socket.with_extension("conf");
        let text = config::provider(anycast, &changed, &self.routers);
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
        bird::ask(socket, "configure").map(drop)
    }
}

impl Provider {
    /// Lowers the MTU towards the clients, so that the router answers larger packets with ICMP. `None` restores it.
    pub fn limit_mtu(&self, mtu: Option<u16>) -> Result<()> {
        let mtu = mtu.unwrap_or(MTU).to_string();
        ip::run(&["-n", &self.namespace, "link", "set", "clients", "mtu", &mtu]).map(drop)
    }

    /// Limits the rate towards the clients. `None` removes the limit.
    pub fn limit_rate(&self, mbit: Option<u32>) -> Result<()> {
        let change = match mbit {
            Some(mbit) => format!("replace dev clients root tbf rate {mbit}mbit burst 256kb latency 50ms"),
            None => "del dev clients root".to_owned(),
        };
        tc(&["-n", &self.namespace, "qdisc"].into_iter().chain(change.split(' ')).collect::<Vec<_>>())
    }
}
