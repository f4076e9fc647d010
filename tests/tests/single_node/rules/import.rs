//! `starling import nginx`, with nginx itself as the judge.
//!
//! Each file of `nginx/` is the inside of an `http` block. `LISTEN` and `ORIGIN` stand for addresses, and each comment of the
//! form `#> METHOD TARGET [NAME=VALUE]...` is a request. `STARLING_NGINX_FILES` names another directory of such files.

use std::{fs, net::SocketAddr, path::Path, process::Stdio};

use starling_tests::{free_port, require, send, until, workspace};
use tokio::process::{Child, Command};

use super::*;

/// The fields that the report says differ, and those of one connection.
const OWN: &str = "connection content-length transfer-encoding date server via cache-status cdn-loop starling-request-id \
                   surrogate-capability x-forwarded-for x-forwarded-host x-forwarded-proto expires age cdn-cache-control";

async fn nginx(dir: &Path, address: SocketAddr) -> Child {
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {name};"))
        .concat();
    let text = format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {temporary} include site.conf; }}"
    );
    fs::write(dir.join("nginx.conf"), text).expect("the file can be written");
    let mut command = Command::new("nginx");
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir).stdin(Stdio::null()).kill_on_drop(true);
    let mut nginx = command.spawn().expect("nginx starts");
    until("nginx listens", async || {
        assert_eq!(nginx.try_wait().expect("it is our child"), None, "nginx has ended");
        tokio::net::TcpStream::connect(address).await.map_err(|error| error.to_string())
    })
    .await;
    nginx
}

/// What the client and the origin see of one request.
async fn observe(address: SocketAddr, origin: &TestOrigin, line: &str) -> Vec<String> {
    let words: Vec<_> = line.split(' ').collect();
    let fields = words[2..].iter().map(|field| field.split_once('=').expect("a field is NAME=VALUE"));
    let request =
        fields.fold(Request::new(words[0], words[1]).host(HOST), |request, (name, value)| match name {
            "host" => request.host(value),
            "body" => request.body(vec![b'x'; value.parse().expect("a length")]),
            _ => request.header(name, &value.replace('+', " ")),
        });
    let before = origin.total();
    let response = send(address, request).await;
    let is_own = response.header("x-origin").is_none();
    let shown = |side: &str, fields: &[(String, String)]| {
        let fields = fields.iter().map(|(name, value)| {
            (name.to_ascii_lowercase(), value.replace(&format!("http://{HOST}:{}", address.port()), ""))
        });
        let is_of_page = |name: &str| {
            is_own
                && response.status != 200
                && ["content-type", "cache-control", "retry-after"].contains(&name)
        };
        let fields = fields.filter(|(name, value)| {
            !OWN.split(' ').any(|own| own == name) && !is_of_page(name) && value != "no-store"
        });
        let mut lines: Vec<_> = fields.map(|(name, value)| format!("{side} {name}: {value}")).collect();
        lines.sort();
        lines
    };
    let mut seen = vec![
        response.status.to_string(),
        if response.status == 200 { response.text() } else { String::new() },
    ];
    seen.extend(shown("client", &response.headers));
    if let Some(received) =
        origin.requests()[before..].iter().find(|received| !received.target.starts_with("/auth"))
    {
        seen.push(format!(
            "origin {} {} with {} bytes",
            received.method,
            received.target,
            received.body.len()
        ));
        seen.extend(shown("origin", &received.headers));
    }
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_treats_requests_as_nginx_does() {
    require("nginx");
    let origin = TestOrigin::start(|request: &Received| match request.path() {
        "/auth" if request.header("cookie").is_none() => Reply::new(401),
        "/missing" => Reply::new(404).header("x-origin", "1"),
        _ => Reply::new(200)
            .header("x-origin", "1")
            .header("x-powered-by", "echo")
            .header("x-user", "ann")
            .body("echo"),
    })
    .await;
    let folder = std::env::var_os("STARLING_NGINX_FILES")
        .map_or_else(|| workspace().join("tests/tests/single_node/rules/nginx"), Into::into);
    let (mut compared, mut differences) = (0, Vec::new());
    for path in
        fs::read_dir(folder).expect("the folder exists").map(|entry| entry.expect("it is readable").path())
    {
        let (dir, address) = (
            tempfile::tempdir().expect("a directory can be made"),
            SocketAddr::from(([127, 0, 0, 1], free_port())),
        );
        let text = fs::read_to_string(&path).expect("it is text").replace("LISTEN", &address.to_string());
        let site = dir.path().join("site.conf");
        fs::write(&site, text.replace("ORIGIN", &origin.address().to_string()))
            .expect("the file can be written");
        fs::write(dir.path().join("users"), "ann:{PLAIN}secret\n").expect("the file can be written");
        let imported = starling(&["import", "nginx", &site.display().to_string()]).await;
        assert_eq!(imported.code, Some(0), "{}: {}", path.display(), imported.stderr);
        let (node, _nginx) =
            tokio::join!(Node::builder().toml(&imported.stdout).start(), nginx(dir.path(), address));
        for line in text.lines().filter_map(|line| line.trim().strip_prefix("#> ")) {
            let (wanted, found) =
                (observe(address, &origin, line).await, observe(node.http(), &origin, line).await);
            let only = |one: &[String], other: &[String]| {
                one.iter().filter(|part| !other.contains(part)).cloned().collect::<Vec<_>>()
            };
            let difference = format!(
                "{}: {line}\n  nginx {:?}\n  Starling {:?}",
                path.display(),
                only(&wanted, &found),
                only(&found, &wanted)
            );
            differences.extend((wanted != found).then_some(difference));
            compared += 1;
        }
    }
    assert!(
        compared > 50 && differences.is_empty(),
        "{} of {compared} requests differ:\n{}",
        differences.len(),
        differences.join("\n")
    );
}

#[tokio::test]
async fn each_line_is_reported_and_an_untranslated_restriction_fails_the_import() {
    let dir = tempfile::tempdir().expect("a directory can be made");
    let import = async |lines: &str| {
        let path = dir.path().join("site.conf");
        let text = format!(
            "server {{\ngzip on;\nsub_filter a b;\n{lines}\nlocation / {{ proxy_pass http://127.0.0.1:1; }} }}"
        );
        fs::write(&path, text).expect("the file can be written");
        starling(&["import", "nginx", &path.display().to_string()]).await
    };
    let plain = import("").await;
    assert_eq!(plain.code, Some(0));
    assert_has(
        &plain.stderr,
        &[":2: unnecessary: gzip on", ":3: unsupported: sub_filter a b", ":5: translated: proxy_pass"],
    );
    for restriction in [
        "ssl_verify_client on;",
        "include blocked.conf;",
        "auth_basic x; auth_basic_user_file absent;",
        "location ~ ^/(?<!a)b { deny all; }",
        "if ($ssl_client_s_dn != a) { return 403; }",
        "location /a { secure_link $arg_s; }",
        "access_by_lua_block { if x then ngx.exit(403) end }",
    ] {
        let failed = import(restriction).await;
        assert_eq!((failed.code, &*failed.stdout), (Some(1), ""), "{restriction}");
        assert_has(&failed.stderr, &[":4: unsupported, and it may restrict access"]);
    }
}
