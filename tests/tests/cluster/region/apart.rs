//! A partition between two regions. Both accept purges and serve, but strict services distrust their cache. Needs root.

use std::net::SocketAddr;

use starling_tests::{Cluster, netns::Net, until};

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

#[tokio::test(flavor = "multi_thread")]
async fn regions_that_are_cut_apart_take_purges_serve_and_converge_and_strict_services_are_not_trusted() {
    let net = Arc::new(Net::create());
    let versioned = VersionedOrigin::start_at(SocketAddr::new(net.host(), 0)).await;
    let mesh = Mesh::builder()
        .args(&["--region-expect", "3"])
        .net(&net)
        .cluster(&Arc::new(Cluster::init().await))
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
