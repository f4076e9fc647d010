//! The network and the servers of one trial.
//!
//! ```text
//! home ── 20 ms ── near ── 100 ms, the trial's rate and loss ── far
//! a visitor        the proxy                                    the shield and the origin
//! ```
//!
//! A trial of the link between a client and the proxy has the proxy in `far`.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use starling_testbed::{
    cluster::{Node, create_cluster_key},
    net::{self, NetGuard, Place, wan::control::Counts},
    topology::Topology,
};
use tempfile::TempDir;

use super::{
    rows::{Trial, Via, Work},
    tunnel::FORWARDED_PORT,
};
use crate::{
    process::Process,
    servers::{Identity, nginx, wait_until_listening},
    versions::{Client, Version},
};

/// The origin's files are named by their lengths.
pub(super) const TINY: u64 = 1_000;
pub(super) const SMALL: u64 = 100_000;
pub(super) const MEDIUM: u64 = 20_000_000;
pub(super) const LARGE: u64 = 100_000_000;
pub(super) const FILM: u64 = 1_000_000_000;
pub(super) const GIBIBYTE: u64 = 1 << 30;

pub(super) const NEAR: &str = "near-1";
pub(super) const FAR: &str = "far-1";

pub struct Programs {
    pub starling: PathBuf,
    pub nginx: PathBuf,
    /// More of each node's file, after the keys of its service.
    pub more: String,
    /// Whether the servers' output is printed after each trial.
    pub shows_logs: bool,
}

pub(super) struct Site<'a> {
    pub(super) programs: &'a Programs,
    pub trial: Trial,
    /// The proxy is the last.
    servers: Vec<Process>,
    identity: Identity,
    pub(super) network: NetGuard,
    dir: TempDir,
}

impl<'a> Site<'a> {
    pub fn start(trial: Trial, programs: &'a Programs) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("distance-").tempdir()?;
        let (identity, network) = (Identity::make(dir.path())?, network(trial, dir.path())?);
        let mut site = Self { programs, trial, servers: Vec::new(), identity, network, dir };
        site.servers.push(site.origin()?);
        if trial.via == Via::Shield {
            create_cluster_key(&programs.starling, site.dir.path())?;
            site.servers.push(site.node(FAR)?);
        }
        if trial.via == Via::Ssh {
            site.servers.extend(site.ssh()?);
        }
        site.servers.push(if trial.via == Via::Nginx {
            site.nginx_proxy()
        } else {
            site.node(site.proxy())
        }?);
        if trial.via == Via::Connector {
            site.servers.insert(0, site.connector()?);
        }
        Ok(site)
    }

    pub fn client(&self, version: Version) -> Result<Client> {
        Client::new(version, (self.place(self.proxy()).address, 443).into(), &self.identity)
    }

    /// Runs clients beside the proxy.
    pub fn beside_proxy<T: Send>(&self, work: impl AsyncFnOnce() -> Result<T> + Send) -> Result<T> {
        self.at(if self.proxy() == FAR { "far-2" } else { "near-2" }, work)
    }

