//! `starling compare`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde_json::Value;
use starling_tests::{Node, Output, Received, Reply, Sidecar, TestCa, TestOrigin, free_port, starling};

fn site(request: &Received) -> Reply {
    static TOKENS: AtomicU64 = AtomicU64::new(0);
    let page = |text: String| Reply::new(200).header("content-type", "text/html").body(text);
    match request.path() {
        "/form" => {
            let token = TOKENS.fetch_add(1, Relaxed);
            page(format!("<input value={token}><p>Hello</p>")).header("set-cookie", &format!("s={token}"))
        }
        "/film" => Reply::cacheable(vec![7; 3 << 20]),
        "/moved" => Reply::new(302).header("location", "http://127.0.0.1:1/elsewhere"),
        path => page(format!("<p>{path}</p>\n").repeat(500)).header("cache-control", "max-age=60"),
    }
}

/// Writes a log in the combined format, and returns its path.
pub(crate) fn log(node: &Node, requests: &[impl AsRef<str>]) -> String {
    let line = |request: &str| {
        format!(
            "192.0.2.7 - - [03/Mar/2026:10:00:00 +0000] \"{request} HTTP/1.1\" 200 5 \"-\" \"Browser/1\"\n"
        )
    };
    let path = node.dir().join("access.log");
    std::fs::write(&path, requests.iter().map(|request| line(request.as_ref())).collect::<String>()).unwrap();
    path.display().to_string()
}

fn arguments<'a>(log: &'a str, old: &'a str, new: &'a str) -> Vec<&'a str> {
    vec!["compare", log, "--old", old, "--new", new, "--base=https://www.example.test", "--json"]
}

async fn compare(log: &str, old: &str, new: &str, more: &[&str]) -> (Option<i32>, Value) {
    let Output { code, stdout, stderr } =
        starling(&[&arguments(log, old, new), more, &["--rate=1000"]].concat()).await;
    (code, serde_json::from_str(&stdout).unwrap_or_else(|_| stderr.into()))
}

