//! Fixed and generated test messages.

use core::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use proptest::{
    collection::vec,
    option,
    prelude::{Just, Strategy, any, prop_oneof},
};

use super::*;
use crate::{
    Key, NodeId,
    members::{Addresses, HOT_KEYS_MAX, Health, Load, NodeState, PopSummary, Profile, RosterEntry, Status},
    purge::{
        Base, Batch, Change, Entry, EntryId, Hlc, Mode, Purge, Region, Selector, ServiceChange, Shield,
        Shields, Version, Versions,
    },
    ring::Hop,
    ticket::{Claim, Ticket},
    traffic::{
        Drain, DrainStep, FailoverTarget, Fitness, PopDecision, PopDrain, PopName, PopReport, Pressure,
        RouteStatus,
    },
};

pub(super) fn profile() -> Profile {
    let claim = Claim {
        node: NodeId::from_bytes([0xab; 32]),
        name: "lon-1".into(),
        region: "eu".into(),
        pop: "lon".into(),
        may_shield: true,
        expires_ms: 1_800_000_000_000,
    };
    let mesh = ([192, 0, 2, 1], 7000).into();
    let link_quic = "[2001:db8::1]:7001".parse().expect("an address");
    Profile {
        ticket: Ticket { claim, signature: Some(vec![0xcd; 64]) },
        incarnation: 1_700_000_000_000,
        addresses: Addresses { mesh, link_quic },
        weight: 100,
    }
}

pub(super) fn versions() -> Versions {
    let mut versions = Versions::default();
    versions.set(Region::new("eu:lon-1"), Version { epoch: 3, index: 300 });
    versions.set(Region::new("us"), Version { epoch: 1, index: 70_000 });
    versions
}

pub(super) fn load() -> Load {
    Load {
        cpu_permille: 250,
        in_flight: 12,
        peer_in_flight: 3,
        requests_per_s: 4_000,
        bytes_per_s: 5_000_000_000,
        memory_permille: 999,
        queue_us: 300,
    }
}

pub(super) fn state() -> NodeState {
    NodeState {
        profile: profile(),
        seq: 42,
        load: load(),
        health: Health { ready: true, draining: false, origins_ok: true, disk_ok: false, fenced: true },
        versions: versions(),
        hot: vec![Key::of("hot"), Key::of("hotter")],
        routes: routes(),
        leaving: true,
    }
}

pub(super) fn routes() -> RouteStatus {
    RouteStatus {
        is_announced: true,
        pop_decision: Some(PopDecision {
            settings_hash: 77,
            levels: vec![0, 2],
            drains: vec![DrainStep::Off, DrainStep::Pressed(3)],
            overrides: vec![(1, 100), (0, 0)],
        }),
        notes: vec!["eu/par has room for 5 of 7".into()],
        requests_per_s: 3_000,
        wants_drain: true,
        capacity: 5_000,
        pressure: pressure(),
        drain_pop: PopDrain { set_ms: 1_700_000_000_000, wanted: Some(Drain { force: true }) },
    }
}

fn pressure() -> Pressure {
    Pressure { cpu_permille: 250, in_flight_permille: 1_200, queue_permille: 30, bandwidth_permille: 0 }
}

fn report() -> PopReport {
    PopReport {
        fitness: Fitness::Draining,
        wants_drain: true,
        is_announced: true,
        nodes: 3,
        capacity: 15_000,
        pressure: pressure(),
        failover_pops: vec![FailoverTarget {
            pop: PopName::new("eu", "par"),
            provider: Some("transit".into()),
            share: 70,
        }],
    }
}

pub(super) fn hello() -> Hello {
    Hello { state: state(), roster: vec![RosterEntry { profile: profile(), status: Status::Suspect }] }
}

pub(super) fn fields() -> Vec<(String, Bytes)> {
    vec![("accept".into(), Bytes::from_static(b"*/*")), ("cookie".into(), Bytes::from_static(b"a=\xff"))]
}

pub(super) fn fetch() -> Fetch {
    Fetch {
        request: HttpRequest {
            method: "GET".into(),
            is_https: true,
            authority: "example.com:8443".into(),
            path_and_query: "/film?part=1".into(),
            version: 20,
            headers: fields(),
            client: "[2001:db8::2]:50000".parse().expect("an address"),
        },
        hop: Hop::Owner,
        stored_only: true,
        until: Some(64 << 20),
        versions: versions(),
        deadline_ms: 15_000,
        trace: 0x0123_4567_89ab_cdef,
    }
}

