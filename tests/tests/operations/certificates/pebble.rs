//! A test CA: Pebble with its DNS server. All names resolve to loopback.

use std::{net::SocketAddr, path::Path, process::Stdio};

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};
use serde_json::json;
use starling_tests::{Node, RawConn, Request, TestCa, connect_tls, free_port, require, send, until};
use tempfile::TempDir;
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

/// A Pebble instance, stopped on drop.
pub struct Pebble {
    dir: TempDir,
    ca: TestCa,
    /// The port for HTTP-01 validation.
    pub http: u16,
    /// The port for TLS-ALPN-01 validation.
    pub tls: u16,
    port: u16,
    management: u16,
    dns: u16,
    names: u16,
    _names: Child,
    running: Option<Child>,
}

impl Pebble {
    /// Starts only the DNS server.
    pub fn prepare() -> Self {
        require("pebble");
        let [http, tls, port, management, dns, names] = std::array::from_fn(|_| free_port());
        let mut server = Command::new("pebble-challtestsrv");
        let (dns_at, names_at) = (format!("127.0.0.1:{dns}"), format!("127.0.0.1:{names}"));
        server.args([
            "-management",
            &names_at,
            "-dns01",
            &dns_at,
            "-http01",
            "",
            "-https01",
            "",
            "-tlsalpn01",
            "",
        ]);
        server.args(["-defaultIPv4", "127.0.0.1", "-defaultIPv6", ""]);
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let ca = TestCa::new();
        std::fs::write(dir.path().join("ca.pem"), ca.pem()).expect("a file can be written");
        let running = None;
        let _names = quiet(server);
        Self { dir, ca, http, tls, port, management, dns, names, _names, running }
    }

    /// Makes Pebble use the DNS server at this port when it starts.
    pub fn resolve_at(&mut self, port: u16) {
        self.dns = port;
    }

    /// Starts the CA, which rejects one in twenty nonces.
    pub async fn start(&mut self) {
        let files = self.ca.issue(self.dir.path(), "pebble", &["localhost"]);
        let config = json!({ "pebble": {
            "listenAddress": format!("127.0.0.1:{}", self.port),
            "managementListenAddress": format!("127.0.0.1:{}", self.management),
            "certificate": files.cert, "privateKey": files.key, "httpPort": self.http, "tlsPort": self.tls,
            "ocspResponderURL": "", "externalAccountBindingRequired": false,
        }});
        let file = self.dir.path().join("pebble.json");
        std::fs::write(&file, config.to_string()).expect("a file can be written");
        let mut pebble = Command::new("pebble");
        pebble.args(["-strict", "-dnsserver", &format!("127.0.0.1:{}", self.dns), "-config"]).arg(&file);
        pebble.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "5");
        self.running = Some(quiet(pebble));
        // Its ports open in any order.
        for port in [self.port, self.management, self.names] {
            until(&format!("Pebble listens at port {port}"), async || {
                TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string())
            })
            .await;
        }
    }

    /// Stops the CA, which loses its state.
    pub async fn stop(&mut self) {
        self.running.take().expect("it runs").kill().await.expect("a running child can be killed");
    }

    /// Makes `name` resolve to `address` for the CA.
    pub async fn lead(&self, name: &str, address: &str) {
        let body = json!({ "host": format!("{name}."), "addresses": [address] }).to_string();
        let names: SocketAddr = ([127, 0, 0, 1], self.names).into();
        for step in ["/clear-a", "/add-a"] {
            send(names, Request::new("POST", step).body(body.clone())).await.expect_status(200);
        }
    }

    /// `[acme]` with this authority.
    pub fn toml(&self, more: &str) -> String {
        let (port, ca) = (self.port, self.dir.path().join("ca.pem"));
        format!(
            "[acme]\nemail = \"ops@site.test\"\ndirectory = \"https://localhost:{port}/dir\"\nca_file = {ca:?}\n{more}\n"
        )
    }

    /// The CA's root certificates.
    pub async fn roots(&self) -> RootCertStore {
        let pem = self.ask("/roots/0").await.expect("it tells its root");
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(&pem).expect("a certificate")).expect("a root");
        roots
    }

    async fn ask(&self, target: &str) -> std::io::Result<Vec<u8>> {
        let management: SocketAddr = ([127, 0, 0, 1], self.management).into();
        let (mut conn, ..) = self.ca.connect(management, "localhost", &["http/1.1"]).await?;
        Ok(conn.send(&Request::get(target)).await?.body.to_vec())
    }
}

/// Connects with an SNI name and returns the presented certificate.
pub async fn shown(
    roots: &RootCertStore,
    address: SocketAddr,
    name: &str,
) -> Result<(RawConn, Vec<u8>), String> {
    let connected = connect_tls(roots.clone(), address, name, &["http/1.1"]).await;
    connected.map(|(conn, _, leaf)| (conn, leaf)).map_err(|error| error.to_string())
}

/// Waits for a certificate that this client trusts.
pub async fn trusted(roots: &RootCertStore, address: SocketAddr, name: &str) -> Vec<u8> {
    until(&format!("{address} has a certificate for {name}"), async || {
        shown(roots, address, name).await.map(|(_, leaf)| leaf)
    })
    .await
}

/// Waits until a node keeps exactly these files. It serves a certificate before it has written it.
pub async fn on_disk(node: &Node, files: &[&str]) {
    until(&format!("{} keeps {files:?}", node.name()), async || match kept(&node.data()) {
        names if names == files => Ok(()),
        names => Err(format!("{names:?}")),
    })
    .await;
}

fn kept(data: &Path) -> Vec<String> {
    let files = std::fs::read_dir(data.join("acme")).expect("the directory is there");
    let mut names: Vec<_> =
        files.map(|file| file.expect("a file").file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

pub fn quiet(mut command: Command) -> Child {
    let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.kill_on_drop(true).spawn().expect("it starts")
}
