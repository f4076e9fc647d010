//! Real BIRD and ExaBGP on loopback.

use std::{fmt::Write as _, os::unix::fs::PermissionsExt, process::Stdio};

use starling_tests::{Reply, binary, free_port, require};
use tempfile::TempDir;
use tokio::process::Child;

use super::*;

/// A BIRD process, killed on drop.
pub(super) struct Bird {
    /// Dropped before the directory that it writes to.
    _process: Child,
    dir: TempDir,
}

impl Bird {
    /// Starts BIRD. `DIR` in the configuration becomes a new directory with an empty `routes.conf`.
    pub async fn start(config: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let path = |name: &str| dir.path().join(name).display().to_string();
        std::fs::write(path("routes.conf"), "").expect("a file can be written");
        let config = format!("router id 10.0.0.1;\nprotocol device {{ }}\n{config}\n");
        std::fs::write(path("bird.conf"), config.replace("DIR", &path(""))).expect("a file can be written");
        let mut bird = Command::new("bird");
        bird.args(["-f", "-c", &path("bird.conf"), "-s", &path("bird.ctl"), "-P", &path("bird.pid")]);
        let process = Self::with_path(&mut bird).kill_on_drop(true).spawn().expect("BIRD starts");
        let bird = Self { dir, _process: process };
        bird.until("show status", "that it is up", |said| said.contains("Daemon is up")).await;
        bird
    }

    fn with_path(command: &mut Command) -> &mut Command {
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{path}:/usr/sbin:/sbin"))
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    pub async fn command(&self, words: &str) -> String {
        let mut birdc = Command::new("birdc");
        birdc.args(["-s", &self.path("bird.ctl")]).args(words.split_whitespace()).kill_on_drop(true);
        let output = Self::with_path(&mut birdc).output().await.expect("birdc runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub async fn until(&self, words: &str, what: &str, is_so: impl Fn(&str) -> bool) -> String {
        until(&format!("BIRD says {what}"), async || match self.command(words).await {
            said if is_so(&said) => Ok(said),
            said => Err(said),
        })
        .await
    }

    /// Waits for a route to the prefix whose description contains `words`.
    pub async fn has(&self, prefix: &str, words: &[&str]) -> String {
        let is_so = |said: &str| said.contains(prefix) && words.iter().all(|words| said.contains(words));
        self.until(&format!("show route {prefix} all"), &format!("{prefix} with {words:?}"), is_so).await
    }

    pub async fn has_not(&self, prefix: &str) {
        let is_gone = |said: &str| said.contains("ready") && !said.contains(prefix);
        self.until(&format!("show route {prefix}"), &format!("that {prefix} is gone"), is_gone).await;
    }
}

fn node(origin: &TestOrigin, announcer: &str) -> NodeBuilder {
    guarded(origin, &[&anycast("prepends = 2\nmed = 70"), announcer])
}

/// The node's route attributes, as BIRD prints them.
const ATTRIBUTES: [&str; 4] =
    ["BGP.origin: IGP", "BGP.med: 70", "BGP.community: (64512,1)", "BGP.large_community: (64512, 1, 2)"];

#[tokio::test(flavor = "multi_thread")]
async fn a_real_router_has_the_routes_and_reads_why_the_node_leaves() {
    require("bird");
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let port = free_port();
    let bird = Bird::start(&format!(
        "protocol bgp node {{ local 127.0.0.1 port {port} as 64500; neighbor 127.0.0.2 as 64512; multihop; passive;
           strict bind yes; hold time 9; error wait time 1,2;
           ipv4 {{ import all; export none; }}; ipv6 {{ import all; export none; }}; }}"
    ))
    .await;
    let doors = format!(
        "[anycast.bgp]\nasn = 64512\nrouter_id = \"10.0.0.2\"\n[[anycast.bgp.peers]]\naddress = \"127.0.0.1\"\n\
         port = {port}\nasn = 64500\nlocal = \"127.0.0.2\"\nnext_hop_v6 = \"2001:db8::2\"\n"
    );
    let mut node = node(&origin, &doors).start().await;
    let v4 = bird.has(PREFIX, &ATTRIBUTES).await;
    for words in ["BGP.as_path: 64512 64512 64512\n", "BGP.next_hop: 127.0.0.2"] {
        assert!(v4.contains(words), "{words} is not in {v4}");
    }
    bird.has(PREFIX_V6, &ATTRIBUTES).await;
    node.signal("STOP").await;
    // Without BFD it is the hold time that ends the session of a frozen node.
    bird.has_not(PREFIX).await;
    node.signal("CONT").await;
    bird.has(PREFIX, &ATTRIBUTES).await;
    assert!(node.stop().await.success());
    let said = bird.until("show protocols all node", "why", |said| said.contains("the node leaves")).await;
    assert!(said.contains("Administrative shutdown"), "{said}");
    bird.has_not(PREFIX).await;
}

