//! Tests of services that change at run time, with the definitions that the configuration reads.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use starling_base::{
    clock::Clock,
    records::{Commit, CommitError},
};
use starling_edge::Edge;
use starling_proto::{
    NodeId,
    purge::{Catalog, Change, Entry, Hlc, Region, ServiceChange, Version},
};
use starling_service::service::Services;
use starling_state::services::{Reconciler, ServiceSource, ServiceViews, begin};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

const SHOP: &str = "hosts = 'shop.org'\norigins = 'http://127.0.0.1:1'\nhealth = { interval_ms = 10 }\n";

/// A catalog and its reconciler.
struct Node {
    catalog: watch::Sender<Arc<Catalog>>,
    live: Reconciler,
    services: Services,
}

fn start(known: Catalog) -> Node {
    let catalog = watch::Sender::new(Arc::new(known));
    let parse = |name: &str, text: &str| {
        crate::config::parse_service(name, text, 86_400_000).map_err(|error| error.to_string())
    };
    let file = vec![parse("file", &SHOP.replace("shop.org", "file.org")).expect("it is valid")];
    let (services, live) = begin(file, Box::new(parse), catalog.subscribe()).expect("the file is right");
    Node { catalog, live, services }
}

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn catalog(changes: &[(&str, u64, Option<&str>)]) -> Catalog {
    let mut catalog = Catalog::default();
    for (name, ms, definition) in changes {
        let (at, definition) = (Hlc { ms: *ms, count: 0, node: id(1) }, definition.map(str::to_owned));
        let change = Change::Service(ServiceChange { name: (*name).to_owned(), at, definition });
        catalog.apply(&Entry {
            region: Region::new("eu"),
            version: Version::default(),
            at_ms: 0,
            key: 0,
            change,
        });
    }
    catalog
}

fn names(views: &ServiceViews) -> Vec<(&str, ServiceSource, bool)> {
    views.sorted().map(|view| (view.name.as_str(), view.source, view.problem.is_some())).collect()
}

/// Services set before a restart apply from the first request.
#[tokio::test]
async fn a_node_begins_with_what_it_knew() {
    let node = start(catalog(&[("shop", 1, Some(SHOP)), ("newer", 2, Some("magic = true"))]));
    assert!(
        node.services.for_authority("shop.org").is_some()
            && node.services.for_authority("file.org").is_some()
    );
    let views = node.live.views();
    let views = views.borrow();
    let (file, mesh) = (ServiceSource::File, ServiceSource::Mesh);
    assert_eq!(names(&views), [("file", file, false), ("newer", mesh, true), ("shop", mesh, false)]);
    let [shop, newer] = ["shop", "newer"].map(|name| views.get(name).unwrap());
    assert_eq!(shop.definition.as_deref(), Some(SHOP));
    assert!(newer.hosts.is_empty() && newer.problem.as_ref().unwrap().contains("magic"));
}

#[tokio::test]
async fn a_definition_is_checked_against_what_is_known_now() {
    let node = start(Catalog::default());
    let check = node.live.check();
    assert_eq!(check("shop", SHOP), Ok(()));
    node.catalog.send_replace(Arc::new(catalog(&[("first", 1, Some(SHOP))])));
    assert!(check("shop", SHOP).unwrap_err().contains("belongs to the service \"first\""));
    let unusable = "hosts = 'b.org'\norigins = 'https://a_b..c'\n";
    assert!(check("b", unusable).is_err(), "what the pool refuses is refused");
}

#[tokio::test]
async fn a_service_that_exceeds_the_catalog_fails_the_check_and_is_not_proposed() {
    let full = "?".repeat(Catalog::TEXT_BYTES_MAX - "full".len());
    let node = start(catalog(&[("full", 1, Some(&full))]));
    let refused = node.live.check()("shop", SHOP).expect_err("there is no room");
    assert!(refused.contains("4194304"), "{refused}");
    let propose: Commit = Arc::new(|_| Box::pin(async { Err(CommitError::Unavailable("asked".to_owned())) }));
    let setter = node.live.setter(id(1), Clock::start(), propose);
    for (name, definition) in [("shop", Some(SHOP)), ("file", None)] {
        let refused = setter.set(name.to_owned(), definition.map(str::to_owned)).await;
        assert!(matches!(refused, Err(CommitError::Refused(why)) if why.contains("4194304")), "{name}");
    }
    let less = setter.set("full".to_owned(), None).await;
    assert!(matches!(less, Err(CommitError::Unavailable(_))), "what takes less is proposed");
}

