//! `starling warm`: its sources, its plans and their limits.

use std::{fs, time::SystemTime};

use serde_json::Value;
use starling_tests::{Mesh, Node, Output, Reply, Request, TestOrigin, gzip, send, starling, until};

const HOST: &str = "site.test";

async fn origin() -> TestOrigin {
    TestOrigin::start(|request| match request.path() {
        "/large" => Reply::cacheable(vec![0; 6000]),
        "/gone" => Reply::new(404),
        "/private" => Reply::new(200).header("cache-control", "no-store"),
        "/varies" => Reply::cacheable("text").header("vary", "Accept-Encoding"),
        _ => Reply::cacheable(vec![0; 1000]),
    })
    .await
}

async fn warm(node: &Node, arguments: &[&str]) -> Output {
    starling(&[&["warm", "--admin", &node.admin_url(), "--base", "http://site.test"], arguments].concat())
        .await
}

async fn report(node: &Node, arguments: &[&str], code: i32) -> Value {
    let output = warm(node, &[&["--json"], arguments].concat()).await;
    assert_eq!(output.code, Some(code), "{output:?}");
    serde_json::from_str(&output.stdout).unwrap()
}

fn file(node: &Node, content: impl AsRef<[u8]>) -> String {
    let path = node.dir().join("input");
    fs::write(&path, content).unwrap();
    path.display().to_string()
}

fn pages(count: usize) -> String {
    (0..count).map(|number| format!("/{number}\n")).collect()
}