    /// Runs clients on a machine. `home-1` and the second of each PoP have no server.
    pub fn at<T: Send>(&self, machine: &str, work: impl AsyncFnOnce() -> Result<T> + Send) -> Result<T> {
        net::inside(&self.place(machine).namespace, || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async { tokio::time::timeout(Duration::from_secs(900), work()).await? })
        })?
    }

    /// What was sent into the long link from the origin's side.
    pub async fn counts(&self) -> Result<Counts> {
        let lines = self.network.net().state.stats().await?.lines;
        Ok(lines
            .iter()
            .find(|line| line.from == "far" && line.to == "near")
            .context("there is no long link")?
            .counts)
    }

    pub fn resident_bytes(&self) -> u64 {
        self.servers.last().map_or(0, Process::resident_bytes)
    }

    fn proxy(&self) -> &'static str {
        match self.trial.work {
            Work::Hit(_) | Work::LocalHit | Work::Http3Drops(_) | Work::Upload(_) | Work::Memory(_) => FAR,
            _ => NEAR,
        }
    }

    pub(super) fn place(&self, machine: &str) -> &Place {
        &self.network.net().places[machine]
    }

    pub(super) fn subdirectory(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.path().join(name);
        fs::create_dir(&dir)?;
        Ok(dir)
    }

    fn origin(&self) -> Result<Process> {
        let files = self.subdirectory("files")?;
        for bytes in [TINY, SMALL, MEDIUM, LARGE, FILM, GIBIBYTE] {
            let file = File::create(files.join(bytes.to_string()))?;
            file.set_len(bytes)?;
            file.set_modified(SystemTime::now() - Duration::from_secs(86_400))?;
        }
        // Thousands of full send buffers would exhaust the memory that the kernel allows TCP in all namespaces together.
        let buffer = if matches!(self.trial.work, Work::Memory(_)) { "sndbuf=64k" } else { "" };
        let files = files.display();
        let http = format!(
            r#"server {{
        listen 443 ssl http2 backlog=4096 {buffer};
        output_buffers 1 64k;
        add_header Cache-Control max-age=86400;
        root {files};
        location /sliced/ {{ alias {files}/; }}
        location /private/ {{ alias {files}/; add_header Cache-Control private; }}
        location /upload {{ dav_methods PUT; client_body_buffer_size 1m; }}
    }}"#
        );
        self.nginx("origin", &self.network.net().origin, &http)
    }

    fn nginx_proxy(&self) -> Result<Process> {
        let http = format!(
            r#"proxy_cache_path cache keys_zone=objects:16m use_temp_path=off;
    upstream origin {{ server {origin}:443; keepalive 64; }}
    server {{
        listen 443 ssl http2 backlog=4096;
        output_buffers 2 32k;
        proxy_http_version 1.1;
        proxy_ssl_protocols TLSv1.3;
        proxy_set_header Connection "";
        proxy_request_buffering off;
        proxy_max_temp_file_size 0;
        proxy_cache objects;
        location / {{ proxy_pass https://origin; }}
        location /sliced/ {{
            slice 1m;
            proxy_cache_key $request_uri$slice_range;
            proxy_set_header Connection "";
            proxy_set_header Range $slice_range;
            proxy_pass https://origin;
        }}
    }}"#,
            origin = self.network.net().origin.address
        );
        self.nginx("nginx", self.place(self.proxy()), &http)
    }

    fn nginx(&self, name: &'static str, place: &Place, http: &str) -> Result<Process> {
        let (dir, Identity { cert_file, key_file, .. }) = (self.subdirectory(name)?, &self.identity);
        let http = format!(
            "ssl_certificate {cert_file:?}; ssl_certificate_key {key_file:?}; ssl_protocols TLSv1.3;
            client_max_body_size 0; send_timeout 10m; {http}"
        );
        fs::write(dir.join("nginx.conf"), nginx::text(&dir, &http))?;
        let mut command = Command::new(&self.programs.nginx);
        command.arg("-p").arg(&dir).args(["-c", "nginx.conf", "-e", "stderr"]);
        let mut process = Process::start_in(name, &place.namespace, &command, &dir)?;
        wait_until_listening(&mut process, (place.address, 443).into())?;
        Ok(process)
    }

    fn node(&self, name: &'static str) -> Result<Process> {
        let (dir, Identity { cert_file, key_file, .. }) = (self.subdirectory(name)?, &self.identity);
        let (file, data, ticket) = (dir.join("node.toml"), dir.join("data"), dir.join("ticket"));
        let (Place { namespace, address }, has_shield) = (self.place(name), self.trial.via == Via::Shield);
        let text = format!(
            r#"node = {{ name = "{name}", data = {data:?}, https = ["{address}:443"], cert = {cert_file:?}, key = {key_file:?} }}
limits.write_idle_timeout_ms = "10m"
[[services]]
name = "distance"
hosts = ["*"]
origins = ["{origin}"]
origin.ca_file = {cert_file:?}
origin.sni = "localhost"
origin.concurrency_max = 8192
{shield}
{more}
"#,
            origin = match self.trial.via {
                Via::Connector => "connector+https://far".to_owned(),
                Via::Ssh => format!("https://{address}:{FORWARDED_PORT}"),
                _ => format!("https://{}", self.network.net().origin.address),
            },
            shield = if has_shield { r#"shield_region = "far-region""# } else { "" },
            more = self.programs.more,
        );
        fs::write(&file, text)?;
        let mut command = Command::new(&self.programs.starling);
        command.args(["node", "--config"]).arg(file);
        if has_shield {
            let (pop, mesh) =
                (name.trim_end_matches("-1"), |name| SocketAddr::new(self.place(name).address, 7000));
            let node = Node::new(name, &format!("{pop}-region"), pop, [mesh(name); 3]);
            node.admission().issue(&self.programs.starling, self.dir.path(), &data, &ticket)?;
            command.args(node.mesh_flags((name == NEAR).then(|| mesh(FAR)).as_slice()));
            command.args(["--region-expect=1", "--ticket"]).arg(ticket);
            command.arg("--cluster-key-pub").arg(self.dir.path().join("cluster.pub"));
        }
        let mut process = Process::start_in(name, namespace, &command, &dir)?;
        wait_until_listening(&mut process, (*address, 443).into())?;
        Ok(process)
    }
}

impl Drop for Site<'_> {
    fn drop(&mut self) {
        for server in self.servers.iter().rev() {
            if self.programs.shows_logs {
                eprintln!("{}", server.printed());
            }
            // A drain would take seconds.
            server.signal("-KILL");
        }
    }
}

fn network(Trial { kernel, rate_mbit, loss_percent, .. }: Trial, dir: &Path) -> Result<NetGuard> {
    let topology = Topology::parse(&format!(
        r#"title = "A long link"
origin.pop = "far"
pops = [
    {{ name = "home", region = "a", nodes = 1 }},
    {{ name = "near", region = "a", nodes = 2 }},
    {{ name = "far", region = "b", nodes = 2 }},
]
default_path.delay_ms = 10.0
paths = [{{ between = ["near", "far"], delay_ms = 50.0, rate_mbit = {rate_mbit:?}, loss_percent = {loss_percent:?} }}]"#
    ))?;
    let network = net::create(&topology, dir)?;
    for Place { namespace, .. } in network.net().places.values().chain([&network.net().origin]) {
        let route = |arguments: String| {
            Command::new("ip").args(["-n", namespace, "route"]).args(arguments.split_whitespace()).output()
        };
        let default = String::from_utf8(route("show default".to_owned())?.stdout)?;
        // The lock keeps a program from choosing another algorithm.
        let changed = route(format!("replace {default} congctl lock {kernel}"))?;
        ensure!(
            changed.status.success(),
            "cannot select {kernel}: {}",
            String::from_utf8_lossy(&changed.stderr)
        );
    }
    Ok(network)
}
