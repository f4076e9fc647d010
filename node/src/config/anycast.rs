//! The node's routes: `[anycast]`.
//!
//! The parts that are the doors' own (`bgp`, `bird`, `exabgp`, `sidecar`) are read as those define them.

use std::{collections::BTreeMap, time::Duration};

use serde::de::DeserializeOwned;
use starling_proto::traffic::{
    self, Attributes, Community, FAILOVER_POPS_MAX, FailoverTarget, LargeCommunity, NODE_CAPACITY_MAX,
    Override, PREFIXES_MAX, PROVIDERS_MAX, Places, PopName, Prefix, Provider,
};

use super::{
    Door, NodeSettings,
    reader::{Found, Section},
};
use crate::{
    anycast::{Capacity, Settings, Sidecar, WithoutAddress, bgp, bird, exabgp, sidecar},
    front, text,
};

const PREFIX: &str = "an IP prefix, such as \"192.0.2.0/24\" or \"2001:db8::/32\"";
const COMMUNITY: &str = "a community, such as \"64500:100\"";
const LARGE_COMMUNITY: &str = "a large community, such as \"64500:1:100\"";
const POSITIVE: std::ops::Range<u64> = 1..u64::MAX;
const NUMBER: std::ops::Range<u64> = 0..(1 << 32);

/// Reads `[anycast]`; none when it is not there.
pub(super) fn anycast(root: &Section<'_, '_>, node: &NodeSettings) -> (Option<Settings>, Capacity) {
    let Some(section) = root.table_if_present("anycast") else { return (None, Capacity::default()) };
    let mut settings = Settings::default();
    let routes = &mut settings.routes;
    routes.prefixes = prefixes(&section, "prefixes");
    if routes.prefixes.len() > PREFIXES_MAX {
        section
            .problem("prefixes", format!("{} are too many: at most {PREFIXES_MAX}", routes.prefixes.len()));
    }
    routes.usual = usual(&section, &routes.usual);
    levels(&section, &mut routes.levels);
    load(&section.table("load"), &mut routes.load);
    damping(&section.table("damping"), &mut routes.damping);
    drain(&section.table("drain"), &mut routes.drain);
    routes.fail_after_ms = section.millis("fail_after_ms", routes.fail_after_ms);
    routes.healthy_after_ms = section.millis("well_after_ms", routes.healthy_after_ms);
    routes.providers = providers(&section);
    routes.places = places(&section, node);
    for problem in routes.problems() {
        section.problem(problem.key, problem.message);
    }
    let known = routes.prefixes.clone();
    settings.overrides = overrides(&section, &known);
    settings.failover_pops = failover_pops(&section, node, &settings.routes.providers);
    let without_address = [
        ("auto", WithoutAddress::Auto),
        ("withhold", WithoutAddress::Withhold),
        ("announce", WithoutAddress::Announce),
    ];
    settings.without_address = section.choice("without_address", &without_address, WithoutAddress::Auto);
    if section.is_set("stop_limit_ms") {
        settings.stop_limit = Some(Duration::from_millis(section.millis("stop_limit_ms", 0)));
    }
    let capacity = capacity(&section);
    settings.bgp = section.foreign::<bgp::Settings>("bgp").map(|mut found| {
        for number in 0..found.value.peers.len() {
            if let Err(message) = password(&mut found.value.peers[number]) {
                section.problem_at(&found, &format!("peers[{number}].password_file"), message);
            }
        }
        for problem in found.value.problems() {
            section.problem_at(&found, &problem.key, problem.message);
        }
        if let Some(prefix) = known.iter().find(|prefix| !is_told(prefix, &found.value)) {
            let key = if prefix.addr().is_ipv4() { "next_hop_v4" } else { "next_hop_v6" };
            section.problem_at(&found, "peers", format!("none can be told {prefix}: set `{key}` at one"));
        }
        found.value
    });
    settings.bird = door(&section, "bird", bird::Settings::problem);
    if let Some((key, prefix)) = settings.bird.as_ref().and_then(|bird| dropped(bird, &known)) {
        section.problem(key, format!("missing beside the other: BIRD would drop what comes for {prefix}"));
    }
    settings.exabgp = exabgp_door(&section, &known);
    settings.ask = door(&section, "ask", sidecar::Settings::problem).unwrap_or_default();
    let has_door = settings.bgp.is_some() || settings.bird.is_some() || settings.exabgp.is_some();
    if has_door && settings.routes.prefixes.is_empty() {
        section.problem("prefixes", "there is a door for routes, but no prefix to announce");
    }
    section.close();
    (Some(settings), capacity)
}

