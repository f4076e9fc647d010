//! The hints that a node learns from pages: who gets them, what never becomes one, and what removes them.

use serde_json::json;
use starling_tests::{
    H2Client, H3Client, Latch, Mesh, Node, Reply, Request, Response, TestCa, TestOrigin, gzip,
};

const HOST: &str = "site.test";
const HTML: &str = "<html><head><link rel=stylesheet href=/site.css></head><body>";
const HINT: &str = "</site.css>; rel=preload; as=style";
const SAMPLES: &str = "starling_early_hints_samples_total";
const READ: &[(&str, &str)] = &[("result", "read")];

fn private_page() -> Reply {
    let page = Reply::new(200).header("content-type", "text/html").header("cache-control", "private");
    page.header("surrogate-key", "pages").body(HTML)
}

fn config(origin: &TestOrigin, keys: &str) -> String {
    format!(
        "[node]\ntrusted_proxies = ['127.0.0.1']\n\
         [[services]]\nname = 'site'\nhosts = ['{HOST}']\norigins = ['{}']\n{keys}\n",
        origin.url()
    )
}

async fn site(rules: &str) -> (TestOrigin, Node) {
    let origin = TestOrigin::start(|_| private_page()).await;
    let keys = format!("early_hints = true\nrules = [{rules}]");
    let node = Node::builder().toml(config(&origin, &keys)).start().await;
    (origin, node)
}

fn navigation(target: &str, visitor: u8) -> Request {
    let request = Request::get(target).host(HOST).header("sec-fetch-mode", "navigate");
    request.header("x-forwarded-for", &format!("192.0.2.{visitor}"))
}

async fn send(node: &Node, request: Request) -> Response {
    let client = H2Client::connect(node.http()).await;
    client.send(&request).await.expect("the node responds")
}

fn hints_in(response: &Response) -> String {
    response.interim.iter().map(|head| head.joined("link")).collect()
}

/// Sends a request, and waits until the node has learned from its response.
async fn sample(node: &Node, request: Request) -> Response {
    let before = node.metrics().await.get(SAMPLES, READ).expect("the metric exists");
    let response = send(node, request).await.expect_status(200);
    node.metric_is(SAMPLES, READ, before + 1.0).await;
    response
}

/// Two visitors open a page that has no hints yet.
async fn teach(node: &Node, target: &str) {
    for visitor in [1, 2] {
        assert_eq!(hints_in(&sample(node, navigation(target, visitor)).await), "", "{target}");
    }
}

