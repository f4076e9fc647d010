//! `starling logs`.

use starling_tests::{Mesh, Sidecar};

use super::*;

/// Asks for `target` until the follower shows it: only requests after the subscription are shown.
async fn is_shown(follower: &Sidecar, node: &Node, host: &str, target: &str) {
    until("the follower shows it", async || {
        node.get_with(target, &[("host", host)]).await;
        let said = follower.printed();
        let is_it = |line: &String| line.contains(target) && line.contains(node.name());
        if said.iter().any(is_it) { Ok(()) } else { Err(format!("{said:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_shows_the_matching_requests_of_all_while_nodes_come_and_go() {
    let origin = origin().await;
    let mut mesh = Mesh::builder().pop("eu", "lon", 2).pop("eu", "ams", 1).origin(origin.url()).start().await;
    let admin = mesh.node("lon-1").admin_url();
    let follower = Sidecar::start(&["logs", "--follow", "--where", "status>=500", "--admin", &admin]);
    for node in mesh.running() {
        is_shown(&follower, node, "shop.test", "/broken/first").await;
        node.get("/fine").await.expect_status(200);
        node.get("/broken/once").await;
        is_shown(&follower, node, "shop.test", "/broken/last").await;
    }
    let count = |part: &str| follower.printed().iter().filter(|line| line.contains(part)).count();
    assert_eq!((count("/fine"), count("/broken/once")), (0, 3));

    mesh.kill9("lon-2").await;
    is_shown(&follower, mesh.node("ams-1"), "shop.test", "/broken/without").await;
    mesh.restart("lon-2").await;
    is_shown(&follower, mesh.node("lon-2"), "shop.test", "/broken/back").await;
    mesh.restart("lon-1").await;
    is_shown(&follower, mesh.node("lon-1"), "shop.test", "/broken/reconnected").await;
}

#[tokio::test]
async fn a_token_sees_its_own_services_alone() {
    let origin = origin().await;
    let node = with_limited_token(&origin).await;
    let admin = node.admin_url();
    assert_eq!(starling(&["logs", "--admin", &admin]).await.code, Some(1));
    let mistaken = starling(&["logs", "--admin", &admin, "--token", TOKEN, "--where", "code=5"]).await;
    assert_eq!(mistaken.code, Some(2));
    node.admin_get("/v1/logs?where=code%3D5").await.expect_status(422);
    node.admin_get("/v1/alerts").await.expect_status(403);

    let follower = Sidecar::start(&["logs", "-f", "--json", "--admin", &admin, "--token", TOKEN]);
    is_shown(&follower, &node, "shop.test", "/first").await;
    for host in ["bank.test", "unknown.test"] {
        node.get_with("/secret", &[("host", host)]).await;
    }
    is_shown(&follower, &node, "shop.test", "/last").await;
    assert!(
        follower.printed().iter().all(|line| json(line)["service"] == "shop"),
        "{:?}",
        follower.printed()
    );

    let mut limited = Sidecar::start(&["logs", "-f", "-n", "1", "--admin", &admin, "--token", TOKEN]);
    is_shown(&limited, &node, "shop.test", "/last").await;
    assert_eq!((limited.exited().await, limited.printed().len()), (Some(0), 1));
}
