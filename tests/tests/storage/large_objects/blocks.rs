//! What the origin is asked for when a large file is stored in part.

use std::{
    ops::Range,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use serde_json::json;
use starling_tests::{Check, Latch, Node, Reply, Request, Response, TestOrigin};

use super::film::{BLOCK, Film, IMMUTABLE, KINDS, MIB, range_field, service};

const TOTAL: usize = 24 * MIB;

struct Setup {
    film: Film,
    origin: TestOrigin,
    node: Node,
}

impl Setup {
    async fn with(keys: &str) -> Self {
        let film = Film::new(TOTAL);
        let origin = film.origin().await;
        let node = Node::builder().toml(service(&[&origin], keys)).start().await;
        Self { film, origin, node }
    }

    async fn send(&self, target: &str, range: &Range<usize>) -> Response {
        self.node.send(Request::get(target).host("site.test").header("range", &range_field(range))).await
    }

    /// Gets a range of the current version.
    async fn get(&self, target: &str, range: Range<usize>) -> Response {
        let response = self.send(target, &range).await.expect_status(206);
        assert!(
            response.body == self.film.body(self.film.version()).slice(range),
            "{}",
            response.cache_status()
        );
        response
    }

    /// The bytes that the origin was asked for.
    fn asked_bytes(&self) -> usize {
        let ranges = self.origin.requests().into_iter().map(|request| request.range(TOTAL as u64));
        ranges.map(|range| range.map_or(TOTAL, |(first, last)| (last + 1 - first) as usize)).sum()
    }
}

#[tokio::test]
async fn each_distant_range_is_one_miss_and_then_a_hit_under_all_validators() {
    let mut setup = Setup::with(IMMUTABLE).await;
    for round in 0..3 {
        for (kind, n) in KINDS.iter().flat_map(|kind| (1..=10).map(move |n| (kind, n))) {
            let response = setup.get(&format!("/{kind}/a"), 2 * n * MIB - 16_384..2 * n * MIB).await;
            assert_eq!(response.is_hit(), round > 0, "{kind} {n}: {}", response.cache_status());
        }
        assert_eq!(setup.origin.total(), 40);
        if round == 1 {
            setup.node.stop().await;
            setup.node.restart().await;
        }
    }
    assert!(setup.asked_bytes() <= 40 * BLOCK);
}

#[tokio::test]
async fn missing_blocks_count_towards_a_limit_on_misses() {
    let setup = Setup::with("rules = [{ limit = { requests = 2, per = '1h', count = 'misses' } }]").await;
    for (start, status) in [(0, 206), (MIB, 206), (MIB, 206), (2 * MIB, 429), (0, 206)] {
        setup.send("/strong/a", &(start..start + 10)).await.expect_status(status);
    }
}

#[tokio::test]
async fn a_download_fetches_only_what_is_missing() {
    let setup = Setup::with("").await;
    setup.get("/strong/a", 0..4 * MIB).await;
    let whole = setup.node.send(Request::get("/strong/a").host("site.test")).await.expect_status(200);
    assert!(whole.body == setup.film.body(0) && !whole.is_hit());
    assert_eq!(setup.asked_bytes(), TOTAL);
}

#[tokio::test]
async fn a_block_is_completed_after_its_last_reader_has_left() {
    let setup = Setup::with("").await;
    let (film, latch) = (setup.film.clone(), Latch::new());
    let held = latch.clone();
    setup.origin.answer(move |request| match request.range(TOTAL as u64) {
        None => film.reply(request).body_waits_at(4 * BLOCK - 100, &held),
        Some(_) => film.reply(request),
    });
    // The origin answers several ranges with the whole file.
    let field = format!("bytes=0-9,{}-{}", 3 * BLOCK, 3 * BLOCK + 9);
    let ranges = Request::get("/strong/a").host("site.test").header("range", &field);
    setup.node.send(ranges).await.expect_status(206);
    latch.reached(1).await;
    latch.open();

    setup.get("/strong/a", 0..4 * BLOCK).await;
    assert_eq!(setup.origin.total(), 1);
}

#[tokio::test]
async fn a_changed_file_comes_whole_although_its_beginning_is_stored() {
    let setup = Setup::with("").await;
    for (target, stored) in [("/strong/a", MIB), ("/weak/a", MIB), ("/dated/a", 6 * MIB)] {
        setup.get(target, 0..stored).await;
        setup.film.change();
        setup.get(target, 0..8 * MIB).await;
    }
}

#[tokio::test]
async fn an_expired_file_is_revalidated_with_the_range_of_its_client() {
    let setup = Setup::with("").await;
    setup.get("/strong/a", 0..100).await;
    for status in [304, 206] {
        setup.node.purge(json!({ "urls": ["http://site.test/strong/a"], "soft": true })).await;
        let seen = setup.get("/strong/a", 0..100).await.cache_status();
        assert!(seen.contains(&format!("fwd-status={status}")), "{seen}");
        setup.film.change();
    }
    assert_eq!(setup.asked_bytes(), 300);
}

#[tokio::test]
async fn two_origins_may_have_their_own_tags_for_a_file() {
    let film = Film::new(TOTAL);
    let tagged = |tag| {
        let body = film.body(0);
        TestOrigin::start(move |request| Reply::file(request, body.clone(), tag))
    };
    let (origin, other) = (tagged("\"a\"").await, tagged("\"b\"").await);
    let node = Node::builder().toml(service(&[&origin, &other], IMMUTABLE)).start().await;
    let setup = Setup { film, origin, node };
    for target in ["/immutable/a", "/plain"] {
        for (round, n) in (0..2).flat_map(|round| (0..20).map(move |n| (round, n))) {
            assert_eq!(setup.get(target, n * MIB..(n + 2) * MIB).await.is_hit(), round == 1, "{target} {n}");
        }
    }
    assert_eq!(setup.origin.count("/immutable/a") + other.count("/immutable/a"), 20);
    assert!(setup.origin.total() > 0 && other.total() > 0);
}

#[tokio::test]
async fn a_purge_keeps_a_corrected_immutable_file_out_of_a_running_download() {
    let Setup { film, node, origin: _origin } = Setup::with(IMMUTABLE).await;
    let request = || Request::get("/immutable/a").host("site.test");
    node.send(request().header("range", "bytes=0-9")).await;
    let mut connection = node.connect().await;
    let head = connection.begin(&request()).await.unwrap();
    node.purge(json!({ "urls": ["http://site.test/immutable/a"] })).await;
    film.change();
    let mut check = Check::against(film.body(0));
    assert!(connection.read_body("GET", &head, |piece| check.push(piece)).await.is_err());
    assert!(check.is_prefix(), "{}", check.describe());
}

#[tokio::test]
async fn blocks_that_were_made_for_one_visitor_join_no_shared_file() {
    for (name, value) in [("cache-control", "private"), ("vary", "cookie"), ("x-own", "1")] {
        // By default, the node would ask for the blocks without the visitor's cookie.
        let rules = r#"rules = [{ when = 'http.response.headers["x-own"][0] eq "1"', store = false }]"#;
        let setup = Setup::with(&format!("policy.shared = 'stated'\n{rules}")).await;
        setup.get("/dated/a", 0..100).await;
        let film = setup.film.clone();
        setup.origin.answer(move |request| match (request.header("cookie"), request.range(TOTAL as u64)) {
            (Some(_), Some((first, last))) => {
                film.reply(request).header(name, value).body(vec![7; (last + 1 - first) as usize])
            }
            _ => film.reply(request),
        });
        let own = Request::get("/dated/a")
            .host("site.test")
            .header("range", "bytes=1000000-1000009")
            .header("cookie", "user=1");
        assert_eq!(setup.node.send(own).await.body, vec![7; 10]);
        setup.get("/dated/a", 1_000_000..1_000_010).await;
    }
}

#[tokio::test]
async fn a_download_survives_an_error_and_an_origin_that_ignores_ranges() {
    let setup = Setup::with("").await;
    setup.get("/strong/a", 0..100).await;
    let (film, has_failed) = (setup.film.clone(), AtomicBool::new(false));
    setup.origin.answer(move |request| {
        match request.range(TOTAL as u64).map_or(0, |(first, _)| first as usize / MIB) {
            2.. if !has_failed.swap(true, SeqCst) => Reply::new(503),
            8.. => Reply::cacheable(film.body(0)).header("etag", "\"0\""),
            _ => film.reply(request),
        }
    });
    setup.get("/strong/a", 0..TOTAL).await;
}

#[tokio::test]
async fn one_error_of_the_origin_discards_no_stored_blocks() {
    let setup = Setup::with("").await;
    setup.get("/strong/a", 0..MIB).await;
    let (film, has_failed) = (setup.film.clone(), AtomicBool::new(false));
    setup.origin.answer(
        move |request| if has_failed.swap(true, SeqCst) { film.reply(request) } else { Reply::new(503) },
    );
    assert!(setup.node.send(Request::get("/strong/a").host("site.test")).await.body == setup.film.body(0));
    assert_eq!(setup.asked_bytes(), TOTAL + MIB);
}

#[tokio::test]
async fn a_visitor_with_a_password_completes_a_public_file_without_it() {
    let setup = Setup::with("").await;
    setup.get("/dated/a", 0..MIB).await;
    let request = Request::get("/dated/a").host("site.test").header("authorization", "Basic YTpi");
    assert!(setup.node.send(request).await.body == setup.film.body(0));
    assert_eq!(setup.asked_bytes(), TOTAL);
}

#[tokio::test]
async fn no_range_completes_a_body_that_differs_from_its_digest() {
    let setup = Setup::with("").await;
    let (film, digest) = (setup.film.clone(), format!("sha-256=:{}=:", "A".repeat(43)));
    setup.origin.answer(move |request| film.reply(request).header("repr-digest", &digest));
    let (mut behind, request) = (setup.node.connect().await, Request::get("/strong/a").host("site.test"));
    let head = behind.begin(&request).await.unwrap();
    assert!(setup.node.try_send(request).await.is_err());
    assert!(behind.read_body("GET", &head, |_| ()).await.is_err());
}

#[tokio::test]
async fn a_slow_connection_for_an_immutable_file_gets_others_beside_it() {
    let setup = Setup::with(IMMUTABLE).await;
    let film = setup.film.clone();
    setup.origin.answer(move |request| match request.header("range") {
        None => film.reply(request).drip(16 << 10, Duration::from_millis(50)),
        Some(_) => film.reply(request),
    });
    assert!(setup.node.get("/immutable/a").await.body == setup.film.body(0));
    assert!(setup.origin.total() > 8 && setup.origin.body_bytes() < (TOTAL * 11 / 10) as u64);
}

#[tokio::test]
async fn the_limit_on_an_object_counts_what_is_stored() {
    let mut setup = Setup::with("[store]\nobject_bytes_max = '2MiB'").await;
    let parts = [20, 10, 5].map(|n| n * MIB..(n + 1) * MIB);
    for part in &parts {
        setup.get("/strong/a", part.clone()).await;
    }
    setup.node.stop().await;
    setup.node.restart().await;
    for (part, is_stored) in parts.into_iter().zip([true, true, false]) {
        assert_eq!(setup.get("/strong/a", part).await.is_hit(), is_stored);
    }
}
