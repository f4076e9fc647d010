//! A mesh that counts as large, because other PoPs have more nodes than a node wants connections.

use serde_json::{Value, json};
use starling_tests::{Mesh, Reply, TestOrigin, until};

const FOLLOWING: &str = "starling_gossip_following";

/// The nodes of a PoP by id, so its delegates first.
async fn by_id(mesh: &Mesh, pop: &str) -> Vec<String> {
    let peers = mesh.peers_at("lon-1").await.peers;
    let mut nodes = Vec::from_iter(peers.iter().filter(|peer| peer.pop == pop));
    // Ids have one length, and the digits of base 58 are in the order of ASCII.
    nodes.sort_by_key(|peer| &peer.id);
    nodes.into_iter().map(|peer| peer.node.clone()).collect()
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array()
        .expect("it is a list")
        .iter()
        .map(|node| node["node"].as_str().expect("it has a name"))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn delegates_carry_news_purges_and_questions_and_are_replaced() {
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let builder = Mesh::builder().pop("eu", "lon", 3).pop("us", "nyc", 5).origin(origin.url());
    let mut mesh = builder.args(&["--set", "mesh.connections_target=2"]).start().await;
    mesh.converged().await;
    let (lon, nyc) = (by_id(&mesh, "lon").await, by_id(&mesh, "nyc").await);
    let follower = &lon[2];
    mesh.node(follower).metric_is(FOLLOWING, &[], 1.0).await;
    mesh.node(&lon[0]).metric_is(FOLLOWING, &[], 0.0).await;

    let purge = json!({ "all": true, "timeout_ms": 60_000 });
    let counts = |receipt: Value| {
        Vec::from_iter(
            [0, 1].map(|pop| json!([receipt["pops"][pop]["pop"], receipt["pops"][pop]["applied"]])),
        )
    };
    assert_eq!(
        counts(mesh.node(follower).purge(purge.clone()).await),
        [json!(["lon", 3]), json!(["nyc", 5])]
    );

    let first = mesh.node(follower).admin_json("/v1/mesh?pop=us/nyc&limit=3").await;
    assert_eq!(names(&first["nodes"]), ["nyc-1", "nyc-2", "nyc-3"]);
    assert_eq!(json!([first["pops"][1]["pop"], first["pops"][1]["alive"]]), json!(["nyc", 5]));
    let after = first["next"].as_str().expect("more follow");
    let last = mesh.node(follower).admin_json(&format!("/v1/mesh?limit=3&after={after}")).await;
    assert_eq!((names(&last["nodes"]), &last["next"]), (vec!["nyc-4", "nyc-5"], &Value::Null));
    mesh.node(follower).admin_get("/v1/peers?after=nyc").await.expect_status(422);
    until("every node's report comes back under its own name", async || {
        let all = mesh.node(follower).admin_json("/v1/mesh").await;
        let is_own = |node: &Value| node["report"]["status"]["node"] == node["node"];
        if all["nodes"].as_array().expect("it is a list").iter().all(is_own) {
            Ok(())
        } else {
            Err(all.to_string())
        }
    })
    .await;

    mesh.kill9(&nyc[0]).await;
    mesh.sees(follower, &nyc[0], &["dead"]).await;
    mesh.node(&nyc[2]).metric_is(FOLLOWING, &[], 0.0).await;
    mesh.sees(follower, &nyc[4], &["alive"]).await;
    let receipt = mesh.node(follower).purge(purge).await;
    assert_eq!(receipt["pops"][1]["dead"], json!([nyc[0]]), "{receipt}");
    assert_eq!(counts(receipt), [json!(["lon", 3]), json!(["nyc", 4])]);
}
