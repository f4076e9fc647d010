use super::*;
use starling_origin::PoolSettings;

fn service(name: &str, hosts: &[&str]) -> ServiceSettings {
    let pool = PoolSettings {
        origins: vec![starling_origin::OriginSettings {
            url: "http://127.0.0.1:1".to_owned(),
            priority: 0,
            weight: 1,
        }],
        ..PoolSettings::default()
    };
    let mut settings = ServiceSettings::catch_all(name, pool);
    settings.hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
    settings
}

impl Services {
    /// A table of these services alone.
    pub fn rebuild(previous: &Self, settings: Vec<ServiceSettings>) -> (Self, Vec<ServicesError>) {
        let all: Vec<_> = previous.iter().map(|service| service.settings.name.clone()).collect();
        previous.update(&all, settings.into_iter().map(Arc::new).collect())
    }
}

fn name_for(services: &Services, authority: &str) -> Option<String> {
    services.for_authority(authority).map(|service| service.settings.name.clone())
}

#[tokio::test]
async fn the_most_specific_host_wins() {
    let services = Services::build(vec![
        service("all", &["*"]),
        service("wild", &["*.example.org"]),
        service("deep", &["*.img.example.org"]),
        service("exact", &["www.example.org"]),
    ])
    .expect("no host is claimed twice");
    assert_eq!(name_for(&services, "www.example.org:8080").as_deref(), Some("exact"));
    assert_eq!(name_for(&services, "a.example.org").as_deref(), Some("wild"));
    assert_eq!(name_for(&services, "a.img.example.org.").as_deref(), Some("deep"));
    assert_eq!(name_for(&services, "example.org").as_deref(), Some("all"));
    assert_eq!(name_for(&services, "[::1]:80").as_deref(), Some("all"));
}

#[tokio::test]
async fn a_host_has_one_service() {
    let twice = Services::build(vec![service("a", &["x.org"]), service("b", &["x.org"])]);
    assert!(matches!(twice, Err(ServicesError::HostTwice { .. })));
}

#[tokio::test]
async fn an_unchanged_service_is_reused() {
    let before = Services::build(vec![service("a", &["a.org"]), service("b", &["b.org"])]).unwrap();
    let mut debugging = service("b", &["b.org"]);
    debugging.debug = true;
    let (after, left_out) = Services::rebuild(&before, vec![service("a", &["a.org"]), debugging]);
    assert!(left_out.is_empty(), "{left_out:?}");
    let both = |name: &str| (before.by_name(name).unwrap(), after.by_name(name).unwrap());
    let (old, new) = both("a");
    assert!(Arc::ptr_eq(old, new));
    let (old, new) = both("b");
    assert!(!Arc::ptr_eq(old, new) && new.settings.debug);
    assert!(old.pool.is(&new.pool), "the way to its origins is as it was");
}

#[tokio::test]
async fn a_service_with_other_origins_begins_anew() {
    let before = Services::build(vec![service("a", &["a.org"])]).unwrap();
    let mut moved = service("a", &["a.org"]);
    moved.pool.origins[0].url = "http://127.0.0.1:2".to_owned();
    let (after, _) = Services::rebuild(&before, vec![moved]);
    let pool = |services: &Services| services.by_name("a").unwrap().pool.clone();
    assert!(!pool(&before).is(&pool(&after)));
    assert_eq!(&*pool(&after).health()[0].url, "http://127.0.0.1:2");
}

