//! Tests of adding, changing and deleting services, and of host conflicts.

use std::collections::BTreeSet;

use proptest::prelude::*;
use starling_origin::{OriginSettings, PoolSettings};
use starling_proto::purge::{Entry, Hlc, Region, ServiceChange, Version};

use super::*;
use crate::released::service_change;

fn at(ms: u64) -> Hlc {
    Hlc { ms, count: 0, node: NodeId::from_bytes([1; 32]) }
}

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn settings(name: &str, hosts: &[&str]) -> ServiceSettings {
    let origins = vec![OriginSettings { url: "http://127.0.0.1:1".to_owned(), priority: 0, weight: 1 }];
    let mut settings = ServiceSettings::catch_all(name, PoolSettings { origins, ..PoolSettings::default() });
    settings.hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
    settings
}

/// Definitions of these tests are hosts with spaces between; one with `?` is of a newer version.
fn parse(name: &str, text: &str) -> Result<ServiceSettings, String> {
    if text.contains('?') {
        return Err("what is `?`".to_owned());
    }
    Ok(settings(name, &text.split(' ').collect::<Vec<_>>()))
}

fn registry(file: &[(&str, &[&str])]) -> Registry {
    Registry::new(file.iter().map(|(name, hosts)| settings(name, hosts)).collect(), Box::new(parse))
}

fn change(name: &str, at: Hlc, definition: Option<&str>) -> ServiceChange {
    ServiceChange { name: name.to_owned(), at, definition: definition.map(str::to_owned) }
}

fn apply_change(catalog: &mut Catalog, change: ServiceChange) {
    let version = Version { epoch: 1, index: 1 };
    let change = change.into();
    catalog.apply(&Entry { region: Region::new("eu"), version, at_ms: 0, key: 0, change });
}

fn catalog(changes: &[(&str, u64, Option<&str>)]) -> Catalog {
    let mut catalog = Catalog::default();
    changes.iter().for_each(|(name, ms, text)| apply_change(&mut catalog, change(name, at(*ms), *text)));
    catalog
}

fn apply(registry: &mut Registry, heard: &mut Catalog, changes: &[(&str, u64, Option<&str>)]) {
    changes.iter().for_each(|(name, ms, text)| apply_change(heard, change(name, at(*ms), *text)));
    registry.apply(heard);
}

/// Each change once cost time in proportion to the number of services, and more.
#[test]
fn a_change_touches_only_its_service_and_the_rivals_for_its_hosts() {
    let (mut registry, mut heard) = (registry(&[("file", &["file.org"])]), Catalog::default());
    for number in 0..1_000 {
        apply(&mut registry, &mut heard, &[(&number.to_string(), 1, Some(&format!("{number}.org")))]);
    }
    assert_eq!(registry.take_changed().len(), 1_001);
    apply(&mut registry, &mut heard, &[("7", 2, Some("8.org"))]);
    assert_eq!(registry.take_changed(), ["7", "8"]);
    registry.replace_file(vec![settings("file", &["file.org"]), settings("more", &["more.org"])]);
    assert_eq!(registry.take_changed(), ["more"]);
}

/// Lists the services with their hosts, and those that are not served.
fn listing(registry: &Registry) -> Vec<String> {
    let line = |listed: &Listed| match (&listed.settings, &listed.problem) {
        (Some(settings), None) => format!("{}: {}", listed.name, settings.hosts.join(" ")),
        (Some(settings), Some(_)) => format!("{}: {} (!)", listed.name, settings.hosts.join(" ")),
        (None, _) => format!("{}: -", listed.name),
    };
    registry.list().iter().map(line).collect()
}

#[test]
fn the_mesh_overrides_the_file_and_deletes_from_it() {
    let mut heard = Catalog::default();
    let mut registry = registry(&[("shop", &["shop.org"]), ("blog", &["blog.org"])]);
    assert_eq!(listing(&registry), ["blog: blog.org", "shop: shop.org"]);
    apply(
        &mut registry,
        &mut heard,
        &[("shop", 1, Some("shop.org www.shop.org")), ("blog", 2, None), ("new", 3, Some("*"))],
    );
    assert_eq!(listing(&registry), ["shop: shop.org www.shop.org", "new: *"]);
    apply(&mut registry, &mut heard, &[("shop", 1, None), ("blog", 4, Some("other.org"))]);
    assert_eq!(listing(&registry), ["shop: shop.org www.shop.org", "new: *", "blog: other.org"]);
    apply(&mut registry, &mut heard, &[("shop", 5, None)]);
    assert_eq!(listing(&registry), ["new: *", "blog: other.org"], "deleted, and not back as in the file");
}

