//! Service manager notifications and inherited listeners, against a mock of systemd.

use std::{
    io::IoSliceMut,
    net::{Ipv4Addr, SocketAddr},
    os::{
        fd::{AsRawFd, RawFd},
        unix::net::UnixDatagram,
    },
    thread,
};

use nix::{
    cmsg_space,
    sys::socket::{ControlMessageOwned, MsgFlags, recvmsg},
};
use starling_tests::{
    Node, NodeBuilder, RawConn, Reply, Request, TEST_TIMEOUT, TestOrigin, free_port, starling, until,
};
use tempfile::TempDir;
use tokio::{sync::mpsc, time::timeout};

const WORDS_MAX: usize = 1_024;

/// A mock service manager that receives notifications and keeps their file descriptors.
struct Manager {
    dir: TempDir,
    words: mpsc::Receiver<Word>,
}

#[derive(Debug)]
struct Word {
    text: String,
    files: Vec<RawFd>,
}

impl Manager {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a folder can be made");
        let socket = UnixDatagram::bind(dir.path().join("notify")).expect("the folder is new");
        let (hear, words) = mpsc::channel(WORDS_MAX);
        // It ends with the test's process.
        thread::spawn(move || while hear.blocking_send(next_word(&socket)).is_ok() {});
        Self { dir, words }
    }

    fn node(&self, origin: &TestOrigin) -> NodeBuilder {
        let socket = self.dir.path().join("notify");
        Node::builder().origin(origin.url()).env("NOTIFY_SOCKET", &socket.display().to_string())
    }

    /// The next message other than a watchdog ping. Each of its lines must equal one of `lines`, or start with one that
    /// ends in `=`.
    async fn receives(&mut self, lines: &[&str]) -> Word {
        loop {
            let word = timeout(TEST_TIMEOUT, self.words.recv()).await;
            let word = word.unwrap_or_else(|_| panic!("nobody said {lines:?}")).expect("the manager lives");
            if word.text == "WATCHDOG=1" {
                continue;
            }
            let said: Vec<&str> = word.text.lines().collect();
            let is_meant = |(said, line): (&&str, &&str)| match line.ends_with('=') {
                true => said.starts_with(line),
                false => said == line,
            };
            assert!(
                said.len() == lines.len() && said.iter().zip(lines).all(is_meant),
                "{word:?}, not {lines:?}"
            );
            return word;
        }
    }
}

