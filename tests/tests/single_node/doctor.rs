//! `starling doctor` and its support archive.

use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt, path::Path, process::Command};

use serde_json::Value;
use starling_tests::{Node, Reply, TestCa, TestOrigin, starling, until};

/// Every secret of these tests contains this word.
const PLANTED: &str = "PLANTED";
const TOKEN: &str = "PLANTED-admin-token-0123456789abcdef";

/// Returns the exit code, and a line for each finding.
async fn doctor(arguments: &[&str]) -> (Option<i32>, String) {
    let output = starling(&[&["doctor", "--json"], arguments].concat()).await;
    let diagnosis: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let line = |finding: &Value| {
        let [severity, check, problem, detail, remedy] = ["severity", "check", "problem", "detail", "remedy"]
            .map(|key| finding[key].as_str().unwrap_or_default());
        assert!(!remedy.is_empty(), "{finding}");
        format!("{severity} {check}: {problem} [{detail}] {remedy}\n")
    };
    (output.code, diagnosis["findings"].as_array().expect("a list").iter().map(line).collect())
}

fn unpacked(archive: &Path) -> String {
    let output = Command::new("tar").arg("-xzOf").arg(archive).output().expect("tar runs");
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    String::from_utf8(output.stdout).expect("the files are text")
}

fn assert_contains(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "{part:?} is not in:\n{text}"));
}

fn assert_no_secret(text: &str) {
    let leaks: Vec<_> =
        text.lines().filter(|line| line.contains(PLANTED) || line.contains("PRIVATE KEY")).collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
}

