//! Machines that join a mesh with a token.

use std::fs;

use serde_json::json;
use starling_tests::{Node, Output, Reply, TestOrigin, starling, until};
use tempfile::TempDir;

/// A machine whose configuration file is the operator's own.
struct Machine {
    name: &'static str,
    dir: TempDir,
}

impl Machine {
    fn new(name: &'static str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let toml =
            format!("[node]\ndata = {:?}\n[mesh]\nticket_lifetime_ms = '16s'", dir.path().join("data"));
        fs::write(dir.path().join("starling.toml"), toml).unwrap();
        Self { name, dir }
    }

    async fn run(&self, command: &[&str]) -> Output {
        let file = self.dir.path().join("starling.toml").display().to_string();
        let place = [
            "--name",
            self.name,
            "--region",
            "eu",
            "--pop",
            "lon",
            "--mesh",
            "127.0.0.1:0",
            "--config",
            &file,
        ];
        starling(&[command, &place].concat()).await
    }

    async fn refusal(&self, token: &str) -> String {
        let output = self.run(&["join", token]).await;
        assert_eq!(output.code, Some(1), "{output:?}");
        assert!(!self.dir.path().join("data/mesh").exists());
        output.stderr
    }

    async fn start_after(self, command: &[&str]) -> Node {
        let output = self.run(command).await;
        assert!(output.code == Some(0) && output.stdout.contains("stays as it is"), "{output:?}");
        let toml = fs::read_to_string(self.dir.path().join("starling.toml")).unwrap();
        Node::builder().name(self.name).toml(toml).start_in(self.dir).await
    }
}

async fn cluster(node: &Node, arguments: &[&str]) -> String {
    let output = starling(&[&["cluster"], arguments, &["--admin", &node.admin_url()]].concat()).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout.trim().to_owned()
}

/// A node serves before its region can commit.
async fn until_caught_up(node: &Node) {
    until("the node has caught up", async || {
        let ready = starling(&["ready", "--admin", &node.admin_url()]).await;
        (ready.code == Some(0)).then_some(()).ok_or(ready.stdout)
    })
    .await;
}

async fn admissions(node: &Node, result: &str) -> f64 {
    node.metrics().await.get("starling_admissions_total", &[("result", result)]).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_valid_token_admits_a_machine_and_its_ticket_renews_itself() {
    let create = |name| Machine::new(name).start_after(&["cluster", "create"]);
    let (first, false_mesh) = tokio::join!(create("a"), create("other"));
    until_caught_up(&first).await;
    let (machine, token) = (Machine::new("c"), cluster(&first, &["invite"]).await);
    assert!(Machine::new("a").refusal(&token).await.contains("a live node has the name"));
    let second = Machine::new("b").start_after(&["join", &token]).await;
    assert!(machine.refusal(&token).await.contains("the token has been used by b"));

    let expired = cluster(&first, &["invite", "--expires", "1ms"]).await;
    assert!(machine.refusal(&expired).await.contains("the token expired at"));
    // This character lies in the token's secret.
    let (mut forged, at) = (token.clone(), 70);
    forged.replace_range(at..=at, if &token[at..=at] == "A" { "B" } else { "A" });
    assert!(machine.refusal(&forged).await.contains("this mesh did not issue the token"));
    assert!(machine.refusal(&token[..at]).await.contains("incomplete or damaged"));

    let misled = cluster(&first, &["invite", "--address", &false_mesh.mesh().to_string()]).await;
    assert!(machine.refusal(&misled).await.contains("does not belong to the expected cluster"));
    assert_eq!(admissions(&false_mesh, "refused").await, 0.0, "it has received no request");

    until_caught_up(&second).await;
    let reusable = cluster(&second, &["invite", "--reusable", "--expires", "never"]).await;
    let third = Machine::new("d").start_after(&["join", &reusable]).await;
    let waiting = Machine::new("e");
    for said in ["has joined", "a member of that mesh already"] {
        assert!(waiting.run(&["join", &reusable]).await.stdout.contains(said));
    }
    let invites = cluster(&first, &["invites"]).await;
    let row = invites.lines().find(|row| row.ends_with("d,e")).unwrap_or_else(|| panic!("{invites}"));
    cluster(&second, &["invites", "revoke", &row[..8]]).await;
    assert!(machine.refusal(&reusable).await.contains("the token was revoked"));

    let backup = first.admin_get("/v1/backup").await;
    assert!(
        backup.status == 200 && !backup.text().contains("invite"),
        "a rebuilt cluster takes no old token"
    );
    assert!(first.admin_get("/v1/audit").await.text().contains("admitMachine"));

    // After two renewals, the first ticket has expired.
    for node in [&second, &third] {
        let renewals = async || {
            Some(node.stderr())
                .filter(|log| log.matches("has a new ticket").count() >= 2)
                .ok_or_else(String::new)
        };
        until("the ticket is renewed", renewals).await;
    }
    let service = first.dir().join("site.toml");
    let origin = TestOrigin::start(|_| Reply::new(200)).await;
    fs::write(&service, format!("hosts = ['a.test']\norigins = ['{}']", origin.url())).unwrap();
    let set =
        starling(&["services", "set", "site", service.to_str().unwrap(), "--admin", &first.admin_url()])
            .await;
    assert_eq!(set.code, Some(0), "{set:?}");
    let receipt = third.purge(json!({ "service": "site", "all": true })).await;
    assert_eq!(receipt["applied"].as_array().map(Vec::len), Some(3), "{receipt}");
    let check = starling(&["config", "check", second.dir().join("starling.toml").to_str().unwrap()]).await;
    assert_eq!(check.code, Some(0), "the stored ticket is the renewed one: {check:?}");
    let secret = |node: &Node| fs::read(node.data().join("mesh/cluster.secret")).unwrap();
    assert!(secret(&second) == secret(&first) && !second.data().join("mesh/cluster.key").exists());
}
