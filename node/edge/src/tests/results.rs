//! What rules and `Server-Timing` see as the result of a request that another node has served.

use starling_proto::purge::{Change, Mode, Purge, Selector};

use super::{
    fixture::{Setup, TestMesh},
    origin::Page,
    standalone::definition::services,
};

const SHIELD: usize = 0;
const OWNER: usize = 1;
const KEYS: &str = "server_timing = true
    rules = [{ response_headers = [{ set = 'x-cache', expression = 'http.response.cache_status' }] }]";

async fn make_stale(world: &TestMesh) {
    let purge = Purge { service: "shop".to_owned(), selectors: vec![Selector::Service], mode: Mode::Soft };
    world.stores[SHIELD].write(Change::Purge(purge), 0, 1).await.expect("purged");
    world.replicate(SHIELD, [OWNER]).await;
}

/// Requests the page, and checks the result in the mesh and how the node's own member of `Cache-Status` begins.
async fn expect(world: &TestMesh, node: usize, result: &str, own: &str) {
    let got = world.get(node, "/page").await;
    let hops = got.hops();
    assert!(hops[hops.len() - 1].starts_with(&format!("{}; {own}", world.name(node))), "{hops:?}");
    assert_eq!(got.field("x-cache"), result, "{hops:?}");
    assert!(got.field("server-timing").contains(&format!("cdn-cache;desc={result},")), "{:?}", got.headers);
}

#[tokio::test]
async fn a_hit_at_the_shield_is_a_hit_whether_the_node_has_no_copy_or_a_stale_one() {
    let mut setup = Setup::at([("eu", "lon"), ("eu", "par")]);
    setup.shields = vec![("eu", vec![SHIELD])];
    setup.service = |settings| {
        let read = services("shop", "http://127.0.0.1:1", KEYS);
        let read = read.settings_of("shop").expect("it is defined");
        settings.rules = read.rules.clone();
        settings.server_timing = read.server_timing;
    };
    let world = TestMesh::of(setup).await;
    world.origin.put("/page", Page::new("hello").with("cache-control", "max-age=3600, must-revalidate"));

    expect(&world, SHIELD, "miss", "fwd=uri-miss").await;
    expect(&world, OWNER, "hit", "fwd=uri-miss").await;

    make_stale(&world).await;
    expect(&world, SHIELD, "revalidated", "fwd=stale").await;
    expect(&world, OWNER, "hit", "fwd=stale").await;

    make_stale(&world).await;
    expect(&world, OWNER, "revalidated", "fwd=stale").await;
    assert_eq!(world.origin.count("/page"), 3);
    world.close().await;
}
