//! Lists of redirects from a node's file, from commands and from `apply`.

use super::*;

/// The status and the location of a response.
async fn outcome(node: &Node, target: &str) -> String {
    let response = get(node, target, &[]).await;
    format!("{} {}", response.status, response.header("location").unwrap_or("-"))
}

async fn refusal(node: &Node, arguments: &[&str]) -> String {
    let output = starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await;
    assert_eq!(output.code, Some(1), "{arguments:?}: {}{}", output.stdout, output.stderr);
    output.stderr
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_change_the_redirects_that_a_rule_looks_up() {
    let (_origin, node) = site(
        "rules = [{ name = 'moved', redirect_list = 'moved', last = true }, { when = 'path_is(\"/b\")', respond = 410 }]
         [[lists]]
         name = 'moved'
         entries = ['/fixed /file']",
    )
    .await;
    assert_eq!(outcome(&node, "/fixed").await, "301 /file");
    assert_has(&refusal(&node, &["lists", "remove", "moved", "/fixed"]).await, &["comes from a file"]);

    let table = write(&node, "moved.csv", "From;To;Status\n/a;/one;302\n/b;/two;\n");
    assert_has(&command(&node, &["lists", "add", "moved", "--file", &table]).await, &["3 entries"]);
    assert_eq!(outcome(&node, "/b").await, "301 /two");
    command(&node, &["lists", "add", "moved", "/a", "/three", "308", "preserve_query_string"]).await;
    command(&node, &["lists", "remove", "moved", "/b"]).await;
    assert_eq!(outcome(&node, "/a?q").await, "308 /three?q");
    assert_eq!(outcome(&node, "/b").await, "410 -");

    assert_has(
        &command(&node, &["lists", "show", "moved"]).await,
        &["/a /three 308 preserve_query_string command"],
    );
    let metrics = node.metrics().await;
    assert_eq!(metrics.get("starling_list_entries", &[("list", "moved")]), Some(2.0));
    assert_eq!(
        metrics.get("starling_rule_matches_total", &[("service", "site"), ("rule", "moved")]),
        Some(3.0)
    );

    command(&node, &["lists", "delete", "moved"]).await;
    assert_eq!(outcome(&node, "/a").await, "200 -");
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_replaces_a_list_that_is_longer_than_any_definition() {
    let (origin, node) = site("").await;
    let service = |list: &str| {
        let rules = "rules = [{ redirect_list = 'moved' }]";
        let text = format!(
            "hosts = [{HOST:?}]\norigins = [{:?}]\n{rules}\n[[lists]]\nname = 'moved'\n{list}",
            origin.url()
        );
        write(&node, "shop.toml", text)
    };
    let entries = Vec::from_iter((0..3_000).map(|number| format!("/old/page-{number} /new/page-{number}")));
    let file = service(&format!("entries = {entries:?}"));
    assert_has(&command(&node, &["apply", &file, "--dry-run"]).await, &["$moved: create", "2900 more lines"]);
    assert_has(&command(&node, &["apply", &file]).await, &["2 changed"]);
    assert_has(&command(&node, &["apply", &file]).await, &["0 changed, 2 unchanged"]);

    service("file = 'moved.csv'");
    write(&node, "moved.csv", "/old/page-1,/one\n/old/page-2,two");
    assert_has(&refusal(&node, &["apply", &file]).await, &["list moved: line 2"]);
    assert_eq!(outcome(&node, "/old/page-1").await, "301 /new/page-1");

    write(&node, "moved.csv", "/old/page-1,/one");
    command(&node, &["services", "set", "shop", &file]).await;
    assert_eq!(outcome(&node, "/old/page-1").await, "301 /one");
    assert_eq!(outcome(&node, "/x/../old/p%61ge-1").await, "301 /one");
    assert_eq!(outcome(&node, "/old/page-2").await, "200 -");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_can_apply_only_to_what_the_origin_lacks() {
    let origin =
        TestOrigin::start(|request| Reply::new(if request.target == "/a" { 200 } else { 404 })).await;
    let keys = "rules = [{ when = 'http.response.code eq 404', redirect_list = 'moved' }]
                [[lists]]
                name = 'moved'
                entries = ['/a /new', '/b /new']";
    let node = Node::builder().toml(file(&origin, keys)).start().await;
    for (target, expected) in [("/a", "200 -"), ("/b", "301 /new"), ("/c", "404 -")] {
        assert_eq!(outcome(&node, target).await, expected);
    }
}
