//! Large objects are sharded across nodes.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use starling_tests::{Mesh, MeshBuilder, Site, TestOrigin, long_mode};

use super::{Download, get};

const SHARD_BYTES: usize = 1 << 20;
const SHARDS: usize = 10;
const BYTES: usize = SHARDS * SHARD_BYTES;

/// Four nodes with 1 MiB shards. The origin is slow enough that cancelled bytes are not sent.
async fn four(mesh: MeshBuilder) -> (Site, TestOrigin, Mesh) {
    let site = Site::new(BYTES);
    let served = site.clone();
    let origin =
        TestOrigin::start(move |request| served.reply(request).drip(64 << 10, Duration::from_millis(1)))
            .await;
    let mesh = mesh.pop("eu", "lon", 4).origin(origin.url());
    let mesh = mesh.args(&["--set", "mesh.shard_bytes=1MiB"]).start().await;
    (site, origin, mesh)
}

/// Asks for a byte of each part of a cold object, the last part first. Returns the node that has fetched each, by `Via`.
async fn owners(mesh: &Mesh, origin: &TestOrigin, target: &str) -> Vec<String> {
    let mut owners = Vec::new();
    for shard in (0..SHARDS).rev() {
        let range = format!("bytes={0}-{0}", shard * SHARD_BYTES + 1);
        mesh.node("lon-1").send(Site::get(target).header("range", &range)).await.expect_status(206);
        let via = origin.last(target).expect("it was asked").joined("via");
        owners.insert(0, via.rsplit(' ').next().unwrap_or_default().to_owned());
    }
    owners
}

#[tokio::test(flavor = "multi_thread")]
async fn several_nodes_own_parts_and_whole_downloads_cost_one_request() {
    let (site, origin, mesh) = four(Mesh::builder().patient()).await;
    mesh.converged().await;
    for name in mesh.names() {
        let response = get(&mesh, &name, "/big/1").await.expect_status(200);
        assert!(Some(response.body) == site.body("/big/1"), "{name}");
    }
    assert_eq!((origin.total(), origin.body_bytes()), (1, BYTES as u64));
    let owners = owners(&mesh, &origin, "/big/5").await;
    assert!(owners.iter().any(|owner| *owner != owners[0]), "{owners:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_in_the_middle_costs_its_part_and_no_more() {
    let (site, origin, mesh) = four(Mesh::builder().patient()).await;
    mesh.converged().await;
    let whole = site.body("/big/2").expect("the site has it");
    let (first, last) = (5 * SHARD_BYTES + 1000, 6 * SHARD_BYTES + 999);
    let range = format!("bytes={first}-{last}");
    for name in mesh.names() {
        let request = Site::get("/big/2").header("range", &range);
        let part = mesh.node(&name).send(request).await.expect_status(206);
        assert!(part.body == whole[first..=last], "{name}: {} bytes", part.body.len());
    }
    println!("a range of {SHARD_BYTES} bytes: {} were sent by the origin", origin.body_bytes());
    // It lies in two parts; all four nodes want it.
    let most = (3 * SHARD_BYTES) as u64;
    assert!(origin.body_bytes() <= most, "the origin sent {} bytes", origin.body_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_of_a_middle_part_may_die_under_a_download() {
    let (site, origin, mut mesh) = four(Mesh::builder()).await;
    mesh.converged().await;
    let owners = owners(&mesh, &origin, "/big/3").await;
    let victim =
        owners.iter().rfind(|owner| *owner != "lon-1").unwrap_or_else(|| panic!("{owners:?}")).clone();
    get(&mesh, "lon-1", "/big/3").await.expect_status(200);
    for round in ["stored by its owners", "cold"] {
        if round == "cold" {
            for node in mesh.running() {
                node.purge(json!({"all": true, "wait": "committed"})).await;
            }
        }
        let download = Download::begin(&mesh, "lon-1", &site, "/big/3", SHARD_BYTES / 2).await;
        mesh.kill9(&victim).await;
        download.finish().await;
        mesh.restart(&victim).await;
        mesh.settled().await;
        println!("{round}: whole, although {victim} died");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_object_without_a_validator_stays_whole_with_one_owner() {
    let site = Site::new(BYTES);
    let body = site.body("/big/4").expect("the site has it");
    let sent = body.clone();
    let origin = TestOrigin::start(move |_| starling_tests::Reply::cacheable(sent.clone())).await;
    let mesh = Mesh::builder().pop("eu", "lon", 4).patient().origin(origin.url());
    let mesh = mesh.args(&["--set", "mesh.shard_bytes=1MiB"]).start().await;
    mesh.converged().await;
    for name in mesh.names() {
        let response = get(&mesh, &name, "/big/4").await.expect_status(200);
        assert!(response.body == body, "{name}");
    }
    assert_eq!(origin.total(), 1);
}

/// A relayed body may exceed the node's memory while its clients are slower than the owner. It must not be dropped
/// before they have read it.
#[tokio::test(flavor = "multi_thread")]
async fn slow_readers_at_a_node_with_little_memory_get_all_of_it() {
    const OBJECTS: usize = 8;
    const LONG_BYTES: usize = 30_000_000;
    let site = Site::new(LONG_BYTES);
    let origin = site.origin().await;
    let mesh =
        Mesh::builder().pop("eu", "lon", 2).patient().origin(origin.url()).args(&["--memory", "16MiB"]);
    let mesh = mesh.start().await;
    mesh.converged().await;
    let mut downloads = Vec::new();
    for number in 0..OBJECTS {
        let target = mesh.target_owned_by("lon-2", Site::HOST, &format!("/big/{number}")).await;
        // The owner has it from the origin, and would send it as fast as it is taken.
        get(&mesh, "lon-2", &target).await.expect_status(200);
        downloads.push(Download::begin(&mesh, "lon-1", &site, &target, 1_000_000).await);
    }
    assert_eq!(origin.total(), OBJECTS);
    // All at once, so that each waits for the others.
    join_all(downloads.into_iter().map(Download::finish)).await;
    println!("{} requests to the origin for {OBJECTS} objects", origin.total());
    assert_eq!(origin.total(), OBJECTS, "what the owner has was asked of the origin");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cold_object_larger_than_memory_is_whole_through_every_node() {
    const LONG_BYTES: usize = 200_000_000;
    let site = Site::new(LONG_BYTES);
    let origin = site.origin().await;
    let mesh = Mesh::builder().pop("eu", "lon", 3).patient().origin(origin.url()).start().await;
    mesh.converged().await;
    for number in 0..if long_mode() { 20 } else { 1 } {
        let (target, before) = (format!("/big/{number}"), origin.body_bytes());
        let names = mesh.names();
        let downloads = names.iter().map(|name| Download::begin(&mesh, name, &site, &target, 20_000_000));
        join_all(join_all(downloads).await.into_iter().map(Download::finish)).await;
        let sent = (origin.body_bytes() - before) as f64 / LONG_BYTES as f64;
        println!("{target}: {} requests to the origin, which sent it {sent:.2} times", origin.count(&target));
        assert!(sent < 1.5, "the origin sent the object {sent:.2} times");
    }
}
