//! The command line, the configuration and the signals, as an operator meets them.

use std::{fs, path::PathBuf, time::Duration};

use serde_json::{Value, json};
use starling_tests::{
    Latch, Node, Output, RawConn, Reply, Request, TEST_TIMEOUT, TestCa, TestOrigin, binary, starling, until,
    workspace,
};
use tokio::time::timeout;

const DONE: Option<i32> = Some(0);
const FAILED: Option<i32> = Some(1);
const USAGE: Option<i32> = Some(2);
const TIMED_OUT: Option<i32> = Some(3);

#[tokio::test(flavor = "multi_thread")]
async fn every_command_explains_itself() {
    let top = help(&[]).await;
    let commands = commands_in(&top);
    for needed in ["node", "purge", "status", "config"] {
        assert!(commands.iter().any(|command| command == needed), "{needed} is missing:\n{top}");
    }
    for command in &commands {
        let text = help(&[command]).await;
        for part in commands_in(&text) {
            help(&[command, &part]).await;
        }
    }
    let node = help(&["node"]).await;
    for flag in
        ["--name", "--http", "--https", "--cert", "--key", "--admin", "--data", "--origin", "--config"]
    {
        assert!(node.contains(flag), "{flag} is missing:\n{node}");
    }
    assert!(node.contains("STARLING_"), "--help tells the environment variables:\n{node}");
}

async fn help(path: &[&str]) -> String {
    let arguments = [path, &["--help"]].concat();
    let output = starling(&arguments).await;
    assert_eq!(output.code, DONE, "{arguments:?}: {output:?}");
    assert!(output.stdout.contains("Usage:"), "{arguments:?}: {output:?}");
    output.stdout
}

