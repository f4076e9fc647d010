//! Hosts that the CA cannot validate until somebody adds DNS records.
//!
//! The node that ordered looks such a host up again and again, and ends its backoff when DNS has come closer.

use std::{net::IpAddr, time::Duration};

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use starling_anycast::dns::ZoneSettings;
use starling_proto::AddressClass;

use super::{
    Acme, Challenge,
    answers::{base_of, challenge_name},
    dns::resolver::{Resolver, is_within, plain},
};

/// A round of lookups follows the last after this time, and that for each of its hosts.
const ROUND_PAUSE: Duration = Duration::from_secs(5);
const HOST_PAUSE: Duration = Duration::from_millis(200);
const LOOKUPS_MAX: usize = 8;
const RECORDS_MAX: usize = 16;

// The bits of `Lookup::steps`.
const HAS_ADDRESS: u8 = 1;
const LEADS_HERE: u8 = 2;
const HAS_ALIAS: u8 = 4;
const IS_DELEGATED: u8 = 8;

/// What DNS records can point at.
#[derive(Default)]
pub struct Targets {
    /// Visitors reach the nodes at these.
    pub addresses: Vec<IpAddr>,
    /// The nodes announce these by BGP.
    pub prefixes: Vec<ipnet::IpNet>,
    /// The zones of the nodes' own DNS.
    pub zones: Vec<ZoneSettings>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Wait {
    pub reason: String,
    /// As lines of a zone file.
    pub records: Vec<String>,
    /// Another server has the host's visitors.
    #[serde(default)]
    pub leads_elsewhere: bool,
}

/// What the node's resolver says of a host.
#[derive(Clone, Default)]
pub(super) struct Lookup {
    addresses: Vec<IpAddr>,
    leads_here: bool,
    /// Whether its `_acme-challenge` leads to the nodes' DNS, and whether it has any CNAME.
    is_delegated: bool,
    has_alias: bool,
}

impl Lookup {
    pub async fn of(host: &str, resolver: &Resolver<'_>, targets: &Targets) -> Self {
        let name = challenge_name(host);
        let (addresses, alias) = tokio::join!(resolver.addresses(host), resolver.alias(&name));
        let owner = alias.as_ref().unwrap_or(&name);
        let servers = if targets.zones.is_empty() { Vec::new() } else { resolver.servers(owner).await };
        let own = targets.zones.iter().flat_map(|zone| &zone.nameservers);
        let is_delegated = own.filter_map(|server| plain(&server.name)).any(|name| servers.contains(&name));
        Self {
            leads_here: addresses.iter().any(|address| targets.has(address)),
            addresses,
            is_delegated,
            has_alias: alias.is_some(),
        }
    }

    /// The steps that DNS has taken, as bits. Each causes one retry, so answers that alternate use up no orders.
    pub fn steps(&self) -> u8 {
        let steps = [
            (HAS_ADDRESS, !self.addresses.is_empty()),
            (LEADS_HERE, self.leads_here),
            (HAS_ALIAS, self.has_alias),
            (IS_DELEGATED, self.is_delegated),
        ];
        steps.into_iter().filter(|(_, is_taken)| *is_taken).map(|(bit, _)| bit).sum()
    }

    /// What the host waits for, if DNS explains why the challenge failed. `is_unresolved` is the CA's view.
    pub fn wait(
        &self,
        host: &str,
        challenge: Challenge,
        is_unresolved: bool,
        targets: &Targets,
    ) -> Option<Wait> {
        // Behind NAT the nodes do not know the address that leads to them.
        let is_nearby = |address: &IpAddr| AddressClass::of(*address).is_nearby();
        let is_foreign = |found| targets.addresses.iter().any(|own| is_nearby(found) || !is_nearby(own));
        let (reason, mut records) = match (challenge, self.addresses.first()) {
            (Challenge::Dns01, _) if self.is_delegated => return None,
            (Challenge::Dns01, _) => (
                format!("{} does not lead to the nodes' DNS", challenge_name(host)),
                targets.for_challenge(host)?,
            ),
            _ if self.leads_here => return None,
            _ if is_unresolved => ("it has no address".to_owned(), targets.for_host(host)),
            (_, Some(found)) if is_foreign(found) => {
                (format!("it leads to {found}, which no node has"), targets.for_host(host))
            }
            _ => return None,
        };
        records.truncate(RECORDS_MAX);
        let leads_elsewhere = !self.leads_here && self.addresses.first().is_some_and(is_foreign);
        Some(Wait { reason, records, leads_elsewhere })
    }
}

impl Targets {
    /// Whether visitors reach a node at this address.
    pub fn has(&self, address: &IpAddr) -> bool {
        self.addresses.contains(address) || self.prefixes.iter().any(|prefix| prefix.contains(address))
    }

    /// The records that lead a host to the nodes, as lines of a zone file.
    pub fn for_host(&self, host: &str) -> Vec<String> {
        if let Some(records) = self.delegation(host) {
            return records;
        }
        // A name of two labels is an apex, which cannot have a CNAME.
        if host.split('.').count() > 2
            && let Some(steered) = self.zones.iter().find_map(|zone| zone.cname_target(host))
        {
            return vec![format!("{host}. CNAME {steered}.")];
        }
        let is_global = |address: &IpAddr| AddressClass::of(*address).is_global();
        let has_global = self.addresses.iter().any(is_global);
        let addresses = self.addresses.iter().filter(|address| is_global(address) || !has_global);
        addresses.map(|address| address_record(host, address)).collect()
    }

