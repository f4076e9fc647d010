//! Purges: selectors, soft purges, and that purged content never returns (promises P1 and P3).

use serde_json::json;
use starling_tests::{Node, Reply, Request, TestOrigin, content, starling};

use super::{HOST, get, site};

/// An origin whose objects carry the fields that purges select by.
async fn tagged() -> (TestOrigin, Node) {
    site(|request| {
        let tags = match request.path() {
            "/shop/hat" => "product hat",
            "/shop/shoe" => "product shoe",
            _ => "page",
        };
        Reply::cacheable(request.target.clone()).header("surrogate-key", tags).header("etag", "\"1\"")
    })
    .await
}

const TARGETS: [&str; 4] = ["/shop/hat", "/shop/hat?size=2", "/shop/shoe", "/about"];

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_takes_what_it_names_and_nothing_else() {
    let url = |path: &str| format!("http://{HOST}{path}");
    let cases = [
        (json!({"urls": [url("/shop/hat")]}), vec!["/shop/hat"]),
        (json!({"urls": [url("/shop/hat?size=2"), url("/about")]}), vec!["/shop/hat?size=2", "/about"]),
        (json!({"tags": ["hat"]}), vec!["/shop/hat", "/shop/hat?size=2"]),
        (json!({"tags": ["product"]}), vec!["/shop/hat", "/shop/hat?size=2", "/shop/shoe"]),
        (json!({"tags": ["hat", "page"]}), vec!["/shop/hat", "/shop/hat?size=2", "/about"]),
        (json!({"prefixes": [url("/shop/s")]}), vec!["/shop/shoe"]),
        (json!({"prefixes": [url("/shop/")]}), vec!["/shop/hat", "/shop/hat?size=2", "/shop/shoe"]),
        (json!({"hosts": [HOST]}), TARGETS.to_vec()),
        (json!({"hosts": ["other.example.org"]}), vec![]),
        (json!({"all": true}), TARGETS.to_vec()),
    ];
    let (_origin, node) = tagged().await;
    for (purge, gone) in cases {
        for target in TARGETS {
            get(&node, target).await;
            assert!(get(&node, target).await.is_hit());
        }
        node.purge(purge.clone()).await;
        for target in TARGETS {
            let response = get(&node, target).await;
            assert_eq!(
                response.is_hit(),
                !gone.contains(&target),
                "{purge} and {target}: {}",
                response.cache_status()
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_answers_with_its_place_in_the_log() {
    let (_origin, node) = tagged().await;
    let first = node.purge(json!({"tags": ["a"]})).await;
    let second = node.purge(json!({"tags": ["b"]})).await;
    let index = |receipt: &serde_json::Value| -> u64 {
        let id = receipt["id"].as_str().unwrap_or_else(|| panic!("no id in {receipt}"));
        let parts: Vec<&str> = id.split('/').collect();
        assert_eq!(parts.len(), 3, "region/epoch/index: {id}");
        parts[2].parse().unwrap_or_else(|_| panic!("no index in {id}"))
    };
    assert!(index(&second) > index(&first), "{first} then {second}");
    assert_eq!(second["missing"].as_array().map(Vec::len), Some(0), "{second}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_soft_purge_validates_and_a_hard_one_forgets() {
    let (origin, node) = site(|request| Reply::file(request, "hello".into(), "\"1\"")).await;
    let asked_with = |origin: &TestOrigin| {
        origin.last("/a").and_then(|request| request.header("if-none-match").map(str::to_owned))
    };
    get(&node, "/a").await;
    node.purge(json!({"urls": [format!("http://{HOST}/a")], "soft": true})).await;
    assert_eq!(get(&node, "/a").await.expect_status(200).text(), "hello");
    assert_eq!(asked_with(&origin), Some("\"1\"".to_owned()), "soft: the old bytes may be validated");
    assert!(get(&node, "/a").await.is_hit(), "the 304 made it fresh again");
    assert_eq!(origin.count("/a"), 2);

    node.purge(json!({"urls": [format!("http://{HOST}/a")]})).await;
    assert_eq!(get(&node, "/a").await.expect_status(200).text(), "hello");
    assert_eq!(asked_with(&origin), None, "hard: the old bytes are not even validated");
    assert_eq!(origin.count("/a"), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_outlives_kill_9_and_the_objects_on_disk() {
    let body = content(3, 300_000);
    let old = body.clone();
    let (origin, mut node) = site(move |_| Reply::cacheable(old.clone())).await;
    for target in ["/purged", "/kept"] {
        get(&node, target).await;
    }
    node.restart().await;
    for target in ["/purged", "/kept"] {
        let hit = get(&node, target).await;
        assert!(hit.is_hit(), "{target} survives an orderly restart: {}", hit.cache_status());
        assert_eq!(hit.body, body);
    }
    assert_eq!(origin.total(), 2);
    node.purge(json!({"urls": [format!("http://{HOST}/purged")]})).await;
    node.kill9().await;
    node.restart().await;
    origin.answer(|_| Reply::cacheable("new"));
    let purged = get(&node, "/purged").await;
    assert_eq!(purged.text(), "new", "P3: {}", purged.cache_status());
    assert!(get(&node, "/kept").await.is_hit(), "what was not purged is still there");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_purge_method_asks_for_a_token() {
    let token = "a-token-that-nobody-guesses";
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let toml = format!(
        "[[services]]\nname = \"site\"\nhosts = [\"*\"]\norigins = [\"{}\"]\n\n\
         [[admin.tokens]]\nname = \"deploy\"\ntoken = \"{token}\"\nscopes = [\"purge\"]\n",
        origin.url()
    );
    let node = Node::builder().toml(toml).start().await;
    get(&node, "/a").await;
    for credentials in [None, Some("Bearer wrong-token-of-some-length"), Some("Basic YTpi")] {
        let mut purge = Request::new("PURGE", "/a").host(HOST);
        if let Some(credentials) = credentials {
            purge = purge.header("authorization", credentials);
        }
        let refused = node.send(purge).await;
        assert!((400..500).contains(&refused.status), "{credentials:?}: {}", refused.status);
        assert!(get(&node, "/a").await.is_hit());
    }
    let purge = Request::new("PURGE", "/a").host(HOST).header("authorization", &format!("Bearer {token}"));
    let done = node.send(purge).await;
    assert!((200..300).contains(&done.status), "{} {}", done.status, done.text());
    assert!(!get(&node, "/a").await.is_hit());
    assert!(origin.requests().iter().all(|request| request.method == "GET"), "PURGE is not for the origin");
}

#[tokio::test]
async fn a_purge_that_is_unlikely_to_match_is_noted_or_refused() {
    let origin = TestOrigin::start(|_| Reply::cacheable("a").header("surrogate-key", "sport")).await;
    let toml = format!("[[services]]\nname = \"site\"\nhosts = [\"{HOST}\"]\norigins = [{:?}]", origin.url());
    let node = Node::builder().toml(toml).start().await;
    get(&node, "/a.css").await;
    for (selector, hint, is_refused) in [
        (["--url", "https://www.example.org/*.css"], "only at the end", false),
        (["--tag", "spo*"], "matches only itself", false),
        (["--url", "https://example.org/a.css"], "does not answer for the host", true),
        (["--tag", "news sport"], "", false),
    ] {
        let admin = node.admin_url();
        let purged =
            starling(&[&["purge", "--service", "site", "--admin", &admin], &selector[..]].concat()).await;
        assert!(purged.stderr.contains(hint) && (purged.code != Some(0)) == is_refused, "{purged:?}");
        assert_eq!(get(&node, "/a.css").await.is_hit(), !hint.is_empty(), "{selector:?}");
    }
}

#[tokio::test]
async fn each_spelling_reaches_the_origin_and_one_purge_covers_all() {
    let (origin, node) = site(|request| Reply::cacheable(request.target.clone())).await;
    let spellings = ["/photos%2Fcat%7Emv2.jpg", "/photos%2Fcat~mv2.jpg", "/photos%2fcat~mv2.jpg"];
    for round in 1..=2 {
        for target in spellings.repeat(2) {
            assert_eq!((&*get(&node, target).await.text(), origin.count(target)), (target, round));
        }
        node.purge(serde_json::json!({ "urls": [format!("http://{HOST}{}", spellings[0])] })).await;
    }
}
