//! Keeps the kernel's filter loaded, and at the node's prefixes and bans.

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use ipnet::IpNet;
use starling_anycast::{Routes, bgp::Bgp};
use starling_base::{records::Records, tasks::spawn_blocking};
use starling_filter::{BANNED_NETWORKS_MAX, Filter, without_exempt};
use starling_proto::{Backoff, members::View, purge::Catalog, roster::Roster};
use starling_rules::list::Set;
use starling_state::lists::Lists;
use tokio::{sync::watch, time::sleep};

use super::MovedConnections;
use crate::{app::Core, config::Config, routing::Routing};

const RENEW_EVERY: Duration = Duration::from_secs(1);
/// Each attempt may start a process, and write to the journal.
const RETRY: Backoff = Backoff::from_millis(1_000, 30_000);

pub(super) struct Keeper {
    owner: MovedConnections,
    helper: PathBuf,
    routes: Routes,
    prefixes: Vec<IpNet>,
    bans: Option<Bans>,
    loaded: Option<Loaded>,
    retry: Backoff,
}

struct Loaded {
    filter: Filter,
    banned_packets: u64,
    /// The parts of the list and the exempt networks from which the filter's bans were made.
    basis: (Vec<Arc<Set>>, Vec<IpNet>),
}

/// The sources of the banned and the exempt networks.
struct Bans {
    list: String,
    lists: Lists,
    records: Records,
    /// The public addresses in the roster, and the catalog that they were read from.
    of_roster: Option<(Arc<Catalog>, Vec<IpAddr>)>,
    view: Option<watch::Receiver<Arc<View>>>,
    bgp: Option<Bgp>,
    trusted_proxies: Vec<IpNet>,
}

impl Keeper {
    pub fn new(owner: MovedConnections, config: &Config, core: &Core, routing: &Routing) -> Self {
        let bans = config.flows.drop_list.clone().map(|list| Bans {
            list,
            lists: core.lists.clone(),
            records: core.records.clone(),
            of_roster: None,
            view: core.mesh.as_ref().map(|mesh| mesh.gossip.view()),
            bgp: routing.bgp(),
            trusted_proxies: config.front.trusted_proxies.clone(),
        });
        Self {
            owner,
            helper: config.flows.helper.clone(),
            routes: routing.driver(),
            prefixes: config.anycast.iter().flat_map(|anycast| anycast.routes.prefixes.clone()).collect(),
            bans,
            loaded: None,
            retry: RETRY,
        }
    }

    pub async fn run(mut self) {
        loop {
            sleep(if self.loaded.is_some() { RENEW_EVERY } else { self.retry.advance() }).await;
            self = self.step().await;
        }
    }

    /// Loads or renews the filter once.
    pub async fn step(mut self) -> Self {
        let step = spawn_blocking(move || {
            let failure = self.renew().err().map(|error| format!("{error:#}"));
            self.note(failure);
            self
        });
        step.await.expect("the filter's step does not panic")
    }

    fn renew(&mut self) -> Result<()> {
        let flows = self.owner.flows.as_ref().filter(|_| self.owner.state.lock().wants_tcp);
        let mut loaded = match self.loaded.take() {
            Some(loaded) => loaded,
            None => {
                let listeners =
                    self.owner.state.lock().listeners.clone().context("the listeners are closed")?;
                let (filter, device) = Filter::open(&self.helper, &listeners)?;
                if let Some(flows) = flows {
                    flows.set_device(Some(device));
                }
                Loaded { filter, banned_packets: 0, basis: Default::default() }
            }
        };

        // A reload may have changed the prefixes.
        if let Some(now) = self.routes.now().filter(|now| !now.decision.adverts.is_empty()) {
            self.prefixes = now.decision.adverts.iter().map(|advert| advert.prefix).collect();
        }
        let banned_packets =
            loaded.filter.renew(if flows.is_some() { self.prefixes.clone() } else { Vec::new() })?;
        self.owner.counters.banned_packets.add(banned_packets.saturating_sub(loaded.banned_packets));
        loaded.banned_packets = banned_packets;
        self.follow_list(&mut loaded)?;
        self.loaded = Some(loaded);
        self.retry.reset();
        Ok(())
    }

    fn follow_list(&mut self, loaded: &mut Loaded) -> Result<()> {
        let Some(bans) = &mut self.bans else { return Ok(()) };
        let (parts, exempt) = (bans.lists.parts(&bans.list), bans.exempt());
        let (known_parts, known_exempt) = &loaded.basis;
        if parts.iter().map(Arc::as_ptr).eq(known_parts.iter().map(Arc::as_ptr)) && exempt == *known_exempt {
            return Ok(());
        }
        let wanted = without_exempt(parts.iter().flat_map(|part| part.networks()), &exempt);
        self.owner.state.lock().bans_left_out = wanted.len().saturating_sub(BANNED_NETWORKS_MAX);
        let wanted = BTreeSet::from_iter(wanted.into_iter().take(BANNED_NETWORKS_MAX));
        let count = wanted.len();
        loaded.filter.ban(wanted)?;
        loaded.basis = (parts, exempt);
        self.owner.counters.banned_networks.set(count as u64);
        Ok(())
    }

    /// Reports the result of a step, and logs its changes.
    fn note(&self, failure: Option<String>) {
        if failure.is_some() {
            self.owner.counters.banned_networks.set(0);
            if let Some(flows) = &self.owner.flows {
                flows.set_device(None);
            }
        }
        let former = std::mem::replace(&mut self.owner.state.lock().filter_failure, failure.clone());
        match failure {
            Some(cause) if former.as_ref() != Some(&cause) => {
                tracing::warn!("the node has no filter in the kernel: {cause}")
            }
            None if former.is_some() => tracing::info!("the node has its filter in the kernel"),
            _ => {}
        }
    }
}

impl Bans {
    /// The nodes, the routers and the trusted proxies.
    fn exempt(&mut self) -> Vec<IpNet> {
        let mut addresses = BTreeSet::<IpAddr>::new();
        if let Some(view) = &self.view {
            let view = Arc::clone(&view.borrow());
            let nodes = view.members.iter().map(|(_, member)| member.profile.addresses);
            addresses.extend(nodes.flat_map(|node| [node.mesh.ip(), node.link_quic.ip()]));
        }
        addresses.extend(self.public_addresses());
        addresses.extend(self.bgp.iter().flat_map(|bgp| bgp.settings().peers).map(|router| router.address));
        addresses.into_iter().map(IpNet::from).chain(self.trusted_proxies.iter().copied()).collect()
    }

    fn public_addresses(&mut self) -> &[IpAddr] {
        let catalog = self.records.catalog();
        self.of_roster.take_if(|(known, _)| !Arc::ptr_eq(known, &catalog));
        let (_, addresses) = self.of_roster.get_or_insert_with(|| {
            let roster = Roster::of(&catalog);
            let public = roster.nodes.values().flat_map(|node| &node.public);
            (catalog, public.flat_map(|public| &public.addresses).copied().collect())
        });
        addresses
    }
}

/// A former process leaves no device behind.
impl Drop for Keeper {
    fn drop(&mut self) {
        if let Some(flows) = &self.owner.flows {
            flows.set_device(None);
        }
    }
}
