//! Planted mistakes that take a site down.

use futures_util::future::join_all;
use starling_tests::{Received, TestCa};
use tokio::net::TcpSocket;

use super::*;

/// The name of a service, its wrong keys, and the severity and the cause that `doctor` gives.
#[rustfmt::skip]
const OF_SERVICES: [[&str; 4]; 24] = [
    ["closed-port", "origins = ['http://CLOSED']", "failure", "cannot reach the origin"],
    ["wrong-scheme", "origins = ['https://NODE']", "failure", "TLS with the origin fails"],
    ["other-protocol", "origins = ['http://ORIGIN/ssh']", "failure", "no valid response"],
    ["origin-is-mesh", "origins = ['http://NODE']", "failure", "leads back to the mesh"],
    ["wrong-prefix", "origins = ['http://ORIGIN/typo']", "warning", "the origin answers 404"],
    ["origin-hangs", "origins = ['http://ORIGIN/hang']", "failure", "no response comes within"],
    ["origin-crashes", "origins = ['http://ORIGIN/crash']", "failure", "the origin answers 500"],
    ["origin-breaks-off", "origins = ['http://ORIGIN/half']", "failure", "the body breaks off"],
    ["short-timeout", "origins = ['http://ORIGIN/hang']\norigin.head_timeout_ms = 30", "failure", "not answer in time"],
    ["wrong-host", "origin.host_header = 'typo.test'", "failure", "the origin answers 421"],
    ["canonical", "origin.host_header = 'alias.test'", "failure", "loop the origin redirects"],
    ["wrong-key", "request_headers = [{ set = 'x-key', value = 'old' }]", "warning", "the origin answers 403"],
    ["two-rules", "rules = [{ when = 'path_is(\"/\")', redirect = '/a' }, { name = 'back', when = 'path_is(\"/a\")', redirect = '/' }]",
        "failure", "the rule `back` redirects"],
    ["growing", "rules = [{ redirect = '/en{uri}' }]", "failure", "the redirects form a loop"],
    ["dead-end", "rules = [{ when = 'path_is(\"/\")', redirect = '/typo' }]", "failure", "a redirect ends in 404"],
    ["wrong-name", "rules = [{ redirect = 'https://typo.invalid{uri}' }]", "warning", "typo.invalid, which does not resolve"],
    ["inner-port", "rules = [{ redirect = 'http://CLOSED{uri}' }]", "warning", "not a public address"],
    ["no-https", "https = 'redirect'", "failure", "no listener for HTTPS"],
    ["no-condition", "rules = [{ name = 'bots', respond = 403 }]", "failure", "403 to every request the rule `bots`"],
    ["inverted", "rules = [{ name = 'office', when = 'ip.src ne 192.0.2.1', respond = 403 }]", "warning", "403 the rule `office`"],
    ["wrong-rewrite", "rules = [{ rewrite = '/gone{path}' }]", "warning", "the origin answers 410"],
    ["auth-down", "rules = [{ forward_auth.url = 'http://CLOSED/' }]", "failure", "`forward_auth` does not answer"],
    ["wrong-coding", "response_headers = [{ set = 'content-encoding', value = 'gzip' }]", "failure", "`Content-Encoding`"],
    ["maintenance", "maintenance = true", "warning", "in maintenance"],
];

fn application(request: &Received) -> Reply {
    match (request.header("host"), request.path().split('/').nth(1).unwrap_or_default()) {
        (Some("typo.test"), _) => Reply::new(421),
        (Some("alias.test"), _) => redirect("http://canonical.test/"),
        (Some("api.test"), "") | (_, "typo") => Reply::new(404),
        (Some("sick.test"), "") | (_, "crash") => Reply::new(500),
        _ if request.header("x-key").is_some() => Reply::new(403),
        (_, "gone") => Reply::new(410),
        (_, "ssh") => Reply::raw("SSH-2.0-OpenSSH_9.2\r\n"),
        (_, "hang") => Reply::hang(),
        (_, "half") => Reply::new(200).body("half a page").die_after(4),
        _ => Reply::cacheable("page"),
    }
}

fn definition(name: &str, keys: &str, origin: &TestOrigin) -> String {
    let origins = if keys.starts_with("origins") { "" } else { "origins = ['http://ORIGIN']" };
    format!("hosts = ['{name}.test']\n{origins}\n{keys}").replace("ORIGIN", &origin.address().to_string())
}

async fn mesh_of(names: &[&str], origin: &TestOrigin) -> Mesh {
    let services = String::from_iter(names.iter().map(|name| service(name, origin)));
    let mesh = three_pops().patient().toml(&services).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    mesh
}

async fn visit(node: &Node, name: &str, path: &str) -> u16 {
    node.send(Request::get(path).host(&format!("{name}.test"))).await.status
}