fn edge(store: &starling_store::Store, services: Services) -> Edge {
    Edge::build(starling_edge::EdgeParts {
        buckets: None,
        node: "n".to_owned(),
        store: store.clone(),
        services,
        clock: Clock::start(),
        access_log: starling_base::access_log::AccessLog::open(&Default::default()).unwrap(),
        tracer: Default::default(),
        purge_guard: Arc::new(|_, _| false),
        purges: starling_cluster::purges::Purges::standalone(store.clone()),
        awaits_certificate: Arc::new(|_| false),
        trust: starling_base::trust::Trust::alone(),
        mesh: None,
    })
}

/// A change is served once the API responds, and other services are untouched.
#[tokio::test]
async fn a_service_is_served_by_the_time_its_change_returns() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Clock::start();
    let settings = starling_store::Settings { dir: dir.path().to_owned(), ..Default::default() };
    let store = starling_store::Store::open(settings, clock.now_ms()).await.unwrap();
    let Node { catalog, live, services } = start(Catalog::default());
    let edge = edge(&store, services);
    let sender = catalog.clone();
    let propose: Commit = Arc::new(move |change| {
        let version = Version { epoch: 1, index: 1 };
        let entry = Entry { region: Region::new("eu"), version, at_ms: 0, key: 0, change };
        sender.send_if_modified(|catalog| Arc::make_mut(catalog).apply(&entry));
        Box::pin(async move { Ok(entry.id()) })
    });
    let setter = live.setter(id(1), clock, propose);
    let (views, tracker, stop) = (live.views(), TaskTracker::new(), CancellationToken::new());
    tracker.spawn(live.run(edge.clone(), tracker.clone(), stop.clone()));

    let file = Arc::clone(edge.current_services().by_name("file").unwrap());
    setter.set("shop".to_owned(), Some(SHOP.to_owned())).await.unwrap();
    assert!(edge.current_services().for_authority("shop.org").is_some());
    assert_eq!(views.borrow().len(), 2);
    assert!(Arc::ptr_eq(&file, edge.current_services().by_name("file").unwrap()));
    let shop = Arc::clone(edge.current_services().by_name("shop").unwrap());
    setter.set("shop".to_owned(), Some(format!("{SHOP}debug = true\n"))).await.unwrap();
    let now = Arc::clone(edge.current_services().by_name("shop").unwrap());
    assert!(now.settings.debug && now.pool.is(&shop.pool));
    setter.set("shop".to_owned(), None).await.unwrap();
    setter.set("file".to_owned(), None).await.unwrap();
    assert!(edge.current_services().iter().next().is_none() && views.borrow().is_empty());
    stop.cancel();
    tracker.close();
    tracker.wait().await;
    edge.drain(Duration::from_secs(5)).await;
    store.close().await;
}

/// Two changes at once from one node had the same time, and the second was lost.
#[tokio::test]
async fn each_change_from_here_is_after_the_one_before_it_also_while_none_is_applied() {
    let Node { live, .. } = start(Catalog::default());
    let overrides = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&overrides);
    let propose: Commit = Arc::new(move |change| {
        noted.lock().push(change);
        Box::pin(async { Err(CommitError::Unavailable("no quorum".to_owned())) })
    });
    let setter = live.setter(id(1), Clock::start(), propose);
    for _ in 0..50 {
        assert!(setter.set("a".to_owned(), None).await.is_err());
    }
    let overrides = overrides.lock();
    let times = overrides.iter().map(|change| match change {
        Change::Service(change) => change.at,
        other => panic!("{other:?}"),
    });
    let times: Vec<Hlc> = times.collect();
    assert!(times.windows(2).all(|pair| pair[0] < pair[1]), "{times:?}");
}
