//! The choice by distance and by round trips, and its scope.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use proptest::prelude::*;
use starling_proto::places;

use super::*;
use crate::dns::{
    Counters, Family, Reason,
    clients::Clients,
    journal::{Journal, Page},
    learned::{KEEP_MS, Learned, NetworkId, PATHS_MAX, Summary},
    metrics::Cause,
    steer::{Client, Table, block, hash_of},
};

/// In the order of their distance from London.
const POPS: [&str; 6] = ["lon", "fra", "nyc", "sao", "sin", "syd"];
const LOCATED: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 2, 3));

struct World {
    table: Table,
    clients: Clients,
}

impl World {
    /// 10.1.0.0/16 is in London, and no other address has a location.
    fn new(change: impl FnOnce(&mut [PopWeight])) -> Self {
        let placed = |(name, last)| PopWeight {
            location: places::city(name).map(|city| city.location),
            ..pop(name, last, 100, &[])
        };
        let (mut weights, clients) = (weights(POPS.into_iter().zip(0..).map(placed)), Clients::default());
        change(&mut weights.pops);
        let locate = |address: IpAddr| (block(LOCATED, 16).contains(&address).then_some((51.0, 0.0)), 16);
        clients.locator.get_or_init(|| Box::new(locate));
        Self { table: Table::new(&weights, &Counters::default()), clients }
    }

    fn choose(&self, address: IpAddr) -> (usize, Cause, u8) {
        let client = Client::new(address, if address.is_ipv4() { 24 } else { 56 });
        let choice = self.table.choose(&client, Family::V4, &self.clients, 1, 1);
        let IpAddr::V4(chosen) = choice.addresses[0] else { panic!("an A record has IPv4") };
        (chosen.octets()[3].into(), choice.cause, choice.scope.min(client.bits()))
    }

    fn measure(&self, address: IpAddr, pop: usize, median_ms: u16, samples: u8) {
        let summary = Summary { network: NetworkId::of(address), median_ms, samples };
        self.clients.learned.write().add(hash_of(&PopName::new("eu", POPS[pop])), &[summary], 0);
    }

    /// Returns the number of visits to each PoP.
    fn visit(&self, address: IpAddr, rtts_ms: [u16; 6], times: usize) -> [usize; 6] {
        let mut visits = [0; 6];
        for _ in 0..times {
            let pop = self.choose(address).0;
            self.measure(address, pop, rtts_ms[pop], 1);
            visits[pop] += 1;
        }
        visits
    }
}

fn network(number: u8) -> IpAddr {
    [10, 1, number, 0].into()
}

#[test]
fn any_record_within_a_subnet_locates_it_and_no_other_subnet() {
    let v4 = |subnet: u8, host: u8| IpAddr::from([10, 1, subnet, host]);
    let v6 =
        |subnet: u8, host: u8| IpAddr::from([0xfd00, 0, 0, u16::from_be_bytes([subnet, host]), 0, 0, 0, 0]);
    let mut world = World::new(|_| ());
    for host in 0..=u8::MAX {
        for (known, before, bits) in [(v4(3, host), v4(2, 0), 32), (v6(3, host), v6(2, 0), 64)] {
            // As in an MMDB file, a gap is the widest range that lacks the record.
            let locate =
                move |address: IpAddr| match (0..=bits).find(|&gap| !block(address, gap).contains(&known)) {
                    Some(gap) => (None, gap),
                    None => (Some((51.0, 0.0)), bits),
                };
            world.clients = Clients::default();
            world.clients.locator.get_or_init(|| Box::new(locate));
            assert_eq!(world.choose(known), (0, Cause::Distance, bits - 8), "{known}");
            assert_ne!(world.choose(before).1, Cause::Distance, "{known}");
        }
    }
}

#[test]
fn prefixes_come_before_round_trips_and_those_before_distance() {
    let mut world = World::new(|_| ());
    assert_eq!(world.choose(LOCATED), (0, Cause::Distance, 16));
    world.measure(LOCATED, 2, 20, 3);
    assert_eq!(world.choose(LOCATED), (0, Cause::Distance, 24), "nothing is compared yet");
    world.measure(LOCATED, 0, 100, 3);
    assert_eq!(world.choose(LOCATED), (2, Cause::RoundTrip, 24));
    assert_eq!(world.choose(network(200)), (0, Cause::Distance, 17));
    world.table = World::new(|pops| pops[0].is_healthy = false).table;
    assert_eq!(world.choose(LOCATED), (2, Cause::RoundTrip, 24));
    world.table = World::new(|pops| pops[2].is_healthy = false).table;
    assert_eq!(world.choose(LOCATED), (0, Reason::Overflow.into(), 24));
    world.table = World::new(|pops| pops[5].clients = vec![block(LOCATED, 8)]).table;
    assert_eq!(world.choose(LOCATED), (5, Reason::Prefix.into(), 8));
    assert_eq!(world.visit(LOCATED, [300; 6], 500)[5], 500);
}

