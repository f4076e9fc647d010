//! Node and PoP drains: signal, wait, withdraw. A drain is refused if no other PoP has the capacity.

use starling_tests::{MeshBuilder, Reply, Route, frames};

use super::*;

/// An origin whose `/slow` waits at the latch. Other paths respond at once.
async fn origin(latch: &Latch) -> TestOrigin {
    let closed = latch.clone();
    TestOrigin::start(move |request| match request.path() {
        "/slow" => Reply::cacheable("whole").head_waits_at(&closed),
        _ => Reply::cacheable("x"),
    })
    .await
}

/// `lon` with one router for each of its nodes, and `ams`; either has room for whatever comes from the other.
fn builder(lon: &[&Router], ams: &Router, origin: &TestOrigin, more: &str) -> MeshBuilder {
    // Far more than these nodes use, even as the region's leader.
    let capacity = ["--set", "anycast.capacity=1000000"];
    let mut mesh = Mesh::builder().toml(&anycast(more)).origin(origin.url()).args(&capacity);
    for (number, router) in (1..).zip(lon) {
        let name = format!("lon-{number}");
        mesh = mesh.node(&name, "eu", "lon").toml_of(&name, &bgp(router));
    }
    mesh.node("ams-1", "eu", "ams").toml_of("ams-1", &bgp(ams))
}

fn is_graceful(heard: &Incoming) -> bool {
    matches!(heard, Incoming::Route(route) if route.prefix == PREFIX && route.is_shut_down_gracefully())
}

