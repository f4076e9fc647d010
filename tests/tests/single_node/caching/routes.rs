//! Routes: per-path overrides of a service.

use std::fs;

use starling_tests::{Node, Received, Reply, Request, Response, TestOrigin, starling, workspace};

async fn named(name: &'static str) -> TestOrigin {
    TestOrigin::start(move |request: &Received| {
        let reply = Reply::new(200).header("content-type", "text/plain").body(name);
        if request.path().starts_with("/private") { reply.header("cache-control", "private") } else { reply }
    })
    .await
}

async fn behind_a_proxy(node: &Node, target: &str, scheme: &str) -> Response {
    let request = Request::get(target).host("social.example").header("x-forwarded-proto", scheme);
    node.send(request.header("x-forwarded-for", "192.0.2.7")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mastodon_example_behaves_as_documented() {
    let (web, streaming) = (named("web").await, named("streaming").await);
    let text = fs::read_to_string(workspace().join("cluster-configs/mastodon.toml")).expect("it is there");
    let toml = text
        .replace("http = [\"0.0.0.0:80\", \"[::]:80\"]", "trusted_proxies = [\"127.0.0.1\"]")
        .replace("http://127.0.0.1:3000", &web.url())
        .replace("http://127.0.0.1:4000", &streaming.url());
    let node = Node::builder().toml(toml).start().await;

    let sent = behind_a_proxy(&node, "/@ann?page=2", "http").await.expect_status(301);
    assert_eq!(sent.header("location"), Some("https://social.example/@ann?page=2"));
    behind_a_proxy(&node, "/.well-known/acme-challenge/x", "http").await.expect_status(200);

    let page = behind_a_proxy(&node, "/about", "https").await.expect_status(200);
    assert_eq!((page.text().as_str(), page.header("cache-control")), ("web", None));
    assert!(behind_a_proxy(&node, "/about", "https").await.is_hit());

    for (target, control) in [
        ("/packs/app.js", "public, max-age=2419200, must-revalidate"),
        ("/system/media/1.png", "public, max-age=2419200, immutable"),
        ("/sw.js", "public, max-age=604800, must-revalidate"),
    ] {
        let first = behind_a_proxy(&node, target, "https").await.expect_status(200);
        assert_eq!((first.text().as_str(), first.header("cache-control")), ("web", Some(control)));
        assert!(first.header("strict-transport-security").is_some());
        assert!(behind_a_proxy(&node, target, "https").await.is_hit(), "{target}");
    }

    for _ in 0..2 {
        let events = behind_a_proxy(&node, "/api/v1/streaming/public", "https").await;
        assert_eq!((events.text().as_str(), events.is_hit()), ("streaming", false));
    }
    assert_eq!(streaming.total(), 2);
    let route = [("route", "/api/v1/streaming*"), ("origin", &*streaming.url())];
    assert_eq!(node.metrics().await.get("starling_origin_requests_total", &route), Some(2.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_finds_what_a_route_stored() {
    let (site, images) = (named("site").await, named("images").await);
    let toml = format!(
        "[[services]]\nname = \"site\"\nhosts = [\"*\"]\norigins = [\"{}\"]\n\
         [[services.routes]]\npath_endings = [\".png\"]\norigins = [\"{}\"]\nttl_ms = \"1h\"\n",
        site.url(),
        images.url()
    );
    let node = Node::builder().toml(toml).start().await;
    for _ in 0..2 {
        assert_eq!(node.get("/a.PNG").await.text(), "images");
        assert_eq!(node.get("/a.txt").await.text(), "site");
    }
    assert_eq!(
        (images.total(), site.total()),
        (1, 2),
        "what says nothing of a lifetime is kept by the route alone"
    );
    let url = format!("http://{}/a.PNG", node.http());
    let purged = starling(&["purge", "--admin", &node.admin_url(), "--url", &url]).await;
    assert_eq!(purged.code, Some(0), "{}", purged.stderr);
    assert!(!node.get("/a.PNG").await.is_hit());
    assert_eq!(images.total(), 2);
}
