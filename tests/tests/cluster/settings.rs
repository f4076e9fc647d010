//! Settings that are set once for all nodes.

use std::{
    fs,
    net::{SocketAddr, TcpListener},
};

use serde_json::{Value, json};
use starling_tests::{Mesh, Node, Output, Reply, Request, TestOrigin, mmdb, require, send, starling, until};
use tokio::process::Command;

async fn run(node: &Node, arguments: &[&str]) -> Output {
    starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await
}

async fn set(node: &Node, text: &str, flags: &[&str]) -> Output {
    let file = node.dir().join("settings.toml");
    fs::write(&file, text).unwrap();
    run(node, &[&["settings", "set", file.to_str().unwrap()], flags].concat()).await
}

#[track_caller]
fn expect(output: Output, code: i32, text: &str) -> String {
    let printed = output.stdout + &output.stderr;
    assert!(
        output.code == Some(code) && printed.contains(text),
        "{:?}, without {text:?}: {printed}",
        output.code
    );
    printed
}

async fn reports(node: &Node, code: &str) -> bool {
    node.admin_get("/v1/status").await.text().contains(code)
}

fn forwarding(receiver: &TestOrigin, name: &str) -> String {
    let keys = "service = 'default'\napi = 'fastly'\nid = 'a'\ntoken = 'very-secret'";
    format!("[[purge_forward]]\nname = '{name}'\n{keys}\nurl = '{}'\n", receiver.url())
}

async fn cdns(node: &Node) -> Vec<Value> {
    let receipt = node.purge(json!({ "all": true, "wait": "committed" })).await;
    receipt["cdns"].as_array().into_iter().flatten().map(|cdn| cdn["name"].clone()).collect()
}