/// Received file descriptors are inherited by this process's children.
fn next_word(socket: &UnixDatagram) -> Word {
    let (mut text, mut space) = ([0; 4096], cmsg_space!([RawFd; 4]));
    let mut pieces = [IoSliceMut::new(&mut text)];
    let message = recvmsg::<()>(socket.as_raw_fd(), &mut pieces, Some(&mut space), MsgFlags::empty());
    let message = message.expect("the socket is open");
    let mut files = Vec::new();
    for control in message.cmsgs().expect("there was space for it") {
        if let ControlMessageOwned::ScmRights(given) = control {
            files.extend(given);
        }
    }
    let length = message.bytes;
    Word { text: String::from_utf8_lossy(&text[..length]).into_owned(), files }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_manager_is_notified_of_the_nodes_state() {
    let origin = TestOrigin::start(|_| Reply::cacheable("hello")).await;
    let mut manager = Manager::start();
    let mut node = manager.node(&origin).start().await;
    manager.receives(&["FDSTORE=1", "FDNAME="]).await;
    manager.receives(&["READY=1", "STATUS=ready"]).await;

    node.signal("HUP").await;
    let reloading = ["RELOADING=1", "MONOTONIC_USEC=", "STATUS=reading the configuration"];
    manager.receives(&reloading).await;
    manager.receives(&["READY=1", "STATUS=ready"]).await;
    assert_eq!(starling(&["reload", "--admin", &node.admin_url()]).await.code, Some(0));
    manager.receives(&reloading).await;
    manager.receives(&["READY=1", "STATUS=ready"]).await;

    assert!(node.stop().await.success());
    manager.receives(&["STOPPING=1", "EXTEND_TIMEOUT_USEC=", "STATUS=draining"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_watchdog_is_notified_for_as_long_as_the_node_lives() {
    let origin = TestOrigin::start(|_| Reply::cacheable("hello")).await;
    let mut manager = Manager::start();
    let _node = manager.node(&origin).env("WATCHDOG_USEC", "20000").start().await;
    for _ in 0..3 {
        while timeout(TEST_TIMEOUT, manager.words.recv())
            .await
            .expect("it beats")
            .expect("the manager lives")
            .text
            != "WATCHDOG=1"
        {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_connects_during_a_restart_is_served_by_the_next_process() {
    let origin = TestOrigin::start(|_| Reply::cacheable("hello")).await;
    let mut manager = Manager::start();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    // The two processes differ in the number of tasks that accept.
    let mut node = manager.node(&origin).http(address).env("TOKIO_WORKER_THREADS", "32").start().await;
    let kept = manager.receives(&["FDSTORE=1", "FDNAME="]).await.files;
    assert!(node.stop().await.success());

    // No node is running, so the kernel queues the connection and its data.
    let mut early = RawConn::connect(address).await.expect("the listener is open");
    early.write(format!("GET /early HTTP/1.1\r\nHost: {address}\r\n\r\n")).await.expect("it is taken");

    let next = manager.node(&origin).http(address).env("TOKIO_WORKER_THREADS", "12").env("LISTEN_FDS", "1");
    let next = next.env("LISTEN_FDS_FIRST_FD", &kept[0].to_string()).start().await;
    assert_eq!(early.read_response("GET").await.expect("it is answered").status, 200);
    assert_eq!(next.send(Request::get("/late")).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_is_not_configured_any_more_is_free() {
    let origin = TestOrigin::start(|_| Reply::cacheable("hello")).await;
    let mut manager = Manager::start();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    let mut node = manager.node(&origin).http(address).start().await;
    let kept = manager.receives(&["FDSTORE=1", "FDNAME="]).await.files;
    assert!(node.stop().await.success());

    // The wildcard address conflicts with the old listener.
    let all = SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));
    let next = manager.node(&origin).http(all).env("LISTEN_FDS", "1");
    let _next = next.env("LISTEN_FDS_FIRST_FD", &kept[0].to_string()).start().await;
    let mut connection = RawConn::connect(address).await.expect("it listens at all addresses");
    assert_eq!(connection.send(&Request::get("/")).await.expect("it is answered").status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_fails_refuses_connections() {
    let origin = TestOrigin::start(|_| Reply::cacheable("hello")).await;
    let taken = origin.address().to_string();
    for mistake in [&["--no-such-flag"][..], &["--set", "store.disk_bytes_mx=1"], &["--admin", &taken]] {
        let mut manager = Manager::start();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let mut node = manager.node(&origin).http(address).start().await;
        let kept = manager.receives(&["FDSTORE=1", "FDNAME="]).await.files;
        assert!(node.stop().await.success());

        let next = manager.node(&origin).http(address).args(mistake).env("LISTEN_FDS", "1");
        let next = next.env("LISTEN_FDS_FIRST_FD", &kept[0].to_string());
        assert!(next.try_start_in(tempfile::tempdir().unwrap()).await.is_err());
        assert!(RawConn::connect(address).await.is_err(), "after {mistake:?} the port takes clients");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_connection_outlasts_an_idle_one_in_a_drain() {
    let origin = TestOrigin::start(|_| Reply::cacheable("hello")).await;
    let manager = Manager::start();
    let node = manager.node(&origin).start().await;
    let (mut new, mut idle) = (node.connect().await, node.connect().await);
    idle.send(&Request::get("/")).await.unwrap();
    node.signal("TERM").await;
    idle.read_to_close(1).await;
    assert_eq!(new.send(&Request::get("/")).await.expect("it is answered").status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn rotating_the_log_reloads_nothing() {
    let origin = TestOrigin::start(|_| Reply::cacheable("hello")).await;
    let mut manager = Manager::start();
    let log = manager.dir.path().join("access.log");
    let mut node =
        manager.node(&origin).toml(format!("[log]\naccess = 'full'\naccess_file = {log:?}")).start().await;
    manager.receives(&["FDSTORE=1", "FDNAME="]).await;
    manager.receives(&["READY=1", "STATUS=ready"]).await;
    std::fs::remove_file(&log).unwrap();
    node.signal("USR1").await;
    until("the log is open again", async || {
        node.get("/").await;
        log.metadata().map_err(|error| error.to_string())
    })
    .await;
    assert!(node.stop().await.success());
    manager.receives(&["STOPPING=1", "EXTEND_TIMEOUT_USEC=", "STATUS=draining"]).await;
}
