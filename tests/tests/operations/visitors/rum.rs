//! The script, its beacons and `Server-Timing`.

use serde_json::json;
use starling_tests::{Mesh, Node, Reply, TestOrigin};

use super::{command, send_from, two_networks, with_places};
use crate::analytics::browser::Browser;

async fn origin() -> TestOrigin {
    const PAGE: &str = "<html><head></head><body><h1>Welcome</h1><button>Buy</button>";
    TestOrigin::start(|_| {
        Reply::cacheable(PAGE).header("content-type", "text/html").header("server-timing", "db;dur=3")
    })
    .await
}

fn service(origin: &TestOrigin, keys: &str) -> String {
    format!("[[services]]\nname = \"shop\"\nhosts = [\"*\"]\norigins = [{:?}]\n{keys}\n", origin.url())
}

#[tokio::test(flavor = "multi_thread")]
async fn beacons_of_all_nodes_are_counted_by_place_within_their_quota() {
    let (origin, database) = (origin().await, two_networks());
    let toml = with_places(&database) + &service(&origin, "rum = { beacons_per_minute = 3 }");
    let mesh = Mesh::builder().pop("eu", "lon", 1).pop("ap", "tyo", 1).toml(&toml).patient().start().await;
    mesh.converged().await;
    let (lon, tyo) = (mesh.node("lon-1"), mesh.node("tyo-1"));
    for result in ["miss", "hit"] {
        let page = send_from(lon, "10.0.0.1", "GET", "/").await;
        assert!(
            page.text().contains("<script src=\"/.starling/rum.js\" defer></script></head>"),
            "{}",
            page.text()
        );
        let timing = page.joined("server-timing");
        assert!(
            timing.starts_with(&format!("db;dur=3, cdn-cache;desc={result}, cdn-pop;desc=\"lon\", cdn;dur=")),
            "{timing}"
        );
    }
    let script = send_from(lon, "10.0.0.1", "GET", "/.starling/rum.js").await.expect_status(200);
    assert_eq!(
        [script.header("content-type"), script.header("cache-control")],
        [Some("text/javascript"), Some("max-age=600")]
    );

    let mut accepted = 0;
    for host in 0..20 {
        let response = send_from(lon, &format!("10.0.0.{host}"), "POST", "/.starling/beacon?ttfb=9000").await;
        assert!([204, 429].contains(&response.status) && response.header("set-cookie").is_none());
        accepted += u64::from(response.status == 204);
    }
    // A new minute may have begun.
    assert!((3..=6).contains(&accepted), "{accepted}");
    send_from(tyo, "200.0.0.1", "POST", "/.starling/beacon?ttfb=103&cls=10").await.expect_status(204);
    send_from(tyo, "200.0.0.1", "POST", "/.starling/beacon?ttfb=x").await.expect_status(400);
    let report = lon.admin_json("/v1/analytics/timings").await;
    assert_eq!(report["services"][0]["metrics"]["ttfb"]["samples"], accepted + 1, "{report}");
    let text = command(tyo, &["rum"]).await;
    for name in ["ap/tyo", "JP", "AS2"] {
        assert!(text.contains(&format!("{name} 1 103 ms - - - 0.010")), "{name}: {text}");
    }
    assert_eq!(origin.total(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_behind_a_delayed_link_reports_that_delay() {
    let (browser, origin) = (Browser::find(), origin().await);
    let steering = format!(
        "steering = {{ probe_percent = 100, cdns = [{{ name = \"own\" }}, {{ name = \"other\", cname = \"other.test\", url = {:?} }}] }}",
        origin.url()
    );
    let node = Node::builder().toml(service(&origin, &format!("rum = {{}}\n{steering}"))).start().await;
    browser
        .play(
            "rum.js",
            &json!({ "admin": node.admin_url(), "port": node.http().port(), "other": origin.url() }),
        )
        .await;
}
