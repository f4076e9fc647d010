//! Mesh start-up that the testbed, the integration tests and the benches share: addresses, flags and tickets.
//!
//! The caller owns the processes. [`super::Cluster`] detaches them, tests keep them as children, and benches pin them.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    os::{linux::net::SocketAddrExt, unix::net as unix},
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};

use anyhow::{Context, ensure};
use futures_util::future::join_all;

use super::{ANSWER_BYTES_MAX, Admin, LOOK_TIMEOUT, Node, seen::wait_until_settled, without_settings};
use crate::client::Client;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);

/// Starts an open mesh on loopback with one node for each region and PoP given, and blocks until it has settled.
///
/// `spawn` starts one node with the given seed peers.
pub fn start_mesh<'a, T>(
    locations: impl IntoIterator<Item = (&'a str, &'a str)>,
    mut spawn: impl FnMut(&Node, &[SocketAddr]) -> anyhow::Result<T>,
) -> anyhow::Result<(Vec<Node>, Vec<T>)> {
    let (mut nodes, mut started) = (Vec::<Node>::new(), Vec::new());
    for (number, (region, pop)) in (1..).zip(locations) {
        let node = Node::on_free_ports(&format!("{pop}-{number}"), region, pop, Ipv4Addr::LOCALHOST.into());
        started.push(spawn(&node, nodes.first().map(|first| first.mesh).as_slice())?);
        nodes.push(node);
    }
    let client = Client::new(LOOK_TIMEOUT, ANSWER_BYTES_MAX);
    let admin = |node: &Node| Admin { address: node.admin, token: None, client: client.clone() };
    let admins: Vec<Admin> = nodes.iter().map(admin).collect();
    let poll =
        || async { Ok((nodes.clone(), join_all(admins.iter().map(|admin| admin.view(LOOK_TIMEOUT))).await)) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(wait_until_settled(poll, SETTLE_TIMEOUT, &mut |_| ()))?;
    Ok((nodes, started))
}

impl Node {
    /// Describes a node that has not been started.
    pub fn new(name: &str, region: &str, pop: &str, [http, admin, mesh]: [SocketAddr; 3]) -> Self {
        let [name, region, pop] = [name, region, pop].map(str::to_owned);
        let dir = PathBuf::new();
        Self {
            name,
            region,
            pop,
            http,
            admin,
            mesh,
            dir,
            namespace: None,
            binary: None,
            is_first: false,
            is_cache: false,
            process: None,
        }
    }

    pub fn on_free_ports(name: &str, region: &str, pop: &str, ip: IpAddr) -> Self {
        Self::new(name, region, pop, [(); 3].map(|()| SocketAddr::new(ip, free_port())))
    }

    /// The flags of `starling node` for the node's name, listeners and position in the mesh.
    pub fn flags(&self, peers: &[SocketAddr]) -> Vec<String> {
        let Self { name, http, admin, .. } = self;
        let own = vec![format!("--name={name}"), format!("--http={http}"), format!("--admin={admin}")];
        [own, self.mesh_flags(peers)].concat()
    }

    /// The flags for the node's position in the mesh alone.
    pub fn mesh_flags(&self, peers: &[SocketAddr]) -> Vec<String> {
        let Self { region, pop, mesh, .. } = self;
        let own = [format!("--region={region}"), format!("--pop={pop}"), format!("--mesh={mesh}")];
        own.into_iter().chain(peers.iter().map(|peer| format!("--peer={peer}"))).collect()
    }

    pub fn admission(&self) -> Admission<'_> {
        Admission { name: &self.name, region: &self.region, pop: &self.pop, expires: "365d" }
    }
}

/// The contents of a ticket.
#[derive(Clone, Copy, Debug)]
pub struct Admission<'a> {
    pub name: &'a str,
    pub region: &'a str,
    pub pop: &'a str,
    /// A lifetime such as `365d`, or `never`.
    pub expires: &'a str,
}

impl Admission<'_> {
    /// Signs a ticket with the cluster key in `keys` for the node whose data directory is `data`.
    pub fn issue(self, binary: &Path, keys: &Path, data: &Path, ticket: &Path) -> anyhow::Result<()> {
        let Self { name, region, pop, expires } = self;
        let mut command = Command::new(binary);
        command.args(["cluster", "admit", "--name", name, "--region", region, "--pop", pop]);
        command.args(["--expires", expires, "--key"]).arg(keys.join("cluster.key"));
        run(command.arg("--data").arg(data).arg("--out").arg(ticket))
    }
}

/// Creates `cluster.key` and `cluster.pub` in `dir`.
pub fn create_cluster_key(binary: &Path, dir: &Path) -> anyhow::Result<()> {
    run(Command::new(binary).args(["cluster", "init", "--dir"]).arg(dir))
}

/// The configuration of an admin token that has every scope.
pub fn admin_token_config(name: &str, token: &str) -> String {
    format!("\n[[admin.tokens]]\nname = {name:?}\ntoken = {token:?}\nscopes = ['admin', 'read', 'purge']\n")
}

/// Finds a port that is free for TCP and UDP. It lies below the ephemeral range, so a restarted node can bind it again.
pub fn free_port() -> u16 {
    const FIRST: u16 = 12_000;
    const COUNT: u16 = 20_000;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // Test processes that run at the same time begin at different places.
    let offset = (std::process::id() as u16).wrapping_mul(97) % COUNT;
    let mut ports =
        (0..COUNT).map(|_| FIRST + (offset + NEXT.fetch_add(1, Ordering::Relaxed) % COUNT) % COUNT);
    let free = |port: &u16| {
        let address = (Ipv4Addr::LOCALHOST, *port);
        reserve(*port).is_ok() && TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
    };
    ports.find(free).expect("some port of twenty thousand is free")
}

/// Keeps other callers of [`free_port`] from this port until the process ends, also while its node is down.
fn reserve(port: u16) -> std::io::Result<()> {
    let name = unix::SocketAddr::from_abstract_name(format!("starling-port-{port}"))?;
    unix::UnixDatagram::bind_addr(&name).map(std::mem::forget)
}

/// Runs a short-lived command. The error includes its standard error.
pub(super) fn run(command: &mut Command) -> anyhow::Result<()> {
    let line = format!("{command:?}");
    let output = without_settings(command).output().with_context(|| line.clone())?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{line}: {}: {}", output.status, stderr.trim());
    Ok(())
}
