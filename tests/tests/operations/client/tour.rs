//! What people do from their own computer, in the same words on every system.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use serde_json::{Value, json};
use starling_tests::{Node, Reply, TestCa, TestOrigin, starling, until};

use super::Computer;

const TOKEN: &str = "the-token-of-the-operator";

/// The files of a site. One is longer than a block.
fn pages() -> [(&'static str, Vec<u8>); 4] {
    [
        ("index.html", b"<h1>Welcome\r\n".to_vec()),
        ("men\u{fc} du jour/caf\u{e9} cr\u{e8}me.html", "<h1>Caf\u{e9}".into()),
        ("men\u{fc} du jour/\u{5199}\u{771f}/large.bin", starling_tests::content(1, 5 << 20).into()),
        (".well-known/security.txt", b"Contact: mailto:security@example.org\n".to_vec()),
    ]
}

/// `settings` is where the computer's programs keep theirs.
pub(super) async fn take(computer: &Computer, settings: &Path) {
    let home = computer.home.path();
    let toml = format!(
        "[[admin.tokens]]\nname = 'operator'\ntoken = {TOKEN:?}\nscopes = ['admin']\n\
         [[services]]\nname = 'spare'\nhosts = ['spare.test']\nbucket = true"
    );
    let certificate = TestCa::new().issue(home, "site", &["site.test"]);
    let node = Node::builder().toml(toml).certificate(&certificate).token(TOKEN).start().await;

    let link = at_the_node(&node, &["team", "invite", "ann", "--role", "admin"]).await;
    assert_eq!(computer.run(&["services", "--admin", &node.admin_url()]).await.code, Some(1));
    computer.output_of(&["login", link.lines().next().unwrap()]).await;
    let login = settings.join("starling/login.json");
    assert_is_private(computer, &login);

    apply(computer, &node).await;
    push(computer, &node).await;
    purge(computer).await;
    follow_the_log(computer, &node).await;
    connect(computer, &node).await;
    deploy(computer, &node).await;

    computer.output_of(&["backup", "mesh.backup", "--buckets"]).await;
    assert_is_private(computer, &home.join("mesh.backup"));
    assert!(computer.output_of(&["restore", "mesh.backup", "--list"]).await.contains("bucket/site\n"));
    computer.output_of(&["logout"]).await;
    assert!(!login.exists());
}

/// Runs the node's own program.
async fn at_the_node(node: &Node, arguments: &[&str]) -> String {
    let output = starling(&[arguments, &["--admin", &node.admin_url(), "--token", TOKEN]].concat()).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

fn assert_is_private(computer: &Computer, file: &Path) {
    let mode = fs::metadata(file).unwrap_or_else(|error| panic!("{file:?}: {error}")).permissions().mode();
    assert_eq!(mode & computer.of_strangers, 0, "{file:?} has the mode {mode:o}");
}

fn write(computer: &Computer, name: &str, content: impl AsRef<[u8]>) {
    let file = computer.home.path().join(name);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, content).unwrap();
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

async fn apply(computer: &Computer, node: &Node) {
    let site = "# The site\nhosts = ['site.test']\nbucket = {}\n";
    // Notepad writes it so.
    write(computer, "my services/site.toml", format!("\u{feff}{}", site.replace('\n', "\r\n")));
    computer.output_of(&["apply", "my services"]).await;
    assert_eq!(node.admin_json("/v1/services/site").await["definition"], site);
}

async fn push(computer: &Computer, node: &Node) {
    for (name, content) in pages() {
        write(computer, &format!("\u{f6}ffentlich/{name}"), content);
    }
    write(computer, "\u{f6}ffentlich/.assetsignore", "/drafts/old\r\n");
    write(computer, "\u{f6}ffentlich/drafts/old/page.html", "a draft");
    let pushed =
        parsed(&computer.output_of(&["push", "\u{f6}ffentlich", "--service", "site", "--json"]).await);
    let mut names = pages().map(|(name, _)| name);
    names.sort_unstable();
    assert_eq!(pushed["added"], json!(names));
    let page =
        node.get_with("/men%C3%BC%20du%20jour/caf%C3%A9%20cr%C3%A8me.html", &[("host", "site.test")]).await;
    assert_eq!(page.expect_status(200).text(), "<h1>Caf\u{e9}");

    let directory = computer.home.path().join("\u{f6}ffentlich");
    let again = parsed(
        &at_the_node(node, &["push", directory.to_str().unwrap(), "--service", "site", "--json"]).await,
    );
    assert_eq!(again["release"], pushed["release"], "Linux has the same release: {again}");
}

async fn purge(computer: &Computer) {
    write(computer, "changed.txt", "http://site.test/\r\nhttp://site.test/index.html\r\n");
    let receipt = parsed(&computer.output_of(&["purge", "--file", "changed.txt", "--json"]).await);
    assert_eq!((&receipt["complete"], &receipt["applied"][0]["node"]), (&json!(true), &json!("test-1")));
    assert!(computer.output_of(&["receipts", receipt["id"].as_str().unwrap()]).await.contains("test-1"));
}

async fn follow_the_log(computer: &Computer, node: &Node) {
    let mut log = computer.start(&["logs", "--follow", "-n", "1", "--where", "path=/marked"]);
    until("the log shows the request", async || {
        node.get_with("/marked", &[("host", "site.test")]).await;
        log.printed().first().map(drop).ok_or_else(String::new)
    })
    .await;
    assert_eq!(log.exited().await, Some(0));
    assert!(log.printed()[0].contains("404 GET site.test/marked"), "{:?}", log.printed());
}

async fn connect(computer: &Computer, node: &Node) {
    let origin =
        TestOrigin::start(|request| Reply::new(200).body(format!("the laptop's {}", request.target))).await;
    write(computer, "wiki.toml", "hosts = ['wiki.test']\norigins = ['connector://laptop']\n");
    let token = computer.output_of(&["connectors", "create", "laptop", "--service", "wiki"]).await;
    let mut connector = computer.start(&["connect", token.trim(), "--to", &origin.url()]);
    node.metric_is("starling_connector_sessions", &[], 1.0).await;
    computer.output_of(&["services", "set", "wiki", "wiki.toml"]).await;
    let page = node.get_with("/page", &[("host", "wiki.test")]).await;
    assert_eq!(page.expect_status(200).text(), "the laptop's /page");

    connector.signal("INT").await;
    connector.complains("stopping after the requests in progress").await;
    assert_eq!(connector.exited().await, Some(0));
}

/// The system's shell runs the build.
async fn deploy(computer: &Computer, node: &Node) {
    let wrangler =
        "name = 'docs'\n[assets]\ndirectory = 'out'\n[build]\ncommand = 'echo built> \"out/a b.txt\"'\n";
    write(computer, "a project/wrangler.toml", wrangler);
    write(computer, "a project/out/deep/page.txt", "written");
    computer.output_of(&["deploy", "a project", "--service", "spare"]).await;
    for (path, text) in [("/a%20b.txt", "built"), ("/deep/page.txt", "written")] {
        assert_eq!(
            node.get_with(path, &[("host", "spare.test")]).await.expect_status(200).text().trim(),
            text
        );
    }
}
