//! A partition between two regions. Both accept purges and serve, but strict services distrust their cache. Needs root.

use std::net::SocketAddr;

use starling_tests::{Cluster, MeshBuilder, netns::Net, until};

use super::*;

/// Two services: one that is served whatever happens, one that is not trusted without a lease.
fn services(origin: &str) -> String {
    format!(
        "[[services]]\nname = \"open\"\nhosts = [\"{HOST}\"]\norigins = [\"{origin}\"]\n\
         [[services]]\nname = \"strict\"\nhosts = [\"strict.example.org\"]\norigins = [\"{origin}\"]\nfreshness = \"strict\"\n"
    )
}

async fn strict_version(node: &Node) -> u64 {
    let response = node.send(Request::get("/a").host("strict.example.org")).await.expect_status(200);
    response.text().trim_start_matches("version ").parse().expect("a version")
}

/// A versioned origin and a closed mesh in a network that can be partitioned.
async fn cuttable() -> (Arc<Net>, VersionedOrigin, MeshBuilder) {
    let net = Arc::new(Net::create());
    let versioned = VersionedOrigin::start_at(SocketAddr::new(net.host(), 0)).await;
    let cluster = Arc::new(Cluster::init().await);
    let builder = Mesh::builder().args(&["--region-expect", "3"]).net(&net).cluster(&cluster);
    (net, versioned, builder)
}

