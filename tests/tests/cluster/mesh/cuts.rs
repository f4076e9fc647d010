//! One-way partitions that silently drop packets. Needs root.

use std::{net::SocketAddr, sync::Arc};

use starling_tests::{Cluster, Mesh, Site, TestOrigin, netns::Net};

use super::{MB, deaths::Fixture, rounds};

const BIG_BYTES: usize = 200 * MB;
const READ_BYTES: usize = 20 * MB;

/// Three nodes of a PoP, each in a namespace of its own, and the origin on the test's side.
async fn mesh_with_paths() -> (Arc<Net>, Site, TestOrigin, Mesh) {
    let net = Arc::new(Net::create());
    let site = Site::new(BIG_BYTES);
    let served = site.clone();
    let origin =
        TestOrigin::start_at(SocketAddr::new(net.host(), 0), move |request| served.reply(request)).await;
    let cluster = Arc::new(Cluster::init().await);
    let mesh = Mesh::builder().net(&net).cluster(&cluster).pop("eu", "lon", 3).origin(origin.url());
    (net, site, origin, mesh.start().await)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_client_notices_that_nothing_of_the_owner_arrives_any_more() {
    let (net, site, _origin, mesh) = mesh_with_paths().await;
    for round in 0..rounds(2, 20) {
        let mut fixture = Fixture::begin(&mesh, &site, &format!("/big/{round}"), READ_BYTES).await;
        // Odd rounds cut the other direction: the owner can send but not receive.
        let ip = |name: &str| mesh.http_address(name).ip();
        for name in &fixture.others {
            match round % 2 {
                0 => net.cut(ip(&fixture.owner), ip(name)),
                _ => net.cut(ip(name), ip(&fixture.owner)),
            }
        }
        fixture.downloads_end().await;
        fixture.goes_on().await;
        net.heal();
        let took = mesh.settled().await;
        fixture.goes_on().await;
        println!("round {round}: {} is taken back {took:?} after the cut is healed", fixture.owner);
        fixture.ends(&format!("round {round}, cut off one way")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_lossy_path_kills_nobody() {
    let (net, site, _origin, mesh) = mesh_with_paths().await;
    let mut fixture = Fixture::begin(&mesh, &site, "/big/0", READ_BYTES).await;
    // Cut both directions between the owner and one other node. The third reaches both.
    let ip = |name: &str| mesh.http_address(name).ip();
    let (cut_off, between) = (fixture.others[0].clone(), fixture.others[1].clone());
    net.cut(ip(&fixture.owner), ip(&cut_off));
    net.cut(ip(&cut_off), ip(&fixture.owner));
    fixture.downloads_end().await;
    // Wait twice the failure detection time, measured in requests at sixty per second and node.
    for _ in 0..8 {
        fixture.goes_on().await;
        for (watcher, watched) in [(&fixture.owner, &cut_off), (&cut_off, &fixture.owner)] {
            let peers = mesh.peers_at(watcher).await;
            let status = peers.get(watched).map(|peer| peer.status.as_str());
            assert!(matches!(status, Some("alive" | "suspect")), "{}", peers.summary());
            assert!(peers.in_ring().contains(watched), "{}", peers.summary());
        }
        for watched in [&fixture.owner, &cut_off] {
            let peers = mesh.peers_at(&between).await;
            let peer = peers.get(watched).expect("it is known");
            assert!(peer.status == "alive" && !peer.passed_over, "{}", peers.summary());
        }
    }
    net.heal();
    mesh.settled().await;
    fixture.ends("one path cut").await;
}
