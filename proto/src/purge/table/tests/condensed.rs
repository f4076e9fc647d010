//! Selectors that have given up their text.

use super::*;
use crate::purge::Catalog;

const DAY_MS: u64 = 24 * 3_600_000;

fn condensed(mut table: PurgeTable) -> PurgeTable {
    for service in table.services.values_mut() {
        while service.named_bytes > 0 {
            service.condense();
        }
    }
    table.recount();
    table
}

#[test]
fn a_million_purged_urls_in_16_mib_leave_every_other_hit() {
    const BUDGET: usize = 16 << 20;
    const URLS_PER_PURGE: u64 = 1_000;
    let url = |number: u64| format!("shop.org/products/{number}?colour=red");
    let mut table = PurgeTable::default();
    for index in 1..=1_000 {
        let numbers = (index - 1) * URLS_PER_PURGE..index * URLS_PER_PURGE;
        let selectors = numbers.map(|number| Selector::Url(url(number))).collect();
        let change = Change::Purge(Purge { service: "shop".to_owned(), selectors, mode: Mode::Hard });
        table.apply(&Entry { change, ..hard(index, Selector::Service) }).expect("they follow each other");
        assert_eq!(table.compact(usize::MAX, BUDGET), 0, "purge {index} has widened selectors");
        assert!(table.bytes() <= BUDGET);
    }

    for number in (0..1_000_000).step_by(97) {
        let index = 1 + number / URLS_PER_PURGE;
        assert_eq!(check_url(&table, &url(number), &stamp(1, index - 1)), Purged::Hard);
        assert_eq!(check_url(&table, &url(number), &stamp(1, index)), Purged::No, "it was fetched again");
        assert_eq!(check_url(&table, &url(1_000_000 + number), &stamp(1, 0)), Purged::No);
    }
}

#[test]
fn a_fingerprint_lasts_to_the_end_of_its_day_and_leaves_a_floor() {
    let red = Selector::Tag("red".to_owned());
    let mut table = condensed(table(&[hard(1, red.clone())]));
    assert_eq!((table.sweep(DAY_MS), table.contains("shop", &red)), (0, true));
    assert_eq!((table.sweep(DAY_MS + 1), table.contains("shop", &red)), (1, false));
    assert_eq!((check(&table, &stamp(1, 0)), table.bytes()), (Purged::Unknown, 0));
}

#[test]
fn an_orphan_without_its_text_is_committed_again_for_the_whole_service() {
    let table = condensed(table(&[
        hard(1, Selector::Tag("red".to_owned())),
        entry(2, 1, Mode::Soft, Selector::Tag("green".to_owned())),
    ]));
    let catalog = Catalog::default();
    assert!(table.has_orphan_of(Subject { service: "shop", url: "h/", tags: &tags() }, &catalog));
    assert!(!table.has_orphan_of(Subject { service: "shop", url: "h/", tags: &[] }, &catalog));
    let whole = Purge { service: "shop".to_owned(), selectors: vec![Selector::Service], mode: Mode::Hard };
    assert_eq!(table.orphans(&catalog).map(|orphans| orphans.purges), Some(vec![whole]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn fingerprints_purge_the_same_and_widening_them_purges_no_less(
        steps in proptest::collection::vec((any_step(), any::<bool>()), 0..24),
        url in "[ab]/[ab]{0,3}(\\?[ab])?",
        tags in proptest::collection::vec("[ab]", 0..3),
        stamp in any_stamp(),
        bytes_max in 0usize..600,
    ) {
        let mut model = Model::default();
        for ((region, step), condenses) in &steps {
            model.step(&regions()[*region], step, 0);
            if *condenses {
                model.table = condensed(model.table);
            }
        }
        let subject = Subject { service: "shop", url: &url, tags: &tags };
        let expected = model.expected(subject, &stamp, 0);
        prop_assert_eq!(model.table.check(subject, &stamp), expected);

        model.table.compact(usize::MAX, bytes_max);
        prop_assert!(model.table.bytes() <= bytes_max);
        prop_assert!(model.table.check(subject, &stamp) >= expected);
    }
}
