//! Configures and starts a node.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use tempfile::TempDir;

use super::{
    Node,
    process::{Running, not_ready},
};
use crate::{CertFiles, logs::NodeLogs};

#[derive(Clone, Debug)]
pub struct NodeBuilder {
    pub(super) name: String,
    http: String,
    admin: String,
    pub(super) token: Option<String>,
    pub(super) namespace: Option<String>,
    pub(super) wrapper: Vec<String>,
    origins: Vec<String>,
    toml: Option<String>,
    certificates: Vec<CertFiles>,
    arguments: Vec<String>,
    pub(super) environment: Vec<(String, String)>,
    pub(super) fault_library: Option<PathBuf>,
}

impl NodeBuilder {
    pub(super) fn new() -> Self {
        Self {
            name: "test-1".to_owned(),
            http: "127.0.0.1:0".to_owned(),
            admin: "127.0.0.1:0".to_owned(),
            token: None,
            namespace: None,
            wrapper: Vec::new(),
            origins: Vec::new(),
            toml: None,
            certificates: Vec::new(),
            arguments: Vec::new(),
            environment: Vec::new(),
            fault_library: None,
        }
    }

    /// `--name NAME`.
    pub fn name(mut self, name: &str) -> Self {
        name.clone_into(&mut self.name);
        self
    }

    /// `--http ADDRESS`, instead of a loopback port of the node's choosing.
    pub fn http(mut self, address: SocketAddr) -> Self {
        self.http = address.to_string();
        self
    }

    /// `--admin ADDRESS`, instead of a loopback port of the node's choosing.
    pub fn admin(mut self, address: SocketAddr) -> Self {
        self.admin = address.to_string();
        self
    }

    /// The bearer token that the test shows to the admin API; the configuration must name it.
    pub fn token(mut self, token: &str) -> Self {
        self.token = Some(token.to_owned());
        self
    }

    /// Runs the process in this network namespace.
    pub fn inside(mut self, namespace: &str) -> Self {
        self.namespace = Some(namespace.to_owned());
        self
    }

    /// Runs the process under this command, such as `valgrind`.
    pub fn under(mut self, command: &[&str]) -> Self {
        self.wrapper = command.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    /// `--origin URL`.
    pub fn origin(mut self, url: impl Into<String>) -> Self {
        self.origins.push(url.into());
        self
    }

    /// The text of the file given by `--config`.
    pub fn toml(mut self, text: impl Into<String>) -> Self {
        self.toml = Some(text.into());
        self
    }

    /// A TLS listener with this certificate; more calls add certificates.
    pub fn certificate(mut self, files: &CertFiles) -> Self {
        self.certificates.push(files.clone());
        self
    }

    /// More arguments of `starling node`.
    pub fn args(mut self, arguments: &[&str]) -> Self {
        self.arguments.extend(arguments.iter().map(|argument| (*argument).to_owned()));
        self
    }

    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Makes resident memory follow what the node has allocated. Unused parts of huge pages, and freed pages that wait for their
    /// return, otherwise add up to 40 MiB by chance.
    pub fn without_allocator_slack(self) -> Self {
        self.env("MIMALLOC_ALLOW_THP", "0").env("MIMALLOC_PURGE_DELAY", "0")
    }

    /// Preloads this fault library, which reads the file `fault` in the node's directory.
    pub fn faulty(mut self, library: &Path) -> Self {
        self.fault_library = Some(library.to_owned());
        self
    }

    /// Starts the node with an empty data directory and waits until it is ready.
    pub async fn start(self) -> Node {
        let dir = tempfile::Builder::new().prefix("starling-test-").tempdir();
        self.start_in(dir.expect("a temporary directory can be made")).await
    }

    /// Starts the node with its data and configuration in `dir`, and waits until it is ready.
    pub async fn start_in(self, dir: TempDir) -> Node {
        self.try_start_in(dir).await.unwrap_or_else(|log| panic!("{}", not_ready(&log)))
    }

    /// Starts a node that may refuse to start. The error is its standard error.
    pub async fn try_start_in(self, dir: TempDir) -> Result<Node, String> {
        let logs = NodeLogs::create(&self.name);
        let running = Running::start(&self, dir.path(), &logs).await?;
        Ok(Node { builder: self, dir, logs, running: Some(running) })
    }

    pub(super) fn arguments(&self, dir: &Path) -> Vec<String> {
        let mut arguments: Vec<String> =
            ["node", "--name", &self.name, "--http", &self.http, "--admin", &self.admin, "--data"]
                .map(str::to_owned)
                .to_vec();
        arguments.push(dir.join("data").display().to_string());
        if let Some(text) = &self.toml {
            let file = dir.join("starling.toml");
            fs::write(&file, text).expect("the configuration can be written");
            arguments.extend(["--config".to_owned(), file.display().to_string()]);
        }
        for origin in &self.origins {
            arguments.extend(["--origin".to_owned(), origin.clone()]);
        }
        if !self.certificates.is_empty() {
            arguments.extend(["--https".to_owned(), "127.0.0.1:0".to_owned()]);
        }
        for CertFiles { cert, key } in &self.certificates {
            let pair = [
                "--cert".to_owned(),
                cert.display().to_string(),
                "--key".to_owned(),
                key.display().to_string(),
            ];
            arguments.extend(pair);
        }
        arguments.extend(self.arguments.iter().cloned());
        arguments
    }
}
