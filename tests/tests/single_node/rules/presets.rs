//! The presets, before an origin that would let everything be stored.

use std::time::{Duration, SystemTime};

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

/// The `ttl` in `Cache-Status` of a third visitor's response. The second one has made the node confirm a guess.
async fn shared_ttl_s(node: &Node, target: &str) -> i64 {
    for _ in 0..2 {
        get(node, target, &[]).await;
    }
    let status = get(node, target, &[]).await.cache_status();
    let ttl = status.split("; ").find_map(|parameter| parameter.strip_prefix("ttl=")?.parse().ok());
    ttl.unwrap_or_else(|| panic!("{target}: {status}"))
}

/// A file that was written so many seconds ago. It states no lifetime.
fn file_of_age(request: &Received, age_s: u64) -> Reply {
    let modified = SystemTime::now() - Duration::from_secs(age_s);
    let is_known = request.header("if-none-match") == Some("\"1\"");
    let file = if is_known { Reply::new(304) } else { Reply::new(200).body("bytes") };
    file.header("etag", "\"1\"").header("last-modified", &httpdate::fmt_http_date(modified))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_that_a_restarted_encoder_writes_again_get_a_second() {
    let (origin, node) = site("preset = 'video'").await;
    origin
        .answer(|request| file_of_age(request, if request.path() == "/live7.ts" { 3 } else { 30 * 86_400 }));
    for target in ["/live7.ts", "/live.m3u8", "/init.mp4", "/init-stream0.m4s", "/720p_init.mp4"] {
        assert!(shared_ttl_s(&node, target).await <= 1, "{target}");
    }
    for target in ["/film/7.ts", "/infinity.mp4", "/initiation.mp4", "/init.d/film.mp4"] {
        assert!(shared_ttl_s(&node, target).await > 80_000, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_new_viewer_gets_the_cookie_with_which_a_playlist_begins_a_session() {
    let (origin, node) = site("preset = 'video'").await;
    origin.answer(|request| {
        let mut playlist = file_of_age(request, 86_400).header("content-type", "application/x-mpegurl");
        if request.path().starts_with("/stated/") {
            playlist = playlist.header("cache-control", "max-age=600");
        }
        if request.joined("cookie").is_empty() {
            playlist = playlist.header("set-cookie", "session=new");
        }
        playlist
    });
    for target in ["/stated/index.m3u8", "/guessed/index.m3u8"] {
        for viewer in 0..4 {
            let first = get(&node, target, &[]).await.expect_status(200);
            assert_eq!(first.header("set-cookie"), Some("session=new"), "viewer {viewer} of {target}");
            // A reload has the cookie, and gets none.
            get(&node, target, &[("cookie", "session=new")]).await.expect_status(200);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preset_caps_the_lifetime_of_pages() {
    let pages =
        [("drupal", "/a"), ("magento", "/a"), ("mediawiki", "/a"), ("tiles", "/a.json"), ("video", "/a.mpd")];
    for (preset, page) in pages {
        let (origin, node) = site(&format!("preset = '{preset}'")).await;
        origin.answer(|_| Reply::new(200).header("cache-control", "public, max-age=31536000"));
        assert!((80_000..=86_400).contains(&shared_ttl_s(&node, page).await), "{preset}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lifetime_that_a_preset_gives_files_passes_no_guard_of_the_origin() {
    let files =
        [("video", "/film.mp4"), ("tiles", "/3/4/5.png"), ("wordpress", "/wp-content/uploads/film.mp4")];
    for (preset, path) in files {
        let (origin, node) = site(&format!("preset = '{preset}'")).await;
        let answer_if = |is_admitted: fn(&Received) -> bool| {
            origin.answer(move |request| {
                if is_admitted(request) { file_of_age(request, 30 * 86_400) } else { Reply::new(403) }
            });
        };

        answer_if(|request| request.joined("x-forwarded-for").starts_with("10.0.0.7"));
        for (address, status) in [("10.0.0.7", 200), ("10.0.0.7", 200), ("10.0.0.8", 403)] {
            assert_eq!(get_from(&node, path, address).await.status, status, "{preset}");
        }

        let link = format!("{path}?signature=1");
        answer_if(|request| request.target.ends_with("?signature=1"));
        for _ in 0..3 {
            get(&node, &link, &[]).await.expect_status(200);
        }
        answer_if(|_| false);
        assert_eq!(get(&node, &link, &[]).await.status, 403, "{preset}: the link has expired");
    }
}
