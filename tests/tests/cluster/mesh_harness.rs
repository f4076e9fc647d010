//! Checks that the load generator of the mesh tests detects wrong responses.

use starling_tests::{Load, Received, Reply, Site, TestOrigin};

/// Enough requests to trigger every kind of wrong response.
const REQUESTS: usize = 60;

/// Produces a wrong response.
type Lie = fn(&Site, &Received) -> Reply;

async fn failures(handler: impl Fn(&Site, &Received) -> Reply + Send + Sync + 'static) -> Vec<String> {
    let site = Site::new(0);
    let served = site.clone();
    let origin = TestOrigin::start(move |request| handler(&served, request)).await;
    let load = Load::begin(&site, origin.address(), 500);
    load.goes_on(REQUESTS).await;
    let tally = load.finish().await;
    assert_eq!(tally.asked.values().sum::<usize>(), tally.whole + tally.failures.len());
    tally.failures
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_finds_nothing_wrong_with_an_honest_origin() {
    assert!(failures(Site::reply).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_sees_a_cut_a_lie_and_a_refusal() {
    let lies: [(&str, Lie); 5] = [
        ("cut after", |site, request| site.reply(request).die_after(500)),
        ("framed as whole", |_, _| Reply::cacheable(vec![0; 1024])),
        ("framed as whole", |site, request| {
            let body = site.body(request.path()).expect("the load asks for what there is");
            Reply::cacheable(body.slice(..body.len() - 1))
        }),
        ("status 503", |_, _| Reply::new(503)),
        ("no head", |_, _| Reply::drop_connection()),
    ];
    for (word, lie) in lies {
        let failures = failures(lie).await;
        assert!(failures.len() >= REQUESTS, "{word}: {}", failures.len());
        assert!(failures.iter().all(|failure| failure.contains(word)), "{word}: {}", failures[0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_target_of_a_site_has_its_own_body() {
    let site = Site::new(5_000_000);
    let lengths = [("/1k/1", 1 << 10), ("/plain/1", 1 << 10), ("/1m/1", 1 << 20), ("/big/1", 5_000_000)];
    for (target, length) in lengths {
        assert_eq!(site.body(target).map(|body| body.len()), Some(length), "{target}");
    }
    assert_ne!(site.body("/1k/1"), site.body("/1k/2"));
    assert_ne!(site.body("/1k/1"), site.body("/plain/1"));
    assert!(site.body("/nothing/1").is_none() && site.body("/1k/x").is_none());
}
