//! What an operator does with the URL of an image's variant, through any node.

use std::sync::{
    Arc,
    atomic::{AtomicU8, Ordering::Relaxed},
};

use serde_json::{Value, json};
use starling_tests::{Mesh, Node, Reply, Request, TestOrigin, content, send, starling, until};

const HOST: &str = "shop.example.org";
const TOKEN: &str = "the-token-of-the-operator";
const BY_PATH: &str = "/cdn-cgi/image/width=20,format=webp/img/a.png?v=1";
const BY_QUERY: &str = "/img/a.png?width=30&v=1";

fn image(version: u8) -> Vec<u8> {
    let mut file = Vec::new();
    let pixels = content(version.into(), 64 * 64);
    png::Encoder::new(&mut file, 64, 64).write_header().unwrap().write_image_data(&pixels).unwrap();
    file
}

async fn run(node: &Node, arguments: &[&str]) -> String {
    let output = starling(&[arguments, &["--admin", &node.admin_url(), "--token", TOKEN]].concat()).await;
    assert!(!output.stdout.is_empty(), "{arguments:?}: {}", output.stderr);
    output.stdout
}

async fn ask(node: &Node, arguments: &[&str]) -> Value {
    serde_json::from_str(&run(node, &[arguments, &["--json"]].concat()).await).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_url_of_a_variant_is_explained_signed_and_counted_and_purges_all_variants() {
    let version = Arc::new(AtomicU8::new(1));
    let current = Arc::clone(&version);
    let origin = TestOrigin::start(move |_| {
        let version = current.load(Relaxed);
        Reply::cacheable(image(version))
            .header("content-type", "image/png")
            .header("x-version", &version.to_string())
    })
    .await;
    let config = format!(
        r#"[[services]]
        name = "shop"
        hosts = ["{HOST}"]
        origins = [{:?}]
        images = {{}}
        rules = [
            {{ name = "closed", when = 'http.request.uri.path eq "/closed.png"', respond = 403 }},
            {{ when = 'http.request.uri.path eq "/paid.png"', signed = {{ keys = [{{ id = "a", key = "sixteen characters" }}] }} }},
        ]
        [[admin.tokens]]
        name = "operator"
        token = "{TOKEN}"
        scopes = ["admin"]"#,
        origin.url()
    );
    let nodes = Mesh::builder().pop("eu", "lon", 2).node("nyc-1", "us", "nyc");
    let mesh = nodes.patient().toml(&config).token(TOKEN).start().await;
    mesh.converged().await;
    let [near, far] = ["lon-1", "nyc-1"].map(|name| mesh.node(name));
    let url = |target: &str| format!("http://{HOST}{target}");
    let get =
        async |node: &Node, target: &str| node.send(Request::get(target).host(HOST)).await.expect_status(200);

    let mut saved_bytes = 0;
    for node in mesh.running().filter(|node| node.name() != far.name()) {
        saved_bytes += image(1).len() - get(node, BY_PATH).await.body.len();
    }
    until("both nodes have counted their response", async || {
        let stats = ask(far, &["stats"]).await;
        let expected = json!({ "images": { "responses": 2, "saved_bytes": saved_bytes } });
        let is_counted = stats["total"]["content"] == expected && stats["services"][0]["content"] == expected;
        is_counted.then_some(()).ok_or_else(|| stats["total"].to_string())
    })
    .await;
    assert!(run(far, &["stats"]).await.contains("SAVED"));

    let (closed, wrong) =
        ("/cdn-cgi/image/width=20/closed.png", "/cdn-cgi/image/width=20/https://elsewhere.test/a.png");
    for (target, reason) in
        [(BY_PATH, "cached"), (BY_QUERY, "not-requested"), (closed, "answered"), (wrong, "answered")]
    {
        assert_eq!(ask(far, &["why", &url(target)]).await["reason"], reason, "{target}");
    }
    for (target, field, value) in [
        (BY_PATH, "target", json!("/img/a.png?v=1")),
        (closed, "status", json!(403)),
        (wrong, "status", json!(400)),
    ] {
        assert_eq!(ask(far, &["rules", "explain", &url(target)]).await[field], value, "{target}");
    }
    assert_eq!(ask(far, &["purge", "--dry-run", "--url", &url(BY_QUERY)]).await["objects"], 2);

    let file = near.dir().join("signing.toml");
    std::fs::write(&file, &config).unwrap();
    for target in ["/cdn-cgi/image/width=20/paid.png", "/paid.png?width=20"] {
        let signed = starling(&["sign", &url(target), "--config", &file.to_string_lossy()]).await.stdout;
        get(near, &signed.trim().replace(&url(""), "")).await;
    }

    let authorised = |request: Request| request.header("authorization", &format!("Bearer {TOKEN}"));
    for (how, expected) in ["none", "url", "soft", "prefix", "vendor", "method"].into_iter().zip(1..) {
        version.store(expected, Relaxed);
        match how {
            "url" => drop(run(far, &["purge", "--url", &url(BY_PATH)]).await),
            "soft" => drop(run(far, &["purge", "--soft", "--url", &url(BY_QUERY)]).await),
            "prefix" => drop(run(far, &["purge", "--prefix", &url("/cdn-cgi/image/width=20/img/")]).await),
            "vendor" => {
                let request = Request::new("POST", "/client/v4/zones/shop/purge_cache");
                let request = request.body(json!({ "files": [url(BY_PATH)] }).to_string());
                send(far.admin(), authorised(request.header("content-type", "application/json")))
                    .await
                    .expect_status(200);
            }
            "method" => drop(
                far.send(authorised(Request::new("PURGE", BY_QUERY).host(HOST))).await.expect_status(200),
            ),
            _ => {}
        }
        mesh.converged().await;
        for node in mesh.running() {
            for target in [BY_PATH, BY_QUERY, "/img/a.png?v=1"] {
                let served = get(node, target).await;
                assert_eq!(
                    served.header("x-version"),
                    Some(&*expected.to_string()),
                    "{how}: {target} at {}",
                    node.name()
                );
            }
        }
    }
}