fn groups(report: &Value) -> Vec<String> {
    let groups = report["groups"].as_array().unwrap_or_else(|| panic!("{report}"));
    groups
        .iter()
        .map(|group| format!("{} {} {}", group["requests"], group["kind"], group["subject"]).replace('"', ""))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_caches_and_compresses_is_the_same_and_only_safe_requests_are_sent() {
    let (old, origin) = (TestOrigin::start(site).await, TestOrigin::start(site).await);
    let node = Node::before(&origin).await;
    let requests =
        ["GET /a", "GET /a", "HEAD /a", "POST /pay", "GET /form", "GET /film", "GET /moved", "GET /logout"];
    let (log, new) = (log(&node, &requests), format!("http://{}", node.http()));
    for _miss_and_hit in 0..2 {
        let (code, report) = compare(&log, &old.url(), &new, &["--exclude=logout", "--body-max=1MiB"]).await;
        let counts = ["requests", "same", "varying", "partly_compared"].map(|name| report[name].as_u64());
        assert_eq!((code, counts), (Some(0), [5, 4, 1, 1].map(Some)), "{report:#}");
        assert_eq!(report["skipped"].as_array().unwrap().len(), 3, "{report:#}");
    }
    let page = node.get_with("/b", &[("accept-encoding", "gzip, br, zstd")]).await;
    assert!(page.header("content-encoding").is_some(), "the comparison had to decode");
    assert_eq!([old.count("/pay"), old.count("/logout"), origin.count("/pay")], [0; 3]);
    let sent = old.last("/a").unwrap();
    assert_eq!(
        [sent.header("host"), sent.header("user-agent")],
        [Some("www.example.test"), Some("Browser/1")]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn differences_are_grouped() {
    let old = TestOrigin::start(|request| match request.path() {
        "/gone/1" | "/gone/2" => Reply::new(403),
        "/framed" => site(request).header("x-frame-options", "DENY").header("x-old", "1"),
        "/cut" => site(request).die_after(10),
        _ => site(request),
    })
    .await;
    let origin = TestOrigin::start(|request| match request.path() {
        "/form" => site(request).body("<input value=x><p>Sign in</p>"),
        "/film" => site(request).body([vec![7; (3 << 20) - 1], vec![8]].concat()),
        "/moved" => Reply::new(302).header("location", "/other"),
        _ => site(request),
    })
    .await;
    let node = Node::before(&origin).await;
    let paths = ["/a", "/gone/1", "/gone/2", "/framed", "/cut", "/form", "/film", "/moved"];
    let log = log(&node, &paths.map(|path| format!("GET {path}")));
    let (code, report) =
        compare(&log, &old.url(), &node.http().to_string(), &["--ignore-header=X-Old"]).await;
    let mut found = groups(&report);
    found.sort();
    let expected = [
        "1 body 200, no type",
        "1 body 200, text/html",
        "1 changed-header location",
        "1 failure the old server",
        "1 missing-header x-frame-options",
        "2 status 403 -> 200",
    ];
    assert_eq!((code, found), (Some(1), expected.map(str::to_owned).into()), "{report:#}");
    assert!(report.to_string().contains("Sign in"), "{report:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn announced_differences_come_last_and_fail_only_a_strict_comparison() {
    let old = TestOrigin::start(|request| match request.path() {
        "/closed" => Reply::new(403).header("content-type", "text/html").body("Forbidden"),
        _ => site(request),
    })
    .await;
    let service = "[[services]]\nname = 'site'\nhosts = ['*']\nrules = [
        { when = 'path_is(\"/moved\")', redirect = 'http://127.0.0.1:1/elsewhere', redirect_status = 302 },
        { respond = 403 },
    ]";
    let node = Node::builder().toml(service).start().await;
    let log = log(&node, &["GET /closed", "GET /moved", "GET /open"]);
    let new = node.http().to_string();
    let (code, report) = compare(&log, &old.url(), &new, &["--exclude=open"]).await;
    assert_eq!((code, &report["announced"], groups(&report)), (Some(0), &2.into(), vec![]), "{report:#}");
    let (code, report) = compare(&log, &old.url(), &new, &["--exclude=open|closed", "--strict"]).await;
    assert_eq!((code, groups(&report)), (Some(1), vec!["1 added-header cache-control".to_owned()]));

    let Output { code, stdout, .. } =
        starling(&["compare", &log, "--old", &old.url(), "--new", &new, "--base=http://a.test"]).await;
    assert!(code == Some(1) && stdout.starts_with("1 x status 200 -> 403"), "{stdout}");
    assert!(
        stdout.contains("1 x the node has its own page")
            && stdout.contains("1 different, 0 failed, 2 as announced"),
        "{stdout}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_names_the_host_of_the_request_at_the_given_address() {
    let (origin, authority, dir) =
        (TestOrigin::start(site).await, TestCa::new(), tempfile::tempdir().unwrap());
    let files = authority.issue(dir.path(), "site", &["www.example.test"]);
    let node = Node::builder().origin(origin.url()).certificate(&files).start().await;
    let (log, new, trusted) =
        (log(&node, &["GET /a"]), format!("https://{}", node.https()), dir.path().join("ca"));
    std::fs::write(&trusted, authority.pem()).unwrap();
    for trust in [format!("--ca-file={}", trusted.display()), "--insecure".to_owned()] {
        let (code, report) = compare(&log, &origin.url(), &new, &[&trust]).await;
        assert_eq!((code, &report["same"]), (Some(0), &1.into()), "{report:#}");
    }
    let (code, report) = compare(&log, &origin.url(), &new, &[]).await;
    assert_eq!((code, groups(&report)), (Some(1), vec!["1 failure the node".to_owned()]));
    assert!(report.to_string().contains("--ca-file"), "{report:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interruption_or_a_failing_server_ends_it_with_the_results_so_far() {
    let (old, origin) = (TestOrigin::start(site).await, TestOrigin::start(site).await);
    let node = Node::before(&origin).await;
    let log = log(&node, &Vec::from_iter((0..5000).map(|number| format!("GET /{number}"))));
    let (url, new) = (old.url(), node.http().to_string());
    let mut command = Sidecar::start(&[&arguments(&log, &url, &new)[..], &["--concurrency=1"]].concat());
    old.asked("/2", 1).await;
    command.signal("INT").await;
    assert_eq!(command.exited().await, Some(3));
    let report: Value = serde_json::from_str(&command.printed().concat()).unwrap();
    assert!(report["complete"] == false && report["same"].as_u64() >= Some(2), "{report:#}");

    let (code, report) = compare(&log, &url, &new, &["--limit=7"]).await;
    assert_eq!((code, &report["requests"]), (Some(0), &7.into()), "{report:#}");
    old.answer(|_| Reply::drop_connection());
    let (code, report) = compare(&log, &url, &new, &["--concurrency=1"]).await;
    assert_eq!((code, groups(&report)), (Some(1), vec!["20 failure the old server".to_owned()]));
    for (new, why) in
        [(&*format!("127.0.0.1:{}", free_port()), "no server answers at --new"), (&url, "the same address")]
    {
        let (code, error) = compare(&log, &url, new, &[]).await;
        assert!(code == Some(1) && error.to_string().contains(why), "{error}");
    }
}
