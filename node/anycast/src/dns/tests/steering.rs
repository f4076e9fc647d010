//! The distribution of many clients over PoPs.

use std::{
    collections::{BTreeMap, HashSet},
    net::{IpAddr, Ipv4Addr},
    sync::LazyLock,
};

use proptest::prelude::*;

use super::*;
use crate::dns::{
    Counters, Family, Reason,
    clients::Clients,
    metrics::Cause,
    steer::{Choice, Client, Table},
};

const CLIENTS: u32 = 20_000;
static NOBODY: LazyLock<Clients> = LazyLock::new(Clients::default);

fn client(number: u32) -> Client {
    Client::new(IpAddr::V4(Ipv4Addr::from(0x0a00_0000 + (number << 8))), 24)
}

fn table(weights: &Weights) -> Table {
    Table::new(weights, &Counters::default())
}

fn choose(table: &Table, client: &Client) -> Choice {
    table.choose(client, Family::V4, &NOBODY, 1, 4)
}

/// The last octet of the PoP's address for each client.
fn homes(weights: &Weights, clients: impl Iterator<Item = u32>) -> Vec<u8> {
    let table = table(weights);
    clients
        .map(|number| match choose(&table, &client(number)).addresses[..] {
            [IpAddr::V4(address)] => address.octets()[3],
            _ => panic!("one address"),
        })
        .collect()
}

fn shares(homes: &[u8]) -> BTreeMap<u8, f64> {
    let mut counts: BTreeMap<u8, usize> = BTreeMap::new();
    for &home in homes {
        *counts.entry(home).or_default() += 1;
    }
    counts.into_iter().map(|(home, count)| (home, count as f64 / homes.len() as f64)).collect()
}

fn of(list: &[u32]) -> Weights {
    let pops = list
        .iter()
        .enumerate()
        .map(|(index, &weight)| pop(&format!("pop{index}"), index as u8 + 1, weight, &[]));
    weights(pops)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn every_pop_gets_its_share_and_none_at_weight_0(list in prop::collection::vec(0u32..1000, 1..12)) {
        let total: u32 = list.iter().sum();
        prop_assume!(total > 0);
        let shares = shares(&homes(&of(&list), 0..CLIENTS));
        for (index, &weight) in list.iter().enumerate() {
            let (found, expected) = (shares.get(&(index as u8 + 1)), f64::from(weight) / f64::from(total));
            if weight == 0 {
                prop_assert_eq!(found, None);
            }
            // Five standard deviations of as many draws, and half a client.
            let spread = 5.0 * (expected * (1.0 - expected) / f64::from(CLIENTS)).sqrt() + 0.5 / f64::from(CLIENTS);
            let found = found.copied().unwrap_or_default();
            prop_assert!((found - expected).abs() <= spread, "PoP {}: {} for {}", index, found, expected);
        }
    }

    #[test]
    fn a_change_of_one_weight_moves_clients_of_that_pop_alone_and_no_more_than_the_change(
        list in prop::collection::vec(1u32..1000, 2..12),
        changed in any::<prop::sample::Index>(),
        weight in 0u32..1000,
    ) {
        let changed = changed.index(list.len());
        let mut after = list.clone();
        after[changed] = weight;
        let share = |list: &[u32]| f64::from(list[changed]) / f64::from(list.iter().sum::<u32>());
        let (was, is) = (homes(&of(&list), 0..CLIENTS), homes(&of(&after), 0..CLIENTS));
        let moved: Vec<(u8, u8)> = was.into_iter().zip(is).filter(|(was, is)| was != is).collect();
        let here = changed as u8 + 1;
        let side = |&(was, is): &(u8, u8)| if weight < list[changed] { was == here } else { is == here };
        prop_assert!(moved.iter().all(side), "others moved");
        let expected = (share(&after) - share(&list)).abs();
        let spread = 5.0 * (expected / f64::from(CLIENTS)).sqrt() + 0.5 / f64::from(CLIENTS);
        let found = moved.len() as f64 / f64::from(CLIENTS);
        prop_assert!((found - expected).abs() <= spread, "{} moved for {}", found, expected);
    }

    #[test]
    fn no_answer_names_a_pop_that_is_unhealthy_or_at_weight_0_while_another_is_not(
        pops in prop::collection::vec((0u32..3, any::<bool>(), 0u8..4, 0u8..4, any::<bool>()), 1..8),
        keeps in prop::option::of(0u32..1_000),
        pops_max in 1usize..4,
    ) {
        let build = |(index, &(weight, healthy, prefix, place, v6)): (usize, &(u32, bool, u8, u8, bool))| {
            let prefixes: &[&str] = [&[][..], &["10.0.0.0/8"], &["10.0.0.0/12"], &["10.0.0.0/9", "10.0.1.0/24"]]
                [usize::from(prefix)];
            let mut pop = pop(&format!("pop{index}"), index as u8 + 1, weight, prefixes);
            pop.is_healthy = healthy;
            pop.keeps_permille = keeps.unwrap_or(1_000);
            if !v6 {
                pop.ipv6.clear();
            }
            if place > 0 { at(pop, f64::from(place) * 10.0, 0.0) } else { pop }
        };
        let weights = Weights { pops: pops.iter().enumerate().map(build).collect() };
        let table = table(&weights);
        for number in 0..200 {
            for family in [Family::V4, Family::V6] {
                let choice = table.choose(&client(number * 61), family, &NOBODY, pops_max, 8);
                let usable: HashSet<IpAddr> =
                    weights.pops.iter().filter(|pop| pop.is_usable()).flat_map(|pop| family.of(pop)).collect();
                if weights.pops.iter().any(PopWeight::is_usable) {
                    prop_assert_eq!(choice.addresses.len(), usable.len().min(pops_max));
                    prop_assert!(choice.addresses.iter().all(|address| usable.contains(address)));
                    prop_assert_eq!(choice.addresses.iter().collect::<HashSet<_>>().len(), choice.addresses.len());
                } else {
                    prop_assert!(matches!(choice.cause, Cause::Other(Reason::All | Reason::NoFamily)));
                }
            }
        }
    }
}

