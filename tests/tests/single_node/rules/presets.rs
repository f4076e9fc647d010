//! The presets, before an origin that would let everything be stored.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn presets_share_anonymous_pages_and_no_page_of_a_user() {
    let presets = [
        ("wordpress", "wordpress_logged_in_7=ann", "/wp-admin/"),
        ("drupal", "SSESS0a=ann", "/de/user/1"),
        ("mediawiki", "wiki_session=ann", ""),
        ("magento", "X-Magento-Vary=ann", "/checkout/cart"),
        ("nextjs", "__prerender_bypass=ann", "/api/me"),
    ];
    let origin = TestOrigin::start(echo).await;
    let service = |(name, ..): &(&str, _, _)| {
        format!(
            "[[services]]\nname = {name:?}\nhosts = [{name:?}]\norigins = [{:?}]\npreset = {name:?}\n",
            origin.url()
        )
    };
    let node = Node::builder().toml(presets.iter().map(service).collect::<String>()).start().await;
    for (name, session, private) in presets {
        let get = async |target: &str, cookie: &str| {
            node.send(Request::get(target).host(name).header("cookie", cookie)).await
        };
        assert_eq!(get("/a", session).await.text(), format!("/a {session}"), "{name}");
        assert!(!get("/a", "_ga=1").await.text().contains("ann"), "{name}");
        assert!(
            get(if name == "nextjs" { "/a" } else { "/a?utm_source=b" }, "_ga=2").await.is_hit(),
            "{name}"
        );
        assert!(get("/a", session).await.text().contains("ann"), "{name}");
        for _ in (0..2).filter(|_| !private.is_empty()) {
            assert!(!get(private, "_ga=1").await.is_hit(), "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn why_asks_as_a_browser_and_calls_the_bypass_of_a_session_correct() {
    let origin = TestOrigin::start(|request| echo(request).header("vary", "Accept-Encoding")).await;
    let keys =
        "preset = 'wordpress'\nrules = [{ when = 'http.request.uri.path eq \"/live\"', bypass = true }]";
    let node = Node::builder().toml(file(&origin, keys)).start().await;
    get(&node, "/a", &[("accept-encoding", "gzip, deflate, br, zstd")]).await;
    let why = async |target: &str, more: &[&str]| {
        command(&node, &[&["why", &format!("{HOST}{target}")], more].concat()).await
    };
    assert_has(&why("/a", &[]).await, &["is a hit.", "browsers"]);
    assert_has(
        &why("/a", &["-H", "Accept-Encoding: identity"]).await,
        &["is cached, but not for this request."],
    );
    for said in [why("/a", &["-H", "Cookie: wordpress_logged_in_7=ann"]).await, why("/wp-admin/", &[]).await]
    {
        assert_has(&said, &["bypasses the cache.", "That is correct"]);
        assert!(!said.contains("Remedy"), "{said}");
    }
    assert_has(&why("/live", &[]).await, &["Remedy:", "If the response is the same for all visitors"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connect_from_an_application_that_may_purge_is_a_problem_with_its_remedy() {
    let other = "[[services]]\nname = 'other'\nhosts = ['other']\norigins = ['http://127.0.0.1:1']";
    let (_origin, node) =
        site(&format!("purge_from = ['127.0.0.0/8']\n{other}\npurge_from = ['192.0.2.1']")).await;
    let problems = async || {
        let status = node.admin_json("/v1/status").await;
        let all = status["diagnosis"].as_array().cloned().unwrap_or_default();
        Vec::from_iter(all.into_iter().filter(|problem| problem["code"] == "PurgeByConnect"))
    };
    assert!(problems().await.is_empty());

    node.send(request("CONNECT", &format!("{HOST}:443"), &[])).await.expect_status(501);
    let found = problems().await;
    assert_eq!(found.len(), 1, "{found:?}");
    assert_has(&found[0].to_string(), &["127.0.0.1, which may purge service site", "$wgInternalServer"]);
    starling_tests::until("the log names the client", async || {
        let log = node.stderr();
        let is_logged =
            log.lines().any(|line| line.contains("refused a CONNECT") && line.contains("127.0.0.1"));
        if is_logged { Ok(()) } else { Err(log) }
    })
    .await;
}
