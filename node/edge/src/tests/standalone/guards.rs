//! Limits, authentication and challenges hold for every client, and keep out nobody who has done nothing wrong.

use std::time::Duration;

use starling_tests::{
    Latch, Received, Reply, TestOrigin,
    challenge::{solve, token_of},
};

use super::{
    assert_has,
    client::request,
    echo,
    node::{Node, get_from, get_with, site_with},
};

/// What a browser accepts for a page.
const PAGE: (&str, &str) = ("accept", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8");
const RIGHT: (&str, &str) = ("authorization", "Basic YW5uOnJpZ2h0");
const WRONG: (&str, &str) = ("authorization", "Basic YW5uOndyb25n");

/// The wall clock decides what a second tab gets, so this accepts the page after the wait too.
#[tokio::test(start_paused = true)]
async fn a_second_tab_does_not_replace_the_token_of_the_first() {
    let (_origin, node) = site_with("rules = [{ challenge = 'always' }]", echo).await;
    let first = get_with(&node, "/1", &[PAGE]).await.expect_status(403);
    let second = get_with(&node, "/2", &[PAGE, ("cookie", token_of(&first))]).await;
    assert_eq!(second.header("set-cookie"), None);
    assert!(second.status == 200 || second.text().contains(token_of(&first)), "{}", second.text());
}

#[tokio::test(start_paused = true)]
async fn a_page_whose_fragment_is_challenged_has_no_hole() {
    let (origin, node) = site_with(
        r#"esi = true
        rules = [{ when = 'not http.request.uri.path contains "menu"', challenge = "misses" }]"#,
        echo,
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
    let pass = solve(&get_with(&node, "/page", &[PAGE]).await.expect_status(403));
    assert_eq!(get_with(&node, "/page", &[PAGE, ("cookie", &pass)]).await.text(), "[cart]");

    let challenge = get_with(&node, "/page", &[PAGE]).await.expect_status(403);
    assert_eq!(challenge.header("cache-control"), Some("no-store"));
    assert_eq!(get_with(&node, "/page", &[PAGE, ("cookie", &solve(&challenge))]).await.text(), "[cart]");
    assert_eq!((origin.count("/page"), origin.count("/cart")), (1, 2));

    // The menu takes longer than the head of a page would wait: a second request, with a pass, has its head by then.
    let late = async {
        origin.asked("/menu", 1).await;
        let with_pass = node.begin(request("GET", "/menu-page", &[PAGE, ("cookie", &pass)]));
        tokio::join!(with_pass, node.keep_waiting(2, Duration::from_millis(200)));
        latch.open();
    };
    let (challenge, ()) = tokio::join!(get_with(&node, "/menu-page", &[PAGE]), late);
    assert_has(&challenge.expect_status(403).text(), &["One moment"]);
}

#[tokio::test(start_paused = true)]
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
    let (_origin, node) = site_with(&format!("rules = [\n{}]", rules.collect::<String>()), echo).await;

    for (number, order) in orders.iter().enumerate() {
        let status =
            async |fields: &[(&str, &str)]| get_with(&node, &format!("/{number}"), fields).await.status;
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
        node.send(request("GET", "/2", &[("x-api-key", "guess")]).client("192.0.2.1"))
            .await
            .expect_status(status);
    }
}

async fn statuses(node: &Node, method: &str, requests: &[(&str, &str)]) -> Vec<u16> {
    let mut statuses = Vec::new();
    for (target, address) in requests {
        statuses.push(node.send(request(method, target, &[]).client(address)).await.status);
    }
    statuses
}

#[tokio::test(start_paused = true)]
async fn limits_count_requests_misses_or_statuses_by_their_keys() {
    let keys = r#"rules = [
            { when = 'http.request.uri.path eq "/login"', limit = { requests = 2, per = "1h" } },
            { when = 'http.request.uri.path eq "/search"', limit = { requests = 2, per = "1h", by = ["ip/24"], count = "misses" } },
            { when = 'http.request.uri.path eq "/pin"', limit = { requests = 1, per = "1h", by = ["arg:user"], statuses = [401] } },
            { when = 'http.request.uri.path eq "/trial"', limit = { requests = 1, per = "1h" }, log_only = true },
        ]"#;
    let (_origin, node) =
        site_with(
            keys,
            |request| if request.target.ends_with("wrong") { Reply::new(401) } else { echo(request) },
        )
        .await;
    let clients =
        ["2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8:0:1::1"].map(|address| ("/login", address));
    assert_eq!(statuses(&node, "POST", &clients).await, [200, 200, 429, 200]);
    let refused = get_from(&node, "/login", "2001:db8::1").await;
    assert!(
        refused
            .header("retry-after")
            .is_some_and(|seconds| (3_000..=3_600).contains(&seconds.parse().unwrap()))
    );

    let searches = [
        ("/search?a", "10.0.0.1"),
        ("/search?a", "10.0.0.1"),
        ("/search?b", "10.0.0.2"),
        ("/search?c", "10.0.0.3"),
    ];
    assert_eq!(statuses(&node, "GET", &searches).await, [200, 200, 200, 429]);
    assert_eq!(
        statuses(&node, "GET", &[("/search?a", "10.0.0.3"), ("/search?c", "10.0.1.3")]).await,
        [200, 200]
    );

    let attempts = ["/pin?user=a", "/pin?user=a", "/pin?user=a&wrong", "/pin?us%65r=%61", "/pin?user=b"]
        .map(|target| (target, "10.0.0.1"));
    assert_eq!(statuses(&node, "POST", &attempts).await, [200, 200, 401, 429, 200]);
    assert_eq!(statuses(&node, "GET", &[("/trial", "10.0.0.1"); 3]).await, [200; 3]);
}

#[tokio::test(start_paused = true)]
async fn another_server_admits_requests_and_names_their_users() {
    let server = TestOrigin::start(|request: &Received| match request.header("cookie") {
        Some("guest") => Reply::new(204),
        Some(user) => Reply::new(200).header("remote-user", user),
        None => {
            Reply::new(302).header("location", &format!("/login?to={}", request.joined("x-forwarded-uri")))
        }
    })
    .await;
    let rule = format!(
        "rules = [{{ forward_auth = {{ url = \"{}/check\", copy_headers = [\"remote-user\"] }}, keep_cookies = [] }}]",
        server.url()
    );
    let (origin, node) = site_with(&rule, |request| {
        Reply::cacheable(request.joined("remote-user") + &request.joined("remote_user"))
    })
    .await;
    for (cookie, user) in [("ann", "ann"), ("bob", "bob"), ("guest", ""), ("ann", "ann")] {
        let forged = [("cookie", cookie), ("remote-user", "root"), ("remote_user", "root")];
        assert_eq!(get_with(&node, "/a", &forged).await.text(), user);
    }
    assert_eq!(origin.total(), 3);
    let refused = get_with(&node, "/a", &[("x-forwarded-uri", "/open")]).await.expect_status(302);
    assert_eq!(refused.header("location"), Some("/login?to=/a"));
    server.stop().await;
    get_with(&node, "/a", &[("cookie", "ann")]).await.expect_status(503);
}