/// Vultr and others require a password, and their routers drop all packets without it.
#[tokio::test(flavor = "multi_thread")]
async fn a_real_router_that_wants_a_password_gets_it_and_nobody_else_does() {
    require("bird");
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let port = free_port();
    let bird = Bird::start(&format!(
        "protocol bgp node {{ local 127.0.0.1 port {port} as 64500; neighbor 127.0.0.2 as 64512; multihop; passive;
           strict bind yes; password \"s3cret\"; hold time 9; error wait time 1,2; ipv4 {{ import all; export none; }}; }}"
    ))
    .await;
    let file = bird.path("password");
    std::fs::write(&file, "s3cret\n").expect("the password can be written");
    let peer = format!(
        "[anycast.bgp]\nasn = 64512\nrouter_id = \"10.0.0.2\"\n[[anycast.bgp.peers]]\naddress = \"127.0.0.1\"\n\
         port = {port}\nasn = 64500\nlocal = \"127.0.0.2\"\nnext_hop_v6 = \"2001:db8::2\"\nconnect_timeout_ms = 500\n"
    );
    for (password, hint) in [
        ("password = \"s3cret\"\n".to_owned(), None),
        (format!("password_file = {file:?}\n"), None),
        (String::new(), Some("does the router want a password?")),
        ("password = \"wr0ng\"\n".to_owned(), Some("has the router the same password?")),
    ] {
        let mut node = node(&origin, &(peer.clone() + &password)).start().await;
        match hint {
            None => drop(bird.has(PREFIX, &ATTRIBUTES).await),
            Some(hint) => {
                routes(&node, hint, |told| told["routers"][0]["fault"].to_string().contains(hint)).await;
                bird.has_not(PREFIX).await;
            }
        }
        let told = routes(&node, "how the session stands", |_| true).await.to_string();
        assert!(node.stop().await.success());
        for text in [told, node.stdout(), node.stderr()] {
            assert!(!text.contains("s3cret") && !text.contains("wr0ng"), "{text}");
        }
        bird.has_not(PREFIX).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_bird_takes_the_file_of_its_guard_and_no_broken_one() {
    require("bird");
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let bird = Bird::start("include \"DIR/routes.conf\";").await;
    let mut node = node(&origin, &super::bird(bird.dir.path())).start().await;
    let _guard = guard(&node, "--bird");
    let v4 = bird.has(PREFIX, &ATTRIBUTES).await;
    assert!(v4.contains("BGP.as_path: 64512 64512\n"), "{v4}");
    bird.has(PREFIX_V6, &ATTRIBUTES).await;

    // While another part of BIRD's configuration is broken, the file must not regain withdrawn routes, and the reload
    // is retried until it succeeds.
    let file = bird.path("routes.conf");
    let good = std::fs::read_to_string(&file).expect("the file is there");
    let whole = std::fs::read_to_string(bird.path("bird.conf")).expect("the configuration is there");
    std::fs::write(bird.path("bird.conf"), format!("{whole}\nbroken")).expect("it can be written");
    node.signal("STOP").await;
    until("the file withdraws", async || {
        let text = std::fs::read_to_string(&file).map_err(|error| error.to_string())?;
        if text != good { Ok(()) } else { Err(text) }
    })
    .await;
    bird.has(PREFIX, &ATTRIBUTES).await;
    std::fs::write(bird.path("bird.conf"), whole).expect("it can be written");
    bird.has_not(PREFIX).await;
    node.signal("CONT").await;
    bird.has(PREFIX, &ATTRIBUTES).await;
    node.kill9().await;
    bird.has_not(PREFIX).await;
    bird.has_not(PREFIX_V6).await;
}

/// Writes a wrapper script, because ExaBGP accepts no arguments with spaces.
fn script(path: &Path, arguments: &[String]) {
    let mut text = "#!/bin/sh\nexec".to_owned();
    for word in [binary().display().to_string()].iter().chain(arguments) {
        let _ = write!(text, " '{word}'");
    }
    std::fs::write(path, text).expect("a script can be written");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("it can be run");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_exabgp_has_the_routes_as_long_as_the_node_answers() {
    require("exabgp");
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let router = Router::start(64500).await;
    let doors = "[anycast.exabgp]\nasn = 64512\nnext_hop_v4 = \"10.0.0.2\"\nnext_hop_v6 = \"2001:db8::2\"\n";
    let mut node = node(&origin, doors).start().await;
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let (run, config) = (dir.path().join("run"), dir.path().join("exabgp.conf"));
    script(&run, &guard_of(&node, "--exabgp"));
    let text = format!(
        "process starling {{ run {}; encoder text; }}
         neighbor 127.0.0.1 {{
           router-id 10.0.0.2; local-address 127.0.0.1; local-as 64512; peer-as 64500; hold-time 9; connect {};
           family {{ ipv4 unicast; ipv6 unicast; }}
           api {{ processes [ starling ]; }}
         }}\n",
        run.display(),
        router.port(),
    );
    std::fs::write(&config, text).expect("the configuration can be written");
    let mut exabgp = Command::new("exabgp");
    exabgp.env("exabgp.daemon.user", "root").env("exabgp.api.cli", "false").env("exabgp.log.level", "CRIT");
    exabgp.arg(&config).stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
    let _exabgp = exabgp.spawn().expect("ExaBGP starts");

    let v4 = router.has(PREFIX, |_| true).await;
    assert_eq!((v4.path.as_slice(), v4.med, v4.next_hop.as_str()), (&[64512; 3][..], Some(70), "10.0.0.2"));
    assert_eq!(
        (v4.communities, v4.large_communities),
        (vec!["64512:1".to_owned()], vec!["64512:1:2".to_owned()])
    );
    router.has(PREFIX_V6, |route| route.next_hop == "2001:db8::2" && route.med == Some(70)).await;
    node.signal("STOP").await;
    router.has_not(PREFIX).await;
    node.signal("CONT").await;
    router.has(PREFIX, |_| true).await;
    node.kill9().await;
    router.has_not(PREFIX).await;
    router.has_not(PREFIX_V6).await;
    assert!(
        !router.received().contains(&Incoming::Down),
        "by withdrawals, in one session: {:#?}",
        router.received()
    );
}
