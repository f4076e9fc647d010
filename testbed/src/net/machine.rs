//! The network settings of one machine: its address towards other nodes, its firewall, and the MTUs of its paths.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Context, Result};

use super::{State, ip, plan, v4};

const TABLE: &str = "ip testbed";

impl State {
    /// Makes a new address the source of a machine's default route, and takes the `former` one away unless it is the `fixed` one.
    pub fn readdress(
        &self,
        namespace: &str,
        fixed: IpAddr,
        former: IpAddr,
        taken: &[IpAddr],
    ) -> Result<IpAddr> {
        let old = v4(&[former])?[0];
        let router = self.router(old).with_context(|| format!("{old} is in no PoP"))?;
        let [first, second, third, last] = old.octets();
        let at = |last| IpAddr::from(Ipv4Addr::new(first, second, third, last));
        let new = (last..plan::ORIGIN).chain(1..last).map(at).find(|address| !taken.contains(address));
        let (new, gateway) = (new.context("the PoP has no free address")?, at(plan::ROUTER));
        let mut machine =
            format!("address add {new}/32 dev uplink\nroute replace default via {gateway} src {new}\n");
        let mut routes = format!("route add {new}/32 via {fixed}\n");
        if former != fixed {
            machine += &format!("address del {former}/32 dev uplink\n");
            routes += &format!("route del {former}/32\n");
        }
        ip::batch(Some(namespace), &machine, &[])?;
        ip::batch(Some(&router.namespace), &routes, &[])?;
        Ok(new)
    }
}

/// Drops what other machines send to the `closed` address, except for the answers to the machine's own connections. Clients in the
/// root namespace still pass. `None` opens it.
pub fn firewall(namespace: &str, closed: Option<SocketAddr>) -> Result<()> {
    let rules = match closed {
        None => format!("delete table {TABLE}"),
        Some(closed) => {
            let address = v4(&[closed.ip()])?[0];
            let [first, second, ..] = address.octets();
            let rule = format!(
                "add rule {TABLE} input iif uplink ip daddr {address} ip saddr != {first}.{second}.0.0/24"
            );
            // The kernel takes a connection that is already open for the machine's own if the machine sends first.
            format!(
                "add chain {TABLE} input {{ type filter hook input priority 0; }}; \
                 {rule} ct direction original drop; {rule} tcp dport {} drop",
                closed.port()
            )
        }
    };
    let done = ip::run(&["netns", "exec", namespace, "nft", &format!("add table {TABLE}; {rules}")]);
    done.map(drop).context("cannot set the firewall (package nftables)")
}

/// The MTU that a machine has learnt by ICMP for the path from one of its addresses.
pub fn learnt_mtu(namespace: &str, from: IpAddr, to: IpAddr) -> Result<Option<u16>> {
    let route = ip::run(&["-n", namespace, "route", "get", &to.to_string(), "from", &from.to_string()])?;
    let mut words = route.split_whitespace().skip_while(|word| *word != "mtu");
    Ok(words.nth(1).and_then(|mtu| mtu.parse().ok()))
}

/// Makes a machine forget the MTUs that it has learnt for the family of an address.
pub fn forget_mtus(namespace: &str, like: IpAddr) -> Result<()> {
    let family = if like.is_ipv4() { "-4" } else { "-6" };
    ip::run(&["-n", namespace, family, "route", "flush", "cache"]).map(drop)
}
