//! Changes of services in a mesh: versions, staging on one PoP, and the audit log.

use serde_json::{Value, json};
use starling_tests::{Mesh, Node, Received, Reply, Request, TestOrigin, starling, until};

const HOST: &str = "shop.example";
/// With so many paths, both PoPs have the shields of some.
const PATHS: usize = 16;

async fn run(node: &Node, line: &str) -> (Option<i32>, String) {
    let line = line.replace("DIR", &node.dir().join("services").display().to_string());
    let output = starling(&Vec::from_iter(line.split(' ').chain(["--admin", &node.admin_url()]))).await;
    (output.code, output.stdout + &output.stderr)
}

async fn command(node: &Node, line: &str) -> String {
    let (code, text) = run(node, line).await;
    assert_eq!(code, Some(0), "{line}: {text}");
    text
}

fn write(node: &Node, name: &str, definition: &str) {
    let dir = node.dir().join("services");
    std::fs::create_dir_all(&dir).expect("the directory can be made");
    std::fs::write(dir.join(format!("{name}.toml")), definition).expect("the file can be written");
}

/// A definition whose requests tell the origin what to answer.
fn definition(host: &str, origin: &TestOrigin, word: &str) -> String {
    let origin = origin.url();
    format!(
        "hosts = [{host:?}]\norigins = [{origin:?}]\nrequest_headers = [{{ set = 'x-word', value = {word:?} }}]\n"
    )
}

async fn origin() -> TestOrigin {
    TestOrigin::start(|request: &Received| match request.joined("x-word") {
        word if word == "bad" && request.path().starts_with("/fails") => Reply::new(500),
        word => Reply::cacheable(word),
    })
    .await
}

async fn get(node: &Node, target: &str) -> String {
    node.send(Request::get(target).host(HOST)).await.text()
}

async fn expect(mesh: &Mesh, pop: &str, prefix: &str, word: &str) {
    for node in mesh.running().filter(|node| node.name().starts_with(pop)) {
        for path in (0..PATHS).map(|number| format!("/{prefix}/{number}")) {
            assert_eq!(get(node, &path).await, word, "{path} at {}", node.name());
        }
    }
}

async fn served(mesh: &Mesh, pop: &str, word: &str) {
    for node in mesh.running().filter(|node| node.name().starts_with(pop)) {
        // Only a GET is answered from the cache.
        let ask = async || node.send(Request::new("POST", "/probe").host(HOST).body("")).await.text();
        until(&format!("{} serves {word}", node.name()), async || {
            Some(ask().await).filter(|found| found == word).ok_or_else(String::new)
        })
        .await;
    }
}

