//! Catalogs that change apart and meet again.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::wire::{self, Reply};

fn at(ms: UnixMs, node: u8) -> Hlc {
    Hlc { ms, count: 0, node: NodeId::from_bytes([node; 32]) }
}

fn apply(catalog: &mut Catalog, change: &Change) {
    let (region, change) = (Region::new("eu"), change.clone());
    catalog.apply(&Entry { region, version: Version::default(), at_ms: 0, key: 0, change });
}

fn edit(catalog: &mut Catalog, name: &str, value: Option<&str>, writer: u64, ms: UnixMs) -> Change {
    let (kind, key) = kinds::split(name);
    let change = catalog.edit(kind, key, value.map(str::to_owned), Writer::new(writer), at(ms, 0));
    assert_eq!(catalog.admits(&change), Ok(()));
    apply(catalog, &change);
    change
}

/// A change by an earlier release.
fn plain(catalog: &mut Catalog, name: &str, value: Option<&str>, node: u64, ms: UnixMs) -> Change {
    let (kind, key) = kinds::split(name);
    let change = Item::new(kind, key, at(ms, node as u8), value.map(str::to_owned)).into();
    apply(catalog, &change);
    change
}

fn meet(one: &mut Catalog, other: &mut Catalog) {
    let theirs = Vec::from_iter(other.encoded());
    other.merge(&Vec::from_iter(one.encoded()));
    one.merge(&theirs);
    assert_eq!(one.digest(), other.digest());
}

fn entries(catalog: &Catalog) -> BTreeSet<String> {
    let lines = catalog.value("list", "l").unwrap_or_default().lines();
    lines.filter(|line| !line.starts_with('@')).map(str::to_owned).collect()
}

#[test]
fn a_log_refuses_the_second_edit_of_one_version_in_every_kind() {
    for kind in kinds::ALL.iter().filter(|kind| **kind != kinds::CONFLICT) {
        for (first_ms, second_ms) in [(2, 3), (3, 2)] {
            let (name, mut log) = (format!("{}/a", kind.name), Catalog::default());
            plain(&mut log, &name, Some("old"), 1, 1);
            let second = edit(&mut log.clone(), &name, None, 2, second_ms);
            let first = edit(&mut log, &name, Some("new"), 1, first_ms);
            assert!(log.admits(&second).is_err_and(|why| Catalog::is_stale(&why)), "{name}");
            assert_eq!(log.admits(&first), Ok(()), "a second region may commit it again");
        }
    }
}

#[test]
fn a_loser_is_a_conflict_until_it_is_repeated_and_a_predecessor_is_none() {
    let (mut one, mut other) = (Catalog::default(), Catalog::default());
    let series: Vec<_> = (1..20).map(|n| edit(&mut one, "shop", Some(&n.to_string()), n, n)).collect();
    series.iter().rev().for_each(|change| apply(&mut other, change));
    assert_eq!(one, other);
    let early = edit(&mut other, "shop", Some("early"), 2, 20);
    edit(&mut one, "shop", Some("lost"), 1, 21);
    for ms in 22..100 {
        edit(&mut other, "shop", Some("won"), 2, ms);
    }
    apply(&mut one, &early);
    meet(&mut one, &mut other);
    assert_eq!(Vec::from_iter(other.conflicts().iter().map(|lost| (lost.key, lost.at.ms))), [("shop", 21)]);
    assert!(one.has_lost(Writer::new(1)) && !one.has_lost(Writer::new(2)));
    edit(&mut one, "shop", Some("unrelated"), 2, 100);
    assert_eq!(one.conflicts().len(), 1);
    edit(&mut one, "shop", Some("lost"), 2, 101);
    edit(&mut one, "shop", Some("later"), 2, 102);
    assert_eq!(one.conflicts(), []);
}

