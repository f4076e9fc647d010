//! What the edge adds to the language: lifetimes, rules, limits and streaming.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use starling_tests::{H2Client, H3Client, starling};

use super::*;

fn include(src: &str) -> String {
    format!("<esi:include src=\"{src}\"/>")
}

/// Serves the templates as `/page/0` and so on.
async fn origin_with(templates: Vec<String>, fragment: fn(&Received) -> Reply) -> TestOrigin {
    TestOrigin::start(move |request| match request.path().strip_prefix("/page/") {
        Some(number) => page(&templates[number.parse::<usize>().unwrap()]),
        None => fragment(request),
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_announced_page_is_assembled_for_every_kind_of_request() {
    let (text, template) = ("<p>text</p>".repeat(200), format!("{}@", include("/menu")));
    let (template, expected) = (template.replace('@', &text), format!("menu{text}"));
    let menu = gzip("menu").await;
    let origin = TestOrigin::start(move |request| {
        let file = Reply::file(request, template.clone().into(), "\"1\"").header("content-type", "text/html");
        match request.path() {
            "/menu" => Reply::new(200)
                .header("cache-control", "max-age=60")
                .header("vary", "Accept-Language")
                .header("content-encoding", "gzip")
                .body(menu.clone()),
            "/unannounced" => file.header("starling-esi", &"0".repeat(64)),
            _ => file.header("surrogate-control", "content=\"ESI/1.0\""),
        }
    })
    .await;
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().unwrap());
    let node = shop(&origin, "").certificate(&ca.issue(dir.path(), "shop", &[HOST])).start().await;

    let conditions = [("range", "bytes=0-9"), ("if-none-match", "\"1\"")];
    for fields in [&conditions[..1], &conditions[1..], &conditions[..1], &[BROWSER], &[BROWSER]] {
        let response = get(&node, "/", fields).await.expect_status(200);
        assert_eq!(decoded(&response).await, expected, "{fields:?}");
        assert_eq!(response.header("content-encoding").is_some(), fields == [BROWSER]);
        for name in ["etag", "accept-ranges", "starling-esi", "surrogate-control"] {
            assert_eq!(response.header(name), None, "{name}");
        }
    }
    assert!(origin.last("/").unwrap().joined("surrogate-capability").contains("ESI/1.0"));
    assert_eq!(node.send(request("HEAD", "/", &[])).await.header("content-length"), None);
    assert_eq!(node.send(request("POST", "/form", &[]).body("a=1")).await.text(), expected);
    assert_eq!(origin.last("/menu").unwrap().method, "GET");
    assert!(get(&node, "/unannounced", &[]).await.text().starts_with("<esi:include"));

    let over_http2 = H2Client::connect(node.http()).await.send(&request("GET", "/", &[])).await.unwrap();
    assert_eq!(over_http2.text(), expected);
    let over_http3 = H3Client::connect(&ca, node.https(), HOST).await.unwrap();
    for _ in 0..2 {
        assert_eq!(over_http3.get("/").await.unwrap(), expected.as_bytes());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_is_shared_no_more_than_its_fragments() {
    let templates = ["/menu", "/cart", "/keyed", "/missing"].map(include).into_iter();
    let templates = templates.chain(["<esi:vars>$(HTTP_COOKIE{name})</esi:vars>".to_owned()]);
    let origin = origin_with(templates.collect(), |request| {
        let reply = Reply::new(200).body(request.joined("cookie"));
        match request.path() {
            "/menu" => {
                reply.header("cache-control", "max-age=600").header("vary", "Accept-Language").body("menu")
            }
            "/cart" => reply.header("cache-control", "private").header("set-cookie", "name=eve"),
            "/keyed" => reply.header("cache-control", "max-age=600"),
            _ => Reply::drop_connection(),
        }
    })
    .await;
    let keys = r#"esi = true
        rules = [
            { when = 'starts_with(http.request.uri.path, "/page/")', keep_cookies = [] },
            { when = 'http.request.uri.path eq "/keyed"', key = ['http.request.cookies["name"][0]'] },
        ]"#;
    let node = shop(&origin, keys).start().await;

    let counted = async |requests| {
        node.metric_is("starling_requests_by_path_total", &[], requests).await;
        node.metrics().await
    };
    get(&node, "/page/0", &[]).await;
    let before = counted(1.0).await;
    let shared = get(&node, "/page/0", &[]).await;
    let max_age =
        shared.joined("cache-control").strip_prefix("max-age=").map(|seconds| seconds.parse().unwrap());
    assert!(max_age.is_some_and(|seconds: u32| (500..700).contains(&seconds)), "{shared:?}");
    assert_eq!((shared.text(), shared.joined("vary")), ("menu".into(), "Accept-Language".into()));
    let after = counted(2.0).await;
    let grown =
        |name, labels: &[_]| after.get(name, labels).unwrap() - before.get(name, labels).unwrap_or(0.0);
    assert_eq!(grown("starling_requests_by_path_total", &[("path", "fast")]), 1.0);
    let saved_bytes = grown("starling_content_saved_bytes_total", &[("service", "shop"), ("feature", "esi")]);
    assert_eq!(saved_bytes as usize, include("/menu").len() + "menu".len());

    for name in ["ann", "bob", "ann"] {
        let cookie = format!("name={name}");
        for (target, expected) in
            [("/page/1", &*cookie), ("/page/2", &cookie), ("/page/3", ""), ("/page/4", name)]
        {
            let response = get(&node, target, &[("cookie", &cookie)]).await;
            let control = response.joined("cache-control");
            assert!(control.contains("private") && !control.contains("max-age"), "{target}: {control}");
            assert_eq!((&*response.text(), response.header("set-cookie")), (expected, None));
        }
    }
    assert_eq!((origin.count("/page/1"), origin.count("/cart")), (1, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fragment_has_only_the_identity_and_signature_that_its_own_rules_check() {
    let origin = origin_with(vec![include("/open") + &include("/guarded")], |request| match request.path() {
        "/auth" => Reply::new(200).header("x-user", &request.joined("cookie")),
        _ => Reply::cacheable(format!("[{}]", request.joined("x-user"))),
    })
    .await;
    let keys = format!(
        r#"esi = true
        rules = [
            {{ when = 'http.request.uri.path in {{"/page/0" "/guarded"}}', forward_auth = {{ url = "{}/auth", copy_headers = ["x-user"] }} }},
            {{ when = 'http.request.uri.path eq "/paid"', signed = {{ keys = [{{ id = "a", key = "sixteen characters" }}] }} }},
        ]"#,
        origin.url()
    );
    let node = shop(&origin, &keys).start().await;
    for name in ["ann", "bob"] {
        assert_eq!(get(&node, "/page/0", &[("cookie", name)]).await.text(), format!("[][{name}]"));
    }

    let (url, config) = (format!("http://{HOST}/paid"), node.dir().join("starling.toml"));
    let signed = starling(&["sign", &url, "--config", &config.to_string_lossy()]).await.stdout;
    origin.answer(move |request| match request.path() {
        "/paid" => Reply::cacheable("paid"),
        _ => page(include(signed.trim())),
    });
    // A page that waits long for a fragment gets `no-store`, so the fragment is fetched first.
    assert_eq!(get(&node, "/article", &[]).await.text(), "paid");
    let paid = get(&node, "/article", &[]).await;
    assert_eq!((&*paid.text(), &*paid.joined("cache-control")), ("paid", "private, no-cache"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_cookie_admits_a_page_and_its_fragments() {
    let origin = origin_with(vec![include("/part")], |_| Reply::cacheable("paid")).await;
    let keys = r#"esi = true
        rules = [{ when = 'true', signed = { keys = [{ id = "a", key = "sixteen characters" }] } }]"#;
    let node = shop(&origin, keys).start().await;
    let (url, config) = (format!("http://{HOST}/"), node.dir().join("starling.toml"));
    let config = config.to_string_lossy();
    let signed = starling(&["sign", &url, "--prefix", "/", "--cookie", "--config", &config]).await.stdout;
    assert_eq!(get(&node, "/page/0", &[("cookie", signed.trim())]).await.text(), "paid");
}

#[tokio::test(flavor = "multi_thread")]
async fn includes_obey_the_rules_and_limits_and_have_fallbacks() {
    let attempt = |attempt: String| {
        format!("<esi:try><esi:attempt>a{attempt}</esi:attempt><esi:except>except</esi:except></esi:try>")
    };
    let cases = [
        (include("/page/0") + "a", "a".repeat(6)),
        (include("/a").repeat(300), "/a".repeat(256)),
        (include("/closed") + &include("/inner"), "/inner".into()),
        (include("http://other.example.org/a") + &include("ftp://shop.example.org/a"), String::new()),
        (
            "<esi:include src='/error' alt='/b'/><esi:include src='/error' onerror='continue'/>".into(),
            "/b".into(),
        ),
        (attempt(include("/a")) + &attempt(include("/error")), "a/aexcept".into()),
        (include(".././../a") + &include("./../b") + &include("//shop.example.org/c"), "/a/b/c".into()),
        (attempt(include("/long").repeat(17)), "except".into()),
    ];
    let mut templates: Vec<_> = cases.iter().map(|(template, _)| template.clone()).collect();
    templates.extend(["<esi:vars>".repeat(17), include("/a") + &" ".repeat(5 << 20), " ".repeat(5 << 20)]);
    let origin = origin_with(templates, |request| match request.path() {
        "/error" => Reply::new(500).body("error"),
        "/long" => Reply::cacheable(vec![b'a'; 1 << 20]),
        path => Reply::cacheable(path.to_owned()),
    })
    .await;
    let keys = r#"esi = true
        rules = [
            { when = 'http.request.uri.path eq "/closed"', respond = 403 },
            { when = 'http.request.uri.path eq "/inner" and not has_key(http.request.headers, "starling-esi-depth")', respond = 403 },
        ]"#;
    let node = shop(&origin, keys).start().await;
    for (number, (template, expected)) in cases.iter().enumerate() {
        assert!(get(&node, &format!("/page/{number}"), &[]).await.text() == *expected, "{template}");
    }
    get(&node, "/inner", &[("starling-esi-depth", "1")]).await.expect_status(403);
    assert!(get(&node, "/page/0", &[]).await.cache_status().contains("detail=esi-limit"));
    assert!(get(&node, "/page/8", &[]).await.expect_status(502).text().contains("nested more than 16 deep"));
    assert!(get(&node, "/page/9", &[]).await.expect_status(502).text().contains("at most 4 MiB"));
    assert_eq!(get(&node, "/page/10", &[]).await.body.len(), 5 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_streams_while_its_fragments_are_fetched_in_parallel() {
    let latch = Latch::new();
    let held = latch.clone();
    let origin = TestOrigin::start(move |request| match request.path() {
        "/" => page(format!("<head>{}{}", include("/1"), include("/2"))),
        "/events" => Reply::new(200)
            .header("content-type", "text/event-stream")
            .header("surrogate-control", "content=\"ESI/1.0\"")
            .body("data: 1\n\n")
            .body_waits_at(4, &held),
        "/1" => page("one").head_waits_at(&held),
        _ => page("two").body_waits_at(1, &held),
    })
    .await;
    let node = shop(&origin, "esi = true\nhtml = {}").start().await;
    let mut events = node.connect().await;
    events.begin(&request("GET", "/events", &[])).await.unwrap();
    events.read_exactly(4, &mut |_| {}).await.unwrap();

    let mut connection = node.connect().await;
    let head = connection.begin(&request("GET", "/", &[])).await.unwrap();
    assert_eq!(head.header("cache-control"), Some("private, no-store"));
    latch.reached(3).await;
    let mut body = Vec::new();
    let receive = &mut |piece: &[u8]| {
        body.extend_from_slice(piece);
        latch.open();
    };
    connection.read_body("GET", &head, receive).await.unwrap();
    assert_eq!(body, b"<head>onetwo");
}

#[tokio::test(flavor = "multi_thread")]
async fn magento_gets_its_menu_over_https_and_purges_it_by_tag() {
    const MENU: &str = "/page_cache/block/esi/blocks/%5B%22catalog.topnav%22%5D/handles/WyJkZWZhdWx0Il0%3D/";
    let version = AtomicU32::new(1);
    let origin = TestOrigin::start(move |request| {
        let (tags, text) = match request.path() {
            "/" => ("store,cms_p_2", format!("<nav><esi:include src=\"http://{HOST}{MENU}\" /></nav>")),
            _ => ("cat_c_3", format!("{} {}", request.joined("cookie"), version.fetch_add(1, Relaxed))),
        };
        page(text + &" ".repeat(2_000)).header("x-magento-tags", tags)
    })
    .await;
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().unwrap());
    let keys = "preset = \"magento\"\nhttps = \"redirect\"\npurge_from = [\"127.0.0.1\"]";
    let node = shop(&origin, keys).certificate(&ca.issue(dir.path(), "shop", &[HOST])).start().await;
    let menu = async |group: &str| {
        let (mut connection, ..) = ca.connect(node.https(), HOST, &["http/1.1"]).await.unwrap();
        let cookie = format!("X-Magento-Vary={group}");
        let response = connection.send(&request("GET", "/", &[BROWSER, ("cookie", &cookie)])).await.unwrap();
        decoded(&response).await.split_whitespace().collect::<String>()
    };
    for (group, version) in [("a", 1), ("b", 2), ("a", 1), ("a", 1)] {
        assert_eq!(menu(group).await, format!("<nav>X-Magento-Vary={group}{version}</nav>"));
    }
    node.send(request("PURGE", "/", &[("x-magento-tags-pattern", "((^|,)cat_c_3(,|$))")]))
        .await
        .expect_status(200);
    assert_eq!((menu("a").await, origin.count("/")), ("<nav>X-Magento-Vary=a3</nav>".to_owned(), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn replace_origin_keeps_the_error_of_a_fragment_out_of_its_page() {
    let origin =
        origin_with(vec![format!("a{}b", include("/cart"))], |_| Reply::new(500).body("trace")).await;
    for (replaces, text) in [(false, "atraceb"), (true, "ab")] {
        let keys = format!("esi = true\nerror_pages = [{{ html = 'Sorry', replace_origin = {replaces} }}]");
        let node = shop(&origin, &keys).start().await;
        assert_eq!(get(&node, "/page/0", &[]).await.expect_status(200).text(), text);
    }
}
