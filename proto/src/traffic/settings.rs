//! The keys of `[anycast]` that decide what a PoP announces.

use core::net::{Ipv4Addr, Ipv6Addr};
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Attributes, Community, DrainStep, LargeCommunity, PopName, Prefix};
use crate::settings::{Format, Section, formats};

/// Service prefixes, at most; further ones are left out.
pub const PREFIXES_MAX: usize = 32;
/// Providers, at most; further ones are left out.
pub const PROVIDERS_MAX: usize = 8;

/// Prepends of one route in all, at most: routers drop paths that are much longer.
pub const PREPENDS_MAX: u8 = 32;

crate::settings! {
    /// What a PoP announces, to whom, and when it changes that.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Settings {
        /// The node announces these service prefixes, at most 32. A PoP sheds each prefix separately, so more
        /// prefixes allow finer steps. With one prefix and no `providers`, a PoP can only shed all its
        /// traffic. It does so only from 100 % load on, and only if its neighbours have room.
        prefixes: Vec<Prefix> = prefix().list(),
        usual: Attributes = flatten().convert(AttributeKeys::build),
        levels: ShedLevels = flatten(),
        /// A node withdraws its routes after it has been unhealthy for this long.
        fail_after_ms: u64 = millis(..).default("1s"),
        /// A node announces its routes again after it has been healthy for this long.
        healthy_after_ms: u64 = millis(..).default("10s"),
        load: LoadSettings = table(),
        damping: Damping = table(),
        drain: DrainSettings = table(),
        providers: Vec<Provider> = tables(),
        /// DNS answers only with the PoPs that are listed here.
        places: BTreeMap<PopName, Places> = internal(BTreeMap::new),
        /// All zones name another CDN, which takes over from a PoP that has no prefixes and no neighbour.
        has_fallback: bool = internal(|| false),
    }
    then Self::check;

    /// The attributes of a route that is neither shed nor drained.
    #[derive(Debug)]
    struct AttributeKeys {
        /// Every route carries these communities.
        communities: Vec<Community> = community().list(),
        /// Every route carries these large communities.
        large_communities: Vec<LargeCommunity> = large_community().list(),
        /// A route has this local preference in normal operation.
        local_preference: u32 = number(..).default(Attributes::default().local_preference),
        /// A route has this MED in normal operation.
        med: u32 = number(..).default(0),
        /// A route has this many AS path prepends in normal operation.
        prepends: u8 = number(0..=10).default(0),
    }

    /// How MED, prepends and communities express the level at which a prefix is shed.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ShedLevels {
        /// Each level of shedding adds this to the MED, and level 1 changes only the MED. Set 0 if routers ignore the
        /// MED.
        med_step: u32 = number(..).default(100),
        /// Shedding adds at most this many prepends. Each one is a level.
        prepends_max: u8 = number(0..=10).default(3),
        /// Each level of shedding also sets one of these communities, the mildest first.
        communities as "level_communities": Vec<Community> = community().list(),
        /// Shedding changes the MED and the prepends. Set `false` if your routers derive those from
        /// `level_communities`. All nodes of a PoP then keep getting traffic while they change to a new level
        /// one by one.
        attributes as "level_attributes": bool = boolean().default(true),
    }

    /// These keys decide when a PoP sheds traffic and when it restores it. A node's load is the highest of
    /// its CPU use and its use of `in_flight_max`, `queue` and `bandwidth_bytes`. More than 100 % is
    /// overload.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LoadSettings {
        /// A PoP begins to shed at this load.
        high_permille as "high_percent": u64 = permille().default(90),
        /// A PoP sheds down to this load, and restores up to it.
        target_permille as "target_percent": u64 = permille().default(80),
        /// A PoP begins to restore at or below this load.
        low_permille as "low_percent": u64 = permille().default(60),
        /// Other PoPs may fill a failover PoP up to this load. It must not exceed `high_percent`.
        failover_permille as "failover_percent": u64 = permille().default(85),
        /// A PoP sheds after its load has been above `high_percent` for this long.
        shed_after_ms: u64 = millis(..).default("3s"),
        /// A PoP waits this long between two steps of shedding, so that the first shows in the load. Between
        /// two steps of restoring it waits twice as long.
        settle_ms: u64 = millis(1..).default("10s"),
        /// A PoP restores traffic after it has shed nothing and stayed below `low_percent` for this long.
        restore_after_ms: u64 = millis(..).default("1m"),
        /// A PoP restores traffic once it expects to have room for it. Its estimate of that traffic halves in
        /// this time, so a shorter time makes it try sooner.
        shed_decay_half_life_ms: u64 = millis(..).default("5m"),
        /// DNS sends fewer clients to a loaded PoP by lowering its weight from the full 1000. The weight
        /// changes in steps of at least this size.
        weight_step: u32 = number(1..=1000).default(100),
    }

    /// Flap damping follows RFC 2439. Each change from shedding to restoring, or back, adds a penalty of
    /// 1000.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Damping {
        /// A PoP stops restoring traffic at this penalty.
        suppress: u32 = number(..).default(2000),
        /// A PoP restores traffic again below this penalty.
        reuse: u32 = number(..).default(750),
        /// The penalty halves in this time.
        half_life_ms: u64 = millis(1..).default("5m"),
        /// The penalty never exceeds this.
        ceiling: u32 = number(..).default(12_000),
    }

    /// A node announces a drain to the other nodes and PoPs for three seconds first, so that two drains do
    /// not rely on the same spare capacity. A forced drain begins at once.
    ///
    /// A PoP without `prefixes` drains by DNS. DNS stops naming it once its neighbours have room, and it is
    /// drained when its traffic is gone. Resolvers may keep its addresses for another `dns.zones.ttl`. If
    /// such a PoP has no neighbour and all zones have a `fallback`, that other CDN takes over.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DrainSettings {
        /// A draining route carries this community in addition to graceful shutdown (RFC 8326).
        community: Option<Community> = community().optional(),
        /// A drain takes one step at this interval.
        step_ms: u64 = millis(..).default("5s"),
        /// A drain withdraws the routes after this time even if traffic remains, provided the neighbours have room.
        limit_ms: u64 = millis(..).default("5m"),
        /// Traffic counts as gone only at or below this rate of client requests, for the node or the whole PoP.
        quiet_requests_per_s: u64 = number(..).default(0),
        /// Traffic counts as gone only with at most this many requests in flight.
        quiet_in_flight: u64 = number(..).default(0),
    }

    /// List the upstream networks, at most 8, that send less traffic when a route carries certain
    /// communities. A PoP then sheds the traffic of each provider separately. Without this list, it uses MED
    /// and prepends towards all alike.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Provider {
        /// `failover_pops` refers to the provider by this name.
        name: String = name().required(),
        /// These communities ask the provider for less traffic, the mildest first. One is set at a time.
        levels: Vec<Community> = community().list(),
        /// These large communities do the same. The longer of the two lists gives the number of levels.
        large_levels: Vec<LargeCommunity> = large_community().list(),
    }

    /// An override adds prepends and MED to those that result from the load.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct Override {
        /// The override applies to this one of `anycast.prefixes`.
        prefix: Option<Prefix> = prefix().optional().shown("all"),
        /// The route gets this many more prepends.
        prepends: u8 = number(0..=10).default(0),
        /// The MED grows by this much.
        med: u32 = number(..).default(0),
        /// The override applies even if the neighbours cannot carry the traffic.
        force: bool = boolean().default(false),
    }

    /// The load at which one node is full.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Limits {
        /// The node's load is 100 % with this many requests in flight.
        in_flight as "in_flight_max": u32 = number(1..).default(10_000),
        /// The node's load is 100 % when work that is ready to run waits this long for a thread.
        queue_us as "queue_ms": u32 =
            millis(..).map(|ms: u64| ms.max(1).saturating_mul(1_000).try_into().unwrap_or(u32::MAX)).default("20ms"),
        /// The node's load is 100 % when it sends this many body bytes per second.
        bytes_per_s as "bandwidth_bytes": u64 = bytes(1..).default("1.25GB"),
    }
}

