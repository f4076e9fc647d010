//! Completes the settings of DNS from the roster: the addresses of PoPs, and the name servers of zones.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use starling_anycast::{
    self as anycast,
    dns::{self, NameserverSettings, RecordSettings},
};
use starling_proto::{
    members::View,
    roster::{Public, Roster},
    ticket::Claim,
    traffic::{Fitness, Places, PopName},
};

use super::public::is_global;

/// So many fit into a referral with all their addresses.
const NAMESERVERS_MAX: usize = 6;

pub(super) struct Node<'a> {
    claim: &'a Claim,
    public: Public,
    takes_visitors: bool,
    /// It takes none yet, although no drain lowers the weight of its PoP.
    is_starting: bool,
}

/// The members that the roster describes, and this node, by name.
pub(super) fn nodes<'a>(view: &'a View, roster: &Roster, own: &Public) -> Vec<Node<'a>> {
    let mut nodes = Vec::new();
    for (id, member) in view.members.iter() {
        let public = match roster.nodes.get(id) {
            _ if *id == view.me => own.clone(),
            // An earlier release names no public address, and most often has only one.
            Some(node) => node.public.clone().unwrap_or_else(|| {
                let mut public = Public::default();
                public.addresses.extend(Some(node.addresses.mesh.ip()).filter(is_global));
                public
            }),
            None => continue,
        };
        let takes_visitors = member.status.is_in_ring() && !public.is_draining;
        let claim = &member.profile.ticket.claim;
        let pop = view.pops.others.get(&PopName::of(claim)).unwrap_or(&view.pops.own);
        let is_starting =
            member.status.is_in_ring() && public.is_draining && pop.fitness != Fitness::Draining;
        nodes.push(Node { claim, public, takes_visitors, is_starting });
    }
    // Beside a global address, a private one would lead visitors nowhere.
    if nodes.iter().flat_map(|node| &node.public.addresses).any(is_global) {
        nodes.iter_mut().for_each(|node| node.public.addresses.retain(is_global));
    }
    nodes.sort_by_key(|node| &node.claim.name);
    nodes
}

/// Whether the node's file lists PoPs, each with its addresses. DNS then answers only with those.
pub(super) fn are_written(settings: &anycast::Settings) -> bool {
    !settings.routes.places.is_empty() && settings.routes.places.values().all(has_addresses)
}

/// Each PoP has the addresses of its nodes that take visitors, unless its table has others. If none does, the PoP's
/// weight keeps visitors away, and its addresses are the last resort.
pub(super) fn of_pops(settings: &anycast::Settings, nodes: &[Node<'_>]) -> BTreeMap<PopName, Places> {
    let mut pops = BTreeMap::<_, Vec<_>>::new();
    nodes.iter().for_each(|node| pops.entry(PopName::of(node.claim)).or_default().push(node));
    let has_others = nodes.iter().any(|node| node.takes_visitors);
    let places = pops.iter().map(|(name, nodes)| {
        // A table need not name its region.
        let tables = settings.pops.iter().filter(|(written, _)| {
            written == name || (written.pop == name.pop && !pops.contains_key(written))
        });
        let table = tables.max_by_key(|(written, _)| written == name);
        let mut places = table.map(|(_, places)| places.clone()).unwrap_or_default();
        let is_written = has_addresses(&places);
        let is_down = !nodes.iter().any(|node| node.takes_visitors || (node.is_starting && has_others));
        let answered = nodes.iter().filter(|node| !is_written && (node.takes_visitors || is_down));
        for address in answered.flat_map(|node| &node.public.addresses) {
            match address {
                IpAddr::V4(v4) if !places.ipv4.contains(v4) => places.ipv4.push(*v4),
                IpAddr::V6(v6) if !places.ipv6.contains(v6) => places.ipv6.push(*v6),
                _ => {}
            }
        }
        (name.clone(), places)
    });
    places.filter(|(_, places)| has_addresses(places)).collect()
}

/// Gives each zone without name servers those of the mesh: durable nodes first, and one of each PoP before a second.
pub(super) fn with_nameservers(settings: &dns::Settings, nodes: &[Node<'_>]) -> dns::Settings {
    let (mut counts, mut servers) = (BTreeMap::<_, usize>::new(), BTreeMap::new());
    for Node { claim, public, .. } in nodes.iter().filter(|node| !node.public.dns.is_empty()) {
        let bound = public.dns.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified() && is_global(ip));
        let addresses = Some(Vec::from_iter(bound)).filter(|bound| !bound.is_empty());
        let label = claim.name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let count = counts.entry(PopName::of(claim)).and_modify(|count| *count += 1).or_default();
        servers
            .entry(format!("ns-{}", &label[..label.len().min(60)]).trim_end_matches('-').to_owned())
            .or_insert(((!claim.may_shield, *count), addresses.unwrap_or_else(|| public.addresses.clone())));
    }
    let mut servers = Vec::from_iter(servers.into_iter().filter(|(_, (_, addresses))| !addresses.is_empty()));
    servers.sort_by_key(|(_, (rank, _))| *rank);
    let mut settings = settings.clone();
    for zone in settings.zones.iter_mut().filter(|zone| zone.nameservers.is_empty()) {
        for (label, (_, addresses)) in &servers {
            let name = format!("{label}.{}.", zone.name.trim_end_matches('.'));
            if zone.nameservers.len() < NAMESERVERS_MAX {
                zone.nameservers.push(NameserverSettings { name, addresses: addresses.clone() });
                continue;
            }
            // An earlier delegation may still name it.
            zone.records.extend(addresses.iter().map(|address| RecordSettings {
                name: name.clone(),
                kind: if address.is_ipv4() { "A" } else { "AAAA" }.to_owned(),
                value: address.to_string(),
                ttl_s: None,
            }));
        }
    }
    settings
}

fn has_addresses(places: &Places) -> bool {
    !(places.ipv4.is_empty() && places.ipv6.is_empty())
}
