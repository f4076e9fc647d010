//! `starling functions`.

use starling_tests::{Sidecar, try_send};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_does_not_load_is_refused_and_a_rollback_keeps_the_secrets() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").start().await;
    let secret = |value| format!("KEY={}", write(&node, "key", value).display());
    let changed = set(
        &node,
        "return new Response(`one ${env.A} ${env.KEY}`);",
        &["--var", "A=a=1", "--secret", &secret("leaked")],
    )
    .await;
    assert_eq!(changed, "site/main runs version 1 on 1 of 1 nodes\n");
    for (script, message) in [
        ("export default {\n  fetch() {\n    return 1 +* 2;\n  }\n}", "bad.js:3"),
        ("\nnull.x;\nexport default { fetch() {} }", "bad.js:2"),
        ("import { Hono } from 'hono';\nexport default { fetch() {} }", "hono"),
        ("await fetch('https://example.org');\nexport default { fetch() {} }", "only possible in a handler"),
        ("export const fetch = () => {};", "no handler"),
        ("for (;;);", "of CPU to load"),
    ] {
        let refused =
            functions(&node, &["set", "main", &write(&node, "bad.js", script).display().to_string()]).await;
        assert!(refused.code == Some(1) && refused.stderr.contains(message), "{script}: {refused:?}");
    }
    let main = node.dir().join("main.js").display().to_string();
    for (arguments, message) in [
        (&["set", "second", &main][..], "takes all requests already"),
        (&["set", "main", "/dev/zero"], "larger than the limit"),
        (&["kv", "put", "DATA", "key", "--file", "/dev/zero"], "larger than the limit"),
        (&["set", "second"], "needs its code"),
        (&["set", "main", "--when", "http.response.code eq 200"], "before there is a response"),
        (&["set", "main", &main, "--service", "none"], "no service"),
        (&["rollback", "main"], "no such version"),
    ] {
        let refused = functions(&node, arguments).await;
        assert!(refused.code == Some(1) && refused.stderr.contains(message), "{arguments:?}: {refused:?}");
    }
    assert_eq!(get(&node, "/").await.text(), "one a=1 leaked");

    set(
        &node,
        "return new Response(`two ${env.A} ${env.KEY}`);",
        &["--unset", "A", "--secret", &secret("rotated")],
    )
    .await;
    assert_eq!(get(&node, "/").await.text(), "two undefined rotated");
    succeed(&node, &["rollback", "main"]).await;
    assert_eq!(get(&node, "/").await.text(), "one a=1 rotated");
    succeed(&node, &["set", "second", &main, "--when", r#"http.request.uri.path eq "/second""#]).await;
    assert_eq!(get(&node, "/second").await.text(), "two undefined undefined");

    let shown = succeed(&node, &["show", "main"]).await + &succeed(&node, &[]).await;
    assert!(
        shown.contains("* 1") && shown.contains("secret KEY") && shown.contains("all requests"),
        "{shown}"
    );
    let audit = starling(&["audit", "--admin", &node.admin_url()]).await.stdout;
    assert!(audit.contains("function main, version 2"), "{audit}");
    assert!(![shown, audit, node.admin_json("/v1/functions").await.to_string()].concat().contains("rotated"));
    succeed(&node, &["delete", "main"]).await;
    assert_eq!(get(&node, "/plain").await.text(), "/plain");
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_follows_its_file_and_prints_the_console() {
    let (dir, address) = (
        tempfile::tempdir().unwrap(),
        std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap(),
    );
    let file = dir.path().join("a.js");
    let save = |text: &str| {
        let script = format!(
            "addEventListener('fetch', (event) => {{ console.log('%s!', A, {{ b: [1] }}); event.respondWith(new Response('{text}')); }});"
        );
        std::fs::write(&file, script).unwrap();
    };
    save("first");
    let mut dev = Sidecar::start(&[
        "functions",
        "dev",
        &file.display().to_string(),
        "--listen",
        &address.to_string(),
        "--var",
        "A=printed",
    ]);
    for text in ["first", "second one"] {
        save(text);
        let answers = async || {
            try_send(address, Request::get("/"))
                .await
                .ok()
                .filter(|response| response.text() == text)
                .ok_or_else(String::new)
        };
        until("the saved script answers", answers).await;
    }
    dev.until("the console is shown", |lines| lines.iter().any(|line| line == "  printed! { b: [1] }")).await;
    dev.signal("INT").await;
    assert_eq!(dev.exited().await, Some(0));
    assert!(try_send(address, Request::get("/")).await.is_err(), "its node still runs");
}