/// Where clients of a PoP are sent by DNS.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Places {
    pub ipv4: Vec<Ipv4Addr>,
    pub ipv6: Vec<Ipv6Addr>,
    /// Latitude and longitude in degrees.
    pub location: Option<(f64, f64)>,
    /// Clients that it serves best.
    pub clients: Vec<Prefix>,
}

impl Settings {
    /// The defaults, for these prefixes.
    pub fn new(prefixes: Vec<Prefix>) -> Self {
        Self { prefixes, ..Self::default() }
    }

    fn check(&mut self, section: &Section<'_>) {
        let Self { prefixes, providers, levels, load, damping, .. } = &*self;
        check_prefixes(section, "prefixes", prefixes);
        section.at_most("prefixes", PREFIXES_MAX);
        section.at_most("providers", PROVIDERS_MAX);
        section.unique("providers", "name", providers.iter().map(|provider| &provider.name));
        for (provider, table) in providers.iter().zip(section.at("providers").items()) {
            let has_levels = !provider.levels.is_empty() || !provider.large_levels.is_empty();
            table.ensure(has_levels, "levels", "missing: a provider needs `levels` or `large_levels`");
        }
        let is_rising = load.low_permille < load.target_permille && load.target_permille < load.high_permille;
        let message = "the value is not between `low_percent` and `high_percent`";
        section.ensure(is_rising, "load.target_percent", message);
        let message = "the value is above `high_percent`: a failover PoP would shed what it receives";
        section.ensure(load.failover_permille <= load.high_permille, "load.failover_percent", message);
        let is_rising = damping.reuse < damping.suppress && damping.suppress <= damping.ceiling;
        section.ensure(
            is_rising,
            "damping.reuse",
            "penalties rise from `reuse` over `suppress` to `ceiling`",
        );
        let has_levels = match levels.attributes {
            true => levels.med_step > 0 || levels.prepends_max > 0,
            false => !levels.communities.is_empty(),
        };
        let message =
            "there is nothing to shed with: set `med_step`, `prepends_max`, `level_communities` or providers";
        section.ensure(has_levels || !providers.is_empty(), "med_step", message);
    }

