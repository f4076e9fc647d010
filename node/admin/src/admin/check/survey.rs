//! Has pages requested at all nodes.
//!
//! Each node is visited by the next one, from another PoP if there is one. If that cannot reach it, a second node tries, so a
//! node whose own network is at fault accuses nobody.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use starling_analytics::Missing;
use starling_api::check::CheckState::{Failed, Unchecked};
use starling_edge::check::Depth;
use starling_link::rpc::ask_each;
use starling_origin::turns::{ON_DUTY, in_turn};
use starling_proto::{NodeId, members::View, purge::Region, ticket::Claim, traffic::PopName};

use super::{
    listeners::{Listeners, ListenersCall},
    outcome::Outcome,
    visit::{ANY_LABEL, ORDER_TIMEOUT, Order},
};
use crate::admin::AdminState;

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// A sample has as many nodes as a region has shields by default.
const SAMPLE_NODES: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Page {
    pub host: String,
    pub path: String,
}

/// One URL at one address of one node.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub node: NodeId,
    pub pop: PopName,
    pub address: Option<IpAddr>,
    pub page: Page,
    pub url: String,
    pub outcome: Outcome,
}

/// The nodes that have said, when they were asked for this page, that their own requests to its origins fail.
pub(super) fn failing_at(page: &Page, all: &[Seen]) -> BTreeSet<NodeId> {
    let failing = all.iter().filter(|seen| seen.page == *page && seen.outcome.code == "origin-suspect");
    failing.map(|seen| seen.node).collect()
}

/// The nodes that take part. It serves for a minute, since their keys expire.
pub(super) struct Survey<'a> {
    state: &'a AdminState,
    pub view: Arc<View>,
    /// By id.
    pub nodes: Vec<(NodeId, Listeners)>,
    pub missing: Vec<Missing>,
    /// The nodes that pass their requests for a page on to the origin. All do for a page that is not listed.
    askers: BTreeMap<Page, BTreeSet<NodeId>>,
}

impl Page {
    /// The front page of one of a service's `hosts`.
    pub fn of(host: &str) -> Self {
        let host = if host == "*" { "*.invalid" } else { host };
        Self { host: host.replace('*', ANY_LABEL), path: "/".to_owned() }
    }

    /// Whether its name stands for a wildcard, so that the origin may not know it.
    pub fn is_made_up(&self) -> bool {
        self.host.split('.').next() == Some(ANY_LABEL)
    }
}

impl AdminState {
    pub(super) async fn survey_of(&self, service: Option<&str>, pages: &[Page]) -> Survey<'_> {
        let hosts = Vec::from_iter(BTreeSet::from_iter(pages.iter().map(|page| page.host.clone())));
        let call = ListenersCall { service: service.map(str::to_owned), hosts };
        let view = (self.view)();
        let live = view.members.iter().filter(|(_, member)| member.status.is_in_ring()).map(|(id, _)| *id);
        let answers = self.relay_to_all(live.collect(), call, CALL_TIMEOUT).await;
        let mut survey =
            Survey { state: self, view, nodes: Vec::new(), missing: Vec::new(), askers: BTreeMap::new() };
        for (id, answer) in answers {
            match answer {
                Ok(listeners) => survey.nodes.push((id, listeners)),
                Err(why) => {
                    survey.missing.push(Missing { node: survey.view.name_of(&id), reason: why.to_string() })
                }
            }
        }
        survey
    }
}