pub(super) fn answer() -> Answer {
    Answer {
        status: 206,
        headers: fields(),
        stored: Some(Provenance {
            stamp: versions(),
            resident_ms: 70_000,
            response_delay_ms: 30,
            initial_age_ms: 0,
            fetched: true,
        }),
        range: (10, u64::MAX),
        cache_status: "lon-1; hit; ttl=60".into(),
        source: "lon-1".into(),
    }
}

pub(super) fn summary() -> Gossip {
    Gossip::Summary(Box::new(PopSummary {
        region: "eu".into(),
        pop: "lon".into(),
        seq: 7,
        load: load(),
        report: report(),
        roster: hello().roster,
        roster_hash: u64::MAX,
    }))
}

pub(super) fn id() -> EntryId {
    EntryId { region: Region::new("eu"), version: Version { epoch: 0x19a, index: 42 } }
}

/// A batch with a base, and an entry for each kind of change, and of a purge for each kind of selector.
pub(super) fn batch() -> Batch {
    let node = NodeId::from_bytes([7; 32]);
    let shields = Shields(vec![Shield { node, weight: 100 }]);
    let service = |definition: Option<&str>| ServiceChange {
        name: "shop".into(),
        at: Hlc { ms: 1_700_000_000_000, count: 2, node },
        definition: definition.map(String::from),
    };
    let changes = [
        purge(),
        Change::Nothing,
        Change::Service(service(Some("hosts = 'shop.org'"))),
        Change::Shields(shields.clone()),
    ];
    let EntryId { region, version } = id();
    let entries = changes.into_iter().zip(version.index..).map(|(change, index)| Entry {
        region: region.clone(),
        version: Version { index, ..version },
        at_ms: 1_700_000_000_000,
        key: u128::MAX - 1,
        change,
    });
    Batch {
        region: region.clone(),
        since: 0x199,
        after: Version { index: version.index - 1, ..version },
        base: Some(Base { shields: Some((version, shields)), services: vec![service(None)] }),
        entries: entries.collect(),
    }
}

fn purge() -> Change {
    let selectors = vec![
        Selector::Url("shop.org/a?b=1".into()),
        Selector::Tag("article-7".into()),
        Selector::Host("shop.org".into()),
        Selector::Prefix("shop.org/img/".into()),
        Selector::Service,
    ];
    Change::Purge(Purge { service: "shop".into(), selectors, mode: Mode::Soft })
}

pub(super) fn push() -> Call {
    Call::Push { batch: batch(), relay: vec![NodeId::from_bytes([8; 32])] }
}

pub(super) fn propose() -> Call {
    Call::Propose(Proposal { key: 7, at_ms: 1_700_000_000_000, change: purge(), deadline_ms: 5_000 })
}

pub(super) fn proposed() -> Reply {
    Reply::Proposed(Ok(Committed { id: id(), at_ms: 1_700_000_000_000, fence_ms: 5_000 }))
}

pub(super) fn lease() -> Lease {
    Lease { region: id().region, head: id().version, remaining_ms: 4_210 }
}

pub(super) fn receipt() -> Receipt {
    Receipt { applied: vec![(NodeId::from_bytes([7; 32]), 71)], missing: vec![NodeId::from_bytes([8; 32])] }
}

fn any_text() -> impl Strategy<Value = String> {
    prop_oneof![Just(String::new()), "[ -~]{0,40}", "\\PC{0,10}"]
}

fn any_node() -> impl Strategy<Value = NodeId> {
    any::<[u8; 32]>().prop_map(NodeId::from_bytes)
}

/// Numbers that are written in one, three, five and nine bytes.
fn any_number() -> impl Strategy<Value = u64> {
    prop_oneof![0..4_u64, 0..70_000_u64, any::<u64>(), Just(u64::MAX)]
}

fn any_versions(most: usize) -> impl Strategy<Value = Versions> {
    vec((any_text(), any_number(), any_number()), 0..=most).prop_map(|entries| {
        let mut versions = Versions::default();
        for (region, epoch, index) in entries {
            versions.set(Region::new(&region), Version { epoch, index });
        }
        versions
    })
}

