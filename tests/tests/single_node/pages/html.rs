//! Where pages are rewritten, and what that does to their heads.

use serde_json::json;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_page_is_rewritten_once_and_stays_revalidatable() {
    let text = format!("<head></head><img src=\"http://{HOST}/a\"><img src=\"http://cdn.example.org/b\">");
    let expected = format!(
        "<head><script src=\"/s.js\" nonce=\"n1\" defer></script></head>\
         <img src=\"https://{HOST}/a\"><img src=\"https://cdn.example.org/b\" loading=\"lazy\">"
    );
    let (original, compressed) = (text.clone(), gzip(&text).await);
    let origin = TestOrigin::start(move |request| {
        let file = Reply::file(request, text.clone().into(), "\"1\"");
        match request.path() {
            "/gzip" => Reply::new(200).header("content-encoding", "gzip").body(compressed.clone()),
            "/no-transform" => file.header("cache-control", "no-transform"),
            _ => file,
        }
        .header("content-type", "text/html")
        .header("content-security-policy", "script-src 'nonce-n1'")
    })
    .await;
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().unwrap());
    let keys = r#"bypass = [{ path_prefix = "/bypassed" }]
        html = { https_hosts = ["cdn.example.org"], lazy_images = true, eager_images = 1, script = "/s.js" }"#;
    let node = shop(&origin, keys).certificate(&ca.issue(dir.path(), "shop", &[HOST])).start().await;
    let send = async |method, target, fields: &[(&str, &str)]| {
        let (mut connection, ..) = ca.connect(node.https(), HOST, &["http/1.1"]).await.unwrap();
        connection.send(&request(method, target, fields)).await.unwrap()
    };

    let first = send("GET", "/", &[]).await;
    let etag = first.joined("etag");
    assert_eq!((first.text(), &etag[..2], first.header("accept-ranges")), (expected.clone(), "W/", None));
    assert!(send("GET", "/", &[]).await.is_hit());
    for method in ["GET", "HEAD"] {
        node.purge(json!({ "service": "shop", "all": true, "soft": true })).await;
        send(method, "/", &[]).await.expect_status(200);
        assert_eq!(send("GET", "/", &[]).await.text(), expected);
    }
    let rewrites = node.metrics().await.get("starling_content_responses_total", &[("feature", "html")]);
    // A HEAD cannot validate a purged body, so a GET follows it.
    assert_eq!((rewrites, origin.count("/")), (Some(1.0), 4));

    for target in ["/", "/bypassed"] {
        assert_eq!(
            send("GET", target, &[("if-none-match", &etag)]).await.expect_status(304).joined("etag"),
            etag
        );
    }
    assert_eq!(send("GET", "/bypassed", &[("range", "bytes=0-9")]).await.expect_status(200).text(), expected);
    assert_eq!(decoded(&send("GET", "/gzip", &[BROWSER]).await).await, expected);
    assert_eq!(send("GET", "/no-transform", &[]).await.text(), original);
    assert!(!get(&node, "/", &[]).await.text().contains("https:"));
}