#[tokio::test(flavor = "multi_thread")]
async fn regions_that_are_cut_apart_take_purges_serve_and_converge_and_strict_services_are_not_trusted() {
    let (net, versioned, builder) = cuttable().await;
    let mesh = builder
        .toml(&services(&versioned.origin.url()))
        .pop("eu", "lon", 3)
        .pop("us", "nyc", 3)
        .start()
        .await;
    mesh.led("eu", 3).await;
    mesh.led("us", 3).await;
    mesh.converged().await;
    all_answer(&mesh, "/a", 1).await;
    for node in mesh.running() {
        assert_eq!(strict_version(node).await, 1);
    }
    let asked = versioned.origin.total();
    all_answer(&mesh, "/a", 1).await;
    for node in mesh.running() {
        assert_eq!(strict_version(node).await, 1);
    }
    assert_eq!(versioned.origin.total(), asked, "with a lease a strict service is served from the cache");

    let ip = |name: &str| mesh.http_address(name).ip();
    let sides = |region: &str| -> Vec<String> {
        mesh.names().into_iter().filter(|name| name.starts_with(region)).collect()
    };
    for here in sides("lon") {
        for there in sides("nyc") {
            net.cut(ip(&here), ip(&there));
            net.cut(ip(&there), ip(&here));
        }
    }
    let version = versioned.next();
    let mut ids = Vec::new();
    for (name, service) in [("lon-1", "strict"), ("lon-2", "open"), ("nyc-3", "open")] {
        let order = json!({ "service": service, "all": true, "wait": "committed", "timeout_ms": 30_000 });
        ids.push((name, mesh.node(name).purge(order).await["id"].as_str().expect("an id").to_owned()));
    }
    assert!(ids[0].1.starts_with("eu/") && ids[2].1.starts_with("us/"), "each in its own region: {ids:?}");
    // A commit needs only a quorum. The rest of that side applies it shortly after.
    for (name, id) in &ids {
        let side = sides(&name[..3]);
        until("its own side has applied it", async || {
            let told = receipt_at(mesh.node(name), id, "wait=applied&timeout_ms=100").await;
            let has_it = applied(&told);
            if side.iter().all(|name| has_it.contains(name)) { Ok(()) } else { Err(told.to_string()) }
        })
        .await;
    }
    // Each side serves the new version of the object it purged.
    all_answer(&mesh, "/a", version).await;

    // The strict service's purge cannot reach the other side. Once it is fenced, no node there trusts its cache.
    let fenced = receipt_at(mesh.node("lon-1"), &ids[0].1, "wait=fenced&timeout_ms=40000").await;
    assert_eq!((&fenced["complete"], &fenced["fenced"]), (&json!(true), &json!(true)), "{fenced}");
    for node in mesh.running() {
        assert_eq!(strict_version(node).await, version, "fenced, and yet old at {}", node.name());
    }

    net.heal();
    mesh.settled().await;
    mesh.converged().await;
    for (name, id) in &ids {
        let receipt = receipt_at(mesh.node(name), id, "wait=applied&timeout_ms=30000").await;
        assert_eq!(applied(&receipt), mesh.names(), "{receipt}");
    }
    all_answer(&mesh, "/a", version).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_during_a_purge_serves_the_new_after_it_is_healed() {
    let (net, versioned, builder) = cuttable().await;
    let mesh = builder.pop("eu", "lon", 3).origin(versioned.origin.url()).start().await;
    let leader = mesh.led("eu", 3).await;
    mesh.converged().await;
    all_answer(&mesh, "/a", 1).await;
    let ip = |name: &str| mesh.http_address(name).ip();
    // Isolate the leader, so that the others elect a new one.
    let others = mesh.others_of_pop(&leader);
    for name in &others {
        net.cut(ip(&leader), ip(name));
        net.cut(ip(name), ip(&leader));
    }
    let version = versioned.next();
    let receipt = until("the others have a leader that takes the purge", async || {
        let order = ["--tag", "news", "--wait", "committed", "--timeout", "5s"];
        match purge_at(mesh.node(&others[0]), &order).await {
            (Some(0), receipt) => Ok(receipt),
            (_, answer) => Err(answer.to_string()),
        }
    })
    .await;
    assert!(receipt["id"].is_string());
    // Alone it cannot acknowledge any.
    let (code, _) =
        purge_at(mesh.node(&leader), &["--tag", "news", "--wait", "committed", "--timeout", "2s"]).await;
    assert_ne!(code, Some(0), "a leader without a quorum acknowledged a purge");
    net.heal();
    mesh.settled().await;
    mesh.converged().await;
    all_answer(&mesh, "/a", version).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn purges_and_leases_go_around_a_bad_path_and_the_leader_stays() {
    for pops in [["lon", "lon", "lon"], ["lon", "ams", "fra"]] {
        let (net, versioned, builder) = cuttable().await;
        let builder = builder.node("n1", "eu", pops[0]).node("n2", "eu", pops[1]).node("n3", "eu", pops[2]);
        let mesh = builder.origin(versioned.origin.url()).start().await;
        let leader = mesh.led("eu", 3).await;
        mesh.converged().await;
        let follower = if leader == "n1" { "n2" } else { "n1" };
        net.cut(mesh.http_address(&leader).ip(), mesh.http_address(follower).ip());
        all_purge(&mesh).await;
        // By then, the leases from before the cut have expired.
        roster::has_problem(mesh.node(follower), "does not answer").await;
        all_purge(&mesh).await;
        mesh.converged().await;
        assert_eq!(mesh.led("eu", 3).await, leader);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_be_called_gives_up_leading_deposes_nobody_and_says_so() {
    let (net, versioned, builder) = cuttable().await;
    let mut mesh = builder.pop("eu", "lon", 3).origin(versioned.origin.url()).start().await;
    let closed = mesh.led("eu", 3).await;
    mesh.converged().await;
    let (address, other) = (mesh.mesh_address(&closed), mesh.others_of_pop(&closed).remove(0));
    net.close_port(address.ip(), address.port());
    purge_news(mesh.node(&other), "committed").await;
    let before = mesh.node(&other).admin_json("/v1/status").await["group"].take();
    assert_ne!(before["leader"], json!(closed));

    mesh.restart(&closed).await;
    roster::has_problem(mesh.node(&closed), "cannot be called").await;
    all_purge(&mesh).await;
    mesh.converged().await;
    let after = mesh.node(&other).admin_json("/v1/status").await["group"].take();
    assert_eq!((&after["leader"], &after["term"]), (&before["leader"], &before["term"]));
}
