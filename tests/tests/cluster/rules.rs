//! Rules in a mesh: shared counts, lists, and fetches through other nodes.

use futures_util::future::join_all;
use serde_json::json;
use starling_tests::{Mesh, Node, Received, Reply, Request, Response, TestOrigin, starling, until};

const HOST: &str = "www.example.org";

async fn get(node: &Node, target: &str, address: &str) -> Response {
    node.send(Request::get(target).host(HOST).header("x-forwarded-for", address)).await
}

async fn command(node: &Node, arguments: &[&str]) -> String {
    let output = starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await;
    assert_eq!(output.code, Some(0), "{arguments:?}: {}{}", output.stdout, output.stderr);
    output.stdout
}

async fn everywhere(mesh: &Mesh, target: &str, address: &str, status: u16) {
    for node in mesh.running() {
        let found = async || {
            Some(get(node, target, address).await.status)
                .filter(|found| *found == status)
                .ok_or_else(String::new)
        };
        until(&format!("{} answers {target} with {status}", node.name()), found).await;
    }
}

/// How many of so many requests at each node are served.
async fn served(nodes: &[&Node], target: &str, each: usize) -> usize {
    let responses =
        join_all(nodes.iter().flat_map(|node| (0..each).map(|_| get(node, target, "10.0.0.1")))).await;
    assert!(responses.iter().all(|response| matches!(response.status, 200 | 429)));
    responses.iter().filter(|response| response.status == 200).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_enforce_the_same_rules_limits_and_lists() {
    let echo =
        |request: &Received| Reply::cacheable(format!("{} {}", request.target, request.joined("x-client")));
    let (origin, other) = (TestOrigin::start(echo).await, TestOrigin::start(echo).await);
    let builder = Mesh::builder().patient().args(&["--set", "node.trusted_proxies=127.0.0.1"]);
    let mut mesh = builder.pop("eu", "lon", 3).node("ams-1", "eu", "ams").origin(origin.url()).start().await;
    mesh.converged().await;
    let definition = format!(
        r#"hosts = ["{HOST}"]
        origins = [{:?}]
        rules = [
            {{ redirect_list = "moved" }},
            {{ when = 'ip.src in $banned or http.request.uri.path eq "/closed"', respond = 403 }},
            {{ name = "pop", when = 'http.request.uri.path eq "/pop"', limit = {{ requests = 100, per = "1h" }} }},
            {{ when = 'http.request.uri.path eq "/mesh"', limit = {{ requests = 5, per = "1h", scope = "mesh" }} }},
            {{ when = 'http.request.uri.path eq "/trap"', limit = {{ requests = 1, per = "1h", penalty_ms = "1h", list = "banned" }} }},
            {{ when = 'ip.src in $beta', origins = [{:?}], rewrite = "/beta{{path}}", request_headers = [{{ set = "x-client", expression = "ip.src" }}] }},
        ]"#,
        origin.url(),
        other.url()
    );
    let file = mesh.node("lon-1").dir().join("site.toml");
    std::fs::write(&file, definition).expect("the file can be written");
    command(mesh.node("lon-1"), &["services", "set", "site", &file.display().to_string()]).await;
    everywhere(&mesh, "/closed", "10.0.0.1", 403).await;

    let [a, b, c, far] = ["lon-1", "lon-2", "lon-3", "ams-1"].map(|name| mesh.node(name));
    let in_pop = served(&[a, b, c], "/pop", 70).await;
    assert!((100..=110).contains(&in_pop), "{in_pop} requests passed");
    assert_eq!(served(&[far], "/pop", 3).await, 3, "each PoP has its own count");
    assert_eq!(served(&[a, b, c, far], "/mesh", 5).await, 5);
    assert!(
        command(b, &["rules"])
            .await
            .lines()
            .any(|line| line.split_whitespace().take(3).eq(["site", "pop", "213"]))
    );

    let sources = ["/old/a", "/old/b", "/old/c"];
    let add = async |(node, source)| command(node, &["lists", "add", "moved", source, "/new", "308"]).await;
    join_all([a, b, far].into_iter().zip(sources).map(add)).await;
    for source in sources {
        everywhere(&mesh, source, "10.0.0.1", 308).await;
    }

    command(far, &["lists", "add", "beta", "10.1.0.0/16"]).await;
    for node in mesh.running() {
        let url = format!("http://{HOST}/a");
        let explained = async || {
            Some(command(node, &["rules", "explain", &url, "--ip", "10.1.0.1"]).await)
                .filter(|text| text.contains("/beta/a"))
        };
        until("the node has the list", async || explained().await.ok_or_else(String::new)).await;
    }
    for purges in 1..=2 {
        for node in mesh.running() {
            assert_eq!(get(node, "/a", "10.1.0.1").await.text(), "/beta/a 10.1.0.1");
            assert_eq!(get(node, "/a", "10.2.0.1").await.text(), "/a ");
        }
        assert_eq!((other.total(), origin.count("/a")), (purges, purges), "the shield fetches each once");
        c.purge(json!({ "urls": [format!("http://{HOST}/a")], "wait": "applied" })).await;
    }

    get(a, "/trap", "10.3.0.1").await.expect_status(200);
    get(b, "/trap", "10.3.0.1").await.expect_status(429);
    everywhere(&mesh, "/a", "10.3.0.1", 403).await;
    command(far, &["lists", "remove", "banned", "10.3.0.1"]).await;
    everywhere(&mesh, "/a", "10.3.0.1", 200).await;

    // Whichever node owns a key, a death neither opens nor closes the limit: a share passes until the key has a new owner.
    mesh.kill9("lon-3").await;
    for client in 0..8 {
        let mut passed = 0;
        for _ in 0..10 {
            passed += usize::from(
                get(mesh.node("lon-1"), "/mesh", &format!("10.4.0.{client}")).await.status == 200,
            );
        }
        assert!((2..=2 + 5).contains(&passed), "{passed} requests passed");
    }
}