async fn is_hit(node: &Node, path: &str) -> bool {
    node.get_with(path, &[("host", HOST), ("accept-encoding", "gzip, br")]).await.is_hit()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_is_warmed_for_browsers_and_failures_are_named() {
    let origin = origin().await;
    let node = Node::before(&origin).await;
    let list = file(&node, "\u{feff}# pages\r\n/a\r\n\r\nSITE.test/a\r\n/gone\r\n/private\r\n/varies 7 1kB");
    let totals = report(&node, &["--file", &list], 1).await;
    assert_eq!([&totals["planned"], &totals["warmed"], &totals["not_stored"]], [4, 2, 1]);
    assert_eq!(totals["results"][0]["url"], "http://site.test/gone");
    assert!(is_hit(&node, "/a").await && is_hit(&node, "/varies").await);

    let refused = warm(&node, &["--file", &file(&node, "/b\nftp://site.test/c\n")]).await;
    assert!(refused.stderr.contains("line 2"), "{refused:?}");
    assert_eq!(origin.count("/b"), 0);

    let named = warm(&node, &["site.test/a"]).await.stdout;
    assert!(named.starts_with("200 ") && named.ends_with(" site.test/a\n"), "{named}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sitemap_index_is_followed_without_the_token() {
    let (origin, maps) = (origin().await, origin().await);
    let node = Node::before(&origin).await;
    let pages = gzip(
        r#"<?xml version="1.0"?><urlset xmlns="http://www.sitemaps.org/schemas/sitemap/0.9">
           <url><loc> http://site.test/a?x=1&amp;y=2 </loc><image:image><image:loc>x</image:loc></image:image></url>
           <url><priority>0.9</priority><loc><![CDATA[http://site.test/b]]></loc></url></urlset>"#,
    )
    .await;
    let index = format!(
        "<sitemapindex><sitemap><loc>{0}/moved</loc></sitemap><sitemap><loc>{0}/index</loc></sitemap></sitemapindex>",
        maps.url()
    );
    maps.answer(move |request| match request.path() {
        "/index" => Reply::cacheable(index.clone()),
        "/moved" => Reply::new(301).header("location", "/pages.xml.gz"),
        _ => Reply::cacheable(pages.clone()),
    });
    report(&node, &["--sitemap", &format!("{}/index", maps.url()), "--concurrency=1", "--token=secret"], 0)
        .await;
    let targets: Vec<_> = origin.requests().into_iter().map(|request| request.target).collect();
    assert_eq!(targets, ["/b", "/a?x=1&y=2"]);
    assert!(maps.requests().iter().all(|request| request.header("authorization").is_none()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_takes_the_most_requested_urls_of_the_access_log() {
    let origin = origin().await;
    let node = Node::builder().origin(origin.url()).toml("log.access = \"full\"").start().await;
    for path in ["/rare", "/top", "/top", "/top", "/next", "/next"] {
        is_hit(&node, path).await;
        is_hit(&node, "/private").await;
        report(&node, &["/warmed"], 0).await;
    }
    let log = until("all requests are logged", async || {
        let log = node.stdout();
        if log.matches("\"sent_bytes\"").count() == 18 { Ok(log) } else { Err(log) }
    })
    .await;

    let node = Node::before(&origin).await;
    // A shield logs the requests that other nodes have logged already.
    let rare = log.lines().find(|line| line.contains("/rare")).unwrap();
    assert!(rare.contains(r#""scheme":"http""#), "{rare}");
    let log = rare.replace('}', ",\"hop\":\"shield\"}\n").repeat(5) + &log;
    let asked = origin.total();
    let plan = warm(&node, &["--log", &file(&node, log), "--bytes=2500", "--dry-run"]).await.stdout;
    assert!(plan.starts_with("http://site.test/top\t3\t1000\nhttp://site.test/next\t2\t1000\n#"), "{plan}");
    assert_eq!(origin.total(), asked);
    report(&node, &["--file", &file(&node, plan)], 0).await;
    assert!(is_hit(&node, "/top").await && is_hit(&node, "/next").await && !is_hit(&node, "/rare").await);

    let line = "192.0.2.1 - - [01/Mar/2026:10:00:00 +0000] \"GET /old HTTP/1.1\" 200 1000 \"-\" \"curl\"\n";
    report(&node, &["--log", &file(&node, gzip(line).await)], 0).await;
    assert!(is_hit(&node, "/old").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_budget_holds_for_objects_of_unknown_size() {
    let origin = origin().await;
    let node = Node::before(&origin).await;
    let totals = report(&node, &["--file", &file(&node, pages(40)), "--bytes=5500"], 0).await;
    assert_eq!([&totals["bytes"], &totals["over_budget"]], [5000, 35]);
    assert_eq!(origin.total(), 5);

    let list = file(&node, format!("/small\n/large\n{}", pages(9)));
    let totals = report(&node, &["--file", &list, "--bytes=10500", "--concurrency=1"], 0).await;
    assert_eq!(totals["bytes"], 10_000, "one large object does not end the plan");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_plan_ends_with_its_window() {
    let origin = origin().await;
    let node = Node::before(&origin).await;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let time = |at: u64| format!("{}:{}:{}", at / 3600 % 24, at / 60 % 60, at % 60);
    let window = format!("--window={}-{}", time(now + 2), time(now + 8));
    let totals = report(&node, &["--file", &file(&node, pages(3)), "--rate=1B/s", &window], 3).await;
    assert_eq!(totals["after_window"], 2);
    assert_eq!(origin.total(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_pop_is_filled_by_its_neighbours() {
    let origin = origin().await;
    let mesh =
        Mesh::builder().patient().args(&["--region-expect", "3"]).pop("eu", "lon", 2).pop("eu", "ams", 1);
    let mesh = mesh.origin(origin.url()).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let list = file(mesh.node("lon-1"), pages(12));
    for (name, origin_bytes) in [("lon-1", 12_000), ("ams-1", 0)] {
        let totals = report(mesh.node(name), &["--file", &list], 0).await;
        assert_eq!([&totals["warmed"], &totals["origin_bytes"]], [12, origin_bytes], "{name}");
    }
    assert_eq!(origin.total(), 12);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_bucket_are_warmed_at_their_urls() {
    let node = Node::builder().toml("[[services]]\nname = 'site'\nhosts = ['*']\nbucket = {}").start().await;
    for path in ["new/index.html", "new/50%25%20%C3%A9%3F", "old", "_redirects"] {
        let put = Request::new("PUT", &format!("/v1/buckets/site/files/{path}")).body("/from /to");
        send(node.admin(), put).await.expect_status(200);
    }
    assert_eq!(report(&node, &["--bucket", "site/new/"], 0).await["warmed"], 3);
    assert!(is_hit(&node, "/new/").await && is_hit(&node, "/new/50%25%20%C3%A9%3F").await);
    assert!(!is_hit(&node, "/old").await);
    assert_eq!(report(&node, &["--bucket", "site"], 0).await["warmed"], 4);
}
