//! Purges that go on to other CDNs. A node stands in for those, because the vendors' own clients test its four APIs.

use serde_json::{Value, json};
use starling_tests::{Output, starling};

use super::*;

const SECRET: &str = "the-token-at-the-other-cdn";

pub fn table(api: &str, url: &str, more: &str) -> String {
    format!(
        "[[purge_forward]]\napi = {api:?}\nservice = \"shop\"\nid = \"7\"\nurl = {url:?}\ntoken = {SECRET:?}\n{more}\n"
    )
}

fn services() -> String {
    let service = |name: &str, host: &str| {
        format!(
            "[[services]]\nname = {name:?}\nhosts = [{host:?}]\norigins = [\"http://127.0.0.1:1\"]\npurge_from = [\"127.0.0.1\"]\n"
        )
    };
    service("shop", HOST) + &service("blog", "blog.example.org")
}

async fn run(node: &Node, arguments: &[&str]) -> Output {
    starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await
}

fn accepted() -> Reply {
    Reply::new(200).body(r#"{"success":true}"#)
}

fn bodies(cdn: &TestOrigin) -> Vec<String> {
    cdn.requests().iter().map(|request| String::from_utf8_lossy(&request.body).into_owned()).collect()
}

/// Waits until the only other CDN has this state in a receipt, and returns its error.
async fn state(node: &Node, purge: &Value, state: &str) -> Value {
    until(&format!("the other CDN is {state}"), async || {
        let mut receipt =
            node.admin_json(&format!("/v1/purge/{}", purge["id"].as_str().expect("an id"))).await;
        if receipt["cdns"][0]["state"] == state {
            Ok(receipt["cdns"][0]["error"].take())
        } else {
            Err(receipt.to_string())
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_api_purges_what_is_named_or_more() {
    let origin = TestOrigin::start(|request| {
        let tag = if request.path() == "/tagged" { "News" } else { "page" };
        Reply::cacheable("x").header("cache-tag", tag)
    })
    .await;
    let toml = format!(
        "[[services]]\nname = \"shop\"\nhosts = [{HOST:?}]\npurge_ids = [\"7\"]\norigins = [{:?}]\n\
         [[admin.tokens]]\nname = \"deploy\"\ntoken = {SECRET:?}\nscopes = [\"purge\"]\n",
        origin.url()
    );
    let other = Node::builder().toml(toml).token(SECRET).start().await;
    let url = format!("https://{HOST}/url");
    let (named, prefix) = (["--url", &url, "--tag", "News"], format!("{HOST}/img/"));
    for (api, more, of_prefix) in [
        ("cloudflare", "", Some(&PAGES[2..3])),
        ("fastly", "", Some(&PAGES[..])),
        ("cloudfront", "key_id = \"deploy\"", Some(&PAGES[2..3])),
        // A node has no CP codes.
        ("akamai", "key_id = \"deploy\"\naccess_token = \"an-access-token\"", None),
    ] {
        let node = Node::builder().toml(services() + &table(api, &other.admin_url(), more)).start().await;
        let mut steps =
            vec![(named.to_vec(), &PAGES[..2]), ([&named[..], &["--soft"]].concat(), &PAGES[..2])];
        steps.extend(
            of_prefix
                .into_iter()
                .flat_map(|gone| [(vec!["--prefix", &prefix], gone), (vec!["--all"], &PAGES)]),
        );
        for (arguments, gone) in steps {
            for page in PAGES {
                is_hit(&other, page).await;
            }
            let output =
                run(&node, &[&["purge", "--service", "shop", "--timeout", "30s"], &arguments[..]].concat())
                    .await;
            let is_listed = |line: &str| line.split_whitespace().eq([&format!("shop-{api}"), "accepted"]);
            assert!(output.code == Some(0) && output.stdout.lines().any(is_listed), "{output:?}");
            for page in PAGES {
                assert_eq!(is_hit(&other, page).await, !gone.contains(&page), "{api} {arguments:?}: {page}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_survive_a_crash_and_a_rejected_purge_holds_up_no_other() {
    let cdn = TestOrigin::start(|_| Reply::new(503).body(format!("no such luck, {SECRET}"))).await;
    let mut node = Node::builder().toml(services() + &table("cloudflare", &cdn.url(), "")).start().await;
    let first = node.purge(json!({ "service": "shop", "tags": ["first"], "timeout_ms": 30_000 })).await;
    assert!(first["complete"] == true && first["cdns"][0]["error"].to_string().contains("503"), "{first}");
    let problems = node.admin_json("/v1/status").await["problems"].to_string();
    assert!(problems.contains("purges do not reach shop-cloudflare"), "{problems}");
    let bad = node.purge(json!({ "service": "shop", "tags": ["bad"] })).await;
    assert_eq!(node.purge(json!({ "service": "blog", "all": true })).await.get("cdns"), None);
    let by_method = node.send(Request::new("PURGE", "/by-method").host(HOST)).await;
    assert_eq!(by_method.status, 200);
    assert_eq!(run(&node, &["reload"]).await.code, Some(0));
    assert_eq!(run(&node, &["purge", "--service", "shop", "--tag", "late"]).await.code, Some(3));
    let last = node.purge(json!({ "service": "shop", "tags": ["last"] })).await;
    assert!(![first.to_string(), problems, node.stderr()].concat().contains(SECRET));

    node.kill9().await;
    let before = cdn.total();
    cdn.answer(|request| match String::from_utf8_lossy(&request.body).contains("bad") {
        true => Reply::new(400).body("that tag is wrong"),
        false => accepted(),
    });
    node.restart().await;
    state(&node, &last, "accepted").await;
    state(&node, &first, "accepted").await;
    assert!(state(&node, &bad, "failed").await.to_string().contains("that tag is wrong"));
    let sent: String = bodies(&cdn)[before..].iter().filter(|body| !body.contains("bad")).cloned().collect();
    assert!(["first", "/by-method", "late", "last"].iter().all(|word| sent.contains(word)), "{sent}");
    assert!(!sent.contains("purge_everything"), "{sent}");
    let output = run(&node, &["receipts", bad["id"].as_str().expect("an id"), "--wait", "applied"]).await;
    assert!(output.code == Some(1) && output.stderr.contains("shop-cloudflare"), "{output:?}");
    let problems = node.admin_json("/v1/status").await["problems"].to_string();
    assert!(problems.contains("has rejected the purge") && !problems.contains("retried"), "{problems}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_method_purge_sends_a_url_as_it_was_written_too() {
    let cdn = TestOrigin::start(|_| accepted()).await;
    let toml = services().replace("purge_from", "key.query_deny = [\"v\"]\npurge_from");
    let node = Node::builder().toml(toml + &table("cloudflare", &cdn.url(), "")).start().await;
    node.send(Request::new("PURGE", "/app.js?v=7").host(HOST)).await.expect_status(200);
    let sent = until("it is sent", async || bodies(&cdn).pop().ok_or_else(String::new)).await;
    assert!(["/app.js\"", "/app.js?v=7\""].iter().all(|end| sent.contains(end)), "{sent}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_write_of_a_visitor_goes_to_no_other_cdn_and_gets_no_receipt() {
    let cdn = TestOrigin::start(|_| accepted()).await;
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let toml = services().replace("http://127.0.0.1:1", &origin.url());
    let node = Node::builder().toml(toml + &table("cloudflare", &cdn.url(), "")).start().await;
    // The first write makes the node note what it stores. Its own removal could come before that, and leave nothing to purge.
    for method in ["POST", "GET", "POST"] {
        node.send(Request::new(method, "/written").host(HOST)).await.expect_status(200);
    }
    until("the write is in the log", async || {
        let purges = node.metrics().await.get("starling_write_purges_total", &[("result", "urls")]);
        if purges >= Some(1.0) { Ok(()) } else { Err(format!("{purges:?}")) }
    })
    .await;
    assert!(!node.admin_get("/v1/purges").await.text().contains("committed_at"));

    node.send(Request::new("PURGE", "/purged").host(HOST)).await.expect_status(200);
    until("the purge is sent", async || bodies(&cdn).pop().ok_or_else(String::new)).await;
    let sent = bodies(&cdn).concat();
    assert!(sent.contains("/purged") && !sent.contains("/written"), "{sent}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_sends_another_takes_over_and_a_new_epoch_purges_everything() {
    let cdn = TestOrigin::start(|_| accepted()).await;
    let mesh = Mesh::builder().args(&["--region-expect", "3"]).pop("eu", "lon", 3);
    let mut mesh = mesh.toml(&(services() + &table("cloudflare", &cdn.url(), ""))).start().await;
    mesh.led("eu", 3).await;
    let sender = until("one node sends", async || {
        let mut senders = Vec::new();
        for node in mesh.running() {
            let sends =
                node.admin_get("/metrics").await.text().contains("forward_sender{cdn=\"shop-cloudflare\"} 1");
            senders.extend(sends.then(|| node.name().to_owned()));
        }
        if senders.len() == 1 { Ok(senders.remove(0)) } else { Err(format!("{senders:?}")) }
    })
    .await;
    let others = mesh.others_of_pop(&sender);
    let first = mesh.node(&others[0]).purge(json!({ "service": "shop", "tags": ["first"] })).await;
    state(mesh.node(&others[1]), &first, "accepted").await;

    cdn.answer(|_| Reply::new(429));
    let second = mesh
        .node(&sender)
        .purge(json!({ "service": "shop", "tags": ["second"], "timeout_ms": 30_000 }))
        .await;
    assert!(second["cdns"][0]["error"].to_string().contains("429"), "{second}");
    mesh.kill9(&sender).await;
    cdn.answer(|_| accepted());
    for name in &others {
        state(mesh.node(name), &second, "accepted").await;
    }
    let mut sent = bodies(&cdn);
    sent.dedup();
    assert_eq!(sent, [r#"{"tags":["first"]}"#, r#"{"tags":["second"]}"#]);

    mesh.kill9(&others[0]).await;
    until("the last node forms a new group", async || {
        let output = run(mesh.node(&others[1]), &["regions", "recover", "eu"]).await;
        if output.code == Some(0) { Ok(()) } else { Err(output.stderr) }
    })
    .await;
    until("the other CDN purges everything", async || {
        let sent = bodies(&cdn).concat();
        if sent.contains("purge_everything") { Ok(()) } else { Err(sent) }
    })
    .await;
}