async fn staged(node: &Node, state: &str) -> Value {
    until(&format!("the change is {state}"), async || {
        let change = node.admin_json("/v1/services/shop/staged").await;
        if change["state"] == state { Ok(change) } else { Err(change.to_string()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_staged_change_stays_on_its_pop_and_is_undone_or_promoted() {
    let origin = origin().await;
    let builder = Mesh::builder().pop("eu", "lon", 2).pop("eu", "ams", 2);
    // A node that pauses briefly must not be passed by, since the origin's requests are counted.
    let link = "[mesh]\nconnect_timeout_ms = 5000\nack_timeout_ms = 5000\nsilence_timeout_ms = 5000\n";
    let mut mesh = builder.toml(link).origin(origin.url()).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let ams = mesh.node("ams-1");
    write(ams, "shop", &definition(HOST, &origin, "old"));
    command(ams, "apply DIR").await;
    served(&mesh, "", "old").await;
    expect(&mesh, "", "warm", "old").await;

    write(ams, "shop", &definition(HOST, &origin, "bad"));
    command(ams, "apply DIR --stage lon --manual").await;
    served(&mesh, "lon", "bad").await;
    expect(&mesh, "lon", "warm", "bad").await;
    expect(&mesh, "lon", "cold", "bad").await;
    expect(&mesh, "ams", "warm", "old").await;
    expect(&mesh, "ams", "cold", "old").await;
    // The check of a staged change requests `/` every 15 seconds.
    let mut fetched = Vec::from_iter(origin.requests().into_iter().map(|request| request.target));
    fetched.retain(|target| target != "/probe" && target != "/");
    assert_eq!(fetched.len(), 4 * PATHS, "each definition fetches each object once: {fetched:?}");

    // The node that adds up the PoP's errors is gone before they begin.
    let mut london = Vec::new();
    for name in ["lon-1", "lon-2"] {
        london.push((mesh.node(name).admin_json("/v1/status").await["mesh"]["id"].to_string(), name));
    }
    london.sort();
    let (watcher, other) = (london[0].1, london[1].1);
    mesh.kill9(watcher).await;
    until("the change is undone", async || {
        get(mesh.node(other), "/fails").await;
        let change = mesh.node("ams-2").admin_json("/v1/staged").await;
        if change["staged"][0]["state"] == "undone" { Ok(()) } else { Err(change.to_string()) }
    })
    .await;
    mesh.restart(watcher).await;
    mesh.converged().await;
    served(&mesh, "", "old").await;
    expect(&mesh, "", "warm", "old").await;
    expect(&mesh, "", "cold", "old").await;

    let ams = mesh.node("ams-1");
    write(ams, "shop", &definition(HOST, &origin, "new"));
    command(ams, "services set shop DIR/shop.toml --stage eu/lon --for 1s").await;
    let reason = staged(ams, "waiting").await["reason"].to_string();
    assert!(reason.contains("0 of the 20 requests"), "{reason}");
    served(&mesh, "ams", "old").await;
    served(&mesh, "lon", "new").await;
    until("the change is promoted", async || {
        get(mesh.node("lon-1"), "/more").await;
        let log = command(ams, "audit --kind change --service shop").await;
        let has_both = log.contains("undo staged change") && log.contains("promote staged change");
        if has_both { Ok(()) } else { Err(log) }
    })
    .await;
    served(&mesh, "", "new").await;

    write(ams, "shop", &definition(HOST, &origin, "bad"));
    command(ams, "apply DIR --stage lon").await;
    served(&mesh, "lon", "bad").await;
    command(mesh.node("lon-2"), "services rollback shop 1").await;
    served(&mesh, "", "old").await;
    staged(ams, "superseded").await;
    assert_eq!(run(ams, "services promote shop").await.0, Some(1));
    mesh.converged().await;
    let history = command(ams, "services history shop").await;
    assert!(history.contains("rolled back to 1") && history.contains("staged and promoted"), "{history}");
    assert_eq!(command(mesh.node(watcher), "services history shop").await, history);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_is_applied_whole_and_every_change_has_its_author() {
    const ROOT: &str = "root-token-0123456789";
    let origin = origin().await;
    let file = format!(
        "[[services]]\nname = 'shop'\n{}[[admin.tokens]]\nname = 'root'\ntoken = {ROOT:?}\nscopes = ['admin']\n\
         [[admin.tokens]]\nname = 'past'\ntoken = 'past-{ROOT}'\nscopes = ['admin']\nexpires = '2020-01-01'",
        definition(HOST, &origin, "file-secret")
    );
    let mut node = Node::builder().toml(file).token(ROOT).start().await;
    let root = async |node: &Node, line: &str| command(node, &format!("{line} --token {ROOT}")).await;
    let shown = root(&node, "services show shop").await;
    assert!(shown.contains("x-word") && !shown.contains("file-secret"), "{shown}");
    assert!(run(&node, &format!("status --token past-{ROOT}")).await.1.contains("expired at 2020-01-01"));
    let created = root(&node, "tokens create ci --scope read,purge --service shop,shpo --expires 1d").await;
    assert!(created.contains("there is no service \"shpo\""), "{created}");
    let ci = created.lines().next().expect("the token comes first");

    // `blog` sorts first, and takes a host that `shop` gives up.
    write(&node, "blog", &definition(HOST, &origin, "blog"));
    write(&node, "shop", &definition("new.example", &origin, "mesh-secret"));
    write(&node, "wrong", "hosts = []");
    let (code, text) = run(&node, &format!("apply DIR --token {ROOT}")).await;
    assert!(code == Some(1) && text.contains("service wrong"), "{text}");
    write(&node, "wrong", &definition("wrong.example", &origin, "wrong"));
    let planned = root(&node, "apply DIR --dry-run").await;
    assert!(planned.contains("+hosts = [\"new.example\"]") && !planned.contains("file-secret"), "{planned}");
    assert_eq!(get(&node, "/a").await, "file-secret");
    assert!(root(&node, "apply DIR").await.starts_with("shop: change, version 1\n"));
    assert_eq!(get(&node, "/a").await, "blog");
    std::fs::remove_file(node.dir().join("services/wrong.toml")).expect("it exists");
    assert_eq!(root(&node, "apply DIR").await, "0 changed, 2 unchanged\n");
    assert_eq!(root(&node, "apply DIR --prune").await, "wrong: delete, version 2\n1 changed, 2 unchanged\n");
    let printed = root(&node, "services rollback wrong").await;
    assert!(
        printed.contains("version 3") && printed.contains("`starling purge --all --service wrong`"),
        "{printed}"
    );
    assert!(root(&node, "services diff wrong 2 3").await.contains("+hosts = [\"wrong.example\"]"));

    let history = command(&node, &format!("services history shop --json --token {ci}")).await;
    assert!(history.contains("\"root\"") && !history.contains("secret"), "{history}");
    assert!(run(&node, &format!("services diff shop --token {ci}")).await.1.contains("the scope `admin`"));
    command(&node, &format!("purge http://new.example/a?page=2&pwd=x&page_id=0123456789abcdef&signature=0123456789abcdef --token {ci}"))
        .await;
    command(&node, &format!("purge http://new.example/c?page=2&page_id=0123456789abcdef --token {ci}")).await;
    let recent = Request::get("/v1/mesh/purges").header("authorization", &format!("Bearer {ROOT}"));
    let recent = starling_tests::send(node.admin(), recent).await.text();
    assert!(recent.contains("\"url new.example/a?...\""), "the log has only the hash of a secret: {recent}");
    assert!(recent.contains("/c?page=2&page_id=...\""), "{recent}");
    let purge =
        Request::new("PURGE", "/b").host("new.example").header("authorization", &format!("Bearer {ci}"));
    node.send(purge).await.expect_status(200);
    node.stop().await;
    node.restart().await;
    let log = node.admin_json("/v1/audit?service=shop").await;
    let entries = log["entries"].as_array().expect("a list").iter();
    let entries = entries.map(|entry| json!([entry["author"]["name"], entry["action"], entry["detail"]]));
    let expected = json!([
        ["ci", "purgeMethod", "url new.example/b"],
        ["ci", "purge", "url new.example/c?page=2&page_id=..."],
        ["ci", "purge", "url new.example/a?page=2&pwd=...&page_id=...&signature=..."],
        ["root", "applyServices", "change, version 1"],
    ]);
    assert_eq!(Value::from_iter(entries), expected);
}