    pub(super) fn prefixes(&self) -> &[Prefix] {
        &self.prefixes[..self.prefixes.len().min(PREFIXES_MAX)]
    }

    pub(super) fn providers(&self) -> &[Provider] {
        &self.providers[..self.providers.len().min(PROVIDERS_MAX)]
    }

    /// The number of independent drains: one per prefix, or one for DNS-only steering.
    pub(super) fn drains(&self) -> usize {
        self.prefixes().len().max(1)
    }

    /// Slices of one prefix: one for each provider, or one.
    pub(super) fn slices_of_prefix(&self) -> usize {
        self.providers().len().max(1)
    }

    /// The last drain step before withdrawal. DNS-only steering has no prepend steps.
    pub(super) fn pressed_most(&self) -> DrainStep {
        match self.prefixes() {
            [] => DrainStep::Asked,
            _ => DrainStep::Pressed(self.levels.prepends_max.min(PREPENDS_MAX)),
        }
    }

    /// The highest level of a slice; slices are counted prefix by prefix.
    pub(super) fn top(&self, slice: usize) -> u8 {
        let top = match self.providers().get(slice % self.slices_of_prefix()) {
            Some(provider) => provider.levels.len().max(provider.large_levels.len()),
            None if self.levels.attributes => {
                usize::from(self.levels.prepends_max.min(PREPENDS_MAX))
                    + usize::from(self.levels.med_step > 0)
            }
            None => self.levels.communities.len(),
        };
        u8::try_from(top).unwrap_or(u8::MAX)
    }
}

impl AttributeKeys {
    fn build(self, _: &Section<'_>) -> Attributes {
        let Self { communities, large_communities, local_preference, med, prepends } = self;
        Attributes { communities, large_communities, local_preference, med, prepends, ..Default::default() }
    }
}

/// Reports the prefixes of a list that are repeated or have host bits.
pub fn check_prefixes(section: &Section<'_>, key: &str, prefixes: &[Prefix]) {
    section.unique(key, "", prefixes);
    for (prefix, item) in prefixes.iter().zip(section.at(key).items()) {
        let meant = prefix.trunc();
        item.ensure(*prefix == meant, "", format!("{prefix} has bits beyond its length: {meant} is meant"));
    }
}

fn permille() -> Format<u64> {
    formats::number(1..=1000).map(|percent: u64| percent * 10)
}

fn community() -> Format<Community> {
    formats::parsed("a community, such as \"64500:100\"")
}

fn large_community() -> Format<LargeCommunity> {
    formats::parsed("a large community, such as \"64500:1:100\"")
}