/// Reads what a guard needs, and looks at nothing else; none without its door, which is a problem.
pub(super) fn guard(root: &Section<'_, '_>, which: Door) -> Option<(Sidecar, sidecar::Settings)> {
    let section = root.table("anycast");
    let (key, guard) = match which {
        Door::Bird => ("bird", door(&section, "bird", bird::Settings::problem).map(Sidecar::Bird)),
        Door::ExaBgp => {
            let known = prefixes(&section, "prefixes");
            ("exabgp", exabgp_door(&section, &known).map(Sidecar::ExaBgp))
        }
    };
    if !section.is_set(key) {
        section.problem(key, "missing: the guard has nobody to tell");
    }
    Some((guard?, door(&section, "ask", sidecar::Settings::problem).unwrap_or_default()))
}

/// What is no mistake, and sends clients to a node that does not hear them.
pub(super) fn notes(settings: Option<&Settings>, front: &front::Settings) -> Option<String> {
    let prefix = settings?.routes.prefixes.first()?;
    let is_deaf = front.http.iter().chain(&front.https).all(|address| address.ip().is_loopback());
    let message = "the node listens for clients on loopback alone, and refuses who comes to";
    is_deaf.then(|| format!("{message} {prefix}: set `http` or `https` in [node], such as http = \":80\""))
}

/// Reads the password that is in a file of its own.
fn password(peer: &mut bgp::PeerSettings) -> Result<(), String> {
    let Some(file) = &peer.password_file else { return Ok(()) };
    if peer.password.is_some() {
        return Err("set only one of `password` and `password_file`".to_owned());
    }
    let text = text::read(file).map_err(|error| format!("{} cannot be read: {error}", file.display()))?;
    peer.password = Some(text.trim().to_owned().into());
    Ok(())
}

/// A part that is a door's own, with what that finds wrong in it.
fn door<T: DeserializeOwned>(
    section: &Section<'_, '_>,
    key: &'static str,
    problem: impl Fn(&T) -> Option<(&'static str, String)>,
) -> Option<T> {
    let found = section.foreign::<T>(key)?;
    if let Some((key, message)) = problem(&found.value) {
        section.problem_at(&found, key, message);
    }
    Some(found.value)
}

/// ExaBGP's door, with the prefixes that the node may announce unless it names them itself.
fn exabgp_door(section: &Section<'_, '_>, known: &[Prefix]) -> Option<exabgp::Settings> {
    let mut settings = door(section, "exabgp", exabgp::Settings::problem)?;
    if settings.prefixes.is_empty() {
        settings.prefixes = known.to_vec();
    } else if let Some(prefix) = known.iter().find(|prefix| !settings.prefixes.contains(prefix)) {
        section.problem("exabgp", format!("`prefixes` lacks {prefix}, which is announced"));
    }
    // In an IPv4 session ExaBGP takes 0.0.0.0 for its own IPv6 address. Routers refuse the UPDATE, and with it the IPv4
    // prefixes that share it.
    if settings.next_hop_v6.is_none()
        && let Some(prefix) = settings.prefixes.iter().find(|prefix| prefix.addr().is_ipv6())
    {
        let message = format!("missing: {prefix} needs it, as ExaBGP may know no IPv6 address of its own");
        section.problem("exabgp.next_hop_v6", message);
    }
    Some(settings)
}

/// A prefix that leads nowhere though BIRD runs on another machine than the node, and the key that is missing for it.
fn dropped<'a>(bird: &bird::Settings, known: &'a [Prefix]) -> Option<(&'static str, &'a Prefix)> {
    let (key, is_ipv4) = match (bird.via_v4, bird.via_v6) {
        (Some(_), None) => ("bird.via_v6", false),
        (None, Some(_)) => ("bird.via_v4", true),
        _ => return None,
    };
    Some((key, known.iter().find(|prefix| prefix.addr().is_ipv4() == is_ipv4)?))
}

/// Whether some router can be told of a prefix: it has a next hop of that family.
fn is_told(prefix: &Prefix, speaker: &bgp::Settings) -> bool {
    speaker.peers.iter().any(|peer| match prefix.addr().is_ipv4() {
        true => peer.next_hop_v4.is_some() || peer.address.is_ipv4(),
        false => peer.next_hop_v6.is_some() || peer.address.is_ipv6(),
    })
}

fn prefixes(section: &Section<'_, '_>, key: &'static str) -> Vec<Prefix> {
    let Some(found) = section.list(key, PREFIX, |text| text.parse::<Prefix>().ok()) else {
        return Vec::new();
    };
    let mut prefixes: Vec<Prefix> = Vec::new();
    for item in found.value {
        let prefix = item.value.trunc();
        if prefix != item.value {
            section.wrong(&item, format!("{} has bits beyond its length: {prefix} is meant", item.value));
        } else if prefixes.contains(&prefix) {
            section.wrong(&item, format!("{prefix} is there already"));
        }
        prefixes.push(prefix);
    }
    prefixes
}

