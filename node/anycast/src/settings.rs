//! The keys of `[anycast]`. Those that decide the routes are in [`traffic::Settings`].

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use starling_base::machine::cores;
use starling_proto::{
    settings::Section,
    traffic::{
        self, FAILOVER_POPS_MAX, FailoverTarget, Limits, NODE_CAPACITY_MAX, Override, Places, PopName, Prefix,
    },
};

use super::{WithoutAddress, bgp, bird, blackhole, exabgp, rpki, sidecar};

starling_proto::settings! {
    /// With this section, the node [announces routes](routing.md) and adapts them to load and health. All
    /// nodes of a PoP must have the same values, except for `bgp.router_id`. `starling routes` shows the
    /// result and its reasons. An overloaded PoP *sheds* traffic: it makes its routes less attractive, in
    /// steps called *levels*, so that clients move to other PoPs.
    ///
    /// A node is unhealthy when its disk fails, when it may have missed a purge, or when more than half of
    /// its services have no healthy origin. Only active checks count, so such a service needs
    /// [`services.health`](#serviceshealth). Failed requests of clients can open a circuit breaker, but
    /// withdraw no routes.
    #[derive(Clone, Debug)]
    pub struct Settings {
        routes: traffic::Settings = flatten(),
        /// This decides whether the node announces a prefix in which its machine has no address. Use
        /// `"announce"` if something in front of the node answers. `"auto"` decides
        /// [by how the prefix is announced](routing.md#service-addresses).
        without_address: WithoutAddress = choice(&[
            ("auto", WithoutAddress::Auto),
            ("withhold", WithoutAddress::Withhold),
            ("announce", WithoutAddress::Announce),
        ]).default("auto"),
        /// A stopping node waits at most this long for its traffic to leave. It signals graceful shutdown for a quarter
        /// of this time, but at most `drain.step`. Then it withdraws its routes and keeps serving.
        stop_limit as "stop_limit_ms": Option<Duration> = millis(..)
            .map(Duration::from_millis)
            .optional()
            .shown("10 s, plus `dns.zones.ttl` and 1 s if DNS sends clients to the PoP"),
        capacity: Capacity = flatten(),
        failover_pops: Vec<FailoverTarget> = tables_of(FailoverKeys::build),
        pops: Vec<(PopName, Places)> = tables_of(PlaceKeys::build),
        overrides: Vec<Override> = tables(),
        bgp: Option<bgp::Settings> = optional_table(),
        bird: Option<bird::Settings> = optional_table(),
        exabgp: Option<exabgp::Settings> = optional_table(),
        ask: sidecar::Settings = table(),
        rpki: Option<rpki::Settings> = optional_table(),
        blackhole: blackhole::Settings = table(),
    }
    then Self::check_exabgp;

    /// The load that the node can carry.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Capacity {
        /// This is the node's size relative to other nodes, in any unit that you use for all of them. PoPs
        /// compute from it how much traffic a neighbour can take.
        units as "capacity": u64 = number(1..=NODE_CAPACITY_MAX).computed("1000 per core", || 1000 * cores() as u64),
        limits: Limits = flatten(),
    }

    /// The written form of a [`PopName`].
    #[derive(Debug)]
    struct PopKeys {
        /// The entry is for the PoP of this name.
        pop: String = name().required(),
        /// The PoP is in this region.
        region: String = name().computed("`node.region`", String::new),
    }

    /// These PoPs, at most 16, receive the clients that this PoP sheds. By default the nearest PoPs do.
    #[derive(Debug)]
    struct FailoverKeys {
        name: PopKeys = flatten(),
        /// The entry applies to the clients of this provider.
        provider: Option<String> = text().optional().shown("all"),
        /// The PoP receives clients in proportion to this share.
        share: u32 = number(1..).default(1),
    }

    /// DNS takes PoPs and their addresses [from the roster](settings.md#dns), and these tables give a PoP a
    /// location, clients or other addresses. If every such table in a node's file has addresses, that node
    /// answers only with the PoPs in the tables.
    #[derive(Debug)]
    struct PlaceKeys {
        name: PopKeys = flatten(),
        /// A records have these addresses.
        ipv4: Vec<Ipv4Addr> = ipv4().list().shown("those of its nodes"),
        /// AAAA records have these addresses.
        ipv6: Vec<Ipv6Addr> = ipv6().list().shown("those of its nodes"),
        /// The PoP lies this many degrees north. By default it is [found by its name or address](dns.md#locations).
        latitude: Option<f64> = decimal(-90.0, 90.0).optional(),
        /// The PoP lies this many degrees east.
        longitude: Option<f64> = decimal(-180.0, 180.0).optional(),
        /// DNS prefers this PoP for the clients in these networks. A prefix must not be longer than
        /// `dns.client_bits_v4` or `dns.client_bits_v6`.
        clients: Vec<Prefix> = prefix().list(),
    }
}

/// The routing daemon that a health-check sidecar controls.
#[derive(Clone, Debug)]
pub enum Sidecar {
    Bird(bird::Settings),
    ExaBgp(exabgp::Settings),
}

