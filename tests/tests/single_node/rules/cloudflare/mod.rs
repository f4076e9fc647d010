//! `starling import cloudflare`. The expected results follow Cloudflare's documents.

mod generated;
mod growth;
mod inputs;

use serde_json::{Value, json};

use super::*;

const ZONE: &str = "example.org";

fn ruleset(phase: &str, rules: Value) -> Value {
    json!({ "id": phase, "name": "default", "kind": "zone", "phase": phase, "version": "3", "rules": rules })
}

fn rule(expression: &str, action: &str, parameters: Value) -> Value {
    json!({
        "id": "1", "version": "1", "ref": "1", "enabled": true, "last_updated": "2025-01-01T00:00:00Z",
        "expression": expression, "action": action, "action_parameters": parameters,
    })
}

fn at(path: &str) -> String {
    format!("(http.request.uri.path wildcard \"{path}\")")
}

fn envelope(result: &Value) -> String {
    json!({ "result": result, "success": true, "errors": [], "messages": [] }).to_string()
}

/// Imports these texts as files. One that has a name is a list.
async fn import_files(zone: &str, origin: &str, files: &[(&str, String)]) -> Output {
    let dir = tempfile::tempdir().expect("a directory can be made");
    let mut arguments =
        ["import", "cloudflare", "--zone", zone, "--origin", origin].map(str::to_owned).to_vec();
    for (index, (list, text)) in files.iter().enumerate() {
        let path = dir.path().join(format!("{index}.json"));
        std::fs::write(&path, text).expect("the file can be written");
        arguments.push(if list.is_empty() {
            path.display().to_string()
        } else {
            format!("--list={list}={}", path.display())
        });
    }
    starling(&Vec::from_iter(arguments.iter().map(String::as_str))).await
}

/// A node with the imported rules, before an origin that would let a cache keep everything.
async fn imported(rulesets: &[Value], lists: &[(&str, Value)], code: i32) -> (TestOrigin, Node, String) {
    let origin = TestOrigin::start(echo).await;
    let files = rulesets
        .iter()
        .map(|one| ("", envelope(one)))
        .chain(lists.iter().map(|(name, items)| (*name, envelope(items))));
    let Output { code: found, stdout, stderr } =
        import_files(ZONE, &origin.url(), &Vec::from_iter(files)).await;
    assert_eq!(found, Some(code), "{stderr}");
    let node =
        Node::builder().toml(format!("[node]\ntrusted_proxies = [\"127.0.0.1\"]\n{stdout}")).start().await;
    (origin, node, stderr)
}

/// The status, with the target of a redirect or that which the origin got.
async fn outcome(node: &Node, url: &str, fields: &[(&str, &str)]) -> String {
    let (host, target) = url.split_at(url.find('/').expect("it has a path"));
    let response =
        node.send(request("GET", target, fields).host(if host.is_empty() { HOST } else { host })).await;
    let text = if response.status == 200 {
        response.text()
    } else {
        response.header("location").unwrap_or_default().to_owned()
    };
    format!("{} {text}", response.status).trim_end().to_owned()
}

async fn expect_outcomes(node: &Node, cases: &[(&str, &str)]) {
    for (url, expected) in cases {
        assert_eq!(outcome(node, url, &[]).await, *expected, "{url}");
    }
}

/// Whether the second of these requests is answered without the origin.
async fn is_shared(origin: &TestOrigin, node: &Node, requests: [(&str, &[(&str, &str)]); 2]) -> bool {
    // The first response may only show that its key can be stored.
    for _ in 0..2 {
        get(node, requests[0].0, requests[0].1).await;
    }
    let before = origin.total();
    get(node, requests[1].0, requests[1].1).await;
    origin.total() == before
}