fn values<T>(found: Option<Found<Vec<Found<T>>>>) -> Vec<T> {
    found.into_iter().flat_map(|found| found.value).map(|item| item.value).collect()
}

fn communities(section: &Section<'_, '_>, key: &'static str) -> Vec<Community> {
    values(section.list(key, COMMUNITY, |text| text.parse().ok()))
}

fn large_communities(section: &Section<'_, '_>, key: &'static str) -> Vec<LargeCommunity> {
    values(section.list(key, LARGE_COMMUNITY, |text| text.parse().ok()))
}

fn usual(section: &Section<'_, '_>, default: &Attributes) -> Attributes {
    Attributes {
        local_preference: section.number("local_preference", NUMBER, default.local_preference),
        med: section.number("med", NUMBER, default.med),
        prepends: section.number("prepends", 0..11, default.prepends),
        communities: communities(section, "communities"),
        large_communities: large_communities(section, "large_communities"),
        ..default.clone()
    }
}

fn levels(section: &Section<'_, '_>, levels: &mut traffic::Levels) {
    levels.med_step = section.number("med_step", NUMBER, levels.med_step);
    levels.prepends_max = section.number("prepends_max", 0..11, levels.prepends_max);
    levels.communities = communities(section, "level_communities");
    levels.attributes = section.flag("level_attributes", levels.attributes);
}

fn load(section: &Section<'_, '_>, load: &mut traffic::LoadSettings) {
    let percent = |key, permille: u64| section.number(key, 1..1_001, permille / 10) * 10;
    load.high_permille = percent("high_percent", load.high_permille);
    load.target_permille = percent("target_percent", load.target_permille);
    load.low_permille = percent("low_percent", load.low_permille);
    load.failover_permille = percent("taker_percent", load.failover_permille);
    load.shed_after_ms = section.millis("hot_ms", load.shed_after_ms);
    load.settle_ms = section.millis("settle_ms", load.settle_ms);
    load.restore_after_ms = section.millis("dwell_ms", load.restore_after_ms);
    load.shed_decay_half_life_ms = section.millis("forget_half_ms", load.shed_decay_half_life_ms);
    load.weight_step = section.number("weight_step", 1..1_001, load.weight_step);
    section.close();
}

fn damping(section: &Section<'_, '_>, damping: &mut traffic::Damping) {
    damping.suppress = section.number("suppress", NUMBER, damping.suppress);
    damping.reuse = section.number("reuse", NUMBER, damping.reuse);
    damping.half_life_ms = section.millis("half_life_ms", damping.half_life_ms);
    damping.ceiling = section.number("ceiling", NUMBER, damping.ceiling);
    if damping.reuse >= damping.suppress || damping.suppress > damping.ceiling {
        section.problem("reuse", "penalties rise from `reuse` over `suppress` to `ceiling`");
    }
    if damping.half_life_ms == 0 {
        section.problem("half_life_ms", "0 forgets at once: a flap would cost nothing");
    }
    section.close();
}

fn drain(section: &Section<'_, '_>, drain: &mut traffic::DrainSettings) {
    drain.community = section.parsed::<Community>("community", COMMUNITY).map(|found| found.value);
    drain.step_ms = section.millis("step_ms", drain.step_ms);
    drain.limit_ms = section.millis("limit_ms", drain.limit_ms);
    drain.quiet_requests_per_s =
        section.number("quiet_requests_per_s", 0..u64::MAX, drain.quiet_requests_per_s);
    drain.quiet_in_flight = section.number("quiet_in_flight", 0..u64::MAX, drain.quiet_in_flight);
    section.close();
}

fn capacity(section: &Section<'_, '_>) -> Capacity {
    let mut capacity = Capacity::default();
    let limits = &mut capacity.limits;
    limits.in_flight = section.number("in_flight_max", 1..(1 << 32), limits.in_flight);
    let queue_ms = section.millis("queue_ms", u64::from(limits.queue_us / 1_000)).max(1);
    limits.queue_us = u32::try_from(queue_ms.saturating_mul(1_000)).unwrap_or(u32::MAX);
    limits.bytes_per_s = section.bytes("bandwidth_bytes", POSITIVE, limits.bytes_per_s);
    Capacity { units: section.number("capacity", 1..NODE_CAPACITY_MAX + 1, capacity.units), ..capacity }
}

