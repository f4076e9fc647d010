//! `starling requests`.

use starling_tests::Mesh;

use super::*;

async fn search(node: &Node, words: &[&str]) -> String {
    let output = starling(&[&["requests", "--admin", &node.admin_url()], words].concat()).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

/// A request is kept just after its client has the response.
async fn kept(node: &Node, count: usize) -> Vec<Value> {
    at_least(count, async || node.admin_json("/v1/requests").await["requests"].as_array().unwrap().clone())
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_searches_all_and_names_those_that_it_could_not() {
    let origin = origin().await;
    let mut mesh = Mesh::builder().pop("eu", "lon", 2).pop("eu", "ams", 1).origin(origin.url()).start().await;
    for node in mesh.running() {
        for target in ["/fine".to_owned(), format!("/broken?at={}", node.name())] {
            node.get_with(&target, &[("host", "shop.test")]).await;
        }
    }
    let node = mesh.node("lon-1");
    let all = kept(node, 6).await;
    let id = all.iter().find(|one| one["path"] == "/broken?at=ams-1").unwrap()["request_id"].to_string();
    let line = search(node, &[&id]).await;
    assert!(line.lines().count() == 1 && line.contains("ams-1 127.0.0.1 500 GET"), "{line}");
    assert!(search(node, &["127.0.0.0/8", "-n", "1"]).await.contains("newest 1 of 6 matches"));
    assert_eq!(
        search(node, &["http://shop.test/fine", "--where", "pop=lon", "--last", "1h"]).await.lines().count(),
        2
    );
    assert_eq!(search(node, &["--slowest"]).await.lines().count(), 3);
    let urls = json(search(node, &["--failing", "--json"]).await)["urls"].take();
    assert!(
        urls[0]["url"] == "shop.test/broken" && urls[0]["server_errors"] == 3 && urls[1].is_null(),
        "{urls}"
    );

    let file = node.dir().join("requests.toml");
    for (keep, unsearched) in [(false, 3), (true, 0)] {
        std::fs::write(&file, format!("[requests]\nkeep = {keep}\n")).unwrap();
        let set = starling(&["settings", "set", file.to_str().unwrap(), "--admin", &node.admin_url()]).await;
        assert_eq!(set.code, Some(0), "{set:?}");
        let text = search(node, &[]).await;
        assert!(
            text.starts_with("No kept") && text.matches("`requests.keep`").count() == unsearched,
            "{text}"
        );
    }

    mesh.kill9("lon-2").await;
    assert!(search(mesh.node("lon-1"), &[]).await.contains("lon-2 was not searched"));
}

#[tokio::test]
async fn a_token_finds_only_the_requests_of_its_services() {
    let origin = origin().await;
    let node = with_limited_token(&origin).await;
    for host in ["bank.test", "unknown.test", "shop.test"] {
        node.get_with("/broken", &[("host", host)]).await;
    }
    assert_eq!(kept(&node, 1).await.len(), 1);
    for path in ["/slowest", "/failing", "?where=status%3E0+or+service%3Dbank"] {
        let text = node.admin_json(&format!("/v1/requests{path}")).await.to_string();
        assert!(text.contains("shop.test") && !text.contains("bank") && !text.contains("unknown"), "{text}");
    }
    for (query, status) in
        [("service=bank", 403), ("where=code%3D5", 422), ("limit=1001", 422), ("last=x", 422)]
    {
        node.admin_get(&format!("/v1/requests?{query}")).await.expect_status(status);
    }
}