impl Settings {
    /// Fills in the node's region and checks the tables against each other. A sidecar reads too little for this.
    pub fn complete(&mut self, section: &Section<'_>, region: &str) {
        let targets = self.failover_pops.iter_mut().map(|target| &mut target.pop);
        for name in targets.chain(self.pops.iter_mut().map(|(name, _)| name)) {
            if name.region.is_empty() {
                region.clone_into(&mut name.region);
            }
        }
        section.unique("pops", "pop", self.pops.iter().map(|(name, _)| name));
        self.routes.places = self.pops.iter().cloned().collect();
        let traffic::Settings { prefixes, providers, .. } = &self.routes;
        section.at_most("failover_pops", FAILOVER_POPS_MAX);
        for (target, table) in self.failover_pops.iter().zip(section.at("failover_pops").items()) {
            let Some(name) = &target.provider else { continue };
            let is_known = providers.iter().any(|provider| provider.name == *name);
            table.ensure(is_known, "provider", format!("{name:?} is none of [[anycast.providers]]"));
        }
        for (one, table) in self.overrides.iter().zip(section.at("overrides").items()) {
            if let Some(prefix) = one.prefix.filter(|prefix| !prefixes.contains(prefix)) {
                table.problem("prefix", format!("{prefix} is none of `anycast.prefixes`"));
            }
        }
        if prefixes.is_empty() && (self.bgp.is_some() || self.bird.is_some() || self.exabgp.is_some()) {
            section.problem("prefixes", "there is an announcer, but no prefix to announce");
        }
        self.check_next_hops(section);
        self.check_peering(section);
    }

    fn check_peering(&mut self, section: &Section<'_>) {
        let prefixes = &self.routes.prefixes;
        let of_v4 = prefixes.iter().filter(|prefix| prefix.addr().is_ipv4()).count();
        for (peer, table) in self.bgp.iter().flat_map(|bgp| &bgp.peers).zip(section.at("bgp.peers").items()) {
            let families = [(true, of_v4), (false, prefixes.len() - of_v4)];
            let needed = families.map(|(is_ipv4, count)| if peer.has_next_hop(is_ipv4) { count } else { 0 });
            let needed = needed[0].max(needed[1]);
            let message = format!("`anycast.prefixes` has {needed} of one family");
            table.ensure(peer.prefixes_max.is_none_or(|max| needed <= max), "prefixes_max", message);
        }
        if let Some(rpki) = &mut self.rpki {
            let (bgp, bird) = (self.bgp.as_ref().map(|bgp| bgp.asn), self.bird.as_ref().map(|bird| bird.asn));
            rpki.asn = rpki.asn.or(bgp).or(bird).or(self.exabgp.as_ref().map(|exabgp| exabgp.asn));
            section.ensure(rpki.asn.is_some(), "rpki.asn", "missing: there is no announcer with an `asn`");
        }
        let blackhole::Settings { communities, large_communities } = &self.blackhole;
        let message = "without a community, a blackhole route would attract traffic";
        section.ensure(communities.len() + large_communities.len() > 0, "blackhole.communities", message);
    }

    fn check_next_hops(&self, section: &Section<'_>) {
        for (family, other, is_ipv4) in [("v4", "v6", true), ("v6", "v4", false)] {
            let first = self.routes.prefixes.iter().find(|prefix| prefix.addr().is_ipv4() == is_ipv4);
            let Some(prefix) = first else { continue };
            if self.bgp.as_ref().is_some_and(|bgp| !bgp.peers.iter().any(|peer| peer.has_next_hop(is_ipv4))) {
                let message =
                    format!("no router has a next hop for {prefix}: set `next_hop_{family}` at one");
                section.problem("bgp.peers", message);
            }
            let via = format!("bird.via_{family}");
            if section.is_set(&format!("bird.via_{other}")) && !section.is_set(&via) {
                section.problem(
                    &via,
                    format!("missing: with `via_{other}` alone, BIRD would drop traffic for {prefix}"),
                );
            }
        }
    }

    fn check_exabgp(&mut self, section: &Section<'_>) {
        let Some(exabgp) = &mut self.exabgp else { return };
        if exabgp.prefixes.is_empty() {
            exabgp.prefixes.clone_from(&self.routes.prefixes);
        }
        if let Some(prefix) = self.routes.prefixes.iter().find(|prefix| !exabgp.prefixes.contains(prefix)) {
            section.problem("exabgp", format!("`prefixes` lacks {prefix}, which is announced"));
        }
        // In an IPv4 session ExaBGP takes 0.0.0.0 for its own IPv6 address. Routers refuse the UPDATE, and with it the IPv4
        // prefixes that share it.
        if let Some(prefix) = exabgp.prefixes.iter().find(|prefix| prefix.addr().is_ipv6()) {
            let message =
                format!("missing: {prefix} needs it, as ExaBGP may know no IPv6 address of its own");
            section.ensure(exabgp.next_hop_v6.is_some(), "exabgp.next_hop_v6", message);
        }
    }
}

impl FailoverKeys {
    fn build(self, _: &Section<'_>) -> Option<FailoverTarget> {
        let Self { name, provider, share } = self;
        Some(FailoverTarget { pop: PopName::new(name.region, name.pop), provider, share })
    }
}

impl PlaceKeys {
    fn build(self, section: &Section<'_>) -> Option<(PopName, Places)> {
        let Self { name, ipv4, ipv6, latitude, longitude, clients } = self;
        if latitude.is_some() != longitude.is_some() {
            let key = if latitude.is_some() { "longitude" } else { "latitude" };
            section.problem(key, "missing: `latitude` and `longitude` belong together");
        }
        traffic::check_prefixes(section, "clients", &clients);
        let places = Places { ipv4, ipv6, location: latitude.zip(longitude), clients };
        Some((PopName::new(name.region, name.pop), places))
    }
}