fn providers(section: &Section<'_, '_>) -> Vec<Provider> {
    let mut providers: Vec<Provider> = Vec::new();
    for table in section.tables("providers", |_| false) {
        let name = super::sections::name(&table, "name");
        let (levels, large_levels) =
            (communities(&table, "levels"), large_communities(&table, "large_levels"));
        match name {
            None if !table.is_set("name") => table.problem("name", "missing: set `name`"),
            None => {}
            Some(name) if providers.iter().any(|known| known.name == name) => {
                table.problem("name", format!("{name:?} is there already"));
            }
            Some(_) if levels.is_empty() && large_levels.is_empty() => {
                table.problem("levels", "missing: without communities nothing can be told to it");
            }
            Some(name) => providers.push(Provider { name, levels, large_levels }),
        }
        table.close();
    }
    if providers.len() > PROVIDERS_MAX {
        section.problem("providers", format!("{} are too many: at most {PROVIDERS_MAX}", providers.len()));
    }
    providers
}

/// A PoP, in the node's own region unless it says another.
fn pop(table: &Section<'_, '_>, node: &NodeSettings) -> Option<PopName> {
    let region = super::sections::name(table, "region").unwrap_or_else(|| node.region.clone());
    let pop = super::sections::name(table, "pop");
    if pop.is_none() && !table.is_set("pop") {
        table.problem("pop", "missing: set `pop`");
    }
    pop.map(|pop| PopName::new(region, pop))
}

fn places(section: &Section<'_, '_>, node: &NodeSettings) -> BTreeMap<PopName, Places> {
    let mut places = BTreeMap::new();
    for table in section.tables("pops", |_| false) {
        let name = pop(&table, node);
        let ipv4 = values(table.list("ipv4", "an IPv4 address", |text| text.parse().ok()));
        let ipv6 = values(table.list("ipv6", "an IPv6 address", |text| text.parse().ok()));
        let degrees = |key, most: f64| {
            let found = table.parsed::<f64>(key, "a number of degrees")?;
            if !found.value.is_finite() || found.value.abs() > most {
                table.wrong(&found, format!("{} is not within {most} degrees", found.value));
            }
            Some(found.value)
        };
        let location = match (degrees("latitude", 90.0), degrees("longitude", 180.0)) {
            (Some(latitude), Some(longitude)) => Some((latitude, longitude)),
            (None, None) => None,
            (Some(_), None) => {
                table.problem("longitude", "missing beside `latitude`");
                None
            }
            (None, Some(_)) => {
                table.problem("latitude", "missing beside `longitude`");
                None
            }
        };
        let clients = prefixes(&table, "clients");
        if ipv4.is_empty() && ipv6.is_empty() {
            table.problem("ipv4", "missing: set `ipv4` or `ipv6`, to which clients are sent");
        }
        if let Some(name) = name
            && places.insert(name.clone(), Places { ipv4, ipv6, location, clients }).is_some()
        {
            table.problem("pop", format!("{name} is there already"));
        }
        table.close();
    }
    places
}

fn overrides(section: &Section<'_, '_>, prefixes: &[Prefix]) -> Vec<Override> {
    let mut all = Vec::new();
    for table in section.tables("by_hand", |_| false) {
        let prefix = table.parsed::<Prefix>("prefix", PREFIX);
        if let Some(found) = &prefix
            && !prefixes.contains(&found.value)
        {
            table.wrong(found, format!("{} is none of `anycast.prefixes`", found.value));
        }
        all.push(Override {
            prefix: prefix.map(|found| found.value),
            prepends: table.number("prepends", 0..11, 0),
            med: table.number("med", NUMBER, 0),
            force: table.flag("force", false),
        });
        table.close();
    }
    all
}

fn failover_pops(
    section: &Section<'_, '_>,
    node: &NodeSettings,
    providers: &[Provider],
) -> Vec<FailoverTarget> {
    let mut failover_pops = Vec::new();
    for table in section.tables("takers", |_| false) {
        let name = pop(&table, node);
        let provider = table.string("provider");
        if let Some(found) = &provider
            && !providers.iter().any(|known| known.name == found.value)
        {
            table.wrong(found, format!("{:?} is none of [[anycast.providers]]", found.value));
        }
        let share = table.number("share", 1..(1 << 32), 1);
        let provider = provider.map(|found| found.value);
        failover_pops.extend(name.map(|pop| FailoverTarget { pop, provider, share }));
        table.close();
    }
    if failover_pops.len() > FAILOVER_POPS_MAX {
        section
            .problem("takers", format!("{} are too many: at most {FAILOVER_POPS_MAX}", failover_pops.len()));
    }
    failover_pops
}