/// Returns the state and the reason of a staged change, once it has ended.
async fn end_of(node: &Node, name: &str) -> Result<String, String> {
    let change = node.admin_json(&format!("/v1/services/{name}/staged")).await;
    let text = format!("{} {}", change["state"], change["reason"]).replace('"', "");
    if change["reason"].is_null() || change["state"] == "waiting" { Err(text) } else { Ok(text) }
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_undoes_each_mistake_of_a_service_without_visitors_and_doctor_names_its_cause() {
    let (origin, closed) = (TestOrigin::start(application).await, TcpSocket::new_v4().unwrap());
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let mesh = mesh_of(&OF_SERVICES.map(|[name, ..]| name), &origin).await;
    let (lon, fra) = (mesh.node("lon-1"), mesh.node("fra-1"));
    let wrong = |name, keys: &str| {
        let keys = keys.replace("CLOSED", &closed.local_addr().unwrap().to_string());
        definition(name, &keys.replace("NODE", &fra.http().to_string()), &origin)
    };
    assert_eq!(doctor(lon).await, (Some(0), Vec::new()));

    for [name, keys, ..] in OF_SERVICES {
        set(lon, name, &wrong(name, keys), &["--stage", "fra", "--for", "1s"]).await;
    }
    for [name, ..] in OF_SERVICES {
        let end = until(name, async || end_of(lon, name).await).await;
        assert!(end.starts_with("undone"), "{name}: {end}");
        let is_undo = |line: &str| line.contains("a staged change was undone") && line.contains(name);
        until("the PoP has left the change", async || {
            fra.stderr().lines().any(is_undo).then_some(()).ok_or_else(|| name.to_owned())
        })
        .await;
        assert_eq!(visit(fra, name, "/").await, 200, "{name}");
    }

    // The front pages are cached now, which must hide nothing.
    for [name, keys, ..] in OF_SERVICES {
        let put =
            Request::new("PUT", &format!("/v1/services/{name}")).header("content-type", "application/toml");
        send(lon.admin(), put.body(wrong(name, keys))).await.expect_status(200);
    }
    mesh.converged().await;
    let (code, findings) = doctor(lon).await;
    assert_eq!(code, Some(1));
    for [name, _, severity, cause] in OF_SERVICES {
        assert_finding(&findings, &[severity, &format!("http://{name}.test/"), cause]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn under_traffic_a_collapse_of_2xx_is_undone_and_harmless_changes_are_promoted() {
    let on_page =
        |to: &str| format!("rules = [{{ when = 'path_starts_with(\"/page\")', redirect = '{to}' }}]");
    let changes = [
        ("collapse", on_page("https://elsewhere.test/"), "undone", "requests got a 2xx, against"),
        ("deep-loop", on_page("/page{uri}"), "undone", "/page: the redirects form a loop"),
        (
            "moved",
            "rules = [{ when = 'path_is(\"/\")', redirect = '/page' }]".to_owned(),
            "promoted",
            "did not rise",
        ),
        ("api", "debug = true".to_owned(), "promoted", "did not rise"),
        ("sick", "debug = true".to_owned(), "promoted", "did not rise"),
    ];
    let origin = TestOrigin::start(application).await;
    let mesh = mesh_of(&changes.each_ref().map(|change| change.0), &origin).await;
    let fra = mesh.node("fra-1");
    join_all(changes.iter().map(async |(name, keys, state, reason)| {
        for _ in 0..30 {
            assert_eq!(visit(fra, name, "/page").await, 200);
        }
        set(fra, name, &definition(name, keys, &origin), &["--stage", "fra", "--for", "1s"]).await;
        let end = until(name, async || {
            visit(fra, name, "/page").await;
            end_of(fra, name).await
        })
        .await;
        assert!(end.starts_with(state) && end.contains(reason), "{name}: {end}");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_visitors_path_is_checked_without_the_address_of_a_node() {
    let origin = TestOrigin::start(application).await;
    let mesh = mesh_of(&["shop"], &origin).await;
    let fra = mesh.node("fra-1");
    let moved = "rules = [{ when = 'path_is(\"/old\")', redirect = '/new' }]";
    set(fra, "shop", &definition("shop", moved, &origin), &["--stage", "fra", "--manual"]).await;
    let followed = until("the check follows the redirect", async || {
        let status = visit(fra, "shop", "/old").await;
        origin.last("/new").ok_or(status.to_string())
    })
    .await;
    assert_eq!(followed.header("x-forwarded-for"), Some("192.0.0.8"));
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_each_mistake_of_a_machine() {
    let origin = TestOrigin::start(application).await;
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().unwrap());
    let tls = |name: &str, host: &str| {
        let files = ca.issue(dir.path(), name, &[host]);
        format!("[node]\nhttps = ['127.0.0.1:0']\ncert = {:?}\nkey = {:?}\n", files.cert, files.key)
    };
    let shop = service("shop", &origin);
    let nodes = [
        ("private", tls("private", "shop.test") + &shop, "warning", "issuer is not trusted"),
        ("misnamed", tls("misnamed", "shpo.test") + &shop, "failure", "no certificate for the host"),
        ("expired", tls("expired", "shop.test") + &shop, "failure", "the certificate has expired"),
        (
            "plain",
            format!("{shop}origins = ['{}/typo']", origin.url()).replacen("origins", "#", 1),
            "failure",
            "no listener for HTTPS",
        ),
        ("stranger", tls("stranger", "shop.test"), "failure", "no service of the node has the host"),
        (
            "hidden",
            tls("hidden", "shop.test") + "public_addresses = ['127.0.0.2']\n" + &shop,
            "failure",
            "listens only on loopback",
        ),
    ];
    let (key, mut past) = (
        rcgen::KeyPair::generate().unwrap(),
        rcgen::CertificateParams::new(["shop.test".to_owned()]).unwrap(),
    );
    past.not_after = rcgen::date_time_ymd(2020, 1, 1);
    std::fs::write(dir.path().join("expired.pem"), past.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(dir.path().join("expired.key"), key.serialize_pem()).unwrap();
    let builder = nodes.iter().fold(Mesh::builder().patient(), |mesh, (name, toml, ..)| {
        mesh.node(name, "eu", "lon").toml_of(name, toml)
    });
    let mesh = builder.start().await;

    let (code, findings) = doctor(mesh.node("hidden")).await;
    assert_eq!(code, Some(1));
    for (name, _, severity, cause) in nodes {
        assert_finding(&findings, &[severity, cause, &format!("[{name}]")]);
    }
    assert_finding(&findings, &["failure", "answers 404 to this node, and serves others", "[plain]"]);
}
