//! A slow download from a far origin takes further connections only if packets are lost, and if its URL is no link.

use std::{net::SocketAddr, time::Duration};

use starling_testbed::topology::Quality;
use starling_tests::{Check, Node, Request, TestOrigin, netns::Net};

use super::film::{BLOCK, Film, service};

const TOKEN: &str = "0123456789abcdef-loss";
const BLOCKS: usize = 96;
const FEW_BLOCKS: usize = 8;
const FILE: &str = "/strong/film.mp4";
const LINKS: [&str; 2] = ["/strong/film.mp4?token=1", "/strong/5e814704a28d9bc1914ff19fa0c4a00a/film.mp4"];

/// Whether the origin is asked again while a client reads so many blocks.
async fn is_split(target: &str, blocks: usize, node: &Node, origin: &TestOrigin, film: &Film) -> bool {
    let (mut connection, mut check) = (node.connect().await, Check::against(film.body(0)));
    connection.begin(&Request::get(target).host("site.test")).await.unwrap();
    let mut blocks_left = blocks;
    while blocks_left > 0 {
        connection.read_exactly(BLOCK as u64, &mut |piece| check.push(piece)).await.unwrap();
        assert!(check.is_prefix(), "{target}: {}", check.describe());
        // A few more blocks come over the further connections.
        blocks_left = (blocks_left - 1).min(if origin.count(target) > 1 { FEW_BLOCKS } else { blocks });
    }
    origin.count(target) > 1
}

#[tokio::test]
async fn a_slow_download_is_split_only_on_a_lossy_path_and_never_for_a_link() {
    let (net, film) = (Net::of_sites(&["lon", "syd"]), Film::new(BLOCKS * BLOCK));
    let served = film.clone();
    let origin = TestOrigin::start_inside(net.site("syd"), move |request| {
        served.reply(request).drip(8 << 10, Duration::from_millis(20))
    });
    let any = SocketAddr::new(net.site("lon").address, 0);
    let node = Node::builder().inside(&net.site("lon").namespace).http(any).admin(any).token(TOKEN);
    let tokens = format!("[[admin.tokens]]\nname = 'test'\ntoken = '{TOKEN}'\nscopes = ['admin']\n");
    let node = node.toml(service(&[&origin], &tokens)).start().await;
    let splits = |target, blocks| is_split(target, blocks, &node, &origin, &film);

    net.delay("syd", "lon", 10.0).await;
    assert!(!splits("/strong/limited.mp4", FEW_BLOCKS).await, "the origin only limits its rate");

    net.degrade("syd", "lon", Quality { delay_ms: 10.0, loss_percent: 3.0, ..Quality::default() }).await;
    let split =
        tokio::join!(splits(FILE, BLOCKS), splits(LINKS[0], FEW_BLOCKS), splits(LINKS[1], FEW_BLOCKS));
    assert_eq!(split, (true, false, false));
}
