//! What is outside every grant: the addresses of the nodes, and those of each service's origins.
//!
//! Most nodes never connect to most origins, so the directory resolves their names itself. It begins with the first function,
//! or connection to a server that no administrator has named, and so costs other meshes nothing.

use std::{
    collections::{BTreeSet, HashMap},
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::RwLock;
use starling_base::metrics::{Collector, Scrape, counters};
use starling_portable::dial::absence;
use tokio::{
    net::lookup_host,
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use super::Server;

/// A lookup blocks one of the threads that also read the disk.
const LOOKUPS_MAX: usize = 16;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection waits this long for the first lookups.
const WAIT_MAX: Duration = Duration::from_secs(8);
const RENEW_EVERY: Duration = Duration::from_secs(30);
/// With many names the pause is longer, so that the resolver gets 50 queries a second on average.
const PAUSE_PER_NAME: Duration = Duration::from_millis(20);
/// A name server may rotate through more addresses than one answer has.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);
const ADDRESSES_MAX: usize = 256;

/// A cheap handle. A node has one.
#[derive(Clone, Default)]
pub struct Directory(Arc<Inner>);

#[derive(Default)]
struct Inner {
    state: RwLock<State>,
    version: watch::Sender<u64>,
    /// Notified when the names that were never resolved are needed.
    wanted: Notify,
    refusals: Refusals,
}

#[derive(Default)]
struct State {
    nodes: Nodes,
    origins: HashMap<Arc<str>, Vec<Reserved>>,
    /// When each name last had each address.
    resolved: HashMap<String, HashMap<IpAddr, Instant>>,
    /// It is built at its first use after a change.
    index: OnceLock<Index>,
}

#[derive(Default)]
struct Index {
    /// The services and ports of the origins at each name and each address.
    users: HashMap<String, Vec<(Arc<str>, u16)>>,
    /// The names that the directory has to resolve.
    names: BTreeSet<String>,
    unresolved: Vec<String>,
}

/// Where the nodes of the mesh are.
#[derive(Default, PartialEq, Eq)]
pub struct Nodes {
    pub addresses: BTreeSet<IpAddr>,
    /// The ports on which they take visitors.
    pub visitor_ports: BTreeSet<u16>,
}

/// An origin that other services may not reach.
#[derive(PartialEq, Eq)]
pub struct Reserved {
    pub server: Server,
    /// The addresses of a server that an editor chose. Its name is not resolved, or the editor's DNS could close any address to all
    /// other services, without a trace.
    pub claimed: Option<BTreeSet<IpAddr>>,
}

counters! {
    pub(super) struct Refusals {}

    /// Connections that a service's [grant](grants.md) did not allow: to a `private` address, a `node`, another service's
    /// `origin`, or while the addresses of origins were `unknown`.
    counter starling_grant_refusals_total {
        private(reason = "private"), node(reason = "node"), origin(reason = "origin"), unknown(reason = "unknown"),
    }
}

impl Directory {
    pub fn set_nodes(&self, mut nodes: Nodes) {
        nodes.addresses = nodes.addresses.into_iter().map(real_address).collect();
        if self.0.state.read().nodes != nodes {
            self.change(|state| state.nodes = nodes);
        }
    }

    pub fn set_origins(&self, service: &str, origins: Vec<Reserved>) {
        if self.0.state.read().origins.get(service).map_or(origins.is_empty(), |known| *known == origins) {
            return;
        }
        self.change(|state| {
            if origins.is_empty() {
                state.origins.remove(service);
            } else {
                state.origins.insert(service.into(), origins);
            }
        });
    }

    /// It rises whenever a verdict may have changed.
    pub fn version(&self) -> u64 {
        *self.0.version.borrow()
    }

    /// Begins to resolve the names that are new, so that no connection has to wait for them.
    pub fn prepare(&self) {
        self.0.wanted.notify_one();
    }

    /// Resolves the names of origins until it is dropped.
    #[starling_base::boxed]
    pub async fn run(self) {
        let resolve_new = async {
            loop {
                self.0.wanted.notified().await;
                let names = self.0.state.read().index().unresolved.clone();
                self.resolve(names).await;
            }
        };
        let renew = async {
            loop {
                let names = Vec::from_iter(self.0.state.read().resolved.keys().cloned());
                let pause = RENEW_EVERY.max(PAUSE_PER_NAME * names.len() as u32);
                self.resolve(names).await;
                sleep(pause).await;
            }
        };
        tokio::join!(resolve_new, renew);
    }

    /// Waits until every origin's name has been looked up once. Returns false if that takes too long.
    pub(super) async fn complete(&self) -> bool {
        let mut changes = self.0.version.subscribe();
        let wait = async {
            while self.has_unresolved() {
                self.prepare();
                changes.changed().await.expect("the directory holds the sender");
            }
        };
        timeout(WAIT_MAX, wait).await.is_ok()
    }

    pub(super) fn is_node(&self, address: IpAddr) -> bool {
        self.0.state.read().nodes.addresses.contains(&address)
    }

    pub(super) fn takes_visitors_on(&self, port: u16) -> bool {
        self.0.state.read().nodes.visitor_ports.contains(&port)
    }

    /// Whether another service has an origin at this name or address, and at this port if one is given.
    pub(super) fn is_foreign(&self, service: &str, host: &str, port: Option<u16>) -> bool {
        let state = self.0.state.read();
        let mut users = state.index().users.get(host).into_iter().flatten();
        users.any(|(user, used)| **user != *service && port.is_none_or(|port| port == *used))
    }

    pub(super) fn refusals(&self) -> &Refusals {
        &self.0.refusals
    }

    fn has_unresolved(&self) -> bool {
        !self.0.state.read().index().unresolved.is_empty()
    }

    async fn resolve(&self, names: Vec<String>) {
        if names.is_empty() {
            return;
        }
        let lookups = stream::iter(names).map(|name: String| async move {
            let addresses = self.addresses_of(&name).await;
            (name, addresses)
        });
        let found = lookups.buffer_unordered(LOOKUPS_MAX).collect::<Vec<_>>().boxed().await;
        let mut state = self.0.state.write();
        let mut has_changed = false;
        for (name, addresses) in found {
            has_changed |= state.remember(name, addresses.as_deref());
        }
        let needed = state.index().names.clone();
        state.resolved.retain(|name, _| needed.contains(name));
        // A new version ends the kept connections of functions.
        if has_changed {
            self.announce_change(&mut state);
        }
    }

    /// The list is empty if the name is gone, and there is none if the resolver fails.
    async fn addresses_of(&self, name: &str) -> Option<Vec<IpAddr>> {
        let found = look_up(name).await;
        let known = Vec::from_iter(
            self.0.state.read().resolved.get(name).into_iter().flat_map(HashMap::keys).copied(),
        );
        let is_answer = !found.is_empty() || known.is_empty() || absence::is_gone(name, &known).await;
        is_answer.then_some(found)
    }

    fn change(&self, edit: impl FnOnce(&mut State)) {
        let mut state = self.0.state.write();
        edit(&mut state);
        self.announce_change(&mut state);
    }

    fn announce_change(&self, state: &mut State) {
        state.index.take();
        self.0.version.send_modify(|version| *version += 1);
    }
}

impl Collector for Directory {
    fn collect(&self, out: &mut Scrape) {
        self.0.refusals.expose(out);
    }
}

impl State {
    /// Returns whether the name is new, or has other addresses now.
    fn remember(&mut self, name: String, addresses: Option<&[IpAddr]>) -> bool {
        let before = self.resolved.get(&name).map(|known| BTreeSet::from_iter(known.keys().copied()));
        let known = self.resolved.entry(name).or_default();
        // A failing resolver must not open an origin to other services.
        let Some(addresses) = addresses else { return before.is_none() };
        let now = Instant::now();
        known.extend(addresses.iter().map(|address| (*address, now)));
        let age_max = if known.len() > ADDRESSES_MAX { Duration::ZERO } else { REMEMBERED_FOR };
        known.retain(|_, seen| now - *seen <= age_max);
        before != Some(known.keys().copied().collect())
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| {
            let mut index = Index::default();
            for (service, origins) in &self.origins {
                for Reserved { server, claimed } in origins {
                    let mut addresses = claimed.clone().unwrap_or_default();
                    addresses.extend(server.address());
                    if claimed.is_none() && addresses.is_empty() {
                        index.names.insert(server.host.clone());
                        addresses.extend(self.resolved.get(&server.host).into_iter().flat_map(HashMap::keys));
                    }
                    let hosts = addresses.into_iter().map(|address| real_address(address).to_string());
                    for host in hosts.chain([server.host.clone()]) {
                        index.users.entry(host).or_default().push((Arc::clone(service), server.port));
                    }
                }
            }
            index.unresolved =
                index.names.iter().filter(|name| !self.resolved.contains_key(*name)).cloned().collect();
            index
        })
    }
}

/// The addresses of a host. There are none if the resolver fails or is too slow.
pub async fn look_up(host: &str) -> Vec<IpAddr> {
    match timeout(LOOKUP_TIMEOUT, lookup_host((host, 0))).await {
        Ok(Ok(found)) => found.take(ADDRESSES_MAX).map(|socket| socket.ip()).collect(),
        _ => Vec::new(),
    }
}

/// IPv4-mapped addresses and those of NAT64 (RFC 6052) lead to the address that they embed.
pub(super) fn real_address(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if address.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            Ipv4Addr::from(address.to_bits() as u32).into()
        }
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_renewal_that_finds_the_same_addresses_keeps_the_version() {
        let directory = Directory::default();
        let origin = Reserved { server: Server::of_authority("localhost", 80), claimed: None };
        directory.set_origins("payroll", vec![origin]);
        directory.resolve(vec!["localhost".to_owned()]).await;
        assert!(directory.is_foreign("docs", "127.0.0.1", None));

        let version = directory.version();
        directory.resolve(vec!["localhost".to_owned()]).await;
        assert_eq!(directory.version(), version);
    }

    #[tokio::test(start_paused = true)]
    async fn the_address_of_a_deleted_name_is_released_but_not_that_of_an_unresolved_one() {
        let mut state = State::default();
        let name = || "payroll.example".to_owned();
        state.remember(name(), Some(&[Ipv4Addr::new(192, 0, 2, 1).into()]));
        assert!(!state.remember(name(), Some(&[])), "other nodes may still have the address");

        sleep(REMEMBERED_FOR + RENEW_EVERY).await;
        assert!(!state.remember(name(), None));
        assert!(state.remember(name(), Some(&[])));
        assert!(state.resolved[&name()].is_empty());
    }
}
