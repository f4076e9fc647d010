//! Machines that join a mesh with a token.

use std::{fs, path::Path};

use serde_json::json;
use starling_tests::{Node, Output, Reply, TestCa, TestOrigin, starling, until};
use tempfile::TempDir;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

const FREE_PORTS: &str = "STARLING_HTTP=127.0.0.1:0\nSTARLING_ADMIN=127.0.0.1:0\n";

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
        fs::write(dir.path().join("node.env"), FREE_PORTS).unwrap();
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

/// A file with much that only its own machine has, and a service.
fn file_of_first_node(dir: &Path, origin: &TestOrigin, router_port: u16) -> String {
    let certificate = TestCa::new().issue(dir, "site", &["a.test"]);
    let [data, token, volume] = ["data", "operator.token", "volume"].map(|name| dir.join(name));
    fs::remove_file(&certificate.key).unwrap();
    fs::create_dir(&volume).unwrap();
    format!(
        "certificates = [{{ cert_file = {:?}, key_file = {:?} }}]
        node = {{ data = {data:?}, admin = '192.0.2.11:9000', https = '127.0.0.1:0' }}
        admin.tokens = [{{ name = 'operator', token_file = {token:?}, scopes = ['admin'] }}]
        store.volumes = [{{ path = {volume:?}, own_disk = false }}]
        services = [{{ name = 'site', hosts = ['*'], origins = ['{}'] }}]
        [anycast]
        prefixes = ['192.0.2.0/24']
        [anycast.bgp]
        asn = 64512
        router_id = '192.0.2.11'
        peers = [{{ address = '127.0.0.1', port = {router_port}, asn = 64500 }}]",
        certificate.cert,
        certificate.key,
        origin.url(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_takes_only_the_keys_of_the_mesh_and_joins_only_if_it_can_start() {
    let origin = TestOrigin::start(|_| Reply::new(200)).await;
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let taken_at = taken.local_addr().unwrap();
    let first = Machine::new("a").start_after(&["cluster", "create"]).await;
    until_caught_up(&first).await;
    let token = cluster(&first, &["invite"]).await;
    assert!(!first.data().join("new-cluster").exists(), "only the first start skips the wait for a mesh");
    // A signer reads its file for each machine.
    let theirs = file_of_first_node(first.dir(), &origin, taken_at.port());
    fs::write(first.dir().join("starling.toml"), theirs).unwrap();

    let dir = tempfile::tempdir().unwrap();
    let [file, data, env] = ["starling.toml", "data", "node.env"].map(|name| dir.path().join(name));
    let variables = format!("{FREE_PORTS}STARLING_NAME=edge-7\nSTARLING_DATA={}\n", data.display());
    let place = ["--region=eu", "--pop=lon", "--mesh=127.0.0.1:0", "--config", file.to_str().unwrap()];
    let join = [&["join", token.as_str()][..], &place[..]].concat();
    let create = [&["cluster", "create"][..], &place[..]].concat();

    fs::write(&env, format!("{variables}STARLING_HTTP={taken_at}\nSTARLING_HTTPS=127.0.0.1:0")).unwrap();
    for command in [&create, &join] {
        let refused = starling(command).await;
        let holder = format!("(process {}) holds it", std::process::id());
        assert!(refused.code == Some(1) && refused.stderr.contains(&holder), "{refused:?}");
        assert!(!file.exists() && !data.join("mesh").exists() && !data.join("preflight").exists());
    }

    fs::write(&env, variables).unwrap();
    let joined = starling(&join).await;
    assert_eq!(joined.code, Some(0), "{joined:?}");
    for key in ["admin.tokens", "anycast.bgp", "certificates", "node.admin", "store.volumes"] {
        assert!(joined.stderr.contains(key), "{key} is not reported as left out: {joined:?}");
    }
    let moved =
        starling(&["join", &token, "--mesh=192.0.2.11:7000", "--config", file.to_str().unwrap()]).await;
    assert!(moved.code == Some(1) && moved.stderr.contains("nothing is changed"), "{moved:?}");
    let toml = fs::read_to_string(&file).unwrap();
    assert!(!toml.contains("192.0.2.") && !toml.contains(first.dir().to_str().unwrap()), "{toml}");
    let second = Node::builder().name("edge-7").toml(toml).start_in(dir).await;
    until_caught_up(&second).await;
    second.get("/").await.expect_status(200);
    second.admin_get("/v1/status").await.expect_status(401);

    for (owner, code) in [(&second, 0), (&first, 1)] {
        fs::write(&env, format!("STARLING_HTTP={}\nSTARLING_ADMIN={}", owner.http(), owner.admin())).unwrap();
        let check = starling(&["config", "check", "--host", file.to_str().unwrap()]).await;
        assert_eq!(check.code, Some(code), "only the node's own ports count as free: {check:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_asks_again_until_the_mesh_answers() {
    /// An attempt makes three handshakes, and then probes the port.
    const CONNECTIONS_OF_ATTEMPT: usize = 4;
    let first = Machine::new("a").start_after(&["cluster", "create"]).await;
    until_caught_up(&first).await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let token = cluster(&first, &["invite", "--address", &proxy.local_addr().unwrap().to_string()]).await;
    let forward = async {
        for _ in 0..CONNECTIONS_OF_ATTEMPT {
            proxy.accept().await.unwrap();
        }
        while let Ok((mut client, _)) = proxy.accept().await {
            let mut node = TcpStream::connect(first.mesh()).await.unwrap();
            let _ = copy_bidirectional(&mut client, &mut node).await;
        }
    };

    let machine = Machine::new("b");
    let command = ["join", token.as_str()];
    let joined = tokio::select! {
        joined = machine.run(&command) => joined,
        () = forward => panic!("the proxy has failed"),
    };
    assert!(joined.code == Some(0) && joined.stderr.contains("waiting for the mesh"), "{joined:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_port_of_the_meshs_dns_is_a_warning() {
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let taken_at = taken.local_addr().unwrap();
    let warning = format!("note: a node cannot listen on TCP {taken_at}");
    let first = Machine::new("a").start_after(&["cluster", "create"]).await;
    until_caught_up(&first).await;
    let file = first.dir().join("starling.toml");
    let until_check_warns = async |is_wanted: bool| {
        until("the check follows the mesh's settings", async || {
            let check = starling(&["config", "check", "--host", file.to_str().unwrap()]).await;
            assert_eq!(check.code, Some(0), "{check:?}");
            if check.stderr.contains(&warning) == is_wanted { Ok(()) } else { Err(check.stderr) }
        })
        .await;
    };

    // The command reports the taken port, and the setting stays.
    let port = taken_at.port().to_string();
    starling(&["dns", "enable", "cdn.test", "--port", &port, "--admin", &first.admin_url()]).await;
    until_check_warns(true).await;
    let token = cluster(&first, &["invite"]).await;
    let joined = Machine::new("b").run(&["join", &token]).await;
    assert!(joined.code == Some(0) && joined.stderr.contains(&warning), "{joined:?}");

    starling(&["dns", "disable", "cdn.test", "--admin", &first.admin_url()]).await;
    until_check_warns(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unusable_volume_is_a_warning() {
    for (name, own_disk, cause) in [
        ("absent", false, Some("No such file")),
        ("node.env", false, Some("it is no directory")),
        (".", true, Some("no disk of its own")),
        (".", false, None),
    ] {
        let machine = Machine::new("a");
        let [file, path] = ["starling.toml", name].map(|name| machine.dir.path().join(name));
        let toml = fs::read_to_string(&file).unwrap();
        fs::write(&file, format!("{toml}\n[[store.volumes]]\npath = {path:?}\nown_disk = {own_disk}"))
            .unwrap();

        let created = machine.run(&["cluster", "create"]).await;
        let checked = starling(&["config", "check", "--host", file.to_str().unwrap()]).await;
        for Output { code, stderr, .. } in [created, checked] {
            assert_eq!(stderr.contains("cannot use the volume"), cause.is_some(), "{stderr}");
            assert!(code == Some(0) && stderr.contains(cause.unwrap_or_default()), "{stderr}");
        }
    }
}