/// Zones and flow labels of IPv6 are not written: they mean nothing to another machine.
fn any_address() -> impl Strategy<Value = SocketAddr> {
    (any::<IpAddr>(), any::<u16>()).prop_map(SocketAddr::from)
}

fn any_profile() -> impl Strategy<Value = Profile> {
    let names = (any_text(), any_text(), any_text());
    let signature = option::of(vec(any::<u8>(), 0..80));
    let addresses = (any_address(), any_address());
    (any_node(), names, any::<bool>(), any_number(), signature, addresses, any::<u16>()).prop_map(
        |(node, (name, region, pop), may_shield, number, signature, (mesh, link_quic), weight)| Profile {
            ticket: Ticket {
                claim: Claim { node, name, region, pop, may_shield, expires_ms: number },
                signature,
            },
            incarnation: number,
            addresses: Addresses { mesh, link_quic },
            weight,
        },
    )
}

fn any_roster(most: usize) -> impl Strategy<Value = Vec<RosterEntry>> {
    let status =
        prop_oneof![Just(Status::Alive), Just(Status::Suspect), Just(Status::Dead), Just(Status::Left)];
    vec((any_profile(), status).prop_map(|(profile, status)| RosterEntry { profile, status }), 0..=most)
}

fn any_load() -> impl Strategy<Value = Load> {
    (any::<[u16; 2]>(), any::<[u32; 4]>(), any_number()).prop_map(|(permille, counts, bytes_per_s)| Load {
        cpu_permille: permille[0],
        in_flight: counts[0],
        peer_in_flight: counts[1],
        requests_per_s: counts[2],
        bytes_per_s,
        memory_permille: permille[1],
        queue_us: counts[3],
    })
}

fn any_pressure() -> impl Strategy<Value = Pressure> {
    any::<[u32; 4]>().prop_map(|all| Pressure {
        cpu_permille: all[0],
        in_flight_permille: all[1],
        queue_permille: all[2],
        bandwidth_permille: all[3],
    })
}

fn any_pop_decision() -> impl Strategy<Value = PopDecision> {
    let stage = prop_oneof![
        Just(DrainStep::Off),
        Just(DrainStep::Told),
        Just(DrainStep::Waiting),
        Just(DrainStep::Asked),
        any::<u8>().prop_map(DrainStep::Pressed),
        Just(DrainStep::Withdrawn),
    ];
    (any_number(), vec(any::<u8>(), 0..8), vec(stage, 0..4), vec(any::<(u8, u32)>(), 0..4)).prop_map(
        |(settings_hash, levels, drains, overrides)| PopDecision { settings_hash, levels, drains, overrides },
    )
}

fn any_routes() -> impl Strategy<Value = RouteStatus> {
    let drain = (any_number(), option::of(any::<bool>().prop_map(|force| Drain { force })));
    let told = (option::of(any_pop_decision()), vec(any_text(), 0..4), any::<u32>());
    (any::<[bool; 2]>(), told, any_number(), any_pressure(), drain).prop_map(
        |([is_announced, wants_drain], told, capacity, pressure, (set_ms, wanted))| RouteStatus {
            is_announced,
            pop_decision: told.0,
            notes: told.1,
            requests_per_s: told.2,
            wants_drain,
            capacity,
            pressure,
            drain_pop: PopDrain { set_ms, wanted },
        },
    )
}

fn any_report() -> impl Strategy<Value = PopReport> {
    let fitness = prop_oneof![
        Just(Fitness::Failed),
        Just(Fitness::Degraded),
        Just(Fitness::Draining),
        Just(Fitness::Healthy)
    ];
    let taker = (any_text(), any_text(), option::of(any_text()), any::<u32>()).prop_map(
        |(region, pop, provider, share)| FailoverTarget { pop: PopName { region, pop }, provider, share },
    );
    (fitness, any::<[bool; 2]>(), any::<u32>(), any_number(), any_pressure(), vec(taker, 0..4)).prop_map(
        |(fitness, [wants_drain, is_announced], nodes, capacity, pressure, failover_pops)| PopReport {
            fitness,
            wants_drain,
            is_announced,
            nodes,
            capacity,
            pressure,
            failover_pops,
        },
    )
}