/// `starling services delete default` once took down every node that was started with `--origin`, and a restart with
/// the same flag did not bring it back.
#[test]
fn a_service_from_the_command_line_is_served_though_the_mesh_deleted_it() {
    let given = ServiceSettings { is_given: true, ..settings("default", &["*"]) };
    let mut heard = Catalog::default();
    let mut registry = Registry::new(vec![given], Box::new(parse));
    apply(&mut registry, &mut heard, &[("default", 1, None)]);
    assert_eq!(listing(&registry), ["default: * (!)"]);
    apply(&mut registry, &mut heard, &[("default", 2, Some("a.org"))]);
    assert_eq!(listing(&registry), ["default: a.org"]);
}

#[test]
fn the_later_of_two_that_claim_a_host_is_left_out_as_a_whole() {
    let mut heard = Catalog::default();
    let mut registry = registry(&[("file", &["file.org"])]);
    let clash =
        [("late", 3, Some("free.org x.org")), ("early", 2, Some("x.org")), ("local", 1, Some("file.org"))];
    apply(&mut registry, &mut heard, &clash);
    assert_eq!(listing(&registry), ["file: file.org", "local: -", "early: x.org", "late: -"]);
    let problems: Vec<_> = registry.list().into_iter().filter_map(|listed| listed.problem).collect();
    let says =
        "it is not served: the host \"x.org\" belongs to the service \"early\", which was set before it";
    assert_eq!(problems[1], says);
    apply(&mut registry, &mut heard, &[("early", 4, Some("y.org"))]);
    assert_eq!(
        listing(&registry),
        ["file: file.org", "local: -", "late: free.org x.org", "early: y.org"],
        "it is free now"
    );
}

#[test]
fn an_unparsable_definition_keeps_the_previous_one() {
    let mut heard = Catalog::default();
    let mut registry = registry(&[("shop", &["shop.org"])]);
    apply(&mut registry, &mut heard, &[("shop", 1, Some("?")), ("new", 1, Some("?"))]);
    assert_eq!(listing(&registry), ["shop: shop.org (!)", "new: -"], "the file's, which it never replaced");
    apply(&mut registry, &mut heard, &[("shop", 2, Some("two.org"))]);
    apply(&mut registry, &mut heard, &[("shop", 3, Some("? three.org"))]);
    assert_eq!(listing(&registry), ["shop: two.org (!)", "new: -"]);
    assert!(registry.list()[0].problem.as_ref().is_some_and(|problem| problem.ends_with("what is `?`")));
    apply(&mut registry, &mut heard, &[("shop", 4, None)]);
    assert_eq!(listing(&registry), ["new: -"], "that it is gone is understood");
}

#[test]
fn hosts_of_others_are_refused_those_of_losers_too() {
    let mut heard = Catalog::default();
    let mut registry = registry(&[("file", &["file.org"]), ("gone", &["gone.org"])]);
    let known = [("gone", 1, None), ("a", 2, Some("a.org")), ("loser", 3, Some("a.org b.org"))];
    apply(&mut registry, &mut heard, &known);
    let check = |name: &str, text: &str| registry.check(name, text).map(|settings| settings.hosts.len());
    assert_eq!(check("new", "new.org gone.org"), Ok(2));
    assert_eq!(check("file", "file.org *.file.org"), Ok(2), "a service keeps its own");
    let taken =
        |host, owner| Err(format!("service new: hosts: {host:?} belongs to the service {owner:?} already"));
    assert_eq!(check("new", "file.org"), taken("file.org", "file"));
    assert_eq!(check("new", "new.org b.org"), taken("b.org", "loser"));
    assert!(check("a", "a.org").is_err(), "set anew it would be the later one, and lose to the loser");
    assert_eq!(check("new", "?"), Err("what is `?`".to_owned()));
}

#[derive(Clone, Debug)]
struct TestChange {
    name: &'static str,
    ms: u64,
    hosts: Option<BTreeSet<&'static str>>,
}