fn gone() -> Incoming {
    Incoming::Gone(PREFIX.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_signals_the_routers_first_and_withdraws_when_the_traffic_is_gone() {
    let latch = Latch::new();
    let origin = origin(&latch).await;
    // A router in the node's own AS also receives the local preference.
    let (lon, ams) = (Router::start(64512).await, Router::start(64500).await);
    let mesh = builder(&[&lon], &ams, &origin, "").start().await;
    settled(&mesh, "lon-1").await;
    let node = mesh.node("lon-1");
    let before = lon.has(PREFIX, |_| true).await;
    assert_eq!(before.local_preference, Some(100));
    let slow = begun(node, &latch).await;

    let url = node.admin_url();
    let mut drain = Sidecar::start(&["drain", "--wait", "--admin", &url]);
    let asked = lon.has(PREFIX, |route| route.is_shut_down_gracefully()).await;
    assert_eq!(asked.communities, ["64512:1", "64512:900", "65535:0"]);
    assert_eq!(asked.local_preference, Some(0));
    // Readiness and the BGP session follow the same decision, in no fixed order.
    until("it is not ready", async || match node.admin_get("/readyz").await.status {
        503 => Ok(()),
        status => Err(status.to_string()),
    })
    .await;
    // While a request is in flight, the node prepends but never withdraws.
    let pressed = |routes: &Value| reason(routes, PREFIX).contains("prepended 3 times");
    let routes_now = routes(node, "that it presses", pressed).await;
    assert_eq!(
        (&routes_now["drain_node"]["state"], &routes_now["drain_node"]["draining"]),
        (&"draining".into(), &true.into())
    );
    node.get("/a").await.expect_status(200);
    lon.note("the last request may end");
    latch.open();
    finished(slow).await;
    assert_eq!(drain.exited().await, DONE);
    assert_eq!(drain.printed(), ["the node is drained"]);
    lon.has_not(PREFIX).await;
    lon.has_not(PREFIX_V6).await;
    let heard = lon.received();
    let note = place(&heard, "the note", |heard| matches!(heard, Incoming::Note(_)));
    assert!(place(&heard, "the community", is_graceful) < note, "{heard:#?}");
    assert!(note < place(&heard, "the withdrawal", |heard| *heard == gone()), "{heard:#?}");
    assert!(!heard.iter().any(is_cease), "the session stays: {heard:#?}");
    let drained =
        routes(node, "that it is drained", |routes| routes["drain_node"]["state"] == "drained").await;
    assert_eq!(reason(&drained, PREFIX), "withdrawn: this node is drained");
    node.get("/a").await.expect_status(200);
    assert!(ams.routes().contains_key(PREFIX), "the neighbour announces on");

    let back = ask(node, &["undrain"]).await;
    assert_eq!((back.code, back.stdout.trim()), (DONE, "the node is ready for clients"));
    assert_eq!(lon.has(PREFIX, |_| true).await, before);
    until("it is ready again", async || match node.admin_get("/readyz").await.status {
        200 => Ok(()),
        status => Err(status.to_string()),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_that_the_neighbours_cannot_carry_is_staged_with_the_reason_until_it_is_forced() {
    let latch = Latch::new();
    let origin = origin(&latch).await;
    let (lon, ams) = (Router::start(64500).await, Router::start(64500).await);
    // One in-flight request is half of lon's capacity, and a hundred times that of ams.
    let mesh = builder(&[&lon], &ams, &origin, "in_flight_max = 2")
        .args_of("lon-1", &["--set", "anycast.capacity=100000"])
        .args_of("ams-1", &["--set", "anycast.capacity=500"])
        .start()
        .await;
    settled(&mesh, "lon-1").await;
    let node = mesh.node("lon-1");
    let slow = begun(node, &latch).await;
    routes(node, "that it is half full", |routes| {
        routes["pops"][0]["pressure"]["in_flight_permille"].as_u64() >= Some(500)
    })
    .await;
    let refused = ask(node, &["drain"]).await;
    assert_eq!(refused.code, FAILED);
    for words in ["not drained yet", "eu/ams has room for"] {
        assert!(refused.stdout.contains(words), "{words} in {refused:?}");
    }
    let staged = routes(node, "that it is staged", |routes| routes["drain_node"]["state"] == "staged").await;
    let why = reason(&staged, PREFIX);
    assert!(why.starts_with("announced; drain staged; eu/ams has room for"), "{why}");
    assert!(staged["notes"].to_string().contains("eu/ams has room for"), "{staged:#}");
    node.admin_get("/readyz").await.expect_status(200);
    let timed_out = ask(node, &["drain", "--wait", "--timeout", "100ms"]).await;
    assert_eq!(timed_out.code, TIMED_OUT, "{timed_out:?}");
    assert!(!lon.received().iter().any(is_graceful), "{:#?}", lon.received());

    let forced = ask(node, &["drain", "--force"]).await;
    assert_eq!((forced.code, forced.stdout.trim()), (DONE, "the node is draining"));
    lon.has(PREFIX, |route| route.is_shut_down_gracefully()).await;
    latch.open();
    finished(slow).await;
    lon.has_not(PREFIX).await;

    // The last route is never withdrawn, even by force.
    routes(mesh.node("ams-1"), "that lon is gone", |routes| routes["pops"][1]["is_announced"] == false).await;
    let last = ask(mesh.node("ams-1"), &["drain", "--force"]).await;
    assert_eq!(last.code, DONE, "{last:?}");
    let kept = routes(mesh.node("ams-1"), "why it stays", |routes| {
        reason(routes, PREFIX).contains("nobody fitter announces the prefix")
    })
    .await;
    assert!(!kept["adverts"][0]["attributes"].is_null(), "{kept:#}");
    assert!(ams.has(PREFIX, |route| route.is_shut_down_gracefully()).await.communities.len() == 3);
    assert!(!ams.received().contains(&gone()), "{:#?}", ams.received());
}

/// Regression: only the deciding node knew the reason.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_does_not_decide_also_reports_why_a_pop_drain_is_staged() {
    let latch = Latch::new();
    let origin = origin(&latch).await;
    let (one, two, ams) =
        (Router::start(64500).await, Router::start(64500).await, Router::start(64500).await);
    let large = ["--set", "anycast.capacity=100000"];
    let mesh = builder(&[&one, &two], &ams, &origin, "in_flight_max = 2")
        .args_of("lon-1", &large)
        .args_of("lon-2", &large)
        .args_of("ams-1", &["--set", "anycast.capacity=500"])
        .start()
        .await;
    settled(&mesh, "lon-1").await;
    settled(&mesh, "lon-2").await;
    let slow = begun(mesh.node("lon-1"), &latch).await;
    let is_loaded =
        |routes: &Value| routes["pops"][0]["pressure"]["in_flight_permille"].as_u64() >= Some(250);
    let said = routes(mesh.node("lon-1"), "that it is half full", is_loaded).await;
    let other = mesh.node(if said["decider"] == "lon-1" { "lon-2" } else { "lon-1" });
    routes(other, "that the PoP is loaded", is_loaded).await;
    let refused = ask(other, &["drain", "--pop"]).await;
    assert_eq!(refused.code, FAILED, "{refused:?}");
    let staged = routes(other, "why it is staged", |routes| {
        routes["notes"].to_string().contains("drain staged; eu/ams has room for")
    })
    .await;
    assert_eq!(staged["drain_pop"]["state"], "staged");
    latch.open();
    finished(slow).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_drain_empties_all_its_nodes_and_the_latest_command_at_any_node_wins() {
    let latch = Latch::new();
    let origin = origin(&latch).await;
    let (one, two, ams) =
        (Router::start(64500).await, Router::start(64500).await, Router::start(64500).await);
    let mesh = builder(&[&one, &two], &ams, &origin, "").start().await;
    settled(&mesh, "lon-1").await;
    settled(&mesh, "lon-2").await;
    let slow = begun(mesh.node("lon-1"), &latch).await;
    // Any node answers on behalf of the deciding one.
    let decider = routes(mesh.node("lon-1"), "who decides", |_| true).await["decider"].clone();
    let (first, second) = if decider == "lon-1" { ("lon-1", "lon-2") } else { ("lon-2", "lon-1") };
    let asked = ask(mesh.node(second), &["drain", "--pop"]).await;
    assert_eq!((asked.code, asked.stdout.trim()), (DONE, "the PoP is draining"));
    for router in [&one, &two] {
        router.has(PREFIX, Route::is_shut_down_gracefully).await;
        router.note("the last request may end");
    }
    latch.open();
    finished(slow).await;
    let drained = ask(mesh.node(first), &["drain", "--pop", "--wait"]).await;
    assert_eq!((drained.code, drained.stdout.trim()), (DONE, "the PoP is drained"));
    for (name, router) in [("lon-1", &one), ("lon-2", &two)] {
        router.has_not(PREFIX).await;
        router.has_not(PREFIX_V6).await;
        // A node that has just started may briefly have deferred to the other, before the community appears.
        let heard = router.received();
        let heard = &heard[place(&heard, "the community", is_graceful)..];
        let note = place(heard, "the note", |heard| matches!(heard, Incoming::Note(_)));
        assert!(note < place(heard, "the withdrawal", |heard| *heard == gone()), "{heard:#?}");
        let node = mesh.node(name);
        let all =
            routes(node, "that the PoP is drained", |routes| routes["drain_pop"]["state"] == "drained").await;
        assert_eq!(reason(&all, PREFIX), "withdrawn: the PoP is drained");
        assert_eq!(all["drain_node"]["state"], "off");
        // Its nodes go on serving each other.
        node.admin_get("/readyz").await.expect_status(200);
        node.get("/a").await.expect_status(200);
    }
    routes(mesh.node("ams-1"), "that lon drains", |routes| routes["pops"][1]["fitness"] == "draining").await;
    assert!(ams.routes().contains_key(PREFIX));
    assert_eq!(ask(mesh.node(second), &["undrain", "--pop"]).await.code, DONE);
    for router in [&one, &two] {
        router.has(PREFIX, |route| !route.is_shut_down_gracefully()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_leader_hands_over_and_sends_its_clients_on_and_breaks_nothing_at_its_end() {
    let latch = Latch::new();
    let origin = origin(&latch).await;
    let (one, two, ams) =
        (Router::start(64500).await, Router::start(64500).await, Router::start(64500).await);
    let mut mesh = builder(&[&one, &two], &ams, &origin, "").start().await;
    let leader = mesh.led("eu", 3).await;
    settled(&mesh, &leader).await;
    let router = match leader.as_str() {
        "lon-1" => &one,
        "lon-2" => &two,
        _ => &ams,
    };
    let address = mesh.node(&leader).http();
    let mut idle = frames::Peer::greeted(address, &[]).await.expect("HTTP/2 is spoken");
    assert_eq!(ask(mesh.node(&leader), &["drain", "--wait"]).await.code, DONE);
    router.has_not(PREFIX).await;
    goes_away(&mut idle).await;
    another_leads(&mesh, &leader).await;
    // Clients that still arrive are served.
    let mut h2 = frames::Peer::greeted(address, &[]).await.expect("HTTP/2 is spoken");
    assert!(h2.send(&frames::get(1, "/slow")).await);
    latch.reached(1).await;
    mesh.node(&leader).signal("TERM").await;
    // GOAWAY comes while the request is under way, which is finished all the same.
    goes_away(&mut h2).await;
    latch.open();
    assert_eq!(h2.response(1).await.expect("a response comes"), (200, b"whole".to_vec()));
    assert!(mesh.exited(&leader).await.success());
    router.until("the farewell", |heard| heard.iter().any(is_cease)).await;
    another_leads(&mesh, &leader).await;
    for name in mesh.names() {
        mesh.sees(&name, &leader, &["left"]).await;
    }
}

/// Waits for GOAWAY.
pub(super) async fn goes_away(h2: &mut frames::Peer) {
    loop {
        match h2.next().await {
            frames::Incoming::Frame(frame) if frame.kind == frames::kind::GOAWAY => return,
            frames::Incoming::Frame(_) => {}
            other => panic!("{other:?} instead of GOAWAY"),
        }
    }
}

async fn another_leads(mesh: &Mesh, than: &str) {
    until("another leads", async || {
        let mut leaders = Vec::new();
        for name in mesh.names().into_iter().filter(|name| name != than) {
            leaders.push(mesh.group_at(&name).await.leader);
        }
        let is_other = |name: &Option<String>| name.as_ref().is_some_and(|name| name != than);
        if leaders.iter().all(is_other) { Ok(()) } else { Err(format!("{leaders:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_waits_for_the_connections_that_outlive_the_routes() {
    let origin = origin(&Latch::new()).await;
    let (lon, ams) = (Router::start(64512).await, Router::start(64500).await);
    let mesh = builder(&[&lon], &ams, &origin, "").start().await;
    settled(&mesh, "lon-1").await;
    let node = mesh.node("lon-1");
    let mut connection = node.connect().await;
    connection.send(&Request::get("/a")).await.unwrap().expect_status(200);

    let mut drain = Sidecar::start(&["drain", "--wait", "--admin", &node.admin_url()]);
    routes(node, "that it is drained", |routes| routes["drain_node"]["state"] == "drained").await;
    let short = until("only the connection is left", async || {
        let output = ask(node, &["drain", "--wait", "--timeout", "1s"]).await;
        if output.code == DONE { Ok(output) } else { Err(format!("{output:?}")) }
    })
    .await;
    drain.complains("waiting, the node has 1 client connection").await;
    assert!(short.stderr.contains("still has 1 client connection, which a stop would break"), "{short:?}");
    assert_eq!(drain.printed(), [""; 0], "it still waits");

    drop(connection);
    assert_eq!(drain.exited().await, DONE);
    assert_eq!(drain.printed(), ["the node is drained"]);
}