#[test]
fn the_order_of_pops_and_the_hour_are_of_no_account() {
    let forward = of(&[5, 1, 9, 3]);
    let backward = weights(forward.pops.iter().rev().cloned());
    assert_eq!(homes(&forward, 0..2000), homes(&backward, 0..2000));
}

#[test]
fn the_longest_prefix_wins_and_weight_decides_among_equals() {
    let weights = weights([
        pop("wide", 1, 1000, &["10.0.0.0/8"]),
        pop("long", 2, 1, &["10.1.0.0/16"]),
        pop("one", 3, 300, &["10.2.0.0/16"]),
        pop("two", 4, 100, &["10.2.0.0/16"]),
        pop("nobody", 5, 1000, &[]),
    ]);
    let of = |first: u32| shares(&homes(&weights, first..first + 256));
    assert_eq!(of(0x300), BTreeMap::from([(1, 1.0)]));
    assert_eq!(of(0x100), BTreeMap::from([(2, 1.0)]));
    let two = of(0x200);
    assert_eq!(two.keys().copied().collect::<Vec<_>>(), [3, 4]);
    assert!((0.65..0.85).contains(&two[&3]), "{two:?}");
    let table = table(&weights);
    assert_eq!(choose(&table, &client(0x100)).cause, Reason::Prefix.into());
    assert_eq!(choose(&table, &Client::new([11, 0, 0, 0].into(), 24)).cause, Reason::Weight.into());
}

#[test]
fn when_a_pop_is_gone_its_clients_go_to_the_wider_prefix_and_then_to_the_nearest() {
    let ams = at(pop("ams", 1, 100, &["10.1.0.0/16"]), 52.3, 4.9);
    let fra = at(pop("fra", 2, 1, &[]), 50.1, 8.7);
    let nyc = at(pop("nyc", 3, 100, &[]), 40.7, -74.0);
    let wide = pop("wide", 4, 1, &["10.0.0.0/8"]);
    let gone = PopWeight { is_healthy: false, ..ams };
    let nearest = weights([gone.clone(), fra.clone(), nyc.clone()]);
    assert_eq!(
        shares(&homes(&nearest, 0x100..0x200)),
        BTreeMap::from([(2, 1.0)]),
        "Frankfurt, light as it is"
    );
    assert_eq!(choose(&table(&nearest), &client(0x100)).cause, Reason::Overflow.into());
    let wider = weights([gone, fra, nyc, wide]);
    assert_eq!(shares(&homes(&wider, 0x100..0x200)), BTreeMap::from([(4, 1.0)]));
}

