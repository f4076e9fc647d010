//! `starling push`, and a bucket as a web site.

use serde_json::json;
use starling_tests::{Reply, TestOrigin};

use super::*;

#[tokio::test]
async fn a_pushed_directory_is_served_as_a_static_site() {
    let node = lone_node("").await;
    visit(&node, "/").await.expect_status(404);
    let script = "let a = 1;\n".repeat(500);
    let dir = directory([
        ("index.html", "home"),
        ("about.html", "about"),
        ("docs/index.html", "docs"),
        ("404.html", "lost"),
        ("a b+é%.txt", "odd"),
        ("empty", ""),
        ("assets/app.js", &script),
        (".env", "secret"),
        (".well-known/security.txt", "contact"),
        ("_redirects", "/old/* /:splat 302\n/app/* /index.html 200\n"),
        ("_headers", "/assets/*\n  Cache-Control: max-age=600\n"),
    ]);
    push(&node, &[path(&dir)]).await;
    for (target, status, body) in [
        ("/", 200, "home"),
        ("/about?utm=1", 200, "about"),
        ("/docs/", 200, "docs"),
        ("/a%20b+%C3%A9%25.txt", 200, "odd"),
        ("/empty", 200, ""),
        ("/app/deep/link", 200, "home"),
        ("/.well-known/security.txt", 200, "contact"),
        ("/.env", 404, "lost"),
        ("/_headers", 404, "lost"),
    ] {
        assert_eq!(visit(&node, target).await.expect_status(status).text(), body, "{target}");
        assert!(visit(&node, target).await.is_hit(), "{target}");
    }
    for (target, status, location) in
        [("/docs?a=1", 301, "/docs/?a=1"), ("/old/x", 302, "/x"), ("/old//x.example", 302, "/x.example")]
    {
        assert_eq!(visit(&node, target).await.expect_status(status).header("location"), Some(location));
    }
    let home = visit(&node, "/").await;
    assert_eq!(
        (home.header("content-type"), home.header("surrogate-key")),
        (Some("text/html; charset=utf-8"), None)
    );
    node.get_with("/", &[("if-none-match", home.header("etag").unwrap())]).await.expect_status(304);
    let script = until("the script is compressed", async || {
        let response = node.get_with("/assets/app.js", &[("accept-encoding", "br")]).await;
        if response.header("content-encoding") == Some("br") {
            Ok(response)
        } else {
            Err(response.cache_status())
        }
    });
    assert_eq!(script.await.header("cache-control"), Some("max-age=600"));
    assert_ne!(visit(&node, "/assets/gone.js").await.header("cache-control"), Some("max-age=600"));
    assert_eq!(node.send(Request::new("HEAD", "/about")).await.header("content-length"), Some("5"));
    node.send(Request::new("PUT", "/index.html").body("defaced")).await.expect_status(405);
}

#[tokio::test]
async fn a_release_sends_and_purges_only_what_differs_and_can_be_rolled_back() {
    let mut node = lone_node("").await;
    let first = directory([("same", "same"), ("changed", "one"), ("removed", "r")]);
    let second = directory([("same", "same"), ("changed", "two"), ("added", "a")]);
    let site = async |node: &Node| {
        [
            visit(node, "/changed?v").await.text(),
            visit(node, "/added").await.text(),
            visit(node, "/removed").await.text(),
        ]
    };
    push(&node, &[path(&first), "-m", "first"]).await;
    visit(&node, "/same").await;
    let dry = try_push(&node.admin_url(), &[path(&second), "--dry-run"]).await.stdout;
    assert!(dry.starts_with("+ added\n~ changed\n- removed\n") && dry.contains("4 B to upload"), "{dry}");
    assert_eq!(site(&node).await, ["one", "Not Found\n", "r"]);

    for upload_bytes in [4, 0] {
        let answer = push(&node, &[path(&second)]).await;
        assert_eq!(
            json!([answer["release"], answer["upload_bytes"], answer["copies"]]),
            json!([2, upload_bytes, 1])
        );
    }
    assert_eq!(site(&node).await, ["two", "a", "Not Found\n"]);
    assert!(visit(&node, "/same").await.is_hit());

    assert_eq!(push(&node, &["--rollback"]).await["release"], 1);
    node.kill9().await;
    node.restart().await;
    assert_eq!(site(&node).await, ["one", "Not Found\n", "r"]);
    let oldest = &push(&node, &["--list"]).await["releases"][1];
    assert_eq!(json!([oldest["current"], oldest["message"], oldest["files"]]), json!([true, "first", 3]));

    let (broken, hidden) = (directory([("_redirects", "\n/a")]), directory([(".git/HEAD", "x")]));
    for (argument, says) in
        [("--rollback", "no earlier release"), (path(&broken), "line 2"), (path(&hidden), "no files")]
    {
        let output = try_push(&node.admin_url(), &[argument]).await;
        assert!(output.code == Some(1) && output.stderr.contains(says), "{output:?}");
    }
    push(&node, &["--rollback", "2"]).await;
    assert_eq!(site(&node).await, ["two", "a", "Not Found\n"]);
}

#[tokio::test]
async fn the_origin_answers_for_what_the_bucket_does_not_have() {
    let origin =
        TestOrigin::start(|_| Reply::new(200).header("cache-control", "max-age=3600").body("origin")).await;
    let node =
        lone_node(&format!("origins = [\"{}\"]\npolicy.tag_headers = [\"xkey\"]\n", origin.url())).await;
    put(&node, "/a", "bucket").await.expect_status(200);
    assert_eq!([visit(&node, "/a").await.text(), visit(&node, "/b/").await.text()], ["bucket", "origin"]);
    assert_eq!(origin.total(), 1);
    put(&node, "/b/index.html", "bucket").await.expect_status(200);
    delete(&node, "/a").await;
    assert_eq!([visit(&node, "/a").await.text(), visit(&node, "/b/").await.text()], ["origin", "bucket"]);
    node.purge(json!({ "urls": [format!("http://{HOST}/b/")] })).await;
    assert!(!visit(&node, "/b/").await.is_hit());
    assert_eq!(node.send(Request::new("POST", "/b/").body("form")).await.text(), "origin");
}

#[tokio::test]
async fn requests_that_bypass_the_cache_get_conditions_and_ranges_from_the_bucket() {
    let node = lone_node("bypass = [{ path_prefix = \"/\" }]\n").await;
    let etag = put(&node, "/a", "abcdef").await.expect_status(200).joined("etag");
    let mut connection = node.connect().await;
    let part = || Request::get("/a").header("range", "bytes=1-2");
    for (request, status, body) in [
        (Request::new("HEAD", "/a"), 200, ""),
        (Request::get("/a").header("if-none-match", &etag), 304, ""),
        (Request::get("/a").header("if-match", "\"other\""), 412, "Precondition Failed\n"),
        (part().header("if-range", &etag), 206, "bc"),
        (part().header("if-range", "\"other\""), 200, "abcdef"),
    ] {
        assert_eq!(connection.send(&request).await.unwrap().expect_status(status).text(), body);
    }
}