/// The names under `Commands:` in a help text, or under those of each subject.
fn commands_in(help: &str) -> Vec<String> {
    let help = help.to_lowercase();
    let sections = help.split("commands:\n").skip(1);
    let lines = sections.flat_map(|section| section.lines().take_while(|line| !line.trim().is_empty()));
    let named = lines.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    named
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
        .map(str::to_owned)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_example_configuration_passes_its_check() {
    let dir = workspace().join("cluster-configs");
    let entries = fs::read_dir(&dir).expect("cluster-configs/ is part of the repository");
    let files: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "toml"))
        // The configuration that the package installs.
        .chain([workspace().join("node/packaging/node.toml")])
        .collect();
    assert!(files.len() > 1, "no example in {}", dir.display());
    for file in files {
        let output = starling(&["config", "check", &file.display().to_string()]).await;
        assert_eq!(output.code, DONE, "{}: {output:?}", file.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_in_the_configuration_is_reported_with_its_location() {
    let service = "[[services]]\nname = \"site\"\nhosts = [\"*\"]\norigins = [\"http://127.0.0.1:1\"]\n";
    let cases = [
        ("unknown key", format!("{service}horigins = 1\n"), vec!["5", "horigins"]),
        (
            "unknown section",
            format!("{service}[stroe]\nmemory_bytes_max = \"1GiB\"\n"),
            vec!["stroe", "store"],
        ),
        (
            "wrong unit",
            format!("{service}[store]\nmemory_bytes_max = \"12 parsecs\"\n"),
            vec!["6", "memory_bytes_max"],
        ),
        ("wrong type", format!("[node]\nname = [7]\n{service}"), vec!["2", "name"]),
        ("no origin", "[[services]]\nname = \"site\"\nhosts = [\"*\"]\n".to_owned(), vec!["origins"]),
        ("not TOML", "[node\nname = \"x\"\n".to_owned(), vec!["1"]),
    ];
    for (what, text, words) in cases {
        let output = check(&text).await;
        assert_eq!(output.code, FAILED, "{what}: {output:?}");
        let said = output.stderr + &output.stdout;
        assert!(said.contains("starling.toml"), "{what}: names no file: {said}");
        for word in words {
            assert!(said.contains(word), "{what}: {word} is not in: {said}");
        }
    }
    assert_eq!(check(service).await.code, DONE);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_mistakes_are_reported_at_once() {
    let output = check("[node]\nnaem = \"x\"\n[limits]\nheaders_max = \"many\"\n").await;
    let said = output.stderr + &output.stdout;
    assert!(said.contains("naem") && said.contains("headers_max") && said.contains("services"), "{said}");
}

async fn check(text: &str) -> Output {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let file = dir.path().join("starling.toml");
    fs::write(&file, text).expect("a temporary file can be written");
    starling(&["config", "check", &file.display().to_string()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_codes_identify_the_failure() {
    let nobody = "http://127.0.0.1:1";
    let silent = TestOrigin::start(|_| Reply::hang()).await;
    let cases = [
        (vec!["--no-such-flag"], USAGE),
        (vec!["no-such-command"], USAGE),
        (vec!["purge", "--admin", nobody], USAGE),
        (vec!["purge", "--all", "--wait", "wishes", "--admin", nobody], USAGE),
        (vec!["config", "check", "/no/such/file.toml"], FAILED),
        (vec!["status", "--admin", nobody], FAILED),
        (vec!["purge", "--all", "--admin", nobody], FAILED),
    ];
    for (arguments, code) in cases {
        let output = starling(&arguments).await;
        assert_eq!(output.code, code, "{arguments:?}: {output:?}");
        assert!(!output.stderr.is_empty(), "{arguments:?} failed in silence");
    }
    let url = silent.url();
    let waited = starling(&["purge", "--all", "--timeout", "200ms", "--admin", &url]).await;
    assert_eq!(waited.code, TIMED_OUT, "{waited:?}");
}

/// Regression: `starling purge --all | head -1` purged and then panicked, which scripts saw as a failure.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_whose_answer_nobody_reads_ends_as_any_other() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let node = Node::before(&origin).await;
    let admin = node.admin_url();
    for arguments in
        [&["version"][..], &["status", "--admin", &admin], &["purge", "--all", "--admin", &admin]]
    {
        let (reader, writer) = std::io::pipe().expect("a pipe can be made");
        drop(reader);
        let output = tokio::process::Command::new(binary()).args(arguments).stdout(writer).output().await;
        let output = output.expect("it starts");
        let told = String::from_utf8_lossy(&output.stderr);
        assert_eq!((output.status.code(), &*told), (DONE, ""), "{arguments:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_an_origin_reports_what_it_needs() {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let data = dir.path().display().to_string();
    let output =
        starling(&["node", "--http", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--data", &data]).await;
    assert!(matches!(output.code, FAILED | USAGE), "{output:?}");
    assert!(output.stderr.contains("--origin"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_never_share_a_data_directory() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let node = Node::before(&origin).await;
    let (url, data) = (origin.url(), node.data().display().to_string());
    let second = starling(&[
        "node",
        "--http",
        "127.0.0.1:0",
        "--admin",
        "127.0.0.1:0",
        "--data",
        &data,
        "--origin",
        &url,
    ])
    .await;
    assert_eq!(second.code, FAILED, "{second:?}");
    node.get("/still-alive").await.expect_status(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_commands_behave_as_documented() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x").header("surrogate-key", "t")).await;
    let node = Node::before(&origin).await;
    let admin = node.admin_url();
    let host = "www.example.org";
    let url = format!("http://{host}/a");
    for selector in
        [vec!["--url", &url], vec!["--tag", "t"], vec!["--host", host], vec!["--prefix", &url], vec!["--all"]]
    {
        node.get_with("/a", &[("host", host)]).await;
        assert!(node.get_with("/a", &[("host", host)]).await.is_hit());
        let arguments = [&["purge", "--json", "--admin", &admin], selector.as_slice()].concat();
        let output = starling(&arguments).await;
        assert_eq!(output.code, DONE, "{arguments:?}: {output:?}");
        let receipt: Value = serde_json::from_str(&output.stdout).expect("--json prints JSON");
        assert!(receipt["id"].is_string(), "{receipt}");
        assert!(!node.get_with("/a", &[("host", host)]).await.is_hit(), "{selector:?}");
    }
    let status = starling(&["status", "--json", "--admin", &admin]).await;
    assert_eq!(status.code, DONE, "{status:?}");
    let status: Value = serde_json::from_str(&status.stdout).expect("--json prints JSON");
    assert!(status.is_object(), "{status}");
    let status = starling(&["status", "--admin", &admin]).await;
    assert!(status.stdout.contains("test-1"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_listener_reports_the_state_of_the_node() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let node = Node::before(&origin).await;
    node.admin_get("/healthz").await.expect_status(200);
    node.admin_get("/readyz").await.expect_status(200);
    let status = node.admin_get("/v1/status").await.expect_status(200);
    let status: Value = serde_json::from_slice(&status.body).expect("the status is JSON");
    assert!(status.to_string().contains("test-1"), "{status}");
    node.get("/a").await;
    node.get("/a").await;
    let metrics = node.metrics().await;
    let requests: f64 =
        metrics.names().iter().filter(|n| n.contains("requests")).filter_map(|n| metrics.get(n, &[])).sum();
    assert!(requests >= 2.0, "no metric counts the requests: {:?}", metrics.names());
    assert!(metrics.names().iter().all(|name| name.starts_with("starling_") || name.starts_with("process_")));
    for (body, what) in [("{", "no JSON"), ("{}", "no selector"), ("{\"urls\":[7]}", "a number for a URL")] {
        let purge = Request::new("POST", "/v1/purge").header("content-type", "application/json").body(body);
        let refused = starling_tests::send(node.admin(), purge).await;
        assert!((400..500).contains(&refused.status), "{what}: {}", refused.status);
    }
    let _ = node.purge(json!({"all": true})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_finishes_what_was_begun() {
    let latch = Latch::new();
    let closed = latch.clone();
    let body = "a".repeat(100_000);
    let whole = body.clone();
    let origin = TestOrigin::start(move |request| match request.target.as_str() {
        "/slow-head" => Reply::cacheable(whole.clone()).head_waits_at(&closed),
        _ => Reply::cacheable(whole.clone()).body_waits_at(10, &closed),
    })
    .await;
    let mut node = Node::before(&origin).await;
    let address = node.http();
    let mut idle = node.connect().await;
    let slow = ["/slow-head", "/slow-body"].map(|target| {
        tokio::spawn(async move { starling_tests::try_send(address, Request::get(target)).await })
    });
    latch.reached(2).await;
    node.signal("TERM").await;
    // The idle connection is closed: the drain has begun.
    let closed = idle.read_to_close(1000).await;
    assert!(closed.bytes.is_empty(), "{closed:?}");
    latch.open();
    for answer in slow {
        let response = answer.await.expect("the client task ends").expect("what was begun is finished");
        assert_eq!((response.status, response.text().len()), (200, body.len()));
    }
    assert!(node.exited().await.success(), "a drained node ends with success");
    assert!(RawConn::connect(address).await.is_err(), "nobody listens any more");
}

#[tokio::test(flavor = "multi_thread")]
async fn sighup_brings_new_certificates_and_keeps_the_old_when_they_are_broken() {
    let host = "www.example.org";
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let ca = TestCa::new();
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let files = ca.issue(dir.path(), "edge", &[host]);
    let node = Node::builder().origin(origin.url()).certificate(&files).start().await;
    let leaf = async || {
        let connected = ca.connect(node.https(), host, &["http/1.1"]).await;
        connected.expect("a trusted certificate is presented")
    };
    let (mut old_connection, _, first) = leaf().await;
    ca.issue(dir.path(), "edge", &[host]);
    node.signal("HUP").await;
    let renewed = timeout(TEST_TIMEOUT, async {
        loop {
            let (_, _, now) = leaf().await;
            if now != first {
                return now;
            }
            // Clients cannot observe a reload, so poll.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    let second = renewed.await.expect("the new certificate was never presented");
    let kept = old_connection.send(&Request::get("/").host(host)).await;
    assert_eq!(kept.expect("connections outlive a reload").status, 200);

    fs::write(&files.cert, "this is no certificate").expect("the file can be written");
    node.signal("HUP").await;
    for _ in 0..5 {
        assert_eq!(leaf().await.2, second, "a broken certificate must not replace a good one");
    }
    node.get("/alive").await.expect_status(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_takes_over_services_or_nothing() {
    let origin = TestOrigin::start(|request| Reply::cacheable(request.joined("host"))).await;
    let toml = |name: &str, host: &str, more: &str| {
        let origin = origin.url();
        format!("[[services]]\nname = \"{name}\"\nhosts = [\"{host}\"]\norigins = [\"{origin}\"]\n{more}")
    };
    let node = Node::builder().toml(toml("one", "one.test", "")).start().await;
    let status = async |host: &str| node.get_with("/", &[("host", host)]).await.status;
    assert_eq!((status("one.test").await, status("two.test").await), (200, 421));

    let file = node.dir().join("starling.toml");
    let reload = async |text: String| {
        fs::write(&file, text).expect("the file can be written");
        starling(&["reload", "--admin", &node.admin_url()]).await
    };
    let wrong = reload(toml("two", "two.test", "hots = 1\n")).await;
    assert_eq!(wrong.code, Some(1));
    assert!(wrong.stderr.contains("did you mean `hosts`"), "{}", wrong.stderr);
    assert_eq!((status("one.test").await, status("two.test").await), (200, 421), "all stays as it was");

    let taken = reload(toml("two", "two.test", "[limits]\nheaders_max = 50\n")).await;
    assert_eq!(taken.code, Some(0), "{}", taken.stderr);
    let pending = "`limits.headers_max` has changed, which needs a restart";
    assert_eq!(taken.stdout, format!("reloaded\n{pending}\n"));
    until("the new service is served", async || match status("two.test").await {
        200 => Ok(()),
        other => Err(other.to_string()),
    })
    .await;
    assert_eq!(status("one.test").await, 421);

    reload(toml("two", "two.test", "[limits]\nheaders_max = 50\n")).await;
    assert_eq!(node.admin_json("/v1/status").await["problems"], json!([pending]));
    reload(toml("two", "two.test", "")).await;
    assert_eq!(node.admin_json("/v1/status").await["problems"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_urls_is_purged_however_long_it_is() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let node = Node::before(&origin).await;
    let url = |number: usize| format!("http://{}/{number}", node.http());
    for path in ["/0", "/2499"] {
        node.get(path).await;
        assert!(node.get(path).await.is_hit());
    }
    let list: Vec<String> = (0..2500).map(url).collect();
    let file = node.dir().join("changed.txt");
    fs::write(&file, format!("\u{feff}# changed\r\n{}\r\n", list.join("\r\n"))).expect("written");
    let purged =
        starling(&["purge", "--admin", &node.admin_url(), "--file", &file.display().to_string()]).await;
    assert_eq!(purged.code, Some(0), "{}", purged.stderr);
    assert!(!node.get("/0").await.is_hit() && !node.get("/2499").await.is_hit());
}

/// Regression: tickets issued on one day expired together, and only a restart read a new one.
#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_ticket_is_reported_and_renewed_without_a_restart() {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let root = dir.path().to_owned();
    let at = |name: &str| root.join(name).display().to_string();
    let done = async |arguments: &[&str]| {
        let output = starling(arguments).await;
        assert_eq!(output.code, DONE, "{arguments:?}: {output:?}");
        output.stdout
    };
    done(&["cluster", "init", "--dir", &at("")]).await;
    let admit = async |expires: &str| {
        let node =
            ["cluster", "admit", "--name", "test-1", "--region", "eu", "--pop", "lon", "--expires", expires];
        let files = ["--data", &at("data"), "--key", &at("cluster.key"), "--out", &at("ticket")];
        done(&[&node[..], &files].concat()).await;
    };
    admit("20d").await;
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let (ticket, key) = (at("ticket"), at("cluster.pub"));
    let place = ["--region", "eu", "--pop", "lon", "--mesh", "127.0.0.1:0", "--region-expect", "1"];
    let files = ["--ticket", &ticket, "--cluster-key-pub", &key];
    let builder = Node::builder().origin(origin.url()).args(&[&place[..], &files].concat());
    let node = builder.start_in(dir).await;
    let problems = async || node.admin_json("/v1/status").await["problems"].to_string();
    let ends = async || node.metrics().await.get("starling_ticket_end_time_seconds", &[]);
    assert!(problems().await.contains("ticket expires in 19 days"), "{}", problems().await);
    let before = ends().await.expect("it is told");

    done(&["reload", "--admin", &node.admin_url()]).await;
    admit("365d").await;
    done(&["reload", "--admin", &node.admin_url()]).await;
    until("the new ticket is shown", async || match ends().await {
        Some(now) if now > before + 300.0 * 86_400.0 => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    assert!(!problems().await.contains("ticket"), "{}", problems().await);
    assert_eq!(node.stderr().matches("has a new ticket").count(), 1, "the first reload read the same one");

    fs::write(&ticket, "no ticket").expect("the file can be written");
    let refused = starling(&["reload", "--admin", &node.admin_url()]).await;
    assert_eq!(refused.code, FAILED);
    assert!(refused.stderr.contains("ticket"), "{}", refused.stderr);
    assert!(ends().await > Some(before + 300.0 * 86_400.0), "the good one stays");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_listener_speaks_tls_with_whoever_begins_it() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().expect("a temporary directory can be made"));
    let files = ca.issue(dir.path(), "admin", &["localhost"]);
    let authority = dir.path().join("ca.pem");
    fs::write(&authority, ca.pem()).expect("the file can be written");
    let (cert, key) = (files.cert.display(), files.key.display());
    let toml = format!("[admin]\ncert_file = \"{cert}\"\nkey_file = \"{key}\"\n");
    let node = Node::builder().origin(origin.url()).toml(toml).start().await;
    // Local clients are exempt.
    node.admin_get("/readyz").await.expect_status(200);
    let admin = format!("https://localhost:{}", node.admin().port());
    let strange = starling(&["status", "--admin", &admin]).await;
    assert_eq!(strange.code, FAILED);
    assert!(
        strange.stderr.contains("UnknownIssuer (give the certificate of its authority by --ca-file"),
        "{}",
        strange.stderr
    );
    let told = starling(&["status", "--admin", &admin, "--ca-file", &authority.display().to_string()]).await;
    assert_eq!(told.code, DONE, "{told:?}");
    assert!(told.stdout.contains("test-1"), "{told:?}");
}