fn changes() -> impl Strategy<Value = Vec<TestChange>> {
    let hosts = proptest::collection::btree_set(prop::sample::select(vec!["a", "b", "c", "d"]), 1..3);
    let one =
        (prop::sample::select(vec!["p", "q", "r", "s"]), 0..4u64, proptest::option::weighted(0.8, hosts));
    proptest::collection::vec(one.prop_map(|(name, ms, hosts)| TestChange { name, ms, hosts }), 1..12)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Nodes receive changes in different orders, and reconcile in between.
    #[test]
    fn all_nodes_converge_in_any_order_of_changes(
        (changes, order) in changes().prop_flat_map(|changes| {
            let order = Just((0..changes.len()).collect::<Vec<_>>()).prop_shuffle();
            (Just(changes), order)
        }),
    ) {
        let overrides = |number: usize| {
            let TestChange { name, ms, hosts } = &changes[number];
            let hosts = hosts.as_ref().map(|hosts| Vec::from_iter(hosts.iter().copied()).join(" "));
            // No two times of a clock are the same.
            change(name, Hlc { count: number as u32, ..at(*ms) }, hosts.as_deref())
        };
        let file: &[(&str, &[&str])] = &[("p", &["a"]), ("f", &["d"])];
        let (mut at_once, mut whole) = (registry(file), Catalog::default());
        (0..changes.len()).for_each(|number| apply_change(&mut whole, overrides(number)));
        at_once.apply(&whole);
        let (mut one_by_one, mut heard) = (registry(file), Catalog::default());
        let mut served = HashMap::new();
        for number in order {
            apply_change(&mut heard, overrides(number));
            one_by_one.apply(&heard);
            let names = one_by_one.take_changed();
            served.retain(|name, _| !names.contains(name));
            let by_name = |list: Vec<Listed>| list.into_iter().map(|listed| (listed.name.clone(), listed));
            served.extend(by_name(one_by_one.list_of(&names)));
            prop_assert_eq!(&served, &HashMap::from_iter(by_name(one_by_one.list())));
        }
        prop_assert_eq!(at_once.list(), one_by_one.list());

        let list = at_once.list();
        let mut hosts = BTreeSet::new();
        for host in list.iter().filter_map(|listed| listed.settings.as_ref()).flat_map(|s| &s.hosts) {
            prop_assert!(hosts.insert(host.clone()), "{} is served twice: {:?}", host, list);
        }
        let first = whole.services().filter(|change| change.definition.is_some()).min_by_key(|change| change.at);
        if let Some(first) = first.filter(|first| !first.definition.as_ref().is_some_and(|d| d.contains('d'))) {
            let claims_a_of_p = first.name != "p" && first.definition.as_ref().is_some_and(|d| d.contains('a'));
            let is_served = list.iter().any(|listed| listed.name == first.name && listed.settings.is_some());
            prop_assert!(is_served || claims_a_of_p, "who was set first is served: {:?}", list);
        }
    }
}

/// Health checks run only while their service is served.
#[tokio::test]
async fn health_checks_come_and_go_with_their_service() {
    let mut checks =
        HealthChecks { running: HashMap::new(), tracker: TaskTracker::new(), stop: CancellationToken::new() };
    let checked = |name: &str, host: &str| {
        let mut settings = settings(name, &[host]);
        settings.pool.health = Some(Default::default());
        settings
    };
    let both = Services::build(vec![checked("a", "a.org"), checked("b", "b.org")]).unwrap();
    ["a", "b"].into_iter().for_each(|name| checks.follow(name, both.by_name(name)));
    // For each origin: one that checks it, and one that closes idle connections.
    assert_eq!(checks.tracker.len(), 4);
    let stop_a = checks.running["a"][0].1.clone();
    let (moved, _) = both.update(&[], vec![checked("a", "other.org").into(), checked("b", "b.org").into()]);
    ["a", "b"].into_iter().for_each(|name| checks.follow(name, moved.by_name(name)));
    assert_eq!(checks.tracker.len(), 4, "nothing began anew");
    assert!(!stop_a.is_cancelled());
    let (one, _) = moved.update(&["a".to_owned()], vec![checked("b", "b.org").into()]);
    ["a", "b"].into_iter().for_each(|name| checks.follow(name, one.by_name(name)));
    assert!(stop_a.is_cancelled());
    assert_eq!(checks.running.len(), 1);
    assert!(!checks.running["b"][0].1.is_cancelled());
    checks.stop.cancel();
    checks.tracker.close();
    checks.tracker.wait().await;
}

#[test]
fn a_change_is_after_all_that_is_known_also_when_the_clock_is_behind() {
    let known = catalog(&[("a", 1_000, None)]).latest();
    let behind = service_change(known, node(9), 10, "a".to_owned(), None);
    assert!(behind.at > known);
    assert_eq!(behind.at, Hlc { ms: 1_000, count: 1, node: node(9) });
    let ahead = service_change(known, node(9), 2_000, "a".to_owned(), None);
    assert_eq!(ahead.at, Hlc { ms: 2_000, count: 0, node: node(9) });
}
