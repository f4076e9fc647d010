//! Incomplete objects: ranges and the gaps between them.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use starling_tests::{Latch, Received, Reply, Response, TestOrigin, content};

use super::{
    client::{Arriving, request},
    node::{Node, get, get_with, site},
};

#[tokio::test(start_paused = true)]
async fn a_small_file_that_changes_between_its_gaps_arrives_whole() {
    let requests = AtomicUsize::new(0);
    // The old version lasts for the range in the middle and for the gap before it.
    let (_origin, node) = site(move |request| match requests.fetch_add(1, Ordering::Relaxed) {
        0 | 1 => Reply::file(request, content(1, 1_000_000), "\"1\""),
        _ => Reply::file(request, content(2, 1_000_000), "\"2\""),
    })
    .await;
    get_with(&node, "/a", &[("range", "bytes=262144-524287")]).await.expect_status(206);
    let whole = get(&node, "/a").await.expect_status(200);
    assert!(whole.body == content(2, 1_000_000), "{}", whole.cache_status());
}

/// A file whose responses wait at latches: a full one after a third of its body, a partial one before its head.
struct Crossing {
    origin: TestOrigin,
    node: Node,
    body: Bytes,
    whole: Latch,
    part: Latch,
}

const PART: std::ops::Range<usize> = 2_500_000..2_501_000;

impl Crossing {
    async fn new() -> Self {
        let (whole, part) = (Latch::new(), Latch::new());
        let body = content(4, 3_000_000);
        let (file, whole_closed, part_closed) = (body.clone(), whole.clone(), part.clone());
        let (origin, node) = site(move |request: &Received| {
            let reply = Reply::file(request, file.clone(), "\"1\"");
            match request.header("range") {
                None => reply.body_waits_at(1_000_000, &whole_closed),
                Some(_) => reply.head_waits_at(&part_closed),
            }
        })
        .await;
        Self { origin, node, body, whole, part }
    }

