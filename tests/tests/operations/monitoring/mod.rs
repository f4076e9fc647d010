//! Checks the alert rules, the dashboard and the reference of metrics against a mesh with every feature enabled.

mod files;
mod promql;
mod scraping;

use std::{collections::BTreeSet, fs, path::Path, process::Stdio, sync::Arc};

use serde_json::json;
use starling_tests::{
    Cluster, Mesh, Metrics, Node, Reply, Request, Router, TestCa, TestOrigin, free_port, require, send,
    starling, until, workspace,
};
use tokio::{io::AsyncWriteExt, process::Command};

use self::files::{Usage, file, usages};

/// Labels that Prometheus adds to every series.
const OF_TARGETS: [&str; 2] = ["instance", "job"];

/// Two nodes with tickets, certificates, routes and DNS, and what they need.
struct Site {
    mesh: Mesh,
    _router: Router,
    _origin: TestOrigin,
    _dir: tempfile::TempDir,
}

impl Site {
    async fn start() -> Self {
        let origin = TestOrigin::start(|request| match request.target.as_str() {
            "/broken" => Reply::new(500),
            "/b" => Reply::cacheable("<!--esix-->").header("content-type", "text/html"),
            _ => Reply::cacheable("x"),
        })
        .await;
        let router = Router::start(64500).await;
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let files = TestCa::new().issue(dir.path(), "shop", &["shop.test"]);
        let cluster = Arc::new(Cluster::init().await);
        let secret = cluster.public_key().with_file_name("cluster.secret");
        // No CA listens there, so certificates stay pending.
        let authority = free_port();
        let toml = format!(
            r#"
[[services]]
name = "shop"
hosts = ["shop.test", "waits.test"]
origins = ["{}"]
esi = true
rules = [{{ tags = ["all"] }}]
steering = {{ cdns = [{{ name = "own" }}, {{ name = "other", cname = "other.test", url = "http://127.0.0.1:{authority}" }}] }}
[[lists]]
name = "moved"
entries = ["/old /new"]
[[store.shares]]
service = "shop"
percent = 10
[[logs]]
url = "http://127.0.0.1:{authority}"
[[purge_forward]]
api = "fastly"
service = "shop"
id = "shop"
token = "a-token"
url = "http://127.0.0.1:{authority}"
[acme]
email = "ops@shop.test"
directory = "https://127.0.0.1:{authority}/dir"
[mesh]
secret_file = {secret:?}
[anycast]
prefixes = ["192.0.2.0/24"]
[[anycast.pops]]
pop = "lon"
ipv4 = ["203.0.113.1"]
[dns]
listen = ["127.0.0.1:0"]
[[dns.zones]]
name = "cdn.test."
names = ["www"]
nameservers = [{{ name = "ns1.cdn.test.", addresses = ["192.0.2.53"] }}]
[anycast.rpki]
validators = ["127.0.0.1:{authority}"]
[anycast.bgp]
asn = 64512
router_id = "10.0.0.2"
{}"#,
            origin.url(),
            router.toml()
        );
        let (cert, key) = (files.cert.display().to_string(), files.key.display().to_string());
        let mesh = Mesh::builder()
            .pop("eu", "lon", 2)
            .cluster(&cluster)
            .toml(&toml)
            .args(&["--https", "127.0.0.1:0", "--cert", &cert, "--key", &key])
            .start()
            .await;
        let script = dir.path().join("main.js").display().to_string();
        fs::write(&script, "export default { fetch: () => new Response() }")
            .expect("the directory is writable");
        let (admin, when) = (mesh.node("lon-1").admin_url(), r#"http.request.uri.path eq "/function""#);
        let set = starling(&[
            "functions",
            "set",
            "main",
            &script,
            "--service",
            "shop",
            "--when",
            when,
            "--admin",
            &admin,
        ])
        .await;
        assert_eq!(set.code, Some(0), "{set:?}");
        let site = Self { mesh, _router: router, _origin: origin, _dir: dir };
        for target in ["/a", "/a", "/b", "/broken"] {
            site.node().get_with(target, &[("host", "shop.test")]).await;
        }
        let share =
            starling(&["grants", "share", "shop", "monthly_bytes_alert=1GiB", "--admin", &admin]).await;
        assert_eq!(share.code, Some(0), "{share:?}");
        site.node().purge(json!({ "service": "shop", "all": true })).await;
        site
    }

    fn node(&self) -> &Node {
        self.mesh.node("lon-1")
    }

    /// Scrapes in the older text format.
    async fn scrape(&self) -> String {
        let request = Request::get("/metrics").header("accept", "text/plain");
        send(self.node().admin(), request).await.expect_status(200).text()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_export_what_was_released_what_queries_use_and_what_the_manual_lists() {
    let (usages, path) = (usages(), workspace().join("docs/reference/monitoring.md"));
    let page = fs::read_to_string(&path).expect("the page is there");
    for alert in usages.iter().filter(|one| one.place.starts_with("Starling")) {
        assert!(page.contains(&format!("| `{}` |", alert.place)), "the manual lacks {}", alert.place);
    }
    let site = Site::start().await;
    let text = until("the node exports every series", async || {
        let text = site.scrape().await;
        let metrics = Metrics::parse(&text);
        let mut wrong: Vec<String> = usages.iter().flat_map(|one| wrong(one, &usages, &metrics)).collect();
        let released = include_str!("released.txt").lines().skip(1);
        wrong.extend(released.filter(|line| !is_exported(line, &metrics)).map(str::to_owned));
        if wrong.is_empty() { Ok(text) } else { Err(format!("{wrong:#?}")) }
    })
    .await;

    let (prose, _) = page.split_once("| metric |").expect("the page ends with the table");
    let expected = prose.to_owned() + &reference(&text);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(path, expected).expect("the page is writable");
    }
    let first = page.lines().zip(expected.lines()).find(|(old, new)| old != new);
    assert!(
        page == expected,
        "docs/reference/monitoring.md is out of date; run this test with UPDATE_DOCS=1: {first:#?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn promtool_takes_the_metrics_the_alerts_and_their_tests() {
    require("promtool");
    let site = Site::start().await;
    let (rules, tests) = (file("alerts.yml"), file("alerts_test.yml"));
    for (arguments, input) in [
        (&["check", "metrics"][..], site.scrape().await),
        (&["check", "rules", &text(&rules)], String::new()),
        (&["test", "rules", &text(&tests)], String::new()),
    ] {
        let (is_ok, said) = promtool(arguments, &input).await;
        assert!(is_ok, "promtool {arguments:?}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_service_counts_its_own_requests_until_it_is_gone() {
    let origin = TestOrigin::start(|request| match request.target.as_str() {
        "/broken" => Reply::new(500),
        _ => Reply::cacheable("four"),
    })
    .await;
    let service = |name: &str, more: &str| {
        let url = origin.url();
        format!("[[services]]\nname = \"{name}\"\nhosts = [\"{name}.test\"]\norigins = [\"{url}\"]\n{more}\n")
    };
    let both = service("shop", "") + &service("moved", "https = \"redirect\"");
    let node = Node::builder().toml(both).start().await;
    for target in ["/a", "/a", "/a", "/broken"] {
        node.get_with(target, &[("host", "shop.test")]).await;
    }
    node.get_with("/a", &[("host", "moved.test")]).await.expect_status(301);
    let count = |metrics: &Metrics, name: &str, label: (&str, &str)| {
        metrics.get(&format!("starling_service_{name}_total"), &[label]).unwrap_or(-1.0)
    };
    node.metric_is("starling_service_requests_total", &[], 5.0).await;
    let metrics = node.metrics().await;
    let of_shop = |name: &str, label: &str, value: &str| {
        metrics.get(&format!("starling_service_{name}_total"), &[("service", "shop"), (label, value)])
    };
    assert_eq!(of_shop("requests", "outcome", "hit"), Some(2.0));
    assert_eq!(of_shop("responses", "class", "2xx"), Some(3.0));
    assert_eq!(of_shop("responses", "class", "5xx"), Some(1.0));
    assert_eq!(count(&metrics, "response_body_bytes", ("service", "shop")), 12.0);
    assert_eq!(count(&metrics, "responses", ("service", "moved")), 1.0);

    fs::write(node.dir().join("starling.toml"), service("shop", "debug = true"))
        .expect("a file can be written");
    node.signal("HUP").await;
    let metrics = until("the other is gone", async || {
        let metrics = node.metrics().await;
        let left = metrics.get("starling_service_requests_total", &[("service", "moved")]);
        if left.is_none() { Ok(metrics) } else { Err(format!("{left:?}")) }
    })
    .await;
    assert_eq!(count(&metrics, "requests", ("service", "shop")), 4.0, "a change of settings loses no count");
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Returns `promtool`'s success and output.
async fn promtool(arguments: &[&str], input: &str) -> (bool, String) {
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new("promtool");
    command.args(arguments).env("PATH", format!("{path}:{}", text(&workspace().join("target/tools/bin"))));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut running = command.spawn().expect("promtool starts");
    let mut stdin = running.stdin.take().expect("it is piped");
    // `promtool` may exit without reading its input.
    let _ = stdin.write_all(input.as_bytes()).await;
    drop(stdin);
    let output = running.wait_with_output().await.expect("it ends");
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&said).into_owned())
}

/// The names in a query that do not exist.
fn wrong(one: &Usage, all: &[Usage], metrics: &Metrics) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut known: BTreeSet<&str> = OF_TARGETS.into();
    for selector in &one.query.selectors {
        let name = selector.metric.as_str();
        let recorded = all.iter().find(|other| other.recorded_as.as_deref() == Some(name));
        if let Some(recorded) = recorded {
            known.extend(recorded.query.labels.iter().map(String::as_str));
        }
        let samples = metrics.labels_of(name);
        if samples.is_empty() && recorded.is_none() && name != "up" {
            wrong.push(format!("{}: no node exports {name}", one.place));
        }
        known.extend(samples.iter().flat_map(|labels| labels.keys()).map(String::as_str));
        for (label, values) in &selector.matchers {
            let has = |value: &String| samples.iter().any(|labels| labels.get(label) == Some(value));
            let is_known = samples.iter().any(|labels| labels.contains_key(label)) && values.iter().all(has);
            if !is_known && !OF_TARGETS.contains(&label.as_str()) {
                wrong.push(format!("{}: {name} has no {label} of {values:?}", one.place));
            }
        }
    }
    let unknown = one.query.labels.iter().chain(&one.shown).filter(|label| !known.contains(label.as_str()));
    wrong.extend(unknown.map(|label| format!("{}: nothing has the label {label:?}", one.place)));
    wrong
}

/// Checks a line of `released.txt`. The metric must have no further label, which would break a query's joins.
fn is_exported(line: &str, metrics: &Metrics) -> bool {
    let mut words = line.split(' ');
    let series = metrics.labels_of(words.next().expect("a line starts with a name"));
    let labels: Vec<_> = words.map(|word| word.split_once('=').unwrap_or((word, ""))).collect();
    let names: BTreeSet<_> = labels.iter().map(|(name, _)| *name).collect();
    let has = |name: &str, value: &str| series.iter().any(|one| one[name] == value);
    !series.is_empty()
        && series.iter().all(|one| one.keys().eq(names.iter().copied()))
        && labels.iter().all(|(name, values)| values.split_terminator(',').all(|value| has(name, value)))
}

/// The manual's table for a scrape, without the aliases.
fn reference(scrape: &str) -> String {
    let metrics = Metrics::parse(scrape);
    let comments = |start: &'static str| {
        scrape.lines().filter_map(move |line| line.strip_prefix(start)?.split_once(' '))
    };
    let mut table = "| metric | description |\n| --- | --- |\n".to_owned();
    for ((name, help), (_, kind)) in comments("# HELP ").zip(comments("# TYPE ")) {
        let series = if kind == "histogram" { format!("{name}_sum") } else { name.to_owned() };
        let labels: Vec<_> = metrics.labels_of(&series)[0].keys().map(String::as_str).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        if !help.starts_with("Deprecated") {
            // The page tells its readers that the name gives the type.
            assert_eq!(kind == "counter", name.ends_with("_total"), "{name}");
            assert_eq!(kind == "histogram", name.ends_with("_duration_seconds"), "{name}");
            table += &format!("| `{name}{labels}` | {help} |\n");
        }
    }
    table
}