/// Unlike a change, neither a start nor a restore waits until the settings are applied.
async fn comes_to_forward(node: &Node, name: &str) {
    until("the node forwards purges", async || {
        let found = cdns(node).await;
        if found == [name] { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

async fn answers(server: SocketAddr, name: &str, wanted: &[&str]) {
    until(&format!("{server} answers {wanted:?} for {name}"), async || {
        let at = [format!("@{}", server.ip()), format!("-p{}", server.port())];
        let output =
            Command::new("dig").args(at).args(["+short", "+subnet=10.1.0.0/24", name]).output().await;
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        let mut found = Vec::from_iter(output.lines());
        found.sort_unstable();
        if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_reaches_all_nodes_also_later_ones_and_can_be_undone() {
    let origin = TestOrigin::start(|_| Reply::cacheable(r#"{"status":"ok"}"#)).await;
    let mut mesh = Mesh::builder().origin(origin.url()).pop("eu", "lon", 3).start().await;
    mesh.converged().await;
    let url = origin.url();
    let text = format!(
        "{}[[logs]]\nurl = '{url}/logs'\nflush = '10ms'\n[tracing]\nurl = '{url}/spans'\nsample_percent = 100\n\
         [alerts]\nurl = '{url}/alerts'\ninterval = '1s'\nfor = '1s'",
        forwarding(&origin, "first")
    );
    let [one, two] = ["lon-1", "lon-2"].map(|name| mesh.node(name));
    expect(set(one, &text, &["--dry-run"]).await, 0, "logs: would change");
    assert!(cdns(one).await.is_empty());
    expect(set(one, &text, &[]).await, 0, "purge_forward: version 1 is in effect at 3 of 3 nodes");
    assert_eq!(cdns(two).await, ["first"]);
    two.get("/").await.expect_status(200);
    for target in ["/logs", "/spans", "/service/a/purge_all"] {
        origin.asked(target, 1).await;
    }
    let shown = expect(run(two, &["settings", "show"]).await, 0, "very-secret");
    expect(set(two, &shown, &[]).await, 0, "logs: version 1 ");

    let read = one.admin_json("/v1/settings/purge_forward").await;
    let condition = ["--if-match", read["etag"].as_str().unwrap()];
    expect(set(two, &forwarding(&origin, "second"), &condition).await, 0, "version 2");
    expect(set(one, &forwarding(&origin, "third"), &condition).await, 1, "it has changed since");
    assert_eq!(cdns(one).await, ["second"]);
    expect(run(one, &["settings", "rollback", "purge_forward"]).await, 0, "version 3");
    expect(run(one, &["settings", "history", "purge_forward"]).await, 0, "rolled back to 1");
    two.metric_is("starling_settings_version", &[("section", "purge_forward")], 3.0).await;

    mesh.kill9("lon-3").await;
    origin.asked("/alerts", 1).await;
    mesh.restart("lon-3").await;
    mesh.join("lon-4", "eu", "lon", "lon-1").await;
    mesh.converged().await;
    let last = mesh.node("lon-4");
    last.metric_is("starling_settings_version", &[("section", "purge_forward")], 3.0).await;
    assert_eq!(cdns(mesh.node("lon-3")).await, ["first"]);
    comes_to_forward(last, "first").await;

    let (backup, other) = (last.dir().join("backup").display().to_string(), Node::before(&origin).await);
    expect(run(last, &["backup", &backup]).await, 0, "");
    expect(run(last, &["settings", "delete", "purge_forward"]).await, 0, "version 4");
    assert!(cdns(mesh.node("lon-1")).await.is_empty());
    expect(run(&other, &["restore", &backup]).await, 0, "");
    other.metric_is("starling_settings_version", &[("section", "purge_forward")], 3.0).await;
    comes_to_forward(&other, "first").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_overrides_the_mesh_and_is_shown() {
    let origin = TestOrigin::start(|_| Reply::cacheable(r#"{"status":"ok"}"#)).await;
    let own = forwarding(&origin, "own");
    let mesh = Mesh::builder().origin(origin.url()).pop("eu", "lon", 2).toml_of("lon-2", &own).start().await;
    mesh.converged().await;
    let [one, two] = ["lon-1", "lon-2"].map(|name| mesh.node(name));
    until("doctor sees the difference", async || {
        let found = run(one, &["doctor"]).await.stdout;
        found.contains("purge_forward of this node's file differs").then_some(()).ok_or(found)
    })
    .await;
    let overrides = "at lon-2: the node's file overrides `purge_forward`";
    expect(set(one, &forwarding(&origin, "shared"), &[]).await, 0, overrides);
    expect(run(one, &["settings"]).await, 0, overrides);
    assert!(reports(two, "SettingOverridden").await);
    assert_eq!([cdns(one).await, cdns(two).await], [["shared"], ["own"]]);

    let file = two.dir().join("starling.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(&own, "")).unwrap();
    expect(run(two, &["reload"]).await, 0, "reloaded");
    assert_eq!(cdns(two).await, ["shared"]);
    assert!(!reports(two, "SettingOverridden").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_name_only_shared_files_and_show_no_secret_to_readers() {
    let (origin, dir) = (TestOrigin::start(|_| Reply::cacheable("x")).await, tempfile::tempdir().unwrap());
    let (url, dir) = (origin.url(), dir.path().display());
    fs::create_dir(format!("{dir}/shared")).unwrap();
    for file in ["shared/headers", "private"] {
        fs::write(format!("{dir}/{file}"), "A: b").unwrap();
    }
    let builder = Mesh::builder().origin(&url).pop("eu", "lon", 2);
    let mesh = builder.args_of("lon-1", &["--set", &format!("node.shared_dirs={dir}/shared")]).start().await;
    mesh.converged().await;
    let (node, logs) = (mesh.node("lon-1"), format!("[[logs]]\nurl = '{url}/very-secret'\n"));
    for (text, why) in [
        (format!("{logs}headers_file = '{dir}/private'"), "shared_dirs"),
        (format!("{logs}ca_file = '{dir}/shared/../private'"), "shared_dirs"),
        (format!("{logs}[geo]\nfiles = ['{dir}/private']"), "shared_dirs"),
        (format!("[acme]\nexternal_account_key_file = '{dir}/private'"), "shared_dirs"),
        (format!("[[acme.rfc2136]]\nsecret_file = '{dir}/private'"), "shared_dirs"),
        (format!("{logs}[node]\nacme_hook = '{dir}/shared/headers'"), "`node` is no setting"),
        (format!("[anycast.bird]\nfile = '{dir}/private'"), "`anycast.bird` is no setting"),
        (format!("{logs}[tracing]\nuri = '{url}'"), "did you mean `url`"),
        (String::new(), "none of the tables"),
    ] {
        expect(set(node, &text, &[]).await, 1, why);
    }
    expect(run(node, &["settings", "show"]).await, 0, "the mesh has no settings");
    expect(set(node, "[[anycast.pops]]\npop = 'nyc'", &[]).await, 0, "warning: no node is in the PoP nyc");

    // Each node judges a record by its own directories.
    expect(
        set(node, &format!("{logs}headers_file = '{dir}/shared/headers'"), &[]).await,
        1,
        "at 1 of 2 nodes",
    );
    assert!(reports(mesh.node("lon-2"), "SettingFailing").await && !reports(node, "SettingFailing").await);
    let token = run(node, &["tokens", "create", "reader", "--scope", "read", "--json"]).await.stdout;
    let bearer =
        format!("Bearer {}", serde_json::from_str::<Value>(&token).unwrap()["token"].as_str().unwrap());
    let ask =
        |method, path: &str| send(node.admin(), Request::new(method, path).header("authorization", &bearer));
    for path in
        ["settings", "settings/logs", "settings/logs/history", "services/setting:logs/history", "mesh"]
    {
        let response = ask("GET", &format!("/v1/{path}")).await.expect_status(200);
        assert!(!response.text().contains("very-secret") && response.header("etag").is_none(), "{path}");
    }
    ask("DELETE", "/v1/settings/logs").await.expect_status(403);
}

#[tokio::test(flavor = "multi_thread")]
async fn dns_comes_and_goes_at_run_time_with_the_addresses_of_the_roster() {
    require("dig");
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let taken = TcpListener::bind("127.0.53.3:0").unwrap();
    let (server, port) = (taken.local_addr().unwrap(), taken.local_addr().unwrap().port().to_string());
    let mut builder = Mesh::builder().origin(origin.url()).pop("eu", "lon", 2).pop("eu", "ams", 1);
    for (number, name) in (1..).zip(["lon-1", "lon-2", "ams-1"]) {
        builder = builder.args_of(name, &["--set", &format!("node.public_addresses=127.0.53.{number}")]);
    }
    let mut mesh = builder.start().await;
    mesh.converged().await;
    let [one, two] = ["lon-1", "lon-2"].map(|name| mesh.node(name));
    expect(run(two, &["drain"]).await, 0, "");
    expect(run(one, &["dns", "enable", "a..test", "--port", &port]).await, 1, "is not a name");
    let printed = expect(
        run(one, &["dns", "enable", "cdn.test", "--port", &port]).await,
        1,
        "at ams-1: the node cannot listen",
    );
    assert!(
        printed.contains("ns-lon-1.cdn.test. 3600 IN A 127.0.53.1") && !printed.contains("ns-ams"),
        "{printed}"
    );
    drop(taken);
    answers(server, "ns-ams-1.cdn.test", &["127.0.53.3"]).await;

    let pop = "[[anycast.pops]]\npop = 'lon'\nclients = ['10.1.0.0/16']\n";
    expect(set(one, &format!("{pop}ipv4 = ['127.0.53.9']"), &[]).await, 0, "3 of 3");
    answers(server, "www.cdn.test", &["127.0.53.9"]).await;
    expect(set(one, pop, &[]).await, 0, "3 of 3");
    answers(server, "www.cdn.test", &["127.0.53.1"]).await;
    expect(run(two, &["undrain"]).await, 0, "");
    answers(server, "cdn.test", &["127.0.53.1", "127.0.53.2"]).await;
    let text = format!("[dns]\nport = {port}\ntcp.connections_max = 9\n[[dns.zones]]\nname = 'other.test'");
    expect(set(one, &text, &[]).await, 0, "3 of 3");
    mesh.kill9("lon-1").await;
    answers(server, "www.other.test", &["127.0.53.2"]).await;

    mesh.led("eu", 3).await;
    expect(run(mesh.node("ams-1"), &["dns", "disable", "other.test"]).await, 0, "version 3");
    std::net::UdpSocket::bind(server).expect("the port is free again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_downloads_its_places_and_keeps_them_when_the_source_fails() {
    let dir = tempfile::tempdir().unwrap();
    for country in ["GB", "NL", "DE"] {
        let record = json!({ "country": { "iso_code": country } });
        fs::write(
            dir.path().join(format!("{country}.mmdb")),
            mmdb::database([([127, 0, 0, 0].into(), 8, record)]),
        )
        .unwrap();
    }
    let pack = "echo text >page && gzip NL.mmdb && tar -czf DE.tar.gz page DE.mmdb";
    assert!(Command::new("sh").args(["-c", pack]).current_dir(&dir).status().await.unwrap().success());
    let origin = TestOrigin::start(move |request| {
        fs::read(dir.path().join(&request.path()[1..])).map_or(Reply::new(404), Reply::cacheable)
    })
    .await;
    let rule = |(country, status)| {
        format!("[[rules]]\nwhen = 'ip.src.country eq \"{country}\"'\nrespond = {status}\n")
    };
    let rules = [("GB", 201), ("NL", 202), ("DE", 203)].map(rule).concat();
    let mut node = Node::builder().origin(origin.url()).toml(rules).start().await;
    for (file, code, text, status) in [
        ("GB.mmdb", 0, "1 of 1", 201),
        ("NL.mmdb.gz", 0, "1 of 1", 202),
        ("DE.tar.gz", 0, "1 of 1", 203),
        ("page", 1, "no MMDB file", 203),
        ("absent?key=very-secret", 1, "404", 203),
    ] {
        expect(set(&node, &format!("[geo]\nurls = ['{}/{file}']", origin.url()), &[]).await, code, text);
        node.get("/page").await.expect_status(status);
    }
    assert!(reports(&node, "SettingFailing").await && !reports(&node, "very-secret").await);
    node.stop().await;
    node.restart().await;
    node.get("/page").await.expect_status(203);
    expect(run(&node, &["settings", "delete", "geo"]).await, 1, "need a GeoIP file");
    expect(set(&node, "[geo]", &[]).await, 1, "need a GeoIP file");
}

#[tokio::test(flavor = "multi_thread")]
async fn dns_names_a_new_node_only_once_it_has_its_places() {
    require("dig");
    let file = mmdb::database([([10, 0, 0, 0].into(), 8, json!({ "country": { "iso_code": "GB" } }))]);
    let (reply, latch) = (move || Reply::cacheable(file.clone()), starling_tests::Latch::new());
    let (first, held) = (reply.clone(), latch.clone());
    let origin =
        TestOrigin::start(move |request| if request.path() == "/typo" { Reply::new(404) } else { first() })
            .await;
    let builder = Mesh::builder().origin(origin.url()).pop("eu", "lon", 1);
    let mut mesh = builder.args_of("lon-1", &["--set", "node.public_addresses=127.0.54.1"]).start().await;
    mesh.converged().await;
    let server = TcpListener::bind("127.0.54.1:0").unwrap().local_addr().unwrap();
    for (path, code) in [("typo", 1), ("geo", 0)] {
        let (url, port) = (format!("{}/{path}", origin.url()), server.port().to_string());
        expect(
            run(mesh.node("lon-1"), &["dns", "enable", "cdn.test", "--port", &port, "--geoip", &url]).await,
            code,
            "IN NS",
        );
    }
    expect(
        set(mesh.node("lon-1"), "[[anycast.pops]]\npop = 'ams'\nclients = ['10.1.0.0/16']", &[]).await,
        0,
        "1 of 1",
    );

    origin
        .answer(move |request| if request.path() == "/geo" { reply().head_waits_at(&held) } else { reply() });
    // Without its mark the first node offers no copy, so the new one has to download.
    fs::remove_file(mesh.node("lon-1").data().join("geo/0.source")).unwrap();
    mesh.join("ams-1", "eu", "ams", "lon-1").await;
    let new = mesh.http_address("ams-1").ip().to_string();
    answers(server, "ns-ams-1.cdn.test", &[&new]).await;
    until("both PoPs are healthy", async || {
        let pops = mesh.node("lon-1").admin_json("/v1/routes").await["pops"].take();
        (pops[0]["fitness"] == "well" && pops[1]["fitness"] == "well").then_some(()).ok_or(pops.to_string())
    })
    .await;
    answers(server, "www.cdn.test", &["127.0.54.1"]).await;
    latch.open();
    answers(server, "www.cdn.test", &[&new]).await;
}