#[tokio::test]
async fn so_many_are_counted_alone_and_the_rest_together() {
    let many = |from: usize| (from..from + SERVICES_MAX + 2).map(|n| service(&n.to_string(), &[]));
    let names = |services: &Services| -> Vec<String> {
        services.service_counters().map(|(name, _)| name.to_owned()).collect()
    };
    let count = |services: &Services, name: &str| {
        services.by_name(name).unwrap().counted.counters.count(0, 200, 1, 1.0);
    };
    let total = |services: &Services, wanted: &str| {
        services
            .service_counters()
            .find(|(name, _)| *name == wanted)
            .map(|(_, counters)| counters.body_bytes())
    };
    let before = Services::build(many(0).collect()).unwrap();
    assert_eq!(names(&before).len(), SERVICES_MAX + 1);
    assert_eq!(names(&before).last().unwrap(), OTHERS);
    for name in ["0", "1000", "1001"] {
        count(&before, name);
    }
    assert_eq!((total(&before, "0"), total(&before, "1001")), (Some(1), None));
    assert_eq!(total(&before, OTHERS), Some(2));

    // The first is gone, the second is changed, one of the others is changed and finds room.
    let changed = many(1).take(SERVICES_MAX + 1).map(|mut settings| {
        settings.debug = matches!(settings.name.as_str(), "1" | "1000");
        settings
    });
    count(&before, "1");
    let (after, _) = Services::rebuild(&before, changed.collect());
    assert_eq!((total(&after, "0"), total(&after, "1")), (None, Some(1)));
    assert_eq!(total(&after, "1000"), Some(0), "it counts by itself from now on");
    assert_eq!(total(&after, OTHERS), Some(2), "what was counted together stays so");
    assert_eq!(names(&after).len(), SERVICES_MAX + 1);

    // Replace all services.
    let (replaced, _) = Services::rebuild(&after, many(5_000).take(3).collect());
    let mut names = names(&replaced);
    names.sort();
    assert_eq!(names, ["5000", "5001", "5002"]);
}

#[tokio::test]
async fn hosts_move_from_one_service_to_another() {
    let before = Services::build(vec![service("a", &["x.org", "*.x.org"]), service("b", &["*"])]).unwrap();
    let moved = vec![service("a", &["x.org"]), service("b", &["*.x.org"]), service("c", &["*"])];
    let (after, left_out) = Services::rebuild(&before, moved);
    assert!(left_out.is_empty(), "{left_out:?}");
    let all = ["x.org", "www.x.org", "y.org"].map(|host| name_for(&after, host).unwrap());
    assert_eq!(all, ["a", "b", "c"]);
    assert_eq!(
        name_for(&before, "www.x.org").as_deref(),
        Some("a"),
        "who holds the old table is not disturbed"
    );
}

#[tokio::test]
async fn a_host_that_is_claimed_already_leaves_a_service_out_as_a_whole() {
    let twice = service("twice", &["free.org", "a.org"]);
    let all = vec![service("a", &["a.org"]), twice, service("b", &["b.org"])];
    let (services, errors) = Services::rebuild(&Services::default(), all);
    assert_eq!(["a", "twice", "b"].map(|name| services.by_name(name).is_some()), [true, false, true]);
    assert_eq!(name_for(&services, "free.org"), None, "none of its hosts is claimed");
    assert_eq!(errors.len(), 1);
    assert_eq!(errors[0].service(), "twice");
    assert_eq!(errors[0].to_string(), "host `a.org` is claimed by both `a` and `twice`");
}

#[tokio::test]
async fn a_service_that_fails_to_set_up_keeps_its_settings_and_is_reported() {
    let before = Services::build(vec![service("a", &["a.org"])]).unwrap();
    let broken = |name: &str, hosts: &[&str]| {
        let mut settings = service(name, hosts);
        settings.pool.host_header = Some("not a host".to_owned());
        settings
    };
    let all = vec![broken("a", &["other.org"]), broken("new", &["new.org"])];
    let (after, errors) = Services::rebuild(&before, all);
    assert!(Arc::ptr_eq(before.by_name("a").unwrap(), after.by_name("a").unwrap()));
    assert_eq!((name_for(&after, "a.org").as_deref(), name_for(&after, "new.org")), (Some("a"), None));
    assert_eq!(errors.iter().map(ServicesError::service).collect::<Vec<_>>(), ["a", "new"]);
}