fn any_state() -> impl Strategy<Value = NodeState> {
    let hot = vec(any::<[u8; 16]>().prop_map(Key::from_bytes), 0..=HOT_KEYS_MAX);
    (any_profile(), any_number(), any_load(), any::<[bool; 6]>(), any_versions(4), hot, any_routes())
        .prop_map(
            |(
                profile,
                seq,
                load,
                [ready, draining, origins_ok, disk_ok, fenced, leaving],
                versions,
                hot,
                routes,
            )| NodeState {
                profile,
                seq,
                load,
                health: Health { ready, draining, origins_ok, disk_ok, fenced },
                versions,
                hot,
                routes,
                leaving,
            },
        )
}

pub(super) fn any_hello() -> impl Strategy<Value = Hello> {
    (any_state(), any_roster(5)).prop_map(|(state, roster)| Hello { state, roster })
}

fn any_fields() -> impl Strategy<Value = Vec<(String, Bytes)>> {
    vec((any_text(), vec(any::<u8>(), 0..20).prop_map(Bytes::from)), 0..12)
}

pub(super) fn any_fetch() -> impl Strategy<Value = Fetch> {
    let hop = prop_oneof![Just(Hop::Client), Just(Hop::Owner), Just(Hop::Shield), Just(Hop::Origin)];
    let request =
        (any_text(), any::<bool>(), any_text(), any_text(), any::<u8>(), any_fields(), any_address());
    let request =
        request.prop_map(|(method, is_https, authority, path_and_query, version, headers, client)| {
            HttpRequest { method, is_https, authority, path_and_query, version, headers, client }
        });
    (request, hop, any::<bool>(), option::of(any_number()), any_versions(4), any::<u32>(), any::<u64>())
        .prop_map(|(request, hop, stored_only, until, versions, deadline_ms, trace)| Fetch {
            request,
            hop,
            stored_only,
            until,
            versions,
            deadline_ms,
            trace,
        })
}

pub(super) fn any_answer() -> impl Strategy<Value = Answer> {
    let stored = (any_versions(4), any_number(), any_number(), any_number(), any::<bool>()).prop_map(
        |(stamp, resident_ms, response_delay_ms, initial_age_ms, fetched)| Provenance {
            stamp,
            resident_ms,
            response_delay_ms,
            initial_age_ms,
            fetched,
        },
    );
    (any::<u16>(), any_fields(), option::of(stored), (any_number(), any_number()), any_text(), any_text())
        .prop_map(|(status, headers, stored, range, cache_status, source)| Answer {
            status,
            headers,
            stored,
            range,
            cache_status,
            source,
        })
}

pub(super) fn any_refusal() -> impl Strategy<Value = Refusal> {
    prop_oneof![
        Just(Refusal::NotStored),
        Just(Refusal::Busy),
        Just(Refusal::Draining),
        Just(Refusal::NotServed),
        any_text().prop_map(Refusal::Failed),
    ]
}

pub(super) fn any_call() -> impl Strategy<Value = Call> {
    prop_oneof![
        Just(Call::Ping),
        any_node().prop_map(Call::PingFor),
        (any_batch(), vec(any_node(), 0..3)).prop_map(|(batch, relay)| Call::Push { batch, relay }),
        any_versions(4).prop_map(Call::Missing),
        any_bytes().prop_map(Call::Group),
        (any::<u128>(), any_number(), any_change(), any::<u32>()).prop_map(
            |(key, at_ms, change, deadline_ms)| Call::Propose(Proposal { key, at_ms, change, deadline_ms })
        ),
        Just(Call::Head),
        Just(Call::Leases),
        (any_id(), any::<u32>()).prop_map(|(id, wait_ms)| Call::Receipt { id, wait_ms }),
        any_bytes().prop_map(Call::Certificates),
        any_bytes().prop_map(Call::Telemetry),
        any_bytes().prop_map(Call::Analytics),
        any_bytes().prop_map(Call::Admin),
        any_bytes().prop_map(Call::Counts),
    ]
}

fn any_bytes() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

fn any_version() -> impl Strategy<Value = Version> {
    (any_number(), any_number()).prop_map(|(epoch, index)| Version { epoch, index })
}

fn any_region() -> impl Strategy<Value = Region> {
    any_text().prop_map(|name| Region::new(&name))
}

fn any_id() -> impl Strategy<Value = EntryId> {
    (any_region(), any_version()).prop_map(|(region, version)| EntryId { region, version })
}

fn any_shields() -> impl Strategy<Value = Shields> {
    vec((any_node(), any::<u16>()).prop_map(|(node, weight)| Shield { node, weight }), 0..4).prop_map(Shields)
}

