//! Viral objects reach other regions before their visitors, and popular ones are refreshed before they expire.

use std::time::Instant;

use serde_json::json;
use starling_tests::{Mesh, MeshBuilder, Node, Reply, Request, Response, TestOrigin, content, until};

async fn get(node: &Node, target: &str) -> Response {
    node.send(Request::get(target).host("site.test").header("cookie", "_ga=alice")).await.expect_status(200)
}

async fn count(node: &Node, name: &str, labels: &[(&str, &str)]) -> f64 {
    node.metrics().await.get(name, labels).expect("the metric is exported")
}

async fn start(builder: MeshBuilder, origin: &TestOrigin, keys: &str) -> Mesh {
    let service =
        format!("[[services]]\nname = \"site\"\nhosts = [\"*\"]\norigins = [{:?}]\n{keys}\n", origin.url());
    let mesh = builder.toml(&service).patient().start().await;
    mesh.converged().await;
    mesh
}

/// Requests `/viral` in London until each of these nodes has dealt so with an offer.
async fn demand_until(mesh: &Mesh, expected: &[(&str, &str)]) {
    for (name, result) in expected {
        until(&format!("{name} has {result} an offer"), async || {
            for _ in 0..5 {
                get(mesh.node("lon-1"), "/viral").await;
            }
            let offers =
                count(mesh.node(name), "starling_prefetch_copies_total", &[("result", result)]).await;
            if offers > 0.0 { Ok(()) } else { Err("none so far".to_owned()) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_request_for_a_viral_object_is_a_hit_in_another_region_until_a_purge() {
    let (old, new) = (content(1, 300_000), content(2, 300_000));
    let served = old.clone();
    let origin = TestOrigin::start(move |_| Reply::cacheable(served.clone())).await;
    let builder = Mesh::builder().pop("eu", "lon", 1).pop("us", "nyc", 1).pop("us", "sfo", 2);
    let mesh = start(builder, &origin, "").await;
    let (others, begun) = (["nyc-1", "sfo-1", "sfo-2"], Instant::now());
    get(mesh.node("lon-1"), "/cold").await;
    demand_until(&mesh, &others.map(|name| (name, "copied"))).await;
    println!("all nodes have a copy {:?} after the demand began", begun.elapsed());
    for name in others {
        let response = get(mesh.node(name), "/viral").await;
        assert!(response.is_hit() && response.body == old, "{name}: {}", response.cache_status());
        assert_eq!(count(mesh.node(name), "starling_prefetch_copied_bytes_total", &[]).await, 300_000.0);
    }
    assert_eq!((origin.count("/viral"), origin.count("/cold")), (1, 1));

    let served = new.clone();
    origin.answer(move |_| Reply::cacheable(served.clone()));
    mesh.node("lon-1")
        .purge(json!({ "urls": ["http://site.test/viral"], "wait": "applied", "timeout_ms": 60_000 }))
        .await;
    for name in others {
        assert!(get(mesh.node(name), "/viral").await.body == new, "{name} has the purged copy");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shield_region_supplies_all_pops_and_a_node_without_budget_declines() {
    let origin = TestOrigin::start(|_| Reply::cacheable("viral")).await;
    let builder =
        Mesh::builder().pop("eu", "lon", 1).pop("us", "nyc", 1).pop("ap", "tyo", 1).pop("ap", "sin", 1);
    let builder = builder.args_of("sin-1", &["--set", "prefetch.copy_bytes_per_s=0"]);
    let mesh = start(builder, &origin, "shield_region = \"us\"").await;
    // It declines also what it has, and so passes nothing on.
    get(mesh.node("sin-1"), "/viral").await;
    demand_until(&mesh, &[("tyo-1", "copied"), ("sin-1", "declined")]).await;
    assert!(get(mesh.node("tyo-1"), "/viral").await.is_hit());
    for name in ["tyo-1", "sin-1"] {
        assert_eq!(count(mesh.node(name), "starling_prefetch_offers_total", &[]).await, 0.0, "{name}");
    }
    assert_eq!(origin.count("/viral"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_popular_object_is_revalidated_through_the_shield_while_it_is_fresh() {
    let origin = TestOrigin::start(|request| {
        let status = if request.header("if-none-match").is_some() { 304 } else { 200 };
        Reply::new(status).header("cache-control", "max-age=6").header("etag", "\"1\"").without_date()
    })
    .await;
    let builder = Mesh::builder().pop("eu", "lon", 1).pop("us", "nyc", 1);
    // The visitor passes both rules, but a request without cookies only the first.
    let keys = r#"shield_region = "us"
        rules = [{ when = 'http.cookie contains "admin="', bypass = true },
            { when = 'http.request.uri.path eq "/members" and not http.cookie contains "_ga="', bypass = true }]"#;
    let mesh = start(builder, &origin, keys).await;
    let (node, mut waited) = (mesh.node("lon-1"), 0);
    get(node, "/members").await;
    get(node, "/rare").await;
    get(node, "/popular").await;
    until("the object is refreshed", async || {
        get(node, "/members").await;
        waited += usize::from(!get(node, "/popular").await.is_hit());
        let done = count(node, "starling_prefetch_refreshes_total", &[("result", "done")]).await;
        if done > 0.0 { Ok(()) } else { Err("not so far".to_owned()) }
    })
    .await;
    println!("{waited} requests waited for the origin");
    // Only a client's wait, on a stalled machine, can have caused further revalidations.
    assert!((2..=2 + waited).contains(&origin.count("/popular")), "{:?}", origin.requests());
    let last = origin.last("/popular").expect("the origin was asked");
    assert_eq!([last.header("if-none-match"), last.header("starling-refresh")], [Some("\"1\""), None]);
    assert!(waited > 0 || last.header("cookie").is_none(), "the refresh has a visitor's cookie");
    assert_eq!(origin.count("/rare"), 1);
    assert!(origin.requests().iter().all(|one| one.path() != "/members" || one.header("cookie").is_some()));
}
