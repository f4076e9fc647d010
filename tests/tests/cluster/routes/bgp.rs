//! The built-in BGP speaker, from startup to shutdown.

use starling_tests::{Load, Reply, Site, frames};

use super::*;

/// A node with one router behind it.
async fn node_with(router: &Router, origin: &TestOrigin) -> Node {
    // The limit only has to outlast the test.
    let toml = anycast("stop_limit_ms = \"60s\"") + &bgp(router);
    Node::builder().origin(origin.url()).toml(toml).start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_router_receives_the_prefixes_with_their_communities_and_a_dead_node_disconnects() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let router = Router::start(64500).await;
    let mut node = node_with(&router, &origin).await;
    let v4 = router.has(PREFIX, |_| true).await;
    let v6 = router.has(PREFIX_V6, |_| true).await;
    assert_eq!((v4.next_hop.as_str(), v6.next_hop.as_str()), ("127.0.0.1", "2001:db8::2"));
    for route in [&v4, &v6] {
        assert_eq!((&route.path, route.med, route.local_preference), (&vec![64512], Some(0), None));
        assert_eq!(route.communities, ["64512:1"]);
        assert_eq!(route.large_communities, ["64512:1:2"]);
    }
    node.kill9().await;
    router.until("the end of the connection", |heard| heard.contains(&Incoming::Down)).await;
    let heard = router.received();
    assert!(!heard.iter().any(|heard| is_cease(heard) || matches!(heard, Incoming::Gone(_))), "{heard:#?}");

    // After a restart, all routes are announced again.
    node.restart().await;
    assert_eq!(router.has(PREFIX, |_| true).await, v4);
    assert_eq!(router.has(PREFIX_V6, |_| true).await, v6);
}

#[tokio::test(flavor = "multi_thread")]
async fn at_its_end_a_node_withdraws_serves_on_and_takes_leave_last() {
    let latch = Latch::new();
    let closed = latch.clone();
    let site = Site::new(0);
    let served = site.clone();
    let origin = TestOrigin::start(move |request| match request.target.as_str() {
        "/slow" | "/slow2" => Reply::cacheable("whole").head_waits_at(&closed),
        "/2" => Reply::cacheable("x"),
        _ => served.reply(request),
    })
    .await;
    let router = Router::start(64500).await;
    let mut node = node_with(&router, &origin).await;
    router.has(PREFIX, |_| true).await;
    let load = Load::begin(&site, node.http(), 200);
    load.goes_on(50).await;
    let slow = begun(&node, &latch).await;
    let mut h2 = frames::Peer::greeted(node.http(), &[]).await.expect("HTTP/2 is spoken");
    assert!(h2.send(&frames::get(1, "/slow2")).await);
    latch.reached(2).await;

    node.signal("TERM").await;
    router.has_not(PREFIX).await;
    router.has_not(PREFIX_V6).await;
    // Routers were notified, but traffic still arrives on old and new connections.
    load.goes_on(100).await;
    node.admin_get("/readyz").await.expect_status(503);
    node.get("/2").await.expect_status(200);
    let tally = load.finish().await;
    tally.expect_whole();
    // Only the slow requests are still in flight. Other clients get GOAWAY.
    drain::goes_away(&mut h2).await;
    router.note("the last request may end");
    latch.open();
    finished(slow).await;
    assert_eq!(h2.response(1).await.expect("a response comes"), (200, b"whole".to_vec()));
    h2.until_closed().await.expect("it closes");
    assert!(node.exited().await.success());
    router.until("the end of the connection", |heard| heard.contains(&Incoming::Down)).await;

    let heard = router.received();
    let gone = place(&heard, "the withdrawal", |heard| *heard == Incoming::Gone(PREFIX.to_owned()));
    let note = place(&heard, "the note", |heard| matches!(heard, Incoming::Note(_)));
    let cease = place(&heard, "the farewell", is_cease);
    assert!(gone < note && note < cease, "{heard:#?}");
    assert_eq!(heard[cease], Incoming::Notification(6, 2, "the node leaves".to_owned()));
    assert!(!heard[gone..].iter().any(|heard| matches!(heard, Incoming::Route(_))), "{heard:#?}");
}
