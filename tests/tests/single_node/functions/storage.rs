//! What scripts keep: responses in the cache, and values in the store.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use serde_json::json;
use starling_tests::Latch;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_response_obeys_its_fields_and_purges_and_stays_in_its_service() {
    let latch = Latch::new();
    let held = latch.clone();
    let origin = TestOrigin::start(move |_| Reply::new(200).head_waits_at(&held)).await;
    let node = builder(&origin, "").start().await;
    let script = r#"
        const key = new Request(`https://www.example.org${path}`, { headers: request.headers });
        if (request.method === "DELETE") return Response.json(await caches.default.delete(key));
        if (request.method === "GET") return (await caches.default.match(key)) ?? new Response(null, { status: 404 });
        if (path === "/raced") await fetch(url);
        await caches.default.put(key, new Response(request.body, { headers: url.searchParams }));
        return new Response(null, { status: 204 });"#;
    set(&node, script, &[]).await;
    set(&node, script, &["--service", "other"]).await;
    let put = async |target: &str| {
        node.send(Request::new("PUT", target).host(HOST).header("a", "1").body("stored"))
            .await
            .expect_status(204)
    };
    let with = |target, name, value| node.send(Request::get(target).host(HOST).header(name, value));

    put("/a?cache-control=max-age=60&etag=%221%22&cache-tag=one").await;
    let stored = get(&node, "/a").await;
    assert_eq!((&*stored.text(), stored.header("cache-tag")), ("stored", None));
    assert_eq!(with("/a", "range", "bytes=1-2").await.expect_status(206).text(), "to");
    with("/a", "if-none-match", "\"1\"").await.expect_status(304);
    node.send(Request::get("/a").host(OTHER)).await.expect_status(404);
    for purge in [
        json!({ "tags": ["one"] }),
        json!({ "urls": [format!("{HOST}/a")] }),
        json!({ "all": true, "soft": true }),
    ] {
        put("/a?cache-control=public;max-age=60&cache-tag=one").await;
        get(&node, "/a").await.expect_status(200);
        let mut purge = purge;
        purge["service"] = "site".into();
        node.purge(purge).await;
        get(&node, "/a").await.expect_status(404);
    }
    for fields in [
        "cache-control=no-store",
        "cache-control=max-age=0",
        "cache-control=private",
        "cache-control=max-age=60&set-cookie=a",
        "cache-control=max-age=60&vary=a",
    ] {
        put(&format!("/b?{fields}")).await;
        get(&node, "/b").await.expect_status(404);
    }
    with("/b", "a", "1").await.expect_status(200);
    assert_eq!(node.send(Request::new("DELETE", "/b").host(HOST)).await.text(), "true");
    with("/b", "a", "1").await.expect_status(404);

    let purge = async {
        latch.reached(1).await;
        node.purge(json!({ "service": "site", "tags": ["raced"] })).await;
        latch.open();
    };
    tokio::join!(put("/raced?cache-control=max-age=60&cache-tag=raced"), purge);
    get(&node, "/raced").await.expect_status(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_guarded_call_stores_under_an_open_url_stays_behind_the_guard() {
    let origin = TestOrigin::start(echo).await;
    let script = r#"
        const key = new URL("/summary", url);
        if (path.endsWith("/write")) {
            const text = path === "/write" ? "public" : await (await fetch(new URL("/staff/plan", url))).text();
            await caches.default.put(key, new Response(text, { headers: { "cache-control": "max-age=600" } }));
        }
        if (path.endsWith("/delete")) await caches.default.delete(key);
        return (await caches.default.match(key)) ?? new Response("nothing");"#;
    // The second guard covers every URL, though not for these visitors.
    for condition in ["", " or not ip.src in {127.0.0.0/8}"] {
        let guard = format!(
            r#"[[services.rules]]
            when = 'starts_with(http.request.uri.path, "/staff/"){condition}'
            basic_auth.users = ["staff:{{PLAIN}}secret"]"#
        );
        let node = builder(&origin, &guard).start().await;
        set(&node, script, &[]).await;
        for (target, expected) in [
            ("/staff/write", "/staff/plan"),
            ("/staff/read", "/staff/plan"),
            ("/news", "nothing"),
            ("/summary", "nothing"),
            ("/staff/delete", "nothing"),
            // A guarded call still reads and deletes what is open to all.
            ("/write", "public"),
            ("/staff/read", "public"),
            ("/staff/delete", "nothing"),
            ("/news", "nothing"),
        ] {
            let mut request = Request::get(target).host(HOST);
            if target.starts_with("/staff/") {
                request = request.header("authorization", "Basic c3RhZmY6c2VjcmV0");
            }
            assert_eq!(node.send(request).await.text(), expected, "{target}{condition}");
        }
    }
}

/// Puts the origin's response under another host, and answers with what `match` then finds.
const PUT_AND_MATCH: &str = r#"
    const key = "https://elsewhere.invalid/file";
    await caches.default.put(key, await fetch(request));
    return new Response(String(await caches.default.match(key)));"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_response_to_a_link_that_the_key_ignores_is_not_put() {
    let origin = TestOrigin::start(|request: &Received| match request.target.contains("signature") {
        true => Reply::new(200).header("last-modified", "Mon, 01 Jan 2018 00:00:00 GMT").body("file"),
        false => Reply::new(401),
    })
    .await;
    let node = builder(&origin, "key.query_allow = ['a']").start().await;
    set(&node, PUT_AND_MATCH, &[]).await;
    // The second request first tries the target of the key, which the origin refuses.
    for _ in 0..2 {
        assert_eq!(get(&node, "/file?signature=1").await.text(), "undefined");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_response_to_a_password_is_not_put() {
    let origin =
        TestOrigin::start(|_| Reply::new(200).header("cache-control", "max-age=600").body("file")).await;
    let node = builder(&origin, "").start().await;
    set(&node, PUT_AND_MATCH, &[]).await;
    for authorization in ["Basic YTpi", "AWS key:signature"] {
        let request = Request::get("/file").host(HOST).header("authorization", authorization);
        assert_eq!(node.send(request).await.text(), "undefined", "{authorization}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_options_of_a_fetch_cache_the_responses_of_other_hosts() {
    let count = AtomicU32::new(0);
    let origin = TestOrigin::start(move |request| {
        let reply = match request.path() {
            "/fresh" => Reply::new(200).header("cache-control", "max-age=60"),
            "/private" => Reply::new(200).header("cache-control", "private"),
            "/cookie" => Reply::new(200).header("set-cookie", "a=1"),
            "/missing" => Reply::new(404),
            _ => Reply::new(200),
        };
        reply.body(count.fetch_add(1, Relaxed).to_string())
    })
    .await;
    let node = builder(&origin, &format!("[functions]\ngateway = {:?}", origin.url())).start().await;
    set(&node, "return fetch(...await request.json());", &[]).await;
    let fetch = async |url: &str, cf: &Value| {
        let arguments = json!([format!("http://{url}"), { "cf": cf }]).to_string();
        node.send(Request::new("POST", "/").host(HOST).body(arguments)).await.text()
    };
    let minute = json!({ "cacheTtl": 60 });
    for (url, cf, is_cached) in [
        ("api.test/fresh", &json!({}), false),
        ("api.test/fresh", &json!({ "cacheEverything": true }), true),
        ("api.test/fresh", &json!({ "cacheEverything": true, "cacheTtl": 0 }), false),
        ("api.test/", &minute, true),
        ("api.test/private", &minute, false),
        ("api.test/cookie", &minute, false),
        ("api.test/missing", &minute, false),
        ("api.test/missing", &json!({ "cacheTtlByStatus": { "400-404": 60 } }), true),
        (HOST, &minute, false),
    ] {
        assert_eq!(fetch(url, cf).await == fetch(url, cf).await, is_cached, "{url} {cf}");
    }
    printed(&node, "rules, and not `cf`").await;

    let keyed = json!({ "cacheTtl": 60, "cacheKey": "key", "cacheTags": ["one", "two"] });
    let first = fetch("api.test/a", &keyed).await;
    assert_eq!(fetch("api.test/b", &keyed).await, first);
    node.purge(json!({ "service": "site", "tags": ["two"] })).await;
    assert_ne!(fetch("api.test/b", &keyed).await, first);
}

#[tokio::test(flavor = "multi_thread")]
async fn values_have_metadata_pages_and_an_end_and_belong_to_their_service() {
    let origin = TestOrigin::start(echo).await;
    let mut node = builder(&origin, "").start().await;
    let script = r#"
        if (path !== "/fill") return Response.json([await env.KV.get(path.slice(1)), env.KEY]);
        const large = new Uint8Array(300_000).fill(7);
        await Promise.all([
          env.KV.put("a/1", '{"é":1}', { metadata: { by: "é\n" } }), env.KV.put("a/2", ""), env.KV.put("a/3", large),
          env.KV.put("a/4", "deleted"), env.KV.put("short", "soon gone", { expirationTtl: 1 }),
        ]);
        await env.KV.delete("a/4");
        const first = await env.KV.list({ prefix: "a/", limit: 2 });
        const second = await env.KV.list({ prefix: "a/", cursor: first.cursor });
        return Response.json([
          await env.KV.getWithMetadata("a/1", "json"), await env.KV.get("a/2"), (await env.KV.get("a/3", "arrayBuffer")).byteLength,
          await env.KV.get("a/4"), first.keys, first.list_complete, second.keys, second.list_complete,
          await env.KV.put("k".repeat(513), "").catch((error) => error.message),
          [...await env.KV.getWithMetadata(["a/1", "a/4"], "json")], [...await env.KV.get(["a/2", "a/4"])],
        ]);"#;
    let secret = format!("KEY={}", write(&node, "key", "hidden\n").display());
    set(&node, script, &["--kv", "KV=data", "--secret", &secret]).await;
    set(&node, script, &["--kv", "KV=data", "--service", "other"]).await;
    let metadata = json!({ "by": "é\n" });
    let expected = json!([
        { "value": { "é": 1 }, "metadata": metadata, "cacheStatus": null }, "", 300_000, null,
        [{ "name": "a/1", "metadata": metadata }, { "name": "a/2" }], false, [{ "name": "a/3" }], true,
        "KV PUT failed: a key has 1 to 512 bytes, not 513",
        [["a/1", { "value": { "é": 1 }, "metadata": metadata }], ["a/4", null]], [["a/2", ""], ["a/4", null]],
    ]);
    assert_eq!(
        serde_json::from_slice::<Value>(&get(&node, "/fill").await.expect_status(200).body).unwrap(),
        expected
    );
    until("the key expires", async || {
        Some(get(&node, "/short").await.text())
            .filter(|text| text.starts_with("[null"))
            .ok_or_else(String::new)
    })
    .await;

    succeed(&node, &["kv", "put", "data", "typed", "by hand"]).await;
    until("the service's audit log has the write", async || {
        let entries = node.admin_get("/v1/audit?service=site").await.text();
        entries.contains("/v1/kv/site/data/typed").then_some(()).ok_or(entries)
    })
    .await;
    node.restart().await;
    assert_eq!(get(&node, "/typed").await.text(), r#"["by hand","hidden"]"#);
    assert_eq!(node.send(Request::get("/typed").host(OTHER)).await.text(), "[null,null]");
    assert_eq!(succeed(&node, &["kv", "get", "data", "a/1"]).await, r#"{"é":1}"#);
    succeed(&node, &["kv", "delete", "data", "a/1"]).await;
    assert_eq!(succeed(&node, &["kv", "list", "data"]).await, "a/2\na/3\ntyped\n");

    let (backup, fresh) =
        (node.dir().join("backup").display().to_string(), builder(&origin, "").start().await);
    for (command, node) in [("backup", &node), ("restore", &fresh)] {
        let output = starling(&[command, &backup, "--admin", &node.admin_url()]).await;
        assert_eq!(output.code, Some(0), "{output:?}");
    }
    let restored = async || {
        Some(get(&fresh, "/typed").await.text())
            .filter(|text| text == r#"["by hand","hidden"]"#)
            .ok_or_else(String::new)
    };
    until("the restored function runs", restored).await;
}