    /// Asks for a part in the middle; it is at the origin when this returns.
    async fn ask_for_part(&self) -> BoxFuture<'_, Response> {
        let range = format!("bytes={}-{}", PART.start, PART.end - 1);
        let mut asking = get_with(&self.node, "/a", &[("range", &range)]);
        tokio::select! {
            early = &mut asking => panic!("the part did not wait: {}", early.cache_status()),
            () = self.part.reached(1) => asking,
        }
    }

    async fn part_lands(&self, asking: BoxFuture<'_, Response>) {
        self.part.open();
        let part = asking.await.expect_status(206);
        assert!(part.body == self.body.slice(PART), "{} bytes", part.body.len());
    }

    /// Asks for the whole; its head and a third of its body are there when this returns.
    async fn ask_for_whole(&self) -> Arriving {
        let asking = self.node.begin(request("GET", "/a", &[])).await;
        assert_eq!(asking.head.status, 200);
        self.whole.reached(1).await;
        asking
    }

    /// Asks for the whole, which first waits a second for the head of the part.
    async fn ask_for_whole_after_part(&self) -> Arriving {
        tokio::join!(self.ask_for_whole(), self.node.keep_waiting(2, Duration::from_secs(2))).0
    }

    async fn whole_lands(&self, asking: Arriving) {
        self.whole.open();
        assert!(asking.finish().await.body == self.body);
    }

    async fn the_whole_is_stored(&self) {
        let after = get(&self.node, "/a").await.expect_status(200);
        assert!(after.is_hit(), "the part took the place of the whole: {}", after.cache_status());
        assert!(after.body == self.body);
        let wholes = self.origin.requests().iter().filter(|asked| asked.header("range").is_none()).count();
        assert_eq!(wholes, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_part_that_comes_while_the_whole_arrives_does_not_replace_it() {
    let crossing = Crossing::new().await;
    let whole = crossing.ask_for_whole().await;
    let part = crossing.ask_for_part().await;
    crossing.part_lands(part).await;
    crossing.whole_lands(whole).await;
    crossing.the_whole_is_stored().await;
}

#[tokio::test(start_paused = true)]
async fn a_part_asked_for_before_the_whole_does_not_replace_it_in_mid_body() {
    let crossing = Crossing::new().await;
    let part = crossing.ask_for_part().await;
    let whole = crossing.ask_for_whole_after_part().await;
    crossing.part_lands(part).await;
    crossing.whole_lands(whole).await;
    crossing.the_whole_is_stored().await;
}

#[tokio::test(start_paused = true)]
async fn a_part_that_comes_after_the_whole_does_not_replace_it() {
    let crossing = Crossing::new().await;
    let part = crossing.ask_for_part().await;
    let whole = crossing.ask_for_whole_after_part().await;
    crossing.whole_lands(whole).await;
    crossing.part_lands(part).await;
    crossing.the_whole_is_stored().await;
}

#[tokio::test(start_paused = true)]
async fn the_whole_is_filled_around_a_part_that_came_first() {
    for is_arriving in [false, true] {
        let (body, latch) = (content(4, 3_000_000), Latch::new());
        let (file, closed) = (body.clone(), latch.clone());
        let (origin, node) =
            site(move |request| Reply::file(request, file.clone(), "\"1\"").body_waits_at(500, &closed))
                .await;
        let part = node.begin(request("GET", "/a", &[("range", "bytes=2500000-2500999")])).await;
        assert_eq!(part.head.status, 206);
        if !is_arriving {
            latch.open();
            assert!(part.finish().await.body == body.slice(PART));
        }
        let whole = node.begin(request("GET", "/a", &[])).await;
        assert_eq!(whole.head.status, 200);
        latch.open();
        assert!(whole.finish().await.body == body);

        let after = get(&node, "/a").await.expect_status(200);
        assert!(after.is_hit() && after.body == body, "{}", after.cache_status());
        let ranges: Vec<_> = origin.requests().iter().skip(1).map(|asked| asked.joined("range")).collect();
        assert_eq!(ranges, ["bytes=0-2499999", "bytes=2501000-2999999"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_full_of_holes_is_filled_in_few_questions() {
    let body = content(5, 100_000);
    let file = body.clone();
    let (origin, node) = site(move |request| Reply::file(request, file.clone(), "\"1\"")).await;
    for at in (0..80).step_by(2) {
        let part = get_with(&node, "/a", &[("range", &format!("bytes={at}-{at}"))]).await.expect_status(206);
        assert_eq!(part.body, body.slice(at..at + 1));
    }
    let before = origin.count("/a");
    let across = get_with(&node, "/a", &[("range", "bytes=0-79")]).await.expect_status(206);
    assert_eq!(across.body, body.slice(..80));
    let asked = origin.count("/a") - before;
    assert!(asked <= 20, "{asked} questions for 80 bytes");
}

/// A file of a megabyte of which the node holds the first hundred bytes.
async fn partial() -> (TestOrigin, Node) {
    let body = content(6, 1_000_000);
    let (origin, node) = site(move |request| Reply::file(request, body.clone(), "\"1\"")).await;
    get_with(&node, "/a", &[("range", "bytes=0-99")]).await.expect_status(206);
    (origin, node)
}

#[tokio::test(start_paused = true)]
async fn a_head_of_a_partial_object_brings_no_body() {
    let (origin, node) = partial().await;
    for _ in 0..2 {
        let head = node.send(request("HEAD", "/a", &[])).await.expect_status(200);
        assert!(head.header("content-length").is_none_or(|length| length == "1000000"), "{head:?}");
        assert_eq!(head.header("content-range"), None);
        assert!(head.body.is_empty());
    }
    let asked = origin.requests().split_off(1);
    assert!(asked.iter().all(|request| request.method == "HEAD"), "{asked:?}");
}

#[tokio::test(start_paused = true)]
async fn only_if_cached_does_not_fill_a_partial_object() {
    let (origin, node) = partial().await;
    only_the_part_is_cached(&origin, &node).await;
}

#[tokio::test(start_paused = true)]
async fn only_if_cached_does_not_fill_the_gaps_around_an_arriving_part() {
    let (body, latch) = (content(6, 1_000_000), Latch::new());
    let (origin, node) = site(move |request| {
        let reply = Reply::file(request, body.clone(), "\"1\"");
        if request.header("range") == Some("bytes=0-99") { reply.body_waits_at(50, &latch) } else { reply }
    })
    .await;
    let _arriving = node.begin(request("GET", "/a", &[("range", "bytes=0-99")])).await;
    only_the_part_is_cached(&origin, &node).await;
}

async fn only_the_part_is_cached(origin: &TestOrigin, node: &Node) {
    let only = ("cache-control", "only-if-cached");
    for range in ["bytes=500000-500099", "bytes=50-149", "bytes=-1", "bytes=100-"] {
        get_with(node, "/a", &[only, ("range", range)]).await.expect_status(504);
        assert_eq!(origin.total(), 1, "{range}");
    }
    get_with(node, "/a", &[only]).await.expect_status(504);
    let held = get_with(node, "/a", &[only, ("range", "bytes=10-19")]).await.expect_status(206);
    assert_eq!(held.body, content(6, 1_000_000).slice(10..20));
    assert_eq!(origin.total(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_origin_that_ignores_ranges_is_no_trouble() {
    let body = content(7, 8_000_000);
    let file = body.clone();
    let (origin, node) = site(move |_| Reply::cacheable(file.clone()).header("etag", "\"1\"")).await;
    for _ in 0..2 {
        for first in [7_999_999, 7_000_000, 4_000_000, 1] {
            let range = format!("bytes={first}-");
            let answer = get_with(&node, "/a", &[("range", &range)]).await;
            let expected = match answer.status {
                206 => body.slice(first..),
                200 => body.clone(),
                status => panic!("{range}: {status}"),
            };
            assert!(answer.body == expected, "{range}: {} {}", answer.status, answer.body.len());
        }
    }
    assert!(get(&node, "/a").await.body == body);
    assert!(origin.count("/a") <= 4, "{}", origin.count("/a"));
}
