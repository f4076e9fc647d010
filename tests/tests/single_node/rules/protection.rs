//! Limits, authentication, signatures, challenges and shedding.

use starling_tests::{Latch, until};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_cached_object_still_needs_its_password() {
    let (origin, node) = site(
        r#"[[services.rules]]
        basic_auth = { realm = "Staff", users = ["ann:$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy"] }
        request_headers = [{ remove = "authorization" }]"#,
    )
    .await;
    let (right, wrong) = ("Basic YW5uOm9wZW4gc2VzYW1l", "Basic YW5uOm9wZW4=");
    get(&node, "/a", &[("authorization", right)]).await.expect_status(200);
    assert!(get(&node, "/a", &[("authorization", right)]).await.is_hit());
    get(&node, "/a", &[("authorization", wrong)]).await.expect_status(401);
    assert_eq!(
        get(&node, "/a", &[]).await.expect_status(401).header("www-authenticate"),
        Some("Basic realm=\"Staff\"")
    );
    command(&node, &["warm", &format!("http://{HOST}/b")]).await;
    assert_eq!((origin.count("/a"), origin.count("/b")), (1, 1), "the operator needs no password");
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_requests_share_one_object_and_leave_no_token_behind() {
    let origin = TestOrigin::start(echo).await;
    let rule = "rules = [{ signed = { keys = [{ id = \"a\", key = \"sixteen characters\" }] } }]";
    let node = Node::builder().toml(file(&origin, rule)).args(&["--access-log", "full"]).start().await;
    let config = node.dir().join("starling.toml").display().to_string();
    let sign = async |more: &[&str]| {
        let signed =
            starling(&[&["sign", &format!("http://{HOST}/v/1?q=1"), "--config", &config], more].concat())
                .await;
        assert_eq!(signed.code, Some(0), "{}", signed.stderr);
        signed.stdout.trim().replace(&format!("http://{HOST}"), "")
    };
    let (exact, cookie) = (sign(&[]).await, sign(&["--prefix", "/v/", "--cookie"]).await);
    assert_eq!(get(&node, &exact, &[]).await.text(), "/v/1?q=1");
    assert!(get(&node, &sign(&["--for", "2h"]).await, &[]).await.is_hit());
    assert!(get(&node, "/v/1?q=1", &[("cookie", &cookie)]).await.is_hit());
    assert_eq!(get(&node, "/v/2", &[("cookie", &cookie)]).await.text(), "/v/2");
    get(&node, &exact.replace("/v/1", "/v/2"), &[]).await.expect_status(403);
    get(&node, "/v/../w", &[("cookie", &cookie)]).await.expect_status(403);
    get(&node, "/v/1?q=1", &[]).await.expect_status(403);
    let log = until("the refusals are logged", async || {
        Some(node.stdout()).filter(|log| log.contains("signature-missing")).ok_or_else(String::new)
    })
    .await;
    assert!(log.contains("\"rule\":\"rules[0]\"") && !log.contains("starling_token"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_navigations_that_miss_are_challenged_and_only_under_pressure() {
    let (origin, node) = site("rules = [{ challenge = true }]\n[[lists]]\nname = \"verified_crawlers\"\nentries = [\"192.0.2.0/24\"]").await;
    origin.answer(|request| if request.path() == "/busy" { Reply::new(503) } else { echo(request) });
    get(&node, "/known", &[PAGE]).await.expect_status(200);
    for _ in 0..3 {
        get(&node, "/busy", &[]).await.expect_status(503);
    }
    let challenge = get(&node, "/new", &[PAGE]).await.expect_status(403);
    assert_eq!(challenge.header("cache-control"), Some("no-store"));
    assert_has(&challenge.text(), &["One moment"]);
    let unsolved =
        challenge.header("set-cookie").and_then(|cookie| cookie.split(';').next()).expect("it sets a cookie");
    get(&node, "/new", &[PAGE, ("cookie", unsolved), ("user-agent", "another")]).await.expect_status(403);
    assert!(get(&node, "/known", &[PAGE]).await.is_hit());
    get(&node, "/feed/", &[PAGE]).await.expect_status(200);
    get(&node, "/data", &[("accept", "application/json")]).await.expect_status(200);
    get(&node, "/new", &[PAGE, ("x-forwarded-for", "192.0.2.1")]).await.expect_status(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_node_refuses_heavy_networks_then_all_misses_and_still_serves_hits() {
    let (origin, node) = site("[limits]\nmisses_max = 64").await;
    get(&node, "/hit", &[]).await;
    let latch = Latch::new();
    let held = latch.clone();
    origin.answer(move |request| echo(request).head_waits_at(&held));
    // Returns whether a miss reaches the origin, where it then waits.
    let mut waiting = Vec::new();
    let mut is_admitted = async |number: usize, address: String| {
        let (mut connection, target) = (node.connect().await, format!("/{number}"));
        connection
            .write(request("GET", &target, &[("x-forwarded-for", &address)]).encode(HOST))
            .await
            .expect("it is sent");
        let is_admitted = tokio::select! {
            () = origin.asked(&target, 1) => true,
            refusal = connection.read_response("GET") => refusal.expect("a response").expect_status(503).header("retry-after").is_none(),
        };
        waiting.extend(is_admitted.then_some(connection));
        is_admitted
    };
    let (mut of_heavy, mut of_light) = (0, 0);
    for number in 0..80 {
        of_heavy += usize::from(is_admitted(number, format!("10.0.0.{number}")).await);
    }
    for number in 80..120 {
        of_light += usize::from(is_admitted(number, format!("10.0.{number}.1")).await);
    }
    assert!(of_light > 0 && of_heavy + of_light == 64, "{of_heavy} and {of_light}");
    assert!(get_from(&node, "/hit", "10.0.0.1").await.is_hit());
    assert_eq!(node.metrics().await.get("starling_misses_shed_total", &[]), Some(56.0));
    latch.open();
    for mut connection in waiting {
        connection.read_response("GET").await.expect("a response").expect_status(200);
    }
    get_from(&node, "/later", "10.0.0.1").await.expect_status(200);
}