#[test]
fn a_pop_keeps_its_stated_share_and_the_nearest_take_the_rest() {
    let build = |percent: u32| {
        let mut ams = at(pop("ams", 1, percent, &["10.0.0.0/8"]), 52.3, 4.9);
        ams.keeps_permille = percent * 10;
        let fra = at(pop("fra", 2, 100, &[]), 50.1, 8.7);
        let nyc = at(pop("nyc", 3, 100, &[]), 40.7, -74.0);
        weights([ams, fra, nyc])
    };
    let full = homes(&build(100), 0..CLIENTS);
    assert_eq!(shares(&full), BTreeMap::from([(1, 1.0)]));
    let (three_quarters, half) = (homes(&build(75), 0..CLIENTS), homes(&build(50), 0..CLIENTS));
    assert!((shares(&three_quarters)[&1] - 0.75).abs() < 0.02);
    assert!((shares(&half)[&1] - 0.5).abs() < 0.02);
    assert_eq!(shares(&half).len(), 2, "New York is not asked");
    let back = three_quarters.iter().zip(&half).filter(|(was, is)| **was == 2 && **is == 1).count();
    assert_eq!(back, 0, "less weight brings nobody back");
}

#[test]
fn both_families_of_a_client_lead_to_the_same_pop() {
    let table = table(&of(&[1, 2, 3]));
    for number in 0..500 {
        let last = |family| match table.choose(&client(number), family, &NOBODY, 1, 4).addresses[..] {
            [IpAddr::V4(address)] => u16::from(address.octets()[3]),
            [IpAddr::V6(address)] => address.segments()[7],
            _ => panic!("one address"),
        };
        assert_eq!(last(Family::V4), last(Family::V6));
    }
}

#[test]
fn of_many_addresses_clients_get_as_many_as_set_and_not_all_the_same() {
    let mut many = pop("ams", 1, 1, &[]);
    many.ipv4 = (0..8).map(|last| [192, 0, 2, last].into()).collect();
    let table = table(&weights([many]));
    let sets: HashSet<Vec<IpAddr>> = (0..500)
        .map(|number| table.choose(&client(number), Family::V4, &NOBODY, 1, 2))
        .map(|choice| {
            assert_eq!((choice.addresses.len(), choice.scope), (2, u8::MAX));
            choice.addresses
        })
        .collect();
    assert_eq!(sets.len(), 8);
}

#[test]
fn a_wrong_place_is_no_place() {
    let lost = at(pop("lost", 1, 1, &["10.0.0.0/8"]), f64::NAN, 4.9);
    let weights =
        weights([PopWeight { is_healthy: false, ..lost }, at(pop("fra", 2, 1, &[]), 50.1, f64::INFINITY)]);
    assert_eq!(homes(&weights, 0..10), [2; 10]);
}

#[test]
fn answers_are_counted_for_each_pop() {
    let counters = Counters::default();
    let table = Table::new(&of(&[1, 0]), &counters);
    for number in 0..7 {
        choose(&table, &client(number));
    }
    assert_eq!(counters.pops(), [("eu/pop0".into(), 7), ("eu/pop1".into(), 0)]);
}

#[test]
fn when_no_pop_can_be_answered_there_are_still_no_more_addresses_than_set() {
    let mut many = pop("ams", 1, 0, &[]);
    many.ipv4 = (0..20).map(|last| [192, 0, 2, last].into()).collect();
    let table = table(&weights([many]));
    for (addresses_max, expected) in [(1, 1), (4, 4), (12, 12), (32, 20)] {
        let choice = table.choose(&client(1), Family::V4, &NOBODY, 1, addresses_max);
        assert_eq!((choice.cause, choice.addresses.len()), (Reason::All.into(), expected));
    }
}
