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

/// The origin repeats its query in a redirect to the place that the path names, as applications do.
async fn redirecting_origin() -> TestOrigin {
    TestOrigin::start(|request| {
        let query = request.target.split_once('?').map(|(_, query)| query);
        let (to, fragment) = match request.path() {
            "/relative" => ("new/", "#top"),
            "/query" => ("/new?lang=en", ""),
            "/secure" => ("https://www.example.org/new", ""),
            "/bare" => ("//example.org/new", ""),
            "/away" => ("https://www.example.org.example.net/new", ""),
            _ => ("/new", ""),
        };
        let query = query.map(|query| format!("{}{query}", if to.contains('?') { '&' } else { '?' }));
        let location = format!("{to}{}{fragment}", query.unwrap_or_default());
        Reply::new(301).header("location", &location).header("cache-control", "max-age=600")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_visitor_keeps_their_own_campaign_across_a_redirect() {
    let origin = redirecting_origin().await;
    let presets = ["wordpress", "drupal", "magento", "mediawiki"].map(|name| format!("preset = '{name}'"));
    let others = [
        "rules = [{ drop_query = ['utm_*'] }]",
        "rules = [{ keep_query = ['page'] }]",
        "rules = [{ query_deny = ['utm_*'] }]",
        "key.query_deny = ['utm_*']",
    ];
    for keys in presets.iter().map(String::as_str).chain(others) {
        let node = Node::builder().toml(file(&origin, keys)).start().await;
        for (target, location) in [
            ("/old?@", "/new?@"),
            ("/old?page=2&@", "/new?page=2&@"),
            ("/relative?@", "new/?@#top"),
            ("/query?@", "/new?lang=en&@"),
            ("/secure?@", "https://www.example.org/new?@"),
            ("/bare?@", "//example.org/new?@"),
        ] {
            let campaigns = ["utm_id=ann", "utm_id=bob&utm_id=%3Cb%3E", "", "utm_term", "utm_id=cat"];
            for campaign in campaigns {
                let with = |text: &str| match campaign {
                    "" => text.replace("?@", "").replace("&@", ""),
                    _ => text.replace('@', campaign),
                };
                let response = get(&node, &with(target), &[]).await;
                assert_eq!(response.joined("location"), with(location), "{keys}");
                assert!(response.is_hit() || campaign != "utm_id=cat", "{keys}: {target}");
            }
        }
        get(&node, "/away", &[]).await;
        let away = get(&node, "/away?utm_id=ann", &[]).await.joined("location");
        assert_eq!(away, "https://www.example.org.example.net/new", "{keys}");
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
