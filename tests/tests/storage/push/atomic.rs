//! Releases in a mesh of two regions, while clients browse.

use std::cell::Cell;

use futures_util::{StreamExt, future::join_all, stream};
use serde_json::json;
use starling_tests::{Reply, TestOrigin, long_mode};

use super::*;

/// Pages and scripts whose content names their version. Only the first `changed` pairs are of a version after 1.
pub fn site(pairs: usize, changed: usize, version: u64) -> TempDir {
    let paths = (0..pairs).flat_map(|n| [(n, format!("p/{n}.html")), (n, format!("s/{n}.js"))]);
    directory(
        paths.map(|(n, path)| (path.clone(), format!("/{path} {}", if n < changed { version } else { 1 }))),
    )
}

/// The versions of a page, and of the script that is loaded after it.
pub async fn browse(page_at: &Node, script_at: &Node, pair: usize) -> [u64; 2] {
    let version = async |node, target: String| {
        let text = visit(node, &target).await.expect_status(200).text();
        text.strip_prefix(&target).and_then(|rest| rest.trim().parse().ok()).expect(&text)
    };
    [version(page_at, format!("/p/{pair}.html")).await, version(script_at, format!("/s/{pair}.js")).await]
}

#[tokio::test]
async fn no_client_sees_two_releases_mixed_after_the_acknowledgement() {
    const HOT: usize = 20;
    let (per_pop, pairs, eu_voters) = if long_mode() { (3, 5_000, 5) } else { (1, 100, 1) };
    let origin = TestOrigin::start(|_| Reply::new(500)).await;
    let builder = Mesh::builder().patient().toml(&format!("{SITE}origins = [\"{}\"]\n", origin.url()));
    let mesh =
        builder.pop("eu", "lon", per_pop).pop("eu", "ams", per_pop).pop("us", "nyc", per_pop).start().await;
    mesh.led("eu", eu_voters).await;
    mesh.led("us", per_pop).await;
    mesh.converged().await;
    let nodes: Vec<&Node> = mesh.running().collect();
    let receipt = push(nodes[0], &[path(&site(pairs, 0, 1))]).await;
    assert_eq!(json!([receipt["copies"], receipt["pops"]]), json!([2, 2]));
    assert_eq!(receipt["applied"].as_array().unwrap().len(), nodes.len());

    let (acknowledged, visits, is_over) = (Cell::new(1), Cell::new(0), Cell::new(false));
    let clients = join_all((0..nodes.len()).map(async |at| {
        while !is_over.get() {
            let (least, turn) = (acknowledged.get(), visits.replace(visits.get() + 1));
            let other = turn / HOT % nodes.len();
            let [page, script] = browse(nodes[at], nodes[other], turn % HOT).await;
            assert!(page.min(script) >= least, "page {page} and script {script} after release {least}");
            assert!(at != other || script >= page, "one node went back from {page} to {script}");
            tokio::time::sleep(std::time::Duration::from_millis(if long_mode() { 400 } else { 15 })).await;
        }
    }));
    let releases = async {
        for (version, changed, at) in [(2, HOT, "nyc-1"), (3, pairs, "lon-1")] {
            for pair in 0..HOT {
                join_all(nodes.iter().map(|node| browse(node, node, pair))).await;
            }
            push(mesh.node(at), &[path(&site(pairs, changed, version))]).await;
            acknowledged.set(version);
            println!("release {version} is acknowledged after {} visits", visits.get());
            stream::iter(0..changed)
                .for_each_concurrent(8, async |pair| {
                    let at = |step: usize| nodes[(pair + step) % nodes.len()];
                    assert_eq!(browse(at(0), at(1), pair).await, [version; 2], "pair {pair}");
                })
                .await;
        }
        is_over.set(true);
    };
    tokio::join!(clients, releases);
    assert_eq!(origin.total(), 0);
    println!("{} nodes, {} files, {} visits during the releases", nodes.len(), 2 * pairs, visits.get());
}

#[tokio::test]
async fn writes_from_two_regions_are_all_kept_and_outlive_the_home_region() {
    // A leader that a busy machine holds up for a second would leave the outcome of a write unknown.
    let timeouts = "[mesh]\nack_timeout_ms = 5000\nsilence_timeout_ms = 5000\n";
    let mut mesh =
        Mesh::builder().toml(SITE).toml(timeouts).pop("eu", "lon", 1).pop("us", "nyc", 2).start().await;
    mesh.led("eu", 1).await;
    mesh.led("us", 1).await;
    mesh.converged().await;
    let nodes: Vec<&Node> = mesh.running().collect();
    join_all(
        (0..30).map(async |n| put(nodes[n % 3], &format!("/{n}"), n.to_string()).await.expect_status(200)),
    )
    .await;

    mesh.kill9("lon-1").await;
    let node = mesh.node("nyc-1");
    for n in 0..30 {
        assert_eq!(visit(node, &format!("/{n}")).await.text(), n.to_string());
    }
    assert!(put(node, "/0", "moved").await.status < 300);
    mesh.restart("lon-1").await;
    mesh.settled().await;
    mesh.converged().await;
    assert_eq!(visit(mesh.node("lon-1"), "/0").await.text(), "moved");
    let node = mesh.node("lon-1");
    assert_eq!(node.admin_json(API).await["home"], "us");
    let home =
        Request::new("POST", &format!("{API}/home")).header("content-type", "application/json").body("{}");
    send(node.admin(), home).await.expect_status(200);
    assert_eq!(node.admin_json(API).await["home"], "eu");
}