#[test]
fn secrets_merge_one_by_one() {
    let function = |current: u8, secrets: &str| format!(r#"{{"current":{current},"secrets":{{{secrets}}}}}"#);
    let mut one = Catalog::default();
    plain(&mut one, "function/f", Some(&function(1, r#""gone":"0","same":"0""#)), 1, 1);
    let mut other = one.clone();
    edit(&mut one, "function/f", Some(&function(2, r#""a":"\\\",:}","same":"1""#)), 1, 2);
    edit(&mut other, "function/f", Some(&function(1, r#""b":"","gone":"0","same":"2""#)), 2, 3);
    meet(&mut one, &mut other);
    let merged =
        r#"{"current":2,"secrets":{"a":"\\\",:}","b":"","same":"2"},"dots":"000001.1*2 000002.1*2"}"#;
    assert_eq!(one.value("function", "f"), Some(merged));
    assert_eq!(Vec::from_iter(one.conflicts().iter().map(|lost| lost.unit)), [Some("same")]);
}

#[test]
fn an_old_disk_takes_back_no_entry_and_loses_none() {
    for restarts in [1, 9] {
        let mut mesh = Catalog::default();
        edit(&mut mesh, "list/l", Some("a\nremoved\n"), 1, 1);
        let mut snapshot = mesh.clone();
        for writer in 1..=restarts {
            edit(&mut mesh, "list/l", Some("a\nb\n"), writer, 1 + writer);
        }
        edit(&mut snapshot, "list/l", Some("a\nc\nremoved\n"), 20, 20);
        meet(&mut mesh, &mut snapshot);
        assert_eq!(Vec::from_iter(entries(&mesh)), ["a", "b", "c"]);
    }
}

/// Adds an entry to the list, or a secret to the function.
fn add(catalog: &mut Catalog, name: &str, unit: &str, writer: u64, ms: UnixMs) -> Change {
    let value = match name {
        "list/l" => Vec::from_iter(entries(catalog).into_iter().chain([unit.to_owned()])).join("\n"),
        _ => {
            let before = catalog.value("function", "f").unwrap_or(r#"{"secrets":{"first":""}}"#);
            before.replace(r#""secrets":{"#, &format!(r#""secrets":{{"{unit}":"","#))
        }
    };
    edit(catalog, name, Some(&value), writer, ms)
}

#[test]
fn a_side_with_many_writers_hides_no_unit_of_the_others() {
    for (name, writers) in ["list/l", "function/f"].into_iter().flat_map(|name| [5, 6, 60].map(|n| (name, n)))
    {
        let mut busy = Catalog::default();
        add(&mut busy, name, "common", 100, 1);
        let (mut one, mut other) = (busy.clone(), busy.clone());
        add(&mut one, name, "one", 101, 2);
        add(&mut other, name, "other", 102, 3);
        for writer in 1..=writers {
            add(&mut busy, name, &format!("busy{writer}"), writer, 10 + writer);
        }
        // Both merges get the same time.
        meet(&mut one, &mut busy.clone());
        meet(&mut other, &mut busy);
        meet(&mut one, &mut other);
        let (kind, key) = kinds::split(name);
        let merged = one.value(kind, key).unwrap();
        assert!(["common", "one", "other", "busy1"].iter().all(|unit| merged.contains(unit)), "{merged}");
        assert_eq!(one.conflicts(), []);
    }
}

#[test]
fn a_lineage_that_has_no_room_for_a_dot_brings_back_no_removed_entry() {
    let mut mesh = Catalog::default();
    edit(&mut mesh, "list/l", Some("a\nremoved\n"), 1, 1);
    let away = mesh.clone();
    for writer in 2..200 {
        edit(&mut mesh, "list/l", Some("a\n"), writer, writer);
        meet(&mut mesh, &mut away.clone());
        assert_eq!(
            mesh.version("list", "l").map(|at| (at.ms, at.count)),
            Some((writer, 0)),
            "it needs no merge"
        );
    }
    assert!(mesh.value("list", "l").unwrap().len() < 1_000);
}

#[test]
fn an_earlier_release_may_leave_the_older_dots_out() {
    let mut mesh = Catalog::default();
    edit(&mut mesh, "list/l", Some("a\nremoved\n"), 1, 1);
    let mut away = mesh.clone();
    (2..8).for_each(|writer| drop(edit(&mut mesh, "list/l", Some("a\n"), writer, writer)));
    assert_eq!(mesh.value("list", "l"), Some("a\n@dots 000001.1 older - 000002.2 000001.1\n"));
    let at = mesh.version("list", "l").unwrap();
    apply(&mut away, &Item::new("list", "l", at, Some("a\n@dots 000001.1\n".to_owned())).into());
    edit(&mut away, "list/l", Some("a\n"), 8, 8);
    assert_eq!(away.value("list", "l"), Some("a\n@dots 000001.1 older 000003.3 000003.3\n"));
}

#[test]
fn a_restore_reports_what_it_replaces_unknowingly() {
    let (mut mesh, mut saved) = (Catalog::default(), Catalog::default());
    edit(&mut mesh, "shop", Some("in use"), 1, 1);
    edit(&mut saved, "shop", Some("saved"), 2, 2);
    let saved = saved.service("shop").unwrap();
    for change in mesh.restoring(saved) {
        assert_eq!(mesh.admits(&change), Ok(()));
        apply(&mut mesh, &change);
    }
    assert_eq!((mesh.value("service", "shop"), mesh.conflicts().len()), (Some("saved"), 1));
    assert_eq!(mesh.restoring(saved), []);
}

/// A lone node that had forgotten a deletion once erased the older records of the mesh that it joined.
#[test]
fn a_horizon_speaks_only_for_the_writers_that_its_catalog_had_seen() {
    for (write, names_writers) in [edit, plain].into_iter().flat_map(|write| [(write, true), (write, false)])
    {
        for kind in [kinds::LIST, kinds::SERVICE] {
            let name = |key| format!("{}/{key}", kind.name);
            let (mut stranger, mut crowded) = (Catalog::default(), Catalog::default());
            write(&mut stranger, &name("theirs"), Some("a"), 1, 1);
            write(&mut crowded, &name("large"), Some(&"x".repeat(kind.bytes_max / 2)), 2, 2);
            write(&mut crowded, &name("deleted"), Some("b"), 2, 3);
            let mut away = crowded.clone();
            write(&mut crowded, &name("deleted"), None, 2, 4);
            assert!(crowded.forget_deletions(10, |_| false));
            let mut stored = Vec::from_iter(crowded.encoded());
            stored.last_mut().unwrap().definition.take_if(|_| !names_writers);
            let mut restarted = Catalog::default();
            restarted.merge(&stored);
            meet(&mut stranger, &mut restarted);
            meet(&mut stranger, &mut away);
            let has = ["theirs", "large", "deleted"].map(|key| away.value(kind.name, key).is_some());
            assert_eq!(has, [true, true, false]);
        }
    }
}

#[test]
fn a_catalog_with_all_that_it_admits_fits_one_message() {
    for bytes in [0, 100_000] {
        let mut catalog = Catalog::default();
        for kind in kinds::ALL {
            for key in 0_u32.. {
                let change =
                    Item::new(kind.name, &key.to_string(), at(1 << 41, 1), Some("x".repeat(bytes))).into();
                if catalog.admits(&change).is_err() {
                    break;
                }
                apply(&mut catalog, &change);
            }
        }
        assert!(catalog.bytes() > Catalog::BYTES_MAX, "the mesh's own records have a reserve");
        let message = wire::encode(&Reply::Catalog(Default::default(), catalog.encoded().collect())).unwrap();
        assert!(message.len() <= catalog.bytes() && wire::decode::<Reply>(&message).is_ok());
    }
}

#[test]
fn the_first_formats_of_lineages_dots_conflicts_and_horizons_stay() {
    let (mut one, mut other) = (Catalog::default(), Catalog::default());
    edit(&mut one, "list/l", Some("b\n@50\nc\n"), 0xaa, 1);
    edit(&mut one, "list/l", Some("a\nb\n@50\nc\n"), 0xbb, 2);
    assert_eq!(one.value("list", "l"), Some("b\na\n@50\nc\n@dots 0000aa.1 0000bb.2 0000aa.1\n"));
    let lineage = hex::encode(one.version("list", "l").unwrap().node.as_bytes());
    assert_eq!(lineage, format!("0000bb0000020000aa000001{:036}4c31", 0));
    edit(&mut other, "list/l", Some("c\n"), 0xcc, 3);
    meet(&mut one, &mut other);
    assert_eq!(one.value("conflict", "list/l c"), Some(""));
    let horizon = ServiceChange { name: "/".into(), at: at(9, 0), definition: Some("aa=0 bb=7 ".into()) };
    one.merge(std::slice::from_ref(&horizon));
    assert!(one.encoded().any(|change| change == horizon));
}

#[test]
fn a_kind_comes_after_those_that_it_names() {
    for (position, kind) in kinds::ALL.iter().enumerate() {
        let precedes = |name| kinds::ALL[..position].iter().any(|earlier| earlier.name == name);
        assert!(
            !precedes(kind.name) && kind.refers.iter().all(|named| precedes(named.kind)),
            "{}",
            kind.name
        );
    }
}

proptest! {
    /// Four nodes add and remove entries, and get each other's changes in any order, by logs or by merges. If the list never
    /// becomes empty, each of them has many writers.
    #[test]
    fn every_addition_and_removal_holds(
        steps in prop::collection::vec((0..4_usize, 0..4_u8, 0..64_usize), 0..40),
        has_many_writers: bool,
    ) {
        let (mut nodes, mut log, mut wanted) = (vec![Catalog::default(); 4], Vec::new(), BTreeSet::new());
        if has_many_writers {
            wanted.insert("stays".to_owned());
            edit(&mut nodes[0], "list/l", Some("stays"), 1, 0);
            nodes = vec![nodes[0].clone(); 4];
        }
        for ((node, action, choice), step) in steps.into_iter().zip(1..) {
            let mut own = entries(&nodes[node]);
            match (action, own.iter().filter(|entry| *entry != "stays").cycle().nth(choice).cloned()) {
                (0, _) => {
                    let theirs = Vec::from_iter(nodes[choice % 4].encoded());
                    nodes[node].merge(&theirs);
                    continue;
                }
                (1, _) if !log.is_empty() => {
                    apply(&mut nodes[node], &log[choice % log.len()]);
                    continue;
                }
                (2, Some(entry)) => [&mut own, &mut wanted].map(|set| set.remove(&entry)),
                _ => [&mut own, &mut wanted].map(|set| set.insert(format!("e{step}"))),
            };
            let (value, skewed_ms) = (Vec::from_iter(own).join("\n"), step + 5 * node as u64);
            let writer = 1 + node + if has_many_writers { 4 * (choice % 8) } else { 0 };
            log.push(edit(&mut nodes[node], "list/l", Some(&value), writer as u64, skewed_ms));
        }
        for node in &mut nodes {
            log.iter().for_each(|change| apply(node, change));
            prop_assert_eq!((&entries(node), node.conflicts().len()), (&wanted, 0));
        }
    }
}
