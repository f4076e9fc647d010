//! One fill per object, with many concurrent readers.

use futures_util::future::join_all;
use starling_tests::{Latch, Reply, content};

use super::{
    client::request,
    node::{get, get_with, site},
};

#[tokio::test(start_paused = true)]
async fn waiters_of_an_uncacheable_answer_do_not_queue() {
    // All hundred must be at the origin at once before it answers any: waiting in line would never end.
    let latch = Latch::new();
    let closed = latch.clone();
    let (origin, node) = site(move |request| {
        let body = request.header("x-who").unwrap_or_default().to_owned();
        let reply = Reply::new(200).header("cache-control", "private").body(body);
        match request.header("x-who") {
            Some("0") => reply,
            _ => reply.head_waits_at(&closed),
        }
    })
    .await;
    get_with(&node, "/a", &[("x-who", "0")]).await;
    let asks = (1..=100).map(|who| {
        let node = &node;
        async move { (who, get_with(node, "/a", &[("x-who", &who.to_string())]).await) }
    });
    let opens = async {
        latch.reached(100).await;
        latch.open();
    };
    let (answers, ()) = tokio::join!(join_all(asks), opens);
    for (who, answer) in answers {
        assert_eq!(answer.text(), who.to_string(), "each client its own answer");
    }
    assert_eq!(origin.count("/a"), 101);
}

#[tokio::test(start_paused = true)]
async fn a_range_of_a_slow_fill_does_not_wait_for_it() {
    let body = content(2, 4_000_000);
    let latch = Latch::new();
    let (whole, closed) = (body.clone(), latch.clone());
    let (_origin, node) = site(move |request| match request.header("range") {
        None => Reply::file(request, whole.clone(), "\"1\"").body_waits_at(10_000, &closed),
        Some(_) => Reply::file(request, whole.clone(), "\"1\""),
    })
    .await;
    let ranges_meanwhile = async {
        latch.reached(1).await;
        let part = get_with(&node, "/a", &[("range", "bytes=3000000-3000999")]).await.expect_status(206);
        assert_eq!(part.body, body.slice(3_000_000..3_001_000));
        latch.open();
    };
    let (first, ()) = tokio::join!(get(&node, "/a"), ranges_meanwhile);
    assert_eq!(first.body, body);
}

/// A player requests a video, then seeks far ahead.
#[tokio::test(start_paused = true)]
async fn a_film_in_which_somebody_skips_ahead_is_fetched_once() {
    const SKIPPED_TO: u64 = 12_000_000;
    let film = content(5, 80_000_000);
    let latch = Latch::new();
    let (whole, closed) = (film.clone(), latch.clone());
    let (origin, node) = site(move |request| match request.header("range") {
        None => Reply::file(request, whole.clone(), "\"1\"").body_waits_at(10_000, &closed),
        Some(_) => Reply::file(request, whole.clone(), "\"1\""),
    })
    .await;
    let player = node.begin(request("GET", "/film", &[])).await;
    assert_eq!(player.head.status, 200);
    let rest =
        get_with(&node, "/film", &[("range", &format!("bytes={SKIPPED_TO}-"))]).await.expect_status(206);
    assert!(rest.body == film.slice(usize::try_from(SKIPPED_TO).unwrap()..), "the rest is not the film's");
    latch.open();
    assert!(player.finish().await.body == film, "the whole film");
    let again = get(&node, "/film").await;
    assert!(again.is_hit() && again.body == film);
    let ranges = origin.requests().into_iter().filter_map(|request| request.range(80_000_000));
    let mut ranges = Vec::from_iter(ranges);
    ranges.sort_unstable();
    assert!(ranges.windows(2).all(|pair| pair[0].1 < pair[1].0), "{ranges:?}");
    assert_eq!(origin.count("/film"), 1 + ranges.len());
    // Bytes in the origin's socket buffer count as sent.
    assert!(origin.body_bytes() < 100_000_000, "{} bytes were fetched", origin.body_bytes());
}

/// The video has changed at the origin by the time of the seek.
#[tokio::test(start_paused = true)]
async fn a_seek_in_a_changed_video_harms_no_other_client() {
    let (old, new) = (content(6, 6_000_000), content(7, 6_000_000));
    let latch = Latch::new();
    let (first, second, closed) = (old.clone(), new.clone(), latch.clone());
    let (_origin, node) = site(move |request| match request.header("range") {
        None => Reply::file(request, first.clone(), "\"1\"").body_waits_at(10_000, &closed),
        Some(_) => Reply::file(request, second.clone(), "\"2\""),
    })
    .await;
    let player = node.begin(request("GET", "/film", &[])).await;
    assert_eq!(player.head.status, 200);
    let rest = get_with(&node, "/film", &[("range", "bytes=4000000-")]).await.expect_status(206);
    assert!(rest.body == new.slice(4_000_000..), "what the origin has now");
    latch.open();
    assert!(player.finish().await.body == old, "the film that was begun");
}

#[tokio::test(start_paused = true)]
async fn a_head_brings_a_page_that_is_known_to_be_storable() {
    let (origin, node) = site(|_| Reply::cacheable("hello")).await;
    for method in ["HEAD", "GET"] {
        let head = node.send(request("HEAD", "/a", &[])).await.expect_status(200);
        assert_eq!((head.header("content-length"), head.body.len()), (Some("5"), 0));
        assert_eq!(origin.last("/a").expect("it was asked").method, method);
    }
    let page = get(&node, "/a").await;
    assert_eq!((page.text().as_str(), page.is_hit(), origin.count("/a")), ("hello", true, 2));
}

#[tokio::test(start_paused = true)]
async fn a_range_on_a_miss_is_answered_as_a_range() {
    let body = content(3, 1_000_000);
    let whole = body.clone();
    let (_origin, node) = site(move |request| Reply::file(request, whole.clone(), "\"1\"")).await;
    for _ in 0..2 {
        let part = get_with(&node, "/a", &[("range", "bytes=1000-1999")]).await.expect_status(206);
        assert_eq!(part.body, body.slice(1000..2000));
        assert_eq!(part.header("content-range"), Some("bytes 1000-1999/1000000"));
    }
    assert_eq!(
        get(&node, "/a").await.expect_status(200).body,
        body,
        "a stored part is never taken for the whole"
    );
}
