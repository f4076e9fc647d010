//! Bodies on the wire: those that still arrive, have no length, or are cut.

use starling_tests::{Check, Latch, RawConn, Reply, content};

use super::{get, request, site};

#[tokio::test(flavor = "multi_thread")]
async fn followers_read_a_fill_while_it_arrives() {
    let body = content(1, 200_000);
    let latch = Latch::new();
    let (whole, closed) = (body.clone(), latch.clone());
    let (origin, node) = site(move |_| Reply::cacheable(whole.clone()).body_waits_at(100_000, &closed)).await;
    let address = node.http();
    let follow = async || {
        let mut conn = RawConn::connect(address).await.expect("the node accepts");
        let head = conn.begin(&request("/a", &[])).await.expect("the head comes before the body is there");
        assert_eq!(head.status, 200);
        let mut check = Check::against(body.clone());
        conn.read_exactly(100_000, &mut |piece: &[u8]| check.push(piece))
            .await
            .expect("the first half comes early");
        (conn, check)
    };
    let (one, two) = (follow().await, follow().await);
    assert_eq!(origin.count("/a"), 1);
    latch.open();
    for (mut conn, mut check) in [one, two] {
        let rest = conn.read_exactly(100_000, &mut |piece: &[u8]| check.push(piece)).await;
        rest.expect("the second half comes when the origin sends it");
        assert!(check.is_whole(), "{}", check.describe());
    }
    assert!(get(&node, "/a").await.is_hit());
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_of_unknown_length_are_kept_whole() {
    let body = content(4, 700_000);
    let whole = body.clone();
    let (origin, node) = site(move |request| match request.target.as_str() {
        "/chunked" => Reply::cacheable(whole.clone()).chunked(),
        _ => Reply::cacheable(whole.clone()).close_delimited(),
    })
    .await;
    for target in ["/chunked", "/closed"] {
        assert_eq!(get(&node, target).await.body, body, "{target}");
        let hit = get(&node, target).await;
        assert!(hit.is_hit(), "{target}: {}", hit.cache_status());
        assert_eq!(hit.body, body, "{target}");
        assert_eq!(origin.count(target), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_body_is_neither_stored_nor_passed_off_as_whole() {
    let body = content(5, 500_000);
    let whole = body.clone();
    let (origin, node) = site(move |request| match request.target.as_str() {
        "/chunked" => Reply::cacheable(whole.clone()).chunked().die_after(300_000),
        _ => Reply::cacheable(whole.clone()).die_after(300_000),
    })
    .await;
    for target in ["/chunked", "/length"] {
        let cut = node.try_send(request(target, &[])).await;
        assert!(cut.is_err(), "{target}: a short body was framed as whole");
    }
    let healed = body.clone();
    origin.answer(move |_| Reply::cacheable(healed.clone()));
    for target in ["/chunked", "/length"] {
        assert_eq!(get(&node, target).await.body, body, "{target}");
    }
}