    /// The records that let the nodes prove a host, and move none of its visitors. The delegation of its whole zone would.
    pub fn for_challenge_only(&self, host: &str) -> Vec<String> {
        if self.delegation(base_of(host)).is_some() {
            return Vec::new();
        }
        self.for_challenge(host).unwrap_or_default()
    }

    fn for_challenge(&self, host: &str) -> Option<Vec<String>> {
        let name = challenge_name(host);
        let apex = plain(&self.zones.first()?.name)?;
        Some(self.delegation(base_of(host)).unwrap_or_else(|| vec![format!("{name}. CNAME {name}.{apex}.")]))
    }

    /// The records that the parent zone needs, if the host is in a zone of the nodes.
    fn delegation(&self, host: &str) -> Option<Vec<String>> {
        let mut zones = self.zones.iter().filter_map(|zone| Some((plain(&zone.name)?, zone)));
        let (apex, zone) = zones.find(|(apex, _)| is_within(host, apex))?;
        let mut records = Vec::new();
        for server in &zone.nameservers {
            let name = plain(&server.name)?;
            records.push(format!("{apex}. NS {name}."));
            records.extend(server.addresses.iter().map(|address| address_record(&name, address)));
        }
        Some(records)
    }
}

/// Whether, by these [steps](Lookup::steps), a host's challenge leads to the nodes while its visitors do not.
pub(super) fn is_only_delegated(steps: u8) -> bool {
    steps & (IS_DELEGATED | LEADS_HERE) == IS_DELEGATED
}

fn address_record(name: &str, address: &IpAddr) -> String {
    format!("{name}. {} {address}", if address.is_ipv4() { "A" } else { "AAAA" })
}

impl Acme {
    /// Sets the source of the records to add. Only the first call counts.
    #[doc(hidden)]
    pub fn point_at(&self, targets: impl Fn() -> Targets + Send + Sync + 'static) {
        self.0.targets.get_or_init(|| Box::new(targets));
    }

    #[doc(hidden)]
    pub fn targets(&self) -> Targets {
        self.0.targets.get().map(|targets| targets()).unwrap_or_default()
    }

    pub(super) async fn watch_dns(&self) {
        loop {
            let hosts: Vec<String> = {
                let state = self.0.state.lock();
                let watched = state.names.iter().filter(|(_, about)| about.dns_steps.is_some());
                watched.map(|(name, _)| name.clone()).collect()
            };
            let pause = ROUND_PAUSE + HOST_PAUSE * hosts.len() as u32;
            stream::iter(hosts).for_each_concurrent(LOOKUPS_MAX, |host| self.look_again(host)).await;
            tokio::time::sleep(pause).await;
        }
    }

    async fn look_again(&self, host: String) {
        let Some(issuer) = self.issuer() else { return };
        let resolver = Resolver::of(issuer.dns(), &host).await;
        let steps = Lookup::of(&host, &resolver, &self.targets()).await.steps();
        if let Some(about) = self.0.state.lock().names.get_mut(&host)
            && let Some(known) = about.dns_steps.as_mut().filter(|known| steps & !**known != 0)
        {
            *known |= steps;
            about.retry();
            self.0.changed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use starling_anycast::dns::NameserverSettings;

    #[test]
    fn a_host_waits_only_if_dns_explains_the_failure() {
        for (own, found, is_unresolved, waits) in [
            ("192.0.2.1", "", true, true),
            ("192.0.2.1", "", false, false),
            ("192.0.2.1", "192.0.2.9", false, true),
            ("192.0.2.1", "192.0.2.1", true, false),
            ("10.0.0.1", "192.0.2.9", false, false),
            ("10.0.0.1", "10.0.0.9", false, true),
        ] {
            let targets = Targets { addresses: vec![own.parse().unwrap()], ..Targets::default() };
            let lookup = Lookup {
                addresses: found.parse().into_iter().collect(),
                leads_here: own == found,
                ..Lookup::default()
            };
            let wait = lookup.wait("example.org", Challenge::Http01, is_unresolved, &targets);
            assert_eq!(wait.is_some(), waits, "{own} {found} {is_unresolved}");
        }
    }

    #[test]
    fn the_records_to_add_use_the_zone_of_the_nodes_where_they_can() {
        let addresses = vec!["2001:db8::1".parse().unwrap()];
        let nameservers =
            vec![NameserverSettings { name: "ns.cdn.example.".to_owned(), addresses: addresses.clone() }];
        let zone = ZoneSettings { name: "cdn.example.".to_owned(), nameservers, ..ZoneSettings::default() };
        let targets = Targets { addresses, zones: vec![zone], ..Targets::default() };
        assert_eq!(targets.for_host("www.example.org"), ["www.example.org. CNAME www.cdn.example."]);
        assert_eq!(targets.for_host("example.org"), ["example.org. AAAA 2001:db8::1"]);
        assert_eq!(
            targets.for_host("a.cdn.example"),
            ["cdn.example. NS ns.cdn.example.", "ns.cdn.example. AAAA 2001:db8::1"]
        );
    }
}