/// A service with a secret in every place that can hold one.
fn secret_service(table: &str, host: &str, url: &str) -> String {
    let with_password = url.replace("://", "://me:PLANTED-password@");
    format!(
        r#"hosts = ["{host}"]
origins = ["{url}/PLANTED-path"]
purge_ids = ["PLANTED-{host}"]
request_headers = [{{ set = "x-key", value = "PLANTED-header" }}]
bypass = [{{ header = "x-pass", header_value = "PLANTED-bypass" }}]
health = {{ path = "/?key=PLANTED-health", interval_ms = "1h" }}
origin.s3 = {{ access_key_id = "PLANTED-id", secret_access_key = "PLANTED-s3" }}
[[{table}rules]]
when = 'http.request.uri.path == "/PLANTED-expression"'
signed.keys = [{{ id = "a", key = "PLANTED-signing-key-0123456789abcdef" }}]
basic_auth.users = ["me:$2y$04$PLANTEDPLANTEDPLANTED.PLANTEDPLANTEDPLANTEDPLANTEDPL."]
forward_auth.url = "{url}/PLANTED-auth?key=PLANTED"
[[{table}rules]]
when = 'http.request.uri.path == "/moved"'
redirect = "{with_password}/"
"#
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn findings_have_remedies_and_the_archive_has_no_secret() {
    // It stands in for every other server, and repeats the secrets that it gets.
    let echo =
        TestOrigin::start(|request| Reply::new(401).body(format!("bad {}", request.joined("x-key")))).await;
    let plain = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let (url, dir) = (echo.url(), tempfile::tempdir().expect("a directory"));
    let (secret, archive) = (dir.path().join("cluster.secret"), dir.path().join("support.tar.gz"));
    fs::write(&secret, PLANTED.repeat(6)).expect("it is written");
    fs::set_permissions(&secret, PermissionsExt::from_mode(0o600)).expect("it is closed");
    let receiver =
        format!("url = '{url}/PLANTED-hook?key=PLANTED-query'\nheaders = ['x-key: PLANTED-receiver']");
    let toml = format!(
        "[store]\ndisk_bytes_max = '900TiB'\n[mesh]\nsecret_file = {secret:?}\n\
         [[admin.tokens]]\nname = 'me'\ntoken = '{TOKEN}'\nscopes = ['admin']\n\
         [[logs]]\n{receiver}\nflush_ms = 100\n[tracing]\n{receiver}\n[alerts]\n{receiver}\n\
         [[lists]]\nname = 'bad'\nurls = ['{url}/PLANTED-feed']\n\
         [anycast]\nprefixes = ['203.0.113.0/24']\n[anycast.bgp]\nasn = 64512\nrouter_id = '10.0.0.2'\n\
         [[anycast.bgp.peers]]\naddress = '127.0.0.1'\nport = {}\nasn = 64500\nnext_hop_v4 = '10.0.0.2'\n\
         password = 'PLANTED-bgp'\n\
         [[services]]\nname = 'tls'\nhosts = ['tls.test']\norigins = ['https://{}']\n\
         [[services]]\nname = 'shop'\n{}",
        plain.address().port(),
        plain.address(),
        secret_service("services.", "shop.test", &url)
    );
    let certificate = TestCa::new().issue(dir.path(), "shop", &["shop.test"]);
    let node = Node::builder().toml(toml).token(TOKEN).certificate(&certificate);
    let node = node.env("STARLING_TOKEN", TOKEN).env("STARLING_PASSWORD", PLANTED).env("AWS_SECRET", PLANTED);
    let node = node.start().await;
    let (admin, definition) = (node.admin_url(), dir.path().join("blog.toml"));
    let client = ["--admin", &admin, "--token", TOKEN];
    fs::write(&definition, secret_service("", "blog.test", &url)).expect("it is written");
    let set =
        starling(&[&["services", "set", "blog", definition.to_str().unwrap()], &client[..]].concat()).await;
    assert_eq!(set.code, Some(0), "{set:?}");
    node.get_with("/?key=PLANTED", &[("host", "shop.test")]).await;
    until("the status quotes a secret", async || {
        let problems = node.admin_json("/v1/status").await["problems"].to_string();
        if problems.contains("PLANTED-feed") && problems.contains("401 Unauthorized \\\"bad") {
            Ok(())
        } else {
            Err(problems)
        }
    })
    .await;

    let (code, findings) = doctor(&[&client[..], &["--bundle", archive.to_str().unwrap()]].concat()).await;
    assert_eq!(code, Some(1), "{findings}");
    let tls = format!("failure origins: the origin https://{} of tls fails", plain.address());
    let expected = [
        &tls,
        "warning limits: `store.disk_bytes_max` is 900.0 TiB",
        "warning certificates: no certificate is for tls.test",
        "warning configuration: the variable STARLING_PASSWORD sets nothing",
        "PLANTED-feed",
        "do not reach their receiver",
    ];
    assert_contains(&findings, &expected);
    let text = unpacked(&archive);
    let hidden =
        ["services[1].origin.s3.secret_access_key = (hidden)", "anycast.bgp.peers[0].password = (hidden)"];
    assert_contains(
        &text,
        &[&hidden[..], &["store.disk_bytes_max = 900TiB", "starling_build_info"]].concat(),
    );
    assert_no_secret(&text);

    let (code, findings) = doctor(&[&client[..], &["--service", "shop"]].concat()).await;
    assert_eq!(code, Some(0), "warnings are no failure: {findings}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_node_the_configuration_shows_why() {
    let (dir, other) =
        (tempfile::tempdir().expect("a directory"), TestOrigin::start(|_| Reply::new(404)).await);
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (file, archive) = (dir.path().join("node.toml"), dir.path().join("support.tar.gz"));
    let arguments = ["--config", file.to_str().unwrap(), "--bundle", archive.to_str().unwrap()];
    let service = secret_service("services.", "shop.test", &other.url());
    let node = format!("[node]\nadmin = '{}'\ndata = {:?}\n", other.address(), dir.path().join("data"));
    fs::write(&file, format!("{node}[[services]]\nname = 'shop'\n{service}")).expect("it is written");
    let http = taken.local_addr().expect("it is bound");
    fs::write(dir.path().join("node.env"), format!("STARLING_HTTP={http}\n")).expect("it is written");
    let (code, findings) = doctor(&arguments).await;
    assert_eq!(code, Some(1));
    assert_contains(&findings, &["no node answers", &format!("cannot listen on TCP {http}")]);
    assert!(!dir.path().join("data").exists(), "the checks change nothing");

    let wrong = "[[services]]\nname = 'shop'\nhosts = ['*']\norigins = ['http://me:PLANTED@127.0.0.1', 'http://me:PLANTED/1@127.0.0.1']\nPLANTED = 1\n";
    fs::write(&file, format!("{node}{wrong}")).expect("it is written");
    let (_, findings) = doctor(&arguments).await;
    assert_contains(&findings, &["node.toml:7:", "node.toml:8:", PLANTED]);
    let text = unpacked(&archive);
    assert_contains(&text, &["node.toml:7:", "services[0].name = shop"]);
    assert_no_secret(&text);
}