impl Survey<'_> {
    pub fn claim(&self, node: &NodeId) -> &Claim {
        &self.view.members[node].profile.ticket.claim
    }

    /// Lets only a few nodes go on to the origin of these pages of one service: shields before others, and one of each region in turn.
    pub fn sample_origin_of(&mut self, pages: &[Page]) {
        let Some(page) = pages.first() else { return };
        let catalog = self.state.records.catalog();
        let shields = catalog.shields().flat_map(|(_, _, shields)| &shields.0);
        let shields = BTreeSet::from_iter(shields.map(|shield| shield.node));
        let mut nodes = Vec::from_iter(self.nodes.iter().map(|(id, _)| *id));
        let region = self.origin_region(page);
        nodes.retain(|id| self.stands_in(id, region.as_ref()));
        nodes.sort_by_key(|id| !shields.contains(id));
        let sample = BTreeSet::from_iter(self.view.spread_over_regions(nodes).into_iter().take(SAMPLE_NODES));
        self.askers.extend(pages.iter().map(|page| (page.clone(), sample.clone())));
    }

    /// Lets the nodes whose own requests fail go on to the origin of this page, and those others of each PoP whose turn it is.
    pub fn take_turns_at(&mut self, page: &Page, failing: BTreeSet<NodeId>, turn: u64) {
        let mut by_pop = BTreeMap::<_, Vec<_>>::new();
        for (id, _) in &self.nodes {
            by_pop.entry(PopName::of(self.claim(id))).or_default().push(*id);
        }
        let mut askers = failing.clone();
        for nodes in by_pop.values() {
            askers.extend(in_turn(nodes, turn).filter(|id| !failing.contains(id)).take(ON_DUTY));
        }
        self.askers.insert(page.clone(), askers);
    }

    /// Visits all nodes, and compares what the origins answer them.
    pub async fn everywhere(&self, pages: &[Page], depth: Depth) -> Vec<Seen> {
        let mut all = self.at(self.nodes.iter().map(|(id, _)| *id).collect(), pages, depth).await;
        let served: HashSet<_> =
            all.iter().filter(|seen| seen.outcome.is_page()).map(|seen| seen.url.clone()).collect();
        for Seen { url, outcome, .. } in &mut all {
            if outcome.code == "origin"
                && matches!(outcome.status, Some(401 | 403 | 404))
                && served.contains(url)
            {
                (outcome.state, outcome.code) = (Failed, "origin-refuses-node".to_owned());
            }
        }
        all
    }

    #[starling_base::boxed]
    pub async fn at(&self, nodes: Vec<NodeId>, pages: &[Page], depth: Depth) -> Vec<Seen> {
        let urls = &self.urls(pages);
        let of_node = |id| async move {
            let Ok(index) = self.nodes.binary_search_by_key(&id, |(id, _)| *id) else { return Vec::new() };
            let addresses = self.nodes[index].1.addresses.clone();
            if addresses.is_empty() || self.nodes.len() == 1 {
                return self.visit(index, None, urls, depth).await;
            }
            join_all(addresses.into_iter().map(|address| self.visit(index, Some(address), urls, depth)))
                .await
                .concat()
        };
        ask_each(nodes, of_node).await.concat()
    }

    /// What one node offers to visitors, all must offer.
    fn urls(&self, pages: &[Page]) -> Vec<(Page, String)> {
        let all = || self.nodes.iter().map(|(_, listeners)| listeners);
        let is_local = all().all(Listeners::is_loopback_only);
        let offers = |node: &Listeners, is_tls| {
            node.of(is_tls).iter().any(|bound| is_local || !bound.ip().is_loopback())
        };
        let has_http = all().any(|node| offers(node, false));
        let mut urls = Vec::new();
        for page in pages {
            let has_https =
                !has_http || all().any(|node| offers(node, true) && !node.lacks_certificate(&page.host));
            for (scheme, _) in
                [("http", has_http), ("https", has_https)].into_iter().filter(|(_, is_on)| *is_on)
            {
                urls.push((page.clone(), format!("{scheme}://{}{}", page.host, page.path)));
            }
        }
        urls
    }

    async fn visit(
        &self,
        index: usize,
        address: Option<IpAddr>,
        urls: &[(Page, String)],
        depth: Depth,
    ) -> Vec<Seen> {
        let (node, listeners) = &self.nodes[index];
        let unchecked = |(page, url)| Seen {
            node: *node,
            pop: PopName::of(self.claim(node)),
            address,
            page,
            url,
            outcome: Outcome::new(Unchecked, "no-checker", ""),
        };
        let mut all = Vec::from_iter(urls.iter().cloned().map(unchecked));
        for visitor in self.visitors(index, address) {
            let open = Vec::from_iter(all.iter_mut().filter(|seen| seen.outcome.needs_second_opinion()));
            if open.is_empty() {
                break;
            }
            let urls = open.iter().map(|seen| (seen.url.clone(), self.depth_at(seen, depth))).collect();
            let order =
                Order { listeners: listeners.clone(), address: address.filter(|_| visitor != *node), urls };
            let outcomes = self.state.relay(visitor, order, ORDER_TIMEOUT).await;
            let outcomes = outcomes.unwrap_or_else(|why| {
                vec![Outcome::new(Unchecked, "no-checker", "").because(why); open.len()]
            });
            for (seen, outcome) in open.into_iter().zip(outcomes) {
                if outcome.state != Unchecked || seen.outcome.state == Unchecked {
                    seen.outcome = outcome;
                }
            }
        }
        all
    }

    /// A node visits itself if no other could address it: behind a proxy on its machine, or at an address that others share.
    fn visitors(&self, index: usize, address: Option<IpAddr>) -> Vec<NodeId> {
        let (node, own) = &self.nodes[index];
        let mut others = Vec::from_iter(self.nodes[index + 1..].iter().chain(&self.nodes[..index]));
        let sockets = |listeners: &Listeners| [false, true].map(|is_tls| listeners.socket(address, is_tls));
        let is_shared = |address| {
            others
                .iter()
                .any(|(_, other)| other.addresses.contains(&address) && sockets(other) == sockets(own))
        };
        if address.is_none_or(is_shared) || (own.is_behind_proxy() && sockets(own) == [None; 2]) {
            return vec![*node];
        }
        others.sort_by_key(|(other, _)| self.claim(other).shares_pop(self.claim(node)));
        // The nodes of one PoP are likely to be cut off together.
        let first = others.remove(0).0;
        let second =
            others.iter().map(|(id, _)| *id).min_by_key(|id| self.claim(id).shares_pop(self.claim(&first)));
        [first].into_iter().chain(second).collect()
    }

    fn depth_at(&self, seen: &Seen, wanted: Depth) -> Depth {
        let is_sampled = self.askers.get(&seen.page).is_none_or(|askers| askers.contains(&seen.node));
        if is_sampled && self.stands_in(&seen.node, self.origin_region(&seen.page).as_ref()) {
            wanted
        } else {
            Depth::Node
        }
    }

    /// The only region whose nodes need to reach the origin: the `shield_region`, unless a change is staged or it has no node.
    fn origin_region(&self, page: &Page) -> Option<Region> {
        let services = self.state.edge.as_ref()?.current_services();
        let service = services.for_authority(&page.host).filter(|service| service.staged().is_none())?;
        let region = service.settings.shield_region.clone()?;
        self.nodes.iter().any(|(id, _)| self.stands_in(id, Some(&region))).then_some(region)
    }

    /// Without a region, every node counts.
    fn stands_in(&self, node: &NodeId, region: Option<&Region>) -> bool {
        region.is_none_or(|region| self.claim(node).region == region.as_str())
    }
}
