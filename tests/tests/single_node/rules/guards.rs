//! Guards hold for every client, and keep out nobody who has done nothing wrong.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest::{SHA256, digest};
use starling_tests::Latch;

use super::*;

const ANY: (&str, &str) = ("accept", "*/*");
const RIGHT: (&str, &str) = ("authorization", "Basic YW5uOnJpZ2h0");
const WRONG: (&str, &str) = ("authorization", "Basic YW5uOndyb25n");

/// Does the work of the challenge's script, and returns the cookie.
fn solve(challenge: &Response) -> String {
    let is_solved = |pass: &String| {
        digest(&SHA256, &pass.as_bytes()["starling_pass=".len()..]).as_ref().starts_with(&[0, 0])
    };
    let token = token_of(challenge);
    (0..).map(|number| format!("{token}.{number}")).find(is_solved).expect("some number fits")
}

fn token_of(challenge: &Response) -> &str {
    challenge.header("set-cookie").and_then(|cookie| cookie.split(';').next()).expect("it sets a cookie")
}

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

/// The clock decides what a second tab gets, so this accepts the page after the wait too.
#[tokio::test(flavor = "multi_thread")]
async fn a_second_tab_does_not_replace_the_token_of_the_first() {
    let (_origin, node) = site("rules = [{ challenge = 'always' }]").await;
    let first = get(&node, "/1", &[PAGE]).await.expect_status(403);
    let second = get(&node, "/2", &[PAGE, ("cookie", token_of(&first))]).await;
    assert_eq!(second.header("set-cookie"), None);
    assert!(second.status == 200 || second.text().contains(token_of(&first)), "{}", second.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_whose_fragment_is_challenged_has_no_hole() {
    let (origin, node) = site(
        r#"esi = true
        rules = [{ when = 'not http.request.uri.path contains "menu"', challenge = "misses" }]"#,
    )
    .await;
    let latch = Latch::new();
    let held = latch.clone();
    origin.answer(move |request| {
        let page = |text: &'static str| Reply::cacheable(text).header("content-type", "text/html");
        match request.path() {
            "/page" => page("[<esi:include src='/cart'/>]"),
            "/menu-page" => page("[<esi:include src='/menu'/>]"),
            "/menu" => page("<esi:include src='/cart'/>").head_waits_at(&held),
            _ => Reply::new(200).header("cache-control", "private").body("cart"),
        }
    });
    let pass = solve(&get(&node, "/page", &[PAGE]).await.expect_status(403));
    assert_eq!(get(&node, "/page", &[PAGE, ("cookie", &pass)]).await.text(), "[cart]");

    let challenge = get(&node, "/page", &[PAGE]).await.expect_status(403);
    assert_eq!(challenge.header("cache-control"), Some("no-store"));
    assert_eq!(get(&node, "/page", &[PAGE, ("cookie", &solve(&challenge))]).await.text(), "[cart]");
    assert_eq!((origin.count("/page"), origin.count("/cart")), (1, 2));

    // The menu takes longer than the head of a page would wait: a second request, with a pass, has its head by then.
    let late = async {
        origin.asked("/menu", 1).await;
        let mut connection = node.connect().await;
        let with_pass = request("GET", "/menu-page", &[PAGE, ("cookie", &pass)]);
        connection.write(with_pass.encode(HOST)).await.expect("it is sent");
        connection.read_head().await.expect("a head");
        latch.open();
    };
    let (challenge, ()) = tokio::join!(get(&node, "/menu-page", &[PAGE]), late);
    assert_has(&challenge.expect_status(403).text(), &["One moment"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_logins_count_in_any_order_of_the_rules_and_requests_without_credentials_do_not() {
    let server = TestOrigin::start(|request: &Received| {
        Reply::new(if request.header("authorization") == Some(RIGHT.1) { 204 } else { 401 })
    })
    .await;
    let password = "basic_auth.users = ['ann:{PLAIN}right']";
    let forward = &*format!("forward_auth = {{ url = '{}', copy_headers = ['remote-user'] }}", server.url());
    let limit = "limit = { requests = 2, per = '1h', statuses = [401] }";
    let on_misses = "limit = { requests = 2, per = '1h', statuses = [401], count = 'misses' }";
    let orders = [
        &[password, limit][..],
        &[limit, password],
        &[forward, limit],
        &[limit, forward],
        &[password, on_misses],
        &[password, "respond = 200", limit],
        &[forward, "respond = 200", limit],
    ];
    let rules = orders.iter().enumerate().flat_map(|(number, actions)| {
        actions
            .iter()
            .map(move |action| format!("{{ when = 'http.request.uri.path eq \"/{number}\"', {action} }},\n"))
    });
    let (_origin, node) = site(&format!("rules = [\n{}]", rules.collect::<String>())).await;

    for (number, order) in orders.iter().enumerate() {
        let status = async |fields: &[(&str, &str)]| get(&node, &format!("/{number}"), fields).await.status;
        for _ in 0..3 {
            assert_eq!([status(&[("depth", "1")]).await, status(&[RIGHT]).await], [401, 200], "{order:?}");
        }
        let mut statuses = Vec::new();
        for password in [WRONG, WRONG, WRONG, RIGHT] {
            statuses.push(status(&[password]).await);
        }
        assert_eq!(statuses, [401, 401, 429, 429], "{order:?}");
    }
    for status in [401, 401, 429] {
        get(&node, "/2", &[("x-forwarded-for", "192.0.2.1"), ("x-api-key", "guess")])
            .await
            .expect_status(status);
    }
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
