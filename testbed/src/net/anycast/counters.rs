//! Counts packets in a node's namespace with nftables, so that no figure depends on the node's own metrics.

use std::{fs, iter::Sum};

use anyhow::{Context, Result};
use ipnet::IpNet;

use crate::net::{inside, ip};

const TABLE: &str = "inet counters";
/// The first four bytes of a datagram in which nodes pass packets on, or look for their owner.
const BETWEEN_NODES: &str = "0x00534631";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The packets from the crowd that got past the node's filter, and so reached its sockets.
    pub crowd_packets: u64,
    /// What the node sent to other nodes about connections, with IP and UDP headers.
    pub passed_bytes: u64,
}

impl Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, counts| Self {
            crowd_packets: sum.crowd_packets + counts.crowd_packets,
            passed_bytes: sum.passed_bytes + counts.passed_bytes,
        })
    }
}

/// Starts to count from zero.
pub fn start(namespace: &str, crowds: &[IpNet]) -> Result<()> {
    remove(namespace)?;
    let mut rules = format!(
        "add table {TABLE}; add counter {TABLE} crowd; add counter {TABLE} passed; \
         add chain {TABLE} input {{ type filter hook input priority 0; }}; \
         add chain {TABLE} output {{ type filter hook output priority 0; }}; \
         add rule {TABLE} output meta l4proto udp @th,64,32 {BETWEEN_NODES} counter name passed"
    );
    for crowd in crowds {
        let family = if crowd.addr().is_ipv4() { "ip" } else { "ip6" };
        rules += &format!("; add rule {TABLE} input {family} saddr {crowd} counter name crowd");
    }
    nft(namespace, &rules).map(drop)
}

pub fn read(namespace: &str) -> Result<Counts> {
    let number = |counter: &str, unit: &str| -> Result<u64> {
        let text = nft(namespace, &format!("list counter {TABLE} {counter}"))?;
        let number = text.split_whitespace().skip_while(|word| *word != unit).nth(1);
        number.and_then(|number| number.parse().ok()).with_context(|| format!("no {unit} in {text:?}"))
    };
    Ok(Counts { crowd_packets: number("crowd", "packets")?, passed_bytes: number("passed", "bytes")? })
}

pub fn remove(namespace: &str) -> Result<()> {
    nft(namespace, &format!("add table {TABLE}; delete table {TABLE}")).map(drop)
}

/// The number of handshakes that the kernel has completed from a SYN cookie.
pub fn cookies_accepted(namespace: &str) -> Result<u64> {
    let text = inside(namespace, || fs::read_to_string("/proc/thread-self/net/netstat"))??;
    let mut lines = text.lines().filter(|line| line.starts_with("TcpExt:"));
    let (names, values) = lines.next().zip(lines.next()).context("netstat has no TcpExt")?;
    let found = names.split(' ').zip(values.split(' ')).find(|(name, _)| *name == "SyncookiesRecv");
    Ok(found.context("the kernel has no SYN cookies")?.1.parse()?)
}

fn nft(namespace: &str, commands: &str) -> Result<String> {
    ip::run(&["netns", "exec", namespace, "nft", commands]).context("cannot count packets (package nftables)")
}