async fn is_cached(origin: &TestOrigin, node: &Node, target: &str) -> bool {
    is_shared(origin, node, [(target, &[]); 2]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_and_rewrites_follow_their_phases() {
    let redirect = |when: &str, target: Value, keeps_query: bool| {
        let parameters =
            json!({ "target_url": target, "status_code": 302, "preserve_query_string": keeps_query });
        rule(when, "redirect", json!({ "from_value": parameters }))
    };
    let rewrite = |when: &str, uri: Value| rule(when, "rewrite", json!({ "uri": uri }));
    let single = json!([
        redirect(
            &at("*.html"),
            json!({ "expression": r#"regex_replace(http.request.uri.path, "\\.html$", "")"# }),
            true
        ),
        redirect(&at("/fixed*"), json!({ "value": "https://a.example/{x}?own=1#top" }), false),
        redirect(&at("/kept"), json!({ "value": "//a.example/?own=1#top" }), true),
        redirect(
            r#"http.request.full_uri wildcard r"http://old.*""#,
            json!({ "expression": r#"wildcard_replace(http.request.full_uri, r"http://old.*", r"https://${1}")"# }),
            true
        ),
    ]);
    let rewrites = json!([
        rewrite(&at("/a/*"), json!({ "path": { "expression": r#"concat("/b", http.request.uri.path)"# } })),
        rewrite(&at("/b/*"), json!({ "path": { "value": "/secret" } })),
        rewrite(
            r#"http.request.uri.path.extension eq "php" and http.request.full_uri contains "org/a/""#,
            json!({ "query": { "expression": r#"remove_query_args(http.request.uri.query, "utm")"# } })
        ),
        rewrite(
            &at("/item/*"),
            json!({
                "path": { "value": "/item.php" },
                "query": { "expression": r#"regex_replace(http.request.uri.path, "^/item/(.*)", "id=${1}")"# },
            })
        ),
        rewrite(&at("/moved"), json!({ "path": { "value": "/blog/new" } })),
    ]);
    let blocks = json!([
        rule(&at("/secret"), "block", Value::Null),
        rule(&at("/a/*"), "block", Value::Null),
        rule(&at("*/no"), "block", Value::Null)
    ]);
    let list = json!({ "from_list": { "name": "moves", "key": "http.request.full_uri" } });
    let mut bulk =
        ruleset("http_request_redirect", json!([rule("http.request.full_uri in $moves", "redirect", list)]));
    bulk["kind"] = json!("root");
    let items = [
        json!({ "source_url": "example.org/blog", "target_url": "https://blog.example/", "subpath_matching": true, "include_subdomains": true }),
        json!({ "source_url": "example.org/blog/old/", "target_url": "https://old.example/x", "subpath_matching": true, "preserve_path_suffix": false }),
        json!({ "source_url": "shop.example.org/blog", "target_url": "https://shop.example/", "status_code": 308, "preserve_query_string": true }),
        json!({ "source_url": "https://example.org/tls", "target_url": "https://tls.example/" }),
        json!({ "source_url": "example.org/café", "target_url": "https://cafe.example/" }),
        json!({ "source_url": "other.example/", "target_url": "https://a.example/" }),
    ];
    let rulesets = [
        bulk,
        ruleset("http_request_firewall_custom", blocks),
        ruleset("http_request_transform", rewrites),
        ruleset("http_request_dynamic_redirect", single),
    ];
    let items = json!(items.map(|item| json!({ "id": "1", "redirect": item })));
    let (_origin, node, report) = imported(&rulesets, &[("moves", items)], 0).await;
    assert_has(&report, &["5 of the list's 6 redirects", "13 rules: 13 translated"]);
    let cases = [
        ("/a.html?x=1&y=2", "302 /a?x=1&y=2"),
        ("/fixed.html", "302 /fixed"),
        ("/fixed/no?x=1", "302 https://a.example/%7Bx%7D?own=1#top"),
        ("/kept?x=1", "302 http://a.example/?x=1#top"),
        ("old.example.org/p?x=1", "302 https://example.org/p?x=1"),
        ("/a/1?utm=1", "200 /b/a/1?utm=1"),
        ("/%61/1.PHP?utm=1&id=2", "200 /b/a/1.PHP?id=2"),
        ("/a/1.php?utm=1", "200 /b/a/1.php"),
        ("/%62/1", "403"),
        ("/item/7&admin=1?x=1", "200 /item.php?id=7%26admin=1"),
        ("/moved", "301 https://blog.example/new"),
        ("example.org/blog?x=1", "301 https://blog.example/"),
        ("example.org/blog/no", "403"),
        ("example.org/blogs", "200 /blogs"),
        ("example.org/blog/old/1", "301 https://old.example/x"),
        ("shop.example.org/blog?x=1", "308 https://shop.example/?x=1"),
        ("shop.example.org/blog/1", "301 https://blog.example/1"),
        ("example.org/tls", "200 /tls"),
        ("example.org/caf%c3%a9", "301 https://cafe.example/"),
    ];
    expect_outcomes(&node, &cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skip_leaves_out_only_what_it_names() {
    let agent = |name: &str| format!("http.user_agent eq \"{name}\"");
    let mut disabled = rule("true", "block", Value::Null);
    disabled["enabled"] = json!(false);
    let response =
        json!({ "response": { "status_code": 451, "content": "{}", "content_type": "application/json" } });
    let custom = json!([
        disabled,
        rule(&agent("friend"), "skip", json!({ "ruleset": "current" })),
        rule(
            &format!("{} or {}", agent("friend"), agent("fast")),
            "skip",
            json!({ "phases": ["http_ratelimit"], "products": ["hot"] })
        ),
        rule("ip.src in $bad or cf.threat_score gt 14", "block", Value::Null),
        rule(&at("/json"), "block", response),
        rule(&at("/form"), "managed_challenge", Value::Null),
        rule("true", "log", Value::Null),
    ]);
    let account = json!([
        { "id": "r", "kind": "root", "phase": "http_request_firewall_custom", "rules": [rule(&at("/staff/*"), "execute", json!({ "id": "c" }))] },
        { "id": "c", "kind": "custom", "phase": "http_request_firewall_custom", "rules": [
            rule(&agent("staff"), "skip", json!({ "ruleset": "current" })),
            rule("true", "block", Value::Null),
        ] },
    ]);
    let limit = |path: &str, counting: &str| {
        let mut limit = rule(&at(path), "block", Value::Null);
        limit["ratelimit"] = json!({
            "characteristics": ["cf.colo.id", "ip.src", "http.request.headers[\"x-key\"]"], "period": 600, "requests_per_period": 2,
            "mitigation_timeout": 600, "counting_expression": counting,
        });
        limit
    };
    let limits = json!([
        limit("/api", ""),
        limit("/login", &format!("({} and http.response.code eq 401)", at("/login")))
    ]);
    let settings = json!([
        rule("true", "set_config", json!({ "hotlink_protection": true, "rocket_loader": true })),
        rule(&at("/open/*"), "set_config", json!({ "hotlink_protection": false, "ssl": "flexible" })),
    ]);
    let rulesets = [
        ruleset("http_request_firewall_custom", custom),
        account,
        ruleset("http_ratelimit", limits),
        ruleset("http_config_settings", settings),
    ];
    let (origin, node, report) =
        imported(&rulesets, &[("bad", json!([{ "id": "1", "ip": "192.0.2.0/24" }]))], 0).await;
    assert_has(&report, &["`rocket_loader` is left out", "cf.threat_score is 0", "needs its [[lists]]"]);
    let (bad, foreign) = (("x-forwarded-for", "192.0.2.1"), ("referer", "https://a.example/"));
    let [friend, fast, staff] = ["friend", "fast", "staff"].map(|name| ("user-agent", name));
    for (target, fields, status) in [
        ("/", &[][..], 200),
        ("/", &[bad], 403),
        ("/", &[bad, friend], 200),
        ("/", &[bad, fast], 403),
        ("/staff/", &[friend], 403),
        ("/staff/", &[staff], 200),
        ("/staff/", &[staff, bad], 403),
        ("/form", &[], 403),
        ("/form", &[friend], 200),
        ("/a.png", &[("referer", "https://www.example.org/")], 200),
        ("/a.png", &[foreign], 403),
        ("/a.png", &[foreign, fast], 200),
        ("/open/a.png", &[foreign], 200),
    ] {
        assert_eq!(get(&node, target, fields).await.status, status, "{target} {fields:?}");
    }
    let refusal = get(&node, "/json", &[]).await.expect_status(451);
    assert_eq!((refusal.header("content-type"), &*refusal.text()), (Some("application/json"), "{}"));
    assert_has(&get(&node, "/form", &[PAGE]).await.expect_status(403).text(), &["starling_pass"]);

    origin
        .answer(|request: &Received| Reply::new(if request.header("x-wrong").is_some() { 401 } else { 200 }));
    for (target, fields, expected) in [
        ("/api", [("x-key", "1"), fast], [200, 200, 200]),
        ("/api", [("x-key", "1"), friend], [200, 200, 429]),
        ("/api", [("x-key", "2"), staff], [200, 200, 429]),
        ("/login", [("x-right", "1"), staff], [200, 200, 200]),
        ("/login", [("x-wrong", "1"), staff], [401, 401, 429]),
    ] {
        for status in expected {
            assert_eq!(get(&node, target, &fields).await.status, status, "{target} {fields:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_shared_that_cloudflare_keeps_apart() {
    let cache = |path: &str, settings: Value| rule(&at(path), "set_cache_settings", settings);
    let key =
        |path: &str, key: Value| cache(path, json!({ "cache": true, "cache_key": { "custom_key": key } }));
    let statuses =
        json!([{ "status_code": 404, "value": -1 }, { "status_code_range": { "from": 500 }, "value": 0 }]);
    let rules = json!([
        cache(
            "/pages/*",
            json!({ "cache": true, "edge_ttl": { "mode": "override_origin", "default": 600, "status_code_ttl": statuses } })
        ),
        cache(
            "/pages/own/*",
            json!({ "edge_ttl": { "mode": "respect_origin" }, "browser_ttl": { "mode": "override_origin", "default": 77 } })
        ),
        cache("/pages/header/*", json!({ "edge_ttl": { "mode": "bypass_by_default" } })),
        rule("http.cookie contains \"session\"", "set_cache_settings", json!({ "cache": false })),
        cache("/public/*", json!({ "cache": true, "cache_key": { "cache_deception_armor": true } })),
        key(
            "/q/*",
            json!({ "query_string": { "include": { "list": ["width"] } }, "cookie": { "include": ["lang"] } })
        ),
        key(
            "/q/all/*",
            json!({ "query_string": { "include": "*" }, "header": { "check_presence": ["x-a"] } })
        ),
        key("/none/*", json!({ "query_string": { "exclude": { "all": true } } })),
    ]);
    let (origin, node, _) = imported(&[ruleset("http_request_cache_settings", rules)], &[], 0).await;
    origin.answer(|request: &Received| match request.path().rsplit('/').next().unwrap_or_default() {
        "silent" | "silent.css" => Reply::new(200).body("a"),
        "stale" => Reply::new(200).header("cache-control", "max-age=0").body("a"),
        "absent" => Reply::new(404).header("cache-control", "max-age=60"),
        "cookie.css" => echo(request).header("set-cookie", "a=1"),
        "page.css" => Reply::new(200).header("content-type", "text/html").body("a"),
        _ => echo(request),
    });
    for (target, expected) in [
        ("/account", false),
        ("/a.CSS", true),
        ("/robots.txt", true),
        ("/silent.css", true),
        ("/cookie.css", false),
        ("/pages/stale", true),
        ("/pages/absent", false),
        ("/pages/own/stale", false),
        ("/pages/own/silent", true),
        ("/pages/header/silent", false),
        ("/pages/header/a", true),
        ("/public/page.css", false),
    ] {
        assert_eq!(is_cached(&origin, &node, target).await, expected, "{target}");
    }
    assert_eq!(get(&node, "/pages/own/a", &[]).await.header("cache-control"), Some("max-age=77"));
    let session = [("cookie", "session=1")];
    for (requests, expected) in [
        ([("/pages/1", &session[..]), ("/pages/1", &[])], false),
        ([("/public/1", &[]), ("/public/1", &session)], true),
        // Cloudflare shares this one, although no stranger has got it.
        ([("/public/2", &session), ("/public/2", &[])], false),
        ([("/b.css", &[("origin", "https://a.example")]), ("/b.css", &[])], false),
        ([("/q/1?width=1&token=a", &[]), ("/q/1?width=1&token=b", &[])], true),
        ([("/q/2?width=1", &[]), ("/q/2?width=2", &[])], false),
        ([("/q/3", &[("cookie", "lang=de")]), ("/q/3", &[("cookie", "lang=en")])], false),
        ([("/q/4", &[("cookie", "lang=de")]), ("/q/4", &[("cookie", "a=1; lang=de")])], true),
        ([("/q/5", &[("cookie", "l%61ng=de")]), ("/q/5", &[("cookie", "lang=de")])], false),
        ([("/q/all/1?token=a", &[]), ("/q/all/1?token=b", &[])], false),
        ([("/q/all/2", &[("x-a", "")]), ("/q/all/2", &[])], false),
        ([("/none/1?a", &[]), ("/none/1?b", &[])], true),
    ] {
        assert_eq!(is_shared(&origin, &node, requests).await, expected, "{requests:?}");
    }
    assert!(origin.count("/q/1?width=1&token=a") > 0, "the origin gets the parameters that the key lacks");
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_are_edited_and_none_that_an_origin_trusts_can_be_forged() {
    let edit = |when: &str, headers: Value| rule(when, "rewrite", json!({ "headers": headers }));
    let requests = json!([edit(
        "true",
        json!({
            "X-Forwarded-For": { "operation": "remove" },
            "X-Path": { "operation": "set", "expression": "http.request.uri.path" },
            "X-Fixed": { "operation": "set", "value": "a \"b\"" },
        })
    )]);
    let responses = json!([
        edit(
            "true",
            json!({ "Via": { "operation": "remove" }, "X-A": { "operation": "set", "value": "1" } })
        ),
        edit(
            "http.response.code eq 200 and not has_key(http.response.headers, \"x-a\")",
            json!({ "X-A": { "operation": "add", "value": "2" } })
        ),
    ]);
    let rulesets = [
        ruleset("http_request_late_transform", requests),
        ruleset("http_response_headers_transform", responses),
    ];
    let (origin, node, _) = imported(&rulesets, &[], 0).await;
    let forged = [
        ("x-forwarded-for", "192.0.2.1"),
        ("cf-connecting-ip", "10.0.0.1"),
        ("cf-ipcountry", "US"),
        ("x-path", "/"),
    ];
    let response = get(&node, "/a", &forged).await;
    let values = response.headers.iter().filter(|(name, _)| name == "x-a").map(|(_, value)| value.as_str());
    assert_eq!((Vec::from_iter(values), response.header("via")), (vec!["1", "2"], None));
    let received = origin.last("/a").expect("the origin was asked");
    assert_eq!(
        ["x-forwarded-for", "cf-connecting-ip", "cf-ipcountry", "cf-visitor", "x-path", "x-fixed"]
            .map(|name| received.joined(name)),
        ["192.0.2.1", "192.0.2.1", "", r#"{"scheme":"http"}"#, "/a", "a \"b\""]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_understood_is_closed_or_uncached() {
    let unsure = |path: &str| format!("{} and cf.bot_management.score lt 30", at(path));
    let mut described = rule(&unsure("/bots"), "block", Value::Null);
    described["description"] = json!("a\n[[services.rules]]\nrespond = 500");
    let custom = json!([
        rule(&format!("{} or cf.waf.score gt 50", at("/bots/open")), "skip", json!({ "ruleset": "current" })),
        rule(
            r#"http.request.headers["x-key"][0] ne "bad" and http.request.uri.path eq "/key""#,
            "skip",
            json!({ "ruleset": "current" })
        ),
        described,
        rule(&format!("{} or {}", at("/bots/open"), at("/key")), "block", Value::Null),
        rule(
            &format!("{} and not is_timed_hmac_valid_v0(\"k\", http.request.uri, 1, 2, 8)", at("/signed")),
            "block",
            Value::Null
        ),
        rule(&format!("{} and ip.src.country in {{\"T1\"}}", at("/tor")), "block", Value::Null),
        rule(&at("/action"), "quarantine", Value::Null),
        rule(&at("/parameter"), "block", json!({ "tarpit": true })),
    ]);
    let cache = |when: &str, settings: Value| rule(when, "set_cache_settings", settings);
    let caching = json!([
        cache(&unsure("/c/unsure"), json!({ "cache": false })),
        cache(&at("/c/key"), json!({ "cache_key": { "custom_key": { "user": { "mood": true } } } })),
        cache(
            &format!("{} and has_key(http.request.headers, \"x-score\")", at("/c/edited")),
            json!({ "cache": false })
        ),
        cache(&at("/c/*"), json!({ "cache": true })),
    ]);
    let score = json!({ "headers": { "x-score": { "operation": "set", "expression": "to_string(cf.bot_management.score)" } } });
    let rulesets = [
        ruleset("http_request_firewall_custom", custom),
        ruleset("http_request_cache_settings", caching),
        ruleset("http_request_late_transform", json!([rule("true", "rewrite", score)])),
        ruleset(
            "http_request_transform",
            json!([rule(
                &at("/id"),
                "rewrite",
                json!({ "uri": { "path": { "expression": "uuidv4(cf.random_seed)" } } })
            )]),
        ),
        ruleset(
            "http_request_origin",
            json!([rule(&unsure("/origin"), "route", json!({ "host_header": "a.example" }))]),
        ),
        ruleset("http_config_settings", json!([rule(&at("/tls"), "set_config", json!({ "ssl": "strict" }))])),
        ruleset("http_request_snippets", json!([rule(&at("/snippet"), "run_snippet", Value::Null)])),
        ruleset("http_response_compression", json!([rule("true", "compress_response", Value::Null)])),
    ];
    let (origin, node, report) = imported(&rulesets, &[], 1).await;
    assert_has(
        &report,
        &[
            "`is_timed_hmac_valid_v0`",
            "`quarantine`",
            "`tarpit`",
            "`mood`",
            "`uuidv4`",
            "Tor",
            "1 unsupported, 3 uncached, 11 closed",
        ],
    );
    let closed =
        ["/bots", "/key", "/signed", "/tor", "/action", "/parameter", "/id", "/origin", "/tls", "/snippet"];
    expect_outcomes(&node, &closed.map(|path| (path, "403"))).await;
    expect_outcomes(&node, &[("/", "200 /"), ("/bots/open", "200 /bots/open")]).await;
    get(&node, "/key", &[("x-key", "good"), ("x-score", "99")]).await.expect_status(200);
    assert_eq!(origin.last("/key").expect("the origin was asked").header("x-score"), None);
    for (target, expected) in
        [("/c/unsure", false), ("/c/key", false), ("/c/edited", false), ("/c/other", true)]
    {
        assert_eq!(is_cached(&origin, &node, target).await, expected, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_of_named_bots_or_leaked_passwords_closes_nothing_else() {
    let blocks = [
        format!("cf.verified_bot_category eq \"AI Crawler\" or {}", at("/secret")),
        "(cf.verified_bot_category in {\"AI Search\" \"Search Engine Crawler\"})".to_owned(),
    ];
    let custom = |when: &[String]| {
        ruleset(
            "http_request_firewall_custom",
            when.iter().map(|when| rule(when, "block", Value::Null)).collect(),
        )
    };
    let mut limit = rule("(cf.waf.credential_check.password_leaked)", "block", Value::Null);
    limit["ratelimit"] = json!({ "characteristics": ["ip.src"], "period": 600, "requests_per_period": 1 });
    let (_origin, node, report) =
        imported(&[custom(&blocks), ruleset("http_ratelimit", json!([limit]))], &[], 0).await;
    assert_has(&report, &["3 unsupported", "http.user_agent matches", "limit failed logins"]);
    expect_outcomes(&node, &[("/", "200 /"), ("/", "200 /"), ("/secret", "403")]).await;

    let only_bots = format!("{} and not cf.verified_bot_category eq \"Webhooks\"", at("/hook"));
    let (_origin, node, _) = imported(&[custom(&[only_bots])], &[], 1).await;
    expect_outcomes(&node, &[("/", "200 /"), ("/hook", "403")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn managed_rules_keep_the_origin_closed_until_a_rule_set_replaces_them() {
    let rulesets = [
        ruleset(
            "http_request_firewall_custom",
            json!([rule(&at("/hook"), "skip", json!({ "phases": ["http_request_firewall_managed"] }))]),
        ),
        ruleset(
            "http_request_firewall_managed",
            json!([
                rule(&at("/editor"), "skip", json!({ "rulesets": ["m"] })),
                rule(
                    "http.host ne \"plain.example.org\"",
                    "execute",
                    json!({ "id": "m", "version": "latest" })
                ),
            ]),
        ),
    ];
    let (_origin, node, report) = imported(&rulesets, &[], 0).await;
    assert_has(&report, &["needs the Core Rule Set"]);
    let cases =
        [("/", "503"), ("/hook", "200 /hook"), ("/editor", "200 /editor"), ("plain.example.org/", "200 /")];
    expect_outcomes(&node, &cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_that_are_moved_by_hand_keep_their_meaning() {
    let keys = r#"rules = [
        { when = 'http.user_agent eq "app"', last = true },
        { bypass = true, response_headers = [{ set = "x-cache", expression = "upper(http.response.cache_status)" }] },
        { when = 'path_starts_with("/static/")', bypass = false, ttl = "1h", grace = "1h" },
        { when = 'http.request.uri.path eq "/static/user" and http.response.code eq 200', store = false },
        { when = 'len(http.request.headers["x-key"]) eq 0 and ip.src.country ne "AU"', respond = 403 },
    ]"#;
    let (origin, node) = site(keys).await;
    assert!(!is_shared(&origin, &node, [("/account", &[("user-agent", "app")]); 2]).await);
    assert!(is_cached(&origin, &node, "/static/a").await && !is_cached(&origin, &node, "/static/user").await);
    assert_eq!(get(&node, "/static/a", &[]).await.header("x-cache"), Some("HIT"));
    let checked = starling(&["config", "check", &write(&node, "draft.toml", file(&origin, keys))]).await;
    assert_has(&checked.stderr, &["[geo] names no GeoIP file", "eq 0` of rules[4] never holds"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_and_a_city_are_spelled_as_at_cloudflare() {
    let dir = tempfile::tempdir().expect("a directory can be made");
    let record = json!({ "country": { "iso_code": "GB" }, "subdivisions": [{ "iso_code": "ENG" }], "city": { "names": { "en": "York" } } });
    let path = dir.path().join("places.mmdb");
    std::fs::write(&path, starling_tests::mmdb::database([([0u8; 4].into(), 1, record)]))
        .expect("the file can be written");
    let rules = "rules = [{ redirect = '/{ip.src.subdivision_1_iso_code}/{ip.src.city}' }]";
    let (_origin, node) = site(&format!("{rules}\n[geo]\nfiles = [{path:?}]")).await;
    expect_outcomes(&node, &[("/", "301 /GB-ENG/York")]).await;
}
