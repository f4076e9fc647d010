//! The sidecars `starling routes --bird` and `--exabgp`, which withdraw the routes of a silent node.

use std::sync::Arc;

use starling_tests::{Reply, TEST_TIMEOUT};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
    sync::watch,
    task::JoinHandle,
    time::timeout,
};

use super::*;

/// A mock of BIRD's control socket that records the route file at each reload.
struct Bird {
    dir: tempfile::TempDir,
    read: Arc<watch::Sender<Vec<String>>>,
    serving: JoinHandle<()>,
}

impl Bird {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let listener = UnixListener::bind(dir.path().join("bird.ctl")).expect("a control socket");
        let (read, file) = (Arc::new(watch::Sender::new(Vec::new())), dir.path().join("routes.conf"));
        let told = read.clone();
        let serving = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // Ignore clients that disconnect early.
                let _ = Self::answer(stream, &file, &told).await;
            }
        });
        Self { dir, read, serving }
    }

    async fn answer(
        stream: UnixStream,
        file: &Path,
        read: &watch::Sender<Vec<String>>,
    ) -> std::io::Result<()> {
        let mut stream = BufReader::new(stream);
        stream.write_all(b"0001 BIRD 2.0.12 ready.\n").await?;
        let mut line = String::new();
        while stream.read_line(&mut line).await? > 0 {
            assert_eq!(line.trim(), "configure");
            line.clear();
            let text = std::fs::read_to_string(file)?;
            read.send_modify(|read| read.push(text));
            stream.write_all(b"0002-Reading configuration from /etc/bird.conf\n0003 Reconfigured\n").await?;
        }
        Ok(())
    }

    /// Waits until the file that BIRD read last has routes, or has none; and no other is there.
    async fn has_routes(&self, wanted: bool) -> String {
        let mut read = self.read.subscribe();
        let is_so =
            |read: &Vec<String>| read.last().is_some_and(|text| text.contains("\n    route ") == wanted);
        let text = match timeout(TEST_TIMEOUT, read.wait_for(is_so)).await {
            Ok(read) => read.expect("the sender lives").last().cloned().unwrap_or_default(),
            Err(_) => {
                panic!("BIRD never read a file with routes: {wanted}; it read {:#?}", self.read.borrow())
            }
        };
        let file = std::fs::read_to_string(self.dir.path().join("routes.conf")).expect("the file is there");
        assert_eq!(file, text, "BIRD has read what is there");
        text
    }
}

impl Drop for Bird {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

fn node(origin: &TestOrigin, announcer: &str) -> NodeBuilder {
    guarded(origin, &[&anycast("stop_limit_ms = \"60s\""), announcer])
}

#[tokio::test(flavor = "multi_thread")]
async fn bird_has_the_routes_as_long_as_the_node_answers_and_not_after_its_death() {
    let latch = Latch::new();
    let closed = latch.clone();
    let origin = TestOrigin::start(move |_| Reply::cacheable("whole").head_waits_at(&closed)).await;
    let bird = Bird::start();
    let mut node = node(&origin, &super::bird(bird.dir.path())).start().await;
    let mut guard = guard(&node, "--bird");
    let text = bird.has_routes(true).await;
    for line in
        ["route 192.0.2.0/24 blackhole {", "route 2001:db8:100::/48 blackhole {", "(64512,1)", "(64512,1,2)"]
    {
        assert!(text.replace(", ", ",").contains(line), "{line} in {text}");
    }

    node.signal("STOP").await;
    bird.has_routes(false).await;
    node.signal("CONT").await;
    assert_eq!(bird.has_routes(true).await, text);

    // On shutdown the node reports its routes as withdrawn, and keeps serving.
    let slow = begun(&node, &latch).await;
    node.signal("TERM").await;
    bird.has_routes(false).await;
    latch.open();
    finished(slow).await;
    assert!(node.exited().await.success());

    // A new sidecar, as after a port change, finds state that it did not write.
    node.restart().await;
    guard.signal("TERM").await;
    assert_eq!(guard.exited().await, DONE);
    let mut guard = self::guard(&node, "--bird");
    bird.has_routes(true).await;
    node.kill9().await;
    bird.has_routes(false).await;
    // A stopped sidecar withdraws its routes.
    node.restart().await;
    guard.signal("TERM").await;
    assert_eq!(guard.exited().await, DONE);
    let last = self::guard(&node, "--bird");
    bird.has_routes(true).await;
    last.signal("TERM").await;
    bird.has_routes(false).await;
}

/// Whether the last command for the prefix is this one.
fn last_is(said: &[String], command: &str) -> bool {
    said.iter().rev().find(|line| line.contains(PREFIX)).is_some_and(|line| line.starts_with(command))
}

#[tokio::test(flavor = "multi_thread")]
async fn exabgp_gets_a_withdrawal_when_the_node_is_frozen_or_dead() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let mut node =
        node(&origin, "[anycast.exabgp]\nasn = 64512\nnext_hop_v6 = \"2001:db8::2\"\n").start().await;
    let mut guard = guard(&node, "--exabgp");
    let all = "announce route 192.0.2.0/24 next-hop self origin igp med 0 community [ 64512:1 ] large-community [ 64512:1:2 ]";
    let is_told = |said: &[String]| {
        said.iter().any(|line| line == all)
            && said
                .iter()
                .any(|line| line.starts_with("announce route 2001:db8:100::/48 next-hop 2001:db8::2 "))
    };
    guard.until("both routes", is_told).await;
    node.signal("STOP").await;
    guard.until("a withdrawal", |said| last_is(said, "withdraw route")).await;
    node.signal("CONT").await;
    guard.until("the route again", |said| last_is(said, "announce route")).await;
    node.kill9().await;
    guard.until("a withdrawal", |said| last_is(said, "withdraw route")).await;
    assert!(guard.printed().iter().any(|line| line == "withdraw route 192.0.2.0/24 next-hop self"));
    guard.close_input();
    assert_eq!(guard.exited().await, FAILED, "ExaBGP starts it anew");

    // An earlier sidecar's routes are withdrawn, although this one has never reached the node.
    let config = node.dir().join("starling.toml").display().to_string();
    let mut anew =
        Sidecar::start(&["routes", "--exabgp", "--config", &config, "--admin", "http://127.0.0.1:1"]);
    anew.until("a withdrawal", |said| said.len() == 2 && last_is(said, "withdraw route")).await;
    anew.signal("TERM").await;
    assert_eq!(anew.exited().await, DONE);
}
