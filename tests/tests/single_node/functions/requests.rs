//! What a script sees of a request, and what becomes of its own.

use starling_tests::{H2Client, H3Client, Latch, TestCa, content};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_api_gives_the_results_of_workerd() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").start().await;
    for script in ["api.js", "imports.js", "libraries.js"].map(fixture) {
        set_file(&node, &script, &[]).await;
        let expected: Value =
            serde_json::from_slice(&std::fs::read(script.with_extension("json")).unwrap()).unwrap();
        let found: Value = serde_json::from_slice(&get(&node, "/").await.expect_status(200).body).unwrap();
        let differences =
            expected.as_object().unwrap().iter().filter(|(name, result)| found[name] != **result);
        let differences: Vec<_> =
            differences.map(|(name, result)| format!("{name}:\n{result}\n{}", found[name])).collect();
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }
}

#[test]
fn the_committed_packages_are_those_of_the_lock_file() {
    starling_tests::require("js_packages");
    let script = workspace().join("node/js/build.js");
    assert!(std::process::Command::new("node").arg(script).arg("--check").status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_calls_keep_their_stores_and_what_is_missing_fails_by_name() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").start().await;
    let script = r#"
        import { AsyncLocalStorage } from "node:async_hooks";
        import { readFileSync } from "node:fs";
        const [storage, both] = [new AsyncLocalStorage(), Promise.withResolvers()];
        let calls = 0;
        export default { fetch(request) {
            const [outer, path] = [storage.getStore(), new URL(request.url).pathname];
            return storage.run(path, async () => {
                if (path === "/file") return new Response(void (async () => readFileSync("a"))());
                setTimeout(both.resolve, ++calls === 2 ? 0 : 60000);
                await both.promise;
                await (await fetch(request)).text();
                return new Response(`${outer} ${storage.getStore()} ${process.env.COLOUR}`);
            });
        } }"#;
    set_file(&node, &write(&node, "main.js", script), &["--var", "COLOUR=red"]).await;
    let (one, other) = tokio::join!(get(&node, "/a"), get(&node, "/b"));
    assert_eq!([one.body, other.body], ["undefined /a red", "undefined /b red"]);
    get(&node, "/file").await.expect_status(200);
    printed(&node, "node:fs.readFileSync is not supported").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locale_without_formats_throws_unless_the_script_names_a_fallback() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").start().await;
    let script = r#"
        const format = async () => new Date("2026-03-08").toLocaleDateString(path.slice(1).split(","));
        return new Response(await format().catch((error) => error.name));"#;
    set(&node, script, &[]).await;
    for target in ["/fa", "/ar-EG", "/xx,is-IS", "/hi-u-nu-deva", "/th-u-ca-gregory"] {
        assert_eq!(get(&node, target).await.text(), "NotSupportedError", "{target}");
    }
    assert_eq!(get(&node, "/fa,de").await.text(), "8.3.2026");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_of_node_is_refused_as_a_missing_feature() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").start().await;
    let script = "import { httpServerHandler } from 'cloudflare:node'; export default httpServerHandler({ port: 80 });";
    let output = functions(&node, &["set", "main", write(&node, "main.js", script).to_str().unwrap()]).await;
    assert!(output.stderr.contains("cloudflare:node.httpServerHandler is not supported"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_passes_through_a_script_and_the_cache_over_all_versions() {
    let (origin, ca, dir) = (TestOrigin::start(echo).await, TestCa::new(), tempfile::tempdir().unwrap());
    let node = builder(&origin, "").certificate(&ca.issue(dir.path(), "edge", &[HOST])).start().await;
    let script = r#"
        if (path === "/who") return new Response(`${request.url} ${request.cf.httpProtocol} ${request.headers.get("cf-connecting-ip")}${request.cf.tlsVersion?.padStart(8) ?? ""}`);
        if (path === "/length") return new Response(String((await (await fetch(new URL("/page", url), request)).text()).length));
        if (path === "/missing") return new Response("none", { status: 404, headers: { "cache-control": "max-age=5" } });
        const fetched = await fetch(request);
        const response = new Response(fetched.body, fetched);
        response.headers.set("x-seen", "yes");
        return response;"#;
    set(&node, script, &[]).await;
    let forged = Request::get("/who?a").host(HOST).header("cf-connecting-ip", "192.0.2.1");
    assert_eq!(node.send(forged.clone()).await.text(), format!("http://{HOST}/who?a HTTP/1.1 127.0.0.1"));
    assert!(
        H2Client::connect(node.http()).await.send(&forged).await.unwrap().text().contains("HTTP/2 127.0.0.1")
    );
    let over_http3 = H3Client::connect(&ca, node.https(), HOST).await.unwrap().get("/who").await.unwrap();
    assert!(String::from_utf8(over_http3).unwrap().ends_with("/who HTTP/3 127.0.0.1 TLSv1.3"));
    assert_eq!(get(&node, "/missing").await.expect_status(404).header("cache-control"), Some("max-age=5"));

    let page = get(&node, "/page").await;
    let from_browser =
        |target| Request::get(target).host(HOST).header("accept-encoding", "gzip, deflate, br, zstd");
    let compressed = node.send(from_browser("/page")).await;
    assert!(compressed.is_hit() && compressed.body.len() < page.body.len() / 4);
    assert_eq!(
        (compressed.header("content-encoding"), compressed.header("x-seen")),
        (Some("zstd"), Some("yes"))
    );
    assert_eq!(node.send(from_browser("/length")).await.text(), page.body.len().to_string());
    let head = node.send(Request::new("HEAD", "/page").host(HOST)).await;
    assert_eq!(head.header("content-length"), Some(&*page.body.len().to_string()));
    assert_eq!(node.send(Request::get("/page").host(HOST).header("range", "bytes=3-6")).await.text(), "text");
    assert_eq!(node.send(Request::new("POST", "/form").host(HOST).body("a=1")).await.text(), "/forma=1");
    let fetches = origin.count("/page");
    node.purge(serde_json::json!({ "urls": [format!("{HOST}/page")] })).await;
    get(&node, "/page").await.expect_status(200);
    assert_eq!(origin.count("/page"), fetches + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_stream_in_both_directions_and_a_client_that_leaves_cancels_them() {
    let latch = Latch::new();
    let held = latch.clone();
    let origin = TestOrigin::start(move |request| match request.path() {
        "/slow" => Reply::new(200).body("first second").chunked().body_waits_at(5, &held),
        _ => Reply::new(200).body(request.body.clone()),
    })
    .await;
    let node = builder(&origin, "").start().await;
    let script = r#"
        if (path === "/endless") {
          const pull = (out) => scheduler.wait(1).then(() => out.enqueue(new Uint8Array(1000)));
          return new Response(new ReadableStream({ pull, cancel: () => console.log("cancelled") }));
        }
        if (path === "/short") {
          const { readable, writable } = new FixedLengthStream(10);
          new Response("short").body.pipeTo(writable);
          return new Response(readable);
        }
        const fetched = await fetch(request, { body: request.body?.pipeThrough(new TransformStream()) });
        return new Response(fetched.body.pipeThrough(new TransformStream()), fetched);"#;
    set(&node, script, &["--memory", "8MiB"]).await;
    let body = content(7, 12 << 20);
    assert!(node.send(Request::new("PUT", "/large").host(HOST).body(body.clone())).await.body == body);

    for target in ["/slow", "/endless"] {
        let mut connection = node.connect().await;
        connection.begin(&Request::get(target).host(HOST)).await.unwrap();
        connection.read_exactly(8, &mut |_| {}).await.expect("the first chunk arrives before the last");
    }
    assert_eq!(printed(&node, "cancelled").await["reason"], "after-response");
    latch.open();
    assert!(node.try_send(Request::get("/short").host(HOST)).await.is_err(), "a short body looks complete");
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_guard_the_function_and_shape_its_requests() {
    let origin = TestOrigin::start(|request| match request.path() {
        "/auth" => Reply::new(200).header("x-user", &request.joined("x-token")),
        _ => Reply::cacheable(format!(
            "{} {}{}",
            request.target,
            request.joined("x-user"),
            request.joined("cookie")
        )),
    })
    .await;
    let keys = format!(
        r#"rules = [
            {{ when = 'http.request.uri.path eq "/closed"', respond = 403 }},
            {{ when = 'http.request.uri.path eq "/limited"', limit = {{ requests = 2, per = "1h", count = "misses" }} }},
            {{ when = 'http.request.uri.path eq "/mine"', forward_auth = {{ url = "{}/auth", copy_headers = ["x-user"] }} }},
            {{ drop_cookies = ["*"], response_headers = [{{ add = "x-ruled", value = "1" }}] }},
        ]"#,
        origin.url()
    );
    let node = builder(&origin, &keys).start().await;
    let script = r#"
        const fetched = await fetch(path === "/mine" ? new URL("/profile", url) : url, request);
        return new Response(`${await fetched.text()}|${request.headers.get("cookie")}`, fetched);"#;
    set(&node, script, &["--when", r#"not http.request.uri.path wildcard "/static/*""#]).await;
    let response = node.send(Request::get("/a").host(HOST).header("cookie", "id=1")).await;
    assert_eq!((&*response.text(), &*response.joined("x-ruled")), ("/a |id=1", "1"));
    assert_eq!(get(&node, "/static/a").await.text(), "/static/a ");
    assert!(
        get(&node, "/static/../a").await.text().ends_with("|null"),
        "another reading of the path evades the function"
    );
    get(&node, "/closed").await.expect_status(403);
    for (query, status) in [(1, 200), (1, 200), (2, 200), (3, 429), (1, 200)] {
        get(&node, &format!("/limited?{query}")).await.expect_status(status);
    }
    for user in ["ann", "bob", "ann", "ann"] {
        let request = Request::get("/mine").host(HOST).header("x-token", user).header("x-user", "root");
        assert_eq!(node.send(request).await.text(), format!("/profile {user}|null"));
    }
    assert_eq!(
        origin.count("/profile"),
        3,
        "one fetch for each user, and one confirmation without the token"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_origins_and_allowed_addresses_are_reached_also_after_a_redirect() {
    let private = TestOrigin::start(echo).await;
    let (port, location) = (private.address().port(), private.url());
    let origin = TestOrigin::start(move |request| match request.path() {
        "/away" => Reply::new(302).header("location", &location),
        "/near" => Reply::new(303).header("location", "/direct"),
        _ => echo(request),
    })
    .await;
    let script = r#"return fetch(url.searchParams.get("to")).catch((error) => new Response(error.message, { status: 403 }));"#;
    let closed = ["127.0.0.1", "localhost", "0x7f.1", "2130706433", "[::ffff:127.0.0.1]"]
        .map(|host| format!("http://{host}:{port}/"));
    let node = builder(&origin, "").start().await;
    set(&node, script, &[]).await;
    for url in closed.iter().chain([&format!("{}/away", origin.url()), &format!("http://{HOST}/away")]) {
        let refusal = get(&node, &format!("/?to={url}")).await.expect_status(403).text();
        assert!(refusal.contains("is outside the grant"), "{url}: {refusal}");
    }
    get(&node, "/?to=file:///etc/hostname").await.expect_status(403);
    assert_eq!(private.total(), 0);
    assert_eq!(get(&node, &format!("/?to={}/near", origin.url())).await.text(), "/direct");

    let open = builder(&origin, "[functions]\nallow_networks = [\"127.0.0.1/32\"]").start().await;
    set(&open, script, &[]).await;
    for url in &closed[..2] {
        get(&open, &format!("/?to={url}")).await.expect_status(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_that_calls_itself_through_the_network_is_stopped() {
    let origin = TestOrigin::start(echo).await;
    let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let node =
        builder(&origin, &format!("[functions]\ngateway = \"http://{address}\"")).http(address).start().await;
    for (service, host) in [("site", OTHER), ("other", HOST)] {
        set(&node, &format!("return fetch('https://{host}/');"), &["--service", service]).await;
    }
    get(&node, "/").await.expect_status(503);
    printed(&node, "has passed 8 functions").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_share_a_promise_keep_their_own_clients_and_work_goes_on_after_a_response() {
    let latch = Latch::new();
    let held = latch.clone();
    let origin = TestOrigin::start(move |request| match request.path() {
        "/key" => Reply::new(200).head_waits_at(&held),
        _ => Reply::new(200).body(request.joined("x-forwarded-for")),
    })
    .await;
    let node = builder(&origin, "").args(&["--set", "node.trusted_proxies=127.0.0.1"]).start().await;
    let script = r#"
        if (path === "/count") return new Response(String(globalThis.waiting));
        globalThis.waiting = (globalThis.waiting ?? 0) + 1;
        await (globalThis.key ??= fetch(new URL("/key", url)));
        const response = await fetch(request);
        if (path === "/second") await scheduler.wait(50);
        ctx.waitUntil(scheduler.wait(1).then(() => fetch(new URL(`${path}/later`, url))));
        return response;"#;
    set(&node, script, &[]).await;
    let from =
        |target, address| node.send(Request::get(target).host(HOST).header("x-forwarded-for", address));
    let second = async {
        latch.reached(1).await;
        from("/second", "192.0.2.2").await
    };
    let open = async {
        until("both wait", async || {
            Some(get(&node, "/count").await.text()).filter(|count| count == "2").ok_or_else(String::new)
        })
        .await;
        latch.open();
    };
    let (first, second, ()) = tokio::join!(from("/first", "192.0.2.1"), second, open);
    assert_eq!([first.text(), second.text()], ["192.0.2.1", "192.0.2.2"]);
    origin.asked("/second/later", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_url_of_an_image_evades_no_function() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "images = {}").start().await;
    let script =
        r#"return path.startsWith("/private/") ? new Response(null, { status: 401 }) : fetch(url, request);"#;
    for when in [r#"http.request.uri.path wildcard "/private/*""#, "true"] {
        set(&node, script, &["--when", when]).await;
        get(&node, "/cdn-cgi/image/width=100/private/a.png").await.expect_status(401);
        for before in ["/x/..", "/cdn-cgi/image/width=100"] {
            get(&node, &format!("{before}/cdn-cgi/image/width=100/private/a.png")).await;
        }
    }
    assert!(origin.requests().iter().all(|request| !request.target.starts_with("/private/")));
    assert_eq!(get(&node, "/cdn-cgi/image/width=100/public.txt").await.text(), "/public.txt");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_keeps_its_own_errors_its_private_responses_and_the_spelling_of_urls() {
    let origin =
        TestOrigin::start(
            |request| if request.path() == "/down" { Reply::drop_connection() } else { echo(request) },
        )
        .await;
    let node = builder(&origin, "rules = [{ browser_ttl_ms = \"1h\" }]").start().await;
    let script = r#"
        if (path === "/down") return new Response("sorry", await fetch(request).then(({ status }) => ({ status })));
        if (path === "/signed") return fetch(`${env.ORIGIN}/%7Ea?%7e`);
        return new Response("mine", { headers: { "cache-control": "private" } });"#;
    set(&node, script, &["--var", &format!("ORIGIN={}", origin.url())]).await;
    let from_browser = Request::get("/down").host(HOST).header("accept", "text/html");
    assert_eq!(node.send(from_browser).await.expect_status(502).text(), "sorry");
    assert_eq!(get(&node, "/mine").await.header("cache-control"), Some("private"));
    assert_eq!(get(&node, "/signed").await.text(), "/%7Ea?%7e");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_passes_through_a_function() {
    let switch = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\nframe";
    let origin = TestOrigin::start(move |_| Reply::raw(switch)).await;
    let node = builder(&origin, "").start().await;
    set(&node, "const response = await fetch(request); return new Response(response.body, response);", &[])
        .await;
    let mut connection = node.connect().await;
    connection
        .write(Request::get("/").header("connection", "upgrade").header("upgrade", "websocket").encode(HOST))
        .await
        .unwrap();
    let (head, mut frame) = (connection.read_head().await.unwrap(), Vec::new());
    connection.read_exactly(5, &mut |piece| frame.extend_from_slice(piece)).await.unwrap();
    assert_eq!((head.status, head.header("upgrade"), &frame[..]), (101, Some("websocket"), &b"frame"[..]));
}

#[tokio::test]
async fn a_function_that_may_reach_the_admin_listener_needs_a_token() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "[functions]\nallow_networks = ['127.0.0.0/8']").start().await;
    set(&node, &format!("return fetch('{}/v1/status');", node.admin_url()), &[]).await;
    get(&node, "/").await.expect_status(401);
}

#[tokio::test]
async fn a_connection_on_which_a_function_logged_in_serves_no_other_request() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").start().await;
    let script = format!(
        "for (const authorization of ['Negotiate alice', 'Bearer bob', 'Bearer bob'])
            await (await fetch('{}/', {{ method: 'POST', headers: {{ authorization }} }})).text();
        return new Response();",
        origin.url()
    );
    set(&node, &script, &[]).await;
    get(&node, "/").await.expect_status(200);
    let requests = origin.requests();
    assert!(requests[1..].iter().all(|later| later.connection != requests[0].connection));
}
