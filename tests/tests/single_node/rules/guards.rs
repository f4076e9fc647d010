//! Guards hold for every client, and keep out nobody who has done nothing wrong.

use std::time::{SystemTime, UNIX_EPOCH};

use starling_tests::challenge::solve;

use super::*;

const ANY: (&str, &str) = ("accept", "*/*");

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_challenge_holds_for_every_client_but_the_exempt_ones() {
    let (origin, node) = site(
        r#"rules = [
            { when = 'http.request.uri.path wildcard "/log/*"', challenge = "always" },
            { when = 'http.request.uri.path wildcard "/blame/*"', challenge = "always", challenge_exempt = [] },
            { when = 'http.request.uri.path wildcard "/shop/*"', challenge = "misses" },
            { when = 'http.request.uri.path wildcard "/lax/*"', challenge = "always", challenge_exempt = ["non-navigations"] },
            { limit = { requests = 1, per = "1h", statuses = [403] } },
        ]"#,
    )
    .await;
    let own_page = ("referer", "http://www.example.org/shop/");
    for (method, target, fields) in [
        ("GET", "/log/a", &[ANY][..]),
        ("GET", "/log/a", &[]),
        ("GET", "/log/a", &[ANY, own_page]),
        ("HEAD", "/log/a", &[]),
        ("POST", "/log/a", &[]),
        ("GET", "/log/a;.json", &[]),
        ("GET", "/blame/package.json", &[ANY]),
        ("GET", "/shop/a", &[ANY]),
        ("GET", "/shop/a", &[ANY, ("referer", "http://www.example.org.test/")]),
    ] {
        let refused = node.send(request(method, target, fields)).await.expect_status(403);
        assert_eq!(refused.header("set-cookie"), None, "{method} {target} {fields:?}");
    }
    for target in ["/blame/package.json", "/blame/pom.xml", "/blame/CMakeLists.txt", "/blame/a?format=rss"] {
        assert_has(&get(&node, target, &[PAGE]).await.expect_status(403).text(), &["One moment"]);
    }
    assert_eq!(origin.total(), 0);

    for (target, fields) in [
        ("/log/feed", &[][..]),
        ("/lax/a", &[ANY]),
        ("/shop/a.png", &[ANY, own_page]),
        ("/shop/b.png", &[ANY, ("sec-fetch-site", "same-origin")]),
    ] {
        get(&node, target, fields).await.expect_status(200);
    }
    let explain =
        async |target| command(&node, &["rules", "explain", &format!("http://{HOST}{target}")]).await;
    assert_has(&explain("/log/a.json").await, &["the exemption \"program-urls\", which `challenge_exempt`"]);
    assert_has(
        &explain("/log/a").await,
        &["challenge of rules[0]; it cannot be shown the page, and gets 403"],
    );

    let form = node.send(request("POST", "/log/a", &[PAGE])).await.expect_status(403);
    assert!(form.text().contains("send it again") && !form.text().contains("http-equiv"));
    let pass = solve(&form);
    node.send(request("POST", "/log/a", &[ANY, ("cookie", &pass)])).await.expect_status(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_url_ends_the_lifetime_and_ignores_only_what_the_preset_drops() {
    let (origin, node) = site(
        r#"preset = "video"
        [[services.rules]]
        when = 'http.request.uri.path eq "/chosen"'
        rewrite = '/{http.request.uri.args["CMCD"][0]}'
        [[services.rules]]
        signed.keys = [{ id = "a", key = "sixteen characters" }]"#,
    )
    .await;
    origin.answer(|request| {
        Reply::new(200).header("cache-control", "public, max-age=31536000").body(request.target.clone())
    });
    let key = write(&node, "key", "sixteen characters");
    let sign = async |target: &str, more: &[&str]| {
        let url = format!("http://{HOST}{target}");
        let signed = starling(&[&["sign", &url, "--key-id", "a", "--key-file", &key], more].concat()).await;
        assert_eq!(signed.code, Some(0), "{}", signed.stderr);
        signed.stdout.trim().replace(&format!("http://{HOST}"), "")
    };

    let link = sign("/a.ts?q=1", &["--for", "10m"]).await;
    let expires_s: u64 = link.rsplit('.').nth(2).and_then(|time| time.parse().ok()).expect("a time");
    for added in ["", "&CMCD=bl%3D100", "&CMCD=bl%3D200"] {
        let left_s = expires_s - SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_secs();
        let response = get(&node, &format!("{link}{added}"), &[]).await.expect_status(200);
        assert_eq!(response.text(), "/a.ts?q=1");
        let control = response.joined("cache-control");
        let max_age_s: u64 = control.trim_start_matches("public, max-age=").parse().expect(&control);
        assert!((1..=left_s).contains(&max_age_s) && response.header("age").is_none(), "{control}");
    }
    let cookie = sign("/a.ts", &["--prefix", "/", "--cookie"]).await;
    let by_cookie = get(&node, "/a.ts?q=1", &[("cookie", &cookie)]).await;
    assert_eq!(by_cookie.header("cache-control"), Some("private, max-age=31536000"));

    for target in [
        format!("{link}&other=1"),
        format!("{link}&CMCD=1&other=1"),
        format!("{link}&cmcd2=1"),
        format!("{link}&CMCD=1").replace("q=1", "q=2"),
        format!("{}&CMCD=secret", sign("/chosen", &[]).await),
    ] {
        get(&node, &target, &[]).await.expect_status(403);
    }
    assert_eq!(origin.total(), 1);
}
