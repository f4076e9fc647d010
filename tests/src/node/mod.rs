//! One running `starling node`, and the binary it is.

mod builder;
mod command;
mod process;
mod sidecar;

pub use builder::NodeBuilder;
pub use command::{Output, binary, starling, starling_within, workspace};
pub use sidecar::Sidecar;

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitStatus,
    time::Duration,
};

use bytes::Bytes;
use tempfile::TempDir;
use tokio::time::timeout;

use self::process::{Running, not_ready, tail};
use crate::{Metrics, RawConn, Request, Response, TEST_TIMEOUT, logs::NodeLogs, send, try_send, until};

/// One node. When dropped it is killed and its data removed; when its test fails, the end of its log is shown.
/// The whole log is in [`log_dir`](crate::log_dir).
pub struct Node {
    builder: NodeBuilder,
    /// Dropped before `dir`, which cannot be removed while the process writes to it.
    running: Option<Running>,
    dir: TempDir,
    logs: NodeLogs,
}

impl Node {
    /// A node on loopback ports of its own choosing.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::new()
    }

    /// Starts a node with default settings in front of one origin.
    pub async fn before(origin: &crate::TestOrigin) -> Self {
        Self::builder().origin(origin.url()).start().await
    }

    /// The cleartext listener.
    pub fn http(&self) -> SocketAddr {
        self.running().listening.http.expect("the node was told to listen for HTTP")
    }

    /// The TLS listener.
    pub fn https(&self) -> SocketAddr {
        self.running().listening.https.expect("the node was told to listen for HTTPS")
    }

    /// The admin listener.
    pub fn admin(&self) -> SocketAddr {
        self.running().listening.admin.expect("the node was told to listen for its admin")
    }

    /// The mesh listener.
    pub fn mesh(&self) -> SocketAddr {
        self.running().listening.mesh.expect("the node was told to listen for its mesh")
    }

    /// Where it answers DNS queries.
    pub fn dns(&self) -> SocketAddr {
        self.running().listening.dns.expect("the node was told to answer DNS queries")
    }

    pub fn name(&self) -> &str {
        &self.builder.name
    }

    /// The bearer token that its admin API wants of the test.
    pub fn token(&self) -> Option<&str> {
        self.builder.token.as_deref()
    }

    /// Whether it was started and not yet stopped or killed by the test.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// `http://127.0.0.1:PORT` of the admin listener, as the client commands take it.
    pub fn admin_url(&self) -> String {
        format!("http://{}", self.admin())
    }

    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// The directory of its data and configuration; a test may put files beside them.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn pid(&self) -> u32 {
        self.running().pid
    }

    /// The standard output of all runs of the node.
    pub fn stdout(&self) -> String {
        fs::read_to_string(&self.logs.stdout).unwrap_or_default()
    }

    /// The standard error of all runs of the node.
    pub fn stderr(&self) -> String {
        fs::read_to_string(&self.logs.stderr).unwrap_or_default()
    }

    /// `GET target` on a connection of its own.
    pub async fn get(&self, target: &str) -> Response {
        self.send(Request::get(target)).await
    }

    /// `GET target` with these fields (`host` among them sets the authority).
    pub async fn get_with(&self, target: &str, headers: &[(&str, &str)]) -> Response {
        let request = Request::get(target);
        self.send(headers.iter().fold(request, |request, (name, value)| request.header(name, value))).await
    }

    /// One request on a connection of its own; panics when no whole answer comes.
    pub async fn send(&self, request: Request) -> Response {
        send(self.http(), request).await
    }

    /// One request on a connection of its own; a cut body is an error.
    pub async fn try_send(&self, request: Request) -> std::io::Result<Response> {
        try_send(self.http(), request).await
    }

    /// A connection to the cleartext listener.
    pub async fn connect(&self) -> RawConn {
        RawConn::connect(self.http())
            .await
            .unwrap_or_else(|error| panic!("connect to {}: {error}", self.http()))
    }

    /// `GET target` of the admin API.
    pub async fn admin_get(&self, target: &str) -> Response {
        send(self.admin(), self.authorised(Request::get(target))).await
    }

    fn authorised(&self, request: Request) -> Request {
        match &self.builder.token {
            Some(token) => request.header("authorization", &format!("Bearer {token}")),
            None => request,
        }
    }

    /// `GET target` of the admin API, which answers with JSON.
    pub async fn admin_json(&self, target: &str) -> serde_json::Value {
        let response = self.admin_get(target).await.expect_status(200);
        serde_json::from_slice(&response.body).unwrap_or_else(|_| panic!("not JSON: {}", response.text()))
    }

    /// `POST /v1/purge` with this JSON; panics unless it is done. Returns the JSON of the receipt.
    pub async fn purge(&self, request: serde_json::Value) -> serde_json::Value {
        let body = Bytes::from(request.to_string());
        let request = Request::new("POST", "/v1/purge").header("content-type", "application/json").body(body);
        let response = send(self.admin(), self.authorised(request)).await;
        assert!((200..300).contains(&response.status), "purge: {} {}", response.status, response.text());
        serde_json::from_slice(&response.body).unwrap_or_else(|_| panic!("not JSON: {}", response.text()))
    }

    pub async fn metrics(&self) -> Metrics {
        Metrics::parse(&self.admin_get("/metrics").await.expect_status(200).text())
    }

    /// Waits until a metric has this value. A request, for example, is counted a moment after its last byte is sent.
    pub async fn metric_is(&self, name: &str, labels: &[(&str, &str)], value: f64) {
        until(&format!("{name} {labels:?} is {value}"), async || {
            let found = self.metrics().await.get(name, labels);
            if found == Some(value) { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    }

    /// The peak resident memory of the current process (`VmHWM`).
    pub fn rss_peak_bytes(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the node runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("Linux tells VmHWM");
        let kib: u64 = line.trim().trim_end_matches("kB").trim().parse().expect("VmHWM is a number of kB");
        kib << 10
    }

    /// The CPU time of the current process.
    pub fn cpu_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("the node runs");
        // The second field may hold anything, but it ends at the last parenthesis.
        let fields = stat.rsplit(") ").next().unwrap_or_default();
        let ticks =
            fields.split(' ').skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>();
        // USER_HZ is 100 on Linux.
        Duration::from_millis(10 * ticks)
    }

    /// Sends a signal (`TERM`, `HUP`, `STOP`) to the process.
    pub async fn signal(&self, name: &str) {
        process::signal(self.pid(), name).await;
    }

    /// `kill -9`, and waits until the process is gone.
    pub async fn kill9(&mut self) {
        let mut running = self.running.take().expect("the node runs");
        running.child.kill().await.expect("a running child can be killed");
        let _ = running.stdout.await;
    }

    /// `SIGTERM`, and waits until the process has drained and is gone.
    pub async fn stop(&mut self) -> ExitStatus {
        self.signal("TERM").await;
        self.exited().await
    }

    /// Waits until the process is gone by itself.
    pub async fn exited(&mut self) -> ExitStatus {
        let mut running = self.running.take().expect("the node runs");
        let status = timeout(TEST_TIMEOUT, running.child.wait()).await;
        // The timeout is checked first, because the output ends only with the process.
        let status = status.expect("the node did not end").expect("a child can be waited for");
        let _ = running.stdout.await;
        status
    }

    /// Starts the node again on the same data; it is stopped first if it runs.
    pub async fn restart(&mut self) {
        if self.running.is_some() {
            self.stop().await;
        }
        let started = Running::start(&self.builder, self.dir.path(), &self.logs).await;
        self.running = Some(started.unwrap_or_else(|log| panic!("{}", not_ready(&log))));
    }

    fn running(&self) -> &Running {
        self.running.as_ref().expect("the node runs")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let name = self.name();
            eprintln!("--- standard output of {name}:\n{}", tail(&self.stdout()));
            eprintln!("--- standard error of {name}:\n{}", tail(&self.stderr()));
        }
    }
}