/// The hints for a visitor who is logged in, and from whom the node learns nothing.
async fn hints(node: &Node, target: &str) -> String {
    hints_in(&send(node, navigation(target, 9).header("cookie", "session=1")).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_navigation_gets_hints_while_the_origin_works() {
    let origin = TestOrigin::start(|_| private_page().header("link", HINT).body("no head")).await;
    let ca = TestCa::new();
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let files = ca.issue(dir.path(), "edge", &[HOST]);
    let node = Node::builder().toml(config(&origin, "early_hints = true")).certificate(&files).start().await;
    // `X-Forwarded-For` does not count over HTTP/3.
    let (tls, ..) = ca.connect(node.https(), HOST, &["h2"]).await.expect("TLS is spoken");
    let proxy = H2Client::over(tls, "https", HOST).await;
    for visitor in [1, 2] {
        proxy.send(&navigation("/", visitor)).await.expect("the node responds").expect_status(200);
        node.metric_is(SAMPLES, READ, f64::from(visitor)).await;
    }

    let client = H3Client::connect_patiently(&ca, node.https(), HOST).await.expect("HTTP/3 is spoken");
    for other in [Request::get("/"), navigation("/", 3).header("sec-fetch-dest", "iframe")] {
        assert_eq!(hints_in(&client.send(&other).await.expect("the node responds")), "");
    }

    let latch = Latch::new();
    let held = latch.clone();
    origin.answer(move |_| private_page().head_waits_at(&held));
    let mut stream = client.open(&navigation("/", 3)).await.expect("a stream opens");
    stream.finish().expect("the request ends");
    let early = stream.read_head().await.expect("the hints arrive");
    assert_eq!((early.status, early.header("link")), (103, Some(HINT)));
    latch.open();
    assert_eq!(stream.read_head().await.expect("the page arrives").status, 200);
    node.metric_is("starling_early_hints_sent_total", &[], 1.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_head_is_read_in_every_coding_and_the_page_stays_whole() {
    let (origin, node) = site("").await;
    let html = HTML.to_owned() + &"<p>Starlings".repeat(20_000);
    for coding in ["identity", "gzip", "br", "zstd"] {
        let body = html.clone();
        origin.answer(move |_| private_page().body(body.clone()));
        let target = format!("/{coding}");
        assert_eq!(sample(&node, navigation(&target, 1)).await.text(), html);
        sample(&node, navigation(&target, 2).header("accept-encoding", coding)).await;
        assert_eq!(hints(&node, &target).await, HINT, "{coding}");
    }

    let gzipped = gzip(HTML).await;
    origin.answer(move |_| private_page().header("content-encoding", "gzip").body(gzipped.clone()).chunked());
    for visitor in [1, 2] {
        sample(&node, navigation("/", visitor).header("accept-encoding", "gzip")).await;
    }
    assert_eq!(hints(&node, "/").await, HINT);
    assert_eq!(hints_in(&node.send(navigation("/", 3)).await), "", "HTTP/1.1 gets none");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_personal_becomes_a_hint() {
    let (origin, node) = site("").await;
    origin.answer(|request| {
        if request.path() == "/site.css" {
            return Reply::cacheable("p {}");
        }
        let own = format!("</own.js?{}>; rel=modulepreload", request.joined("x-forwarded-for"));
        private_page().header("link", &own).header("link", HINT)
    });
    for (name, value) in [("cookie", "session=1"), ("authorization", "Bearer 1"), ("x-api-key", "1")] {
        for visitor in [1, 2] {
            assert_eq!(hints_in(&send(&node, navigation("/", visitor).header(name, value)).await), "");
        }
    }
    teach(&node, "/").await;
    assert_eq!(hints(&node, "/").await, HINT);

    // One visitor confirms only what the cache has for everybody.
    sample(&node, navigation("/alone", 1)).await;
    sample(&node, navigation("/alone", 1)).await;
    assert_eq!(hints(&node, "/alone").await, "");
    assert_eq!(origin.count("/site.css"), 0);
    node.send(Request::get("/site.css").host(HOST)).await.expect_status(200);
    sample(&node, navigation("/alone", 1)).await;
    assert_eq!(hints(&node, "/alone").await, HINT);
}

#[tokio::test(flavor = "multi_thread")]
async fn guards_hold_for_hints() {
    let rules = r#"
        { when = 'http.request.uri.path eq "/staff"', basic_auth.users = ['a:{PLAIN}a'] },
        { when = 'http.request.uri.path eq "/paid"', signed.keys = [{ id = 'k', key = 'a secret of the test' }] },
        { when = 'ip.src eq 192.0.2.4', challenge = 'always' },
        { when = 'ip.src eq 192.0.2.5', respond = 403 },
    "#;
    let (origin, node) = site(rules).await;
    let guarded = "</staff>; rel=modulepreload, </paid>; rel=modulepreload";
    origin.answer(move |_| private_page().header("link", guarded).header("link", HINT));
    for visitor in [1, 2, 3] {
        let request = navigation("/staff", visitor).header("authorization", "Basic YTph");
        assert_eq!(hints_in(&send(&node, request).await.expect_status(200)), "");
    }
    teach(&node, "/").await;
    for visitor in [4, 5] {
        assert_eq!(hints_in(&send(&node, navigation("/", visitor)).await.expect_status(403)), "");
    }
    assert_eq!(hints(&node, "/").await, HINT);

    origin.answer(|_| Reply::new(403));
    send(&node, navigation("/", 3)).await.expect_status(403);
    origin.answer(|_| private_page());
    for visitor in [1, 2, 1] {
        assert_eq!(hints_in(&send(&node, navigation("/", visitor)).await), "");
    }
    node.metric_is(SAMPLES, READ, 2.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_the_key_has_no_hints() {
    let origin = TestOrigin::start(|_| private_page()).await;
    let node = Node::builder().toml(config(&origin, "")).start().await;
    for visitor in [1, 2, 3] {
        assert_eq!(hints_in(&send(&node, navigation("/", visitor)).await), "");
    }
    node.metric_is(SAMPLES, READ, 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_during_the_fetch_covers_the_sample() {
    let (origin, node) = site("{ bypass = true }").await;
    let latch = Latch::new();
    let held = latch.clone();
    origin.answer(move |_| private_page().head_waits_at(&held));
    let purge = async {
        latch.reached(1).await;
        node.purge(json!({ "tags": ["pages"] })).await;
        latch.open();
    };
    tokio::join!(sample(&node, navigation("/", 3)), purge);

    teach(&node, "/").await;
    assert_eq!(hints(&node, "/").await, HINT);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_purge_removes_the_hints_at_every_node() {
    let origin = TestOrigin::start(|_| private_page()).await;
    let toml = config(&origin, "early_hints = true");
    let mesh = Mesh::builder().pop("eu", "lon", 2).patient().toml(&toml).start().await;
    mesh.converged().await;
    for mut purge in [
        json!({ "urls": ["http://site.test/shop/cart"] }),
        json!({ "urls": ["http://site.test/site.css"] }),
        json!({ "prefixes": ["http://site.test/shop/"] }),
        json!({ "tags": ["pages"], "soft": true }),
        json!({ "all": true }),
    ] {
        for node in mesh.running() {
            teach(node, "/shop/cart").await;
        }
        mesh.node("lon-1")
            .purge(json!({ "tags": ["others"], "wait": "applied", "timeout_ms": 30_000 }))
            .await;
        for node in mesh.running() {
            assert_eq!(hints(node, "/shop/cart").await, HINT, "before {purge}");
        }

        purge["wait"] = json!("applied");
        purge["timeout_ms"] = json!(30_000);
        mesh.node("lon-1").purge(purge.clone()).await;
        for node in mesh.running() {
            assert_eq!(hints(node, "/shop/cart").await, "", "after {purge}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_links_of_an_assembled_page_are_no_hints() {
    let (origin, node) = site("").await;
    origin.answer(|request| match request.path() {
        "/assembled" => private_page()
            .header("surrogate-control", "content=\"ESI/1.0\"")
            .body("<esi:include src=\"/personal\"/>"),
        _ => private_page(),
    });
    for visitor in [1, 2] {
        assert_eq!(send(&node, navigation("/assembled", visitor)).await.text(), HTML);
        // A sample of that page would have begun before this one.
        sample(&node, navigation("/plain", visitor)).await;
    }
    assert_eq!([hints(&node, "/assembled").await, hints(&node, "/plain").await], ["", HINT]);
}
