//! The scripts in `cluster-configs/functions`.

use aws_lc_rs::hmac;
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use serde_json::json;
use starling_tests::require;

use super::*;
use crate::rules::places::database;

fn example(name: &str) -> PathBuf {
    workspace().join("cluster-configs/functions").join(name)
}

#[tokio::test(flavor = "multi_thread")]
async fn countries_groups_tokens_and_tags_work_on_shared_objects() {
    let (origin, dir) = (TestOrigin::start(echo).await, tempfile::tempdir().unwrap());
    let places = dir.path().join("places.mmdb");
    std::fs::write(&places, database("DE")).unwrap();
    let node = builder(&origin, &format!("[geo]\nfiles = [{places:?}]"))
        .args(&["--set", "node.trusted_proxies=127.0.0.1"])
        .start()
        .await;
    let with = async |target, name, value: &str| {
        node.send(Request::get(target).host(HOST).header(name, value)).await
    };

    set_file(&node, &example("country.js"), &[]).await;
    for (address, country) in [("10.0.0.1", "DE"), ("192.0.2.1", "XX")] {
        assert!(
            with("/page", "x-forwarded-for", address)
                .await
                .text()
                .ends_with(&format!("<b data-country>{country}</b>"))
        );
    }
    assert_eq!(origin.count("/page"), 1);

    set_file(&node, &example("ab-test.js"), &["--var", "SHARE=1"]).await;
    let first = get(&node, "/shop").await;
    assert!(first.text() == "/b/shop" && first.joined("set-cookie").starts_with("group=b;"));
    assert!(with("/shop", "cookie", "x=1; group=b").await.is_hit());
    assert_eq!(with("/shop", "cookie", "group=a").await.text(), "/shop");

    set_file(
        &node,
        &example("jwt.js"),
        &["--secret", &format!("JWT_KEY={}", write(&node, "key", "right").display())],
    )
    .await;
    for (key, expires, status) in
        [("right", 1_u64 << 40, 200), ("right", 1 << 41, 200), ("right", 1, 401), ("wrong", 1 << 40, 401)]
    {
        let signed = [json!({ "alg": "HS256" }), json!({ "exp": expires })]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        let signature =
            BASE64.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), signed.as_bytes()));
        with("/members", "authorization", &format!("Bearer {signed}.{signature}"))
            .await
            .expect_status(status);
    }
    with("/members", "authorization", "Bearer nonsense").await.expect_status(401);
    assert_eq!(origin.count("/members"), 1);

    origin.answer(|_| Reply::new(200).body("list"));
    set_file(&node, &example("tags.js"), &[]).await;
    for fetches in 1..=2 {
        for _ in 0..2 {
            assert_eq!(get(&node, "/list?tags=shoes,sale").await.text(), "list");
        }
        assert_eq!(origin.count("/list?tags=shoes,sale"), fetches);
        node.purge(json!({ "service": "site", "tags": ["sale"] })).await;
    }
    assert_eq!(node.send(Request::new("POST", "/other").host(HOST).body("a")).await.text(), "list");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bundled_hono_application_shortens_links() {
    require("hono");
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").start().await;
    let (modules, bundle) = (workspace().join("target/tools/hono/node_modules"), node.dir().join("links.js"));
    let mut esbuild = std::process::Command::new(modules.join(".bin/esbuild"));
    esbuild.env("NODE_PATH", &modules).arg(example("hono.js")).args(["--bundle", "--format=esm"]);
    assert!(esbuild.arg(format!("--outfile={}", bundle.display())).status().unwrap().success());
    set_file(&node, &bundle, &["--var", "TOKEN=right", "--kv", "LINKS"]).await;
    for (token, status) in [("Bearer wrong", 401), ("Bearer right", 201)] {
        let request = Request::new("PUT", "/api/links/docs").host(HOST).header("authorization", token);
        node.send(request.body(r#"{"url":"https://example.org/docs"}"#)).await.expect_status(status);
    }
    assert_eq!(
        get(&node, "/go/docs").await.expect_status(302).header("location"),
        Some("https://example.org/docs")
    );
    get(&node, "/go/none").await.expect_status(404);
    assert_eq!(get(&node, "/site").await.text(), "/site");
}