fn any_service() -> impl Strategy<Value = ServiceChange> {
    // No service has a slash in its name: on the wire that marks a record.
    let name = any_text().prop_map(|name| name.replace('/', "-"));
    (name, any_number(), any::<u32>(), any_node(), option::of(any_text())).prop_map(
        |(name, ms, count, node, definition)| ServiceChange { name, at: Hlc { ms, count, node }, definition },
    )
}

fn any_change() -> impl Strategy<Value = Change> {
    let selector = prop_oneof![any_text().prop_map(Selector::Tag), Just(Selector::Service)];
    let mode = prop_oneof![Just(Mode::Soft), Just(Mode::Hard)];
    let purge = (any_text(), vec(selector, 0..3), mode).prop_map(|(service, selectors, mode)| Purge {
        service,
        selectors,
        mode,
    });
    prop_oneof![
        Just(Change::Nothing),
        purge.prop_map(Change::Purge),
        any_service().prop_map(Change::Service),
        any_shields().prop_map(Change::Shields),
    ]
}

fn any_batch() -> impl Strategy<Value = Batch> {
    let entry = (any_region(), any_version(), any_number(), any::<u128>(), any_change())
        .prop_map(|(region, version, at_ms, key, change)| Entry { region, version, at_ms, key, change });
    let base = (option::of((any_version(), any_shields())), vec(any_service(), 0..3))
        .prop_map(|(shields, services)| Base { shields, services });
    (any_region(), any_number(), any_version(), option::of(base), vec(entry, 0..4))
        .prop_map(|(region, since, after, base, entries)| Batch { region, since, after, base, entries })
}

fn any_receipt() -> impl Strategy<Value = Receipt> {
    (vec((any_node(), any_number()), 0..3), vec(any_node(), 0..3))
        .prop_map(|(applied, missing)| Receipt { applied, missing })
}

fn any_lease() -> impl Strategy<Value = Lease> {
    (any_region(), any_version(), any_number()).prop_map(|(region, head, remaining_ms)| Lease {
        region,
        head,
        remaining_ms,
    })
}

fn any_proposed() -> impl Strategy<Value = Result<Committed, NotCommitted>> {
    prop_oneof![
        (any_id(), any_number(), any_number()).prop_map(|(id, at_ms, fence_ms)| Ok(Committed {
            id,
            at_ms,
            fence_ms
        })),
        (any_region(), any_text()).prop_map(|(region, why)| Err(NotCommitted::NoQuorum { region, why })),
        (any_text(), any_text()).prop_map(|(node, why)| Err(NotCommitted::NotDurable { node, why })),
        any_text().prop_map(|why| Err(NotCommitted::Unknown(why))),
        any_text().prop_map(|why| Err(NotCommitted::Refused(why))),
    ]
}

pub(super) fn any_reply() -> impl Strategy<Value = Reply> {
    prop_oneof![
        Just(Reply::Pong),
        (any_node(), any::<bool>()).prop_map(|(node, answered)| Reply::PongOf(node, answered)),
        any_refusal().prop_map(Reply::Refused),
        vec((any_node(), option::of(any_version())).prop_map(|(node, at)| Reach { node, at }), 0..4)
            .prop_map(Reply::Reached),
        vec(any_batch(), 0..3).prop_map(Reply::Batches),
        any_bytes().prop_map(Reply::Group),
        any_proposed().prop_map(Reply::Proposed),
        option::of(any_lease()).prop_map(Reply::Head),
        vec(any_lease(), 0..4).prop_map(Reply::Leases),
        option::of(any_receipt()).prop_map(Reply::Receipt),
        any_bytes().prop_map(Reply::Certificates),
        any_bytes().prop_map(Reply::Telemetry),
    ]
}

pub(super) fn any_gossip() -> impl Strategy<Value = Gossip> {
    let summary =
        (any_text(), any_text(), any_number(), any_load(), any_roster(5), any_number(), any_report())
            .prop_map(|(region, pop, seq, load, roster, roster_hash, report)| PopSummary {
                region,
                pop,
                seq,
                load,
                report,
                roster,
                roster_hash,
            });
    prop_oneof![
        any_state().prop_map(|state| Gossip::State(Box::new(state))),
        summary.prop_map(|summary| Gossip::Summary(Box::new(summary))),
    ]
}