#[test]
fn load_moves_clients_to_the_next_nearest_and_pops_of_one_site_share_them() {
    let loaded = World::new(|pops| pops[0].keeps_permille = 500);
    let shared = World::new(|pops| pops[1].location = Some((51.5, -0.6)));
    for world in [loaded, shared] {
        let at = |pop| (0..=255).filter(|&number| world.choose(network(number)).0 == pop).count();
        assert!((96..160).contains(&at(0)));
        assert_eq!(at(0) + at(1), 256);
    }
}

#[test]
fn a_network_finds_the_fastest_of_six_pops_stays_and_follows_a_change() {
    for address in [LOCATED, [192, 0, 2, 1].into(), "2001:db8:1:200::1".parse().unwrap()] {
        for fastest in 0..6 {
            let (world, mut rtts_ms) = (World::new(|_| ()), [260, 220, 180, 150, 125, 100]);
            rtts_ms[fastest] = 20;
            world.visit(address, rtts_ms, 130);
            assert!(world.visit(address, rtts_ms, 1000)[fastest] >= 985, "{address} {fastest}");
            world.measure(address, fastest, 900, 200);
            assert!(world.visit(address, rtts_ms, 3)[fastest] >= 2, "one bad moment moves nobody");
            (0..9).for_each(|_| world.measure(address, fastest, 900, 3));
            world.visit(address, rtts_ms, 200);
            assert!(world.visit(address, rtts_ms, 100)[fastest] >= 90, "it returns after a bad spell");
            rtts_ms[fastest] = 400;
            world.visit(address, rtts_ms, 400);
            assert!(world.visit(address, rtts_ms, 1000)[fastest] <= 15, "{address} {fastest}");
        }
    }
}

#[test]
fn a_subnet_without_a_location_has_that_of_its_resolver() {
    let (world, client) = (World::new(|_| ()), Client::new([192, 168, 1, 0].into(), 24).behind(LOCATED));
    let choice = world.table.choose(&client, Family::V4, &world.clients, 1, 1);
    assert_eq!((choice.cause, choice.scope), (Cause::Distance, u8::MAX));
}

#[test]
fn trials_are_few_where_they_gain_nothing() {
    let world = World::new(|_| ());
    assert_eq!(world.visit(network(1), [5; 6], 1000)[0], 1000);
    assert!(matches!(world.visit(network(2), [30, 25, 90, 200, 200, 300], 1000), [_, 5..=12, 0, 0, 0, 0]));
    // No connection follows these trials.
    world.measure(network(3), 0, 100, 3);
    let trials = || (0..1024).filter(|_| world.choose(network(3)).1 == Cause::Trial).count();
    assert!(matches!((trials(), trials()), (62..=66, 6..=10)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn all_networks_in_the_scope_of_an_answer_have_that_answer(
        written in prop::collection::vec((0usize..6, any::<u8>(), 15u8..=24), 0..6),
        measured in prop::collection::vec((1usize..6, any::<u8>()), 0..6),
        (dead, loaded) in (0usize..6, 0usize..6),
    ) {
        let world = World::new(|pops| {
            written.iter().for_each(|&(pop, number, bits)| pops[pop].clients.push(block(network(number), bits)));
            (pops[dead].is_healthy, pops[loaded].keeps_permille) = (false, 500);
        });
        for (pop, number) in measured {
            world.measure(network(number), 0, 100, 3);
            world.measure(network(number), pop, 20, 3);
        }
        let all: Vec<_> = (0..=255).map(|number| world.choose(network(number))).collect();
        for (number, (pop, _, scope)) in all.iter().enumerate() {
            let size = 1 << (24 - scope.max(&16));
            prop_assert!(all[number / size * size..][..size].iter().all(|other| other.0 == *pop), "{}", number);
        }
    }
}

#[test]
fn a_crowd_of_networks_is_bounded_and_erases_no_comparison() {
    let summary = |address| [Summary { network: NetworkId::of(address), median_ms: 9, samples: 1 }];
    let mut learned = Learned::default();
    (1..=2).for_each(|pop| learned.add(pop, &summary(LOCATED), 0));
    for number in 0..PATHS_MAX as u32 + 20_000 {
        learned.add(1, &summary(Ipv4Addr::from(number << 8).into()), 1);
    }
    assert!(learned.networks() < PATHS_MAX && learned.find(LOCATED.into()).0.is_some());
    learned.add(1, &[], KEEP_MS + 1);
    assert_eq!(learned.networks(), 0);
}

#[test]
fn a_page_has_these_bytes_and_an_unknown_position_reads_from_the_start() {
    let mut journal = Journal::new(5);
    let mapped = "::ffff:10.1.2.9".parse().unwrap();
    let samples = [(LOCATED, 90), (mapped, 30), (LOCATED, 20), (LOCATED, 4_294_967)];
    journal.add(&samples.map(|(address, ms)| (address, Duration::from_millis(ms))));
    for position in [0, 5, 7] {
        assert_eq!(journal.page(position), [1, 6, 1, 253, 0, 0, 0, 0, 0, 0x81, 0, 5, 30, 3]);
    }
    assert_eq!(journal.page(6), [1, 6, 0]);
    assert!(Page::decode(&[1, 6, 0, 99]).is_some() && Page::decode(&[2, 6, 0]).is_none());
}
