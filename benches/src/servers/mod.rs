//! The servers: each configured as its operator would for this work, on one core.
//!
//! | | tier that is measured | what is set beyond defaults |
//! | --- | --- | --- |
//! | Starling | memory; the disk tier is on for the ordinary site | memory budget |
//! | HAProxy | its cache in memory | one thread, larger buffers |
//! | nginx | files in the page cache | one worker, large output buffers, open file cache, upstream keep-alive |
//! | Varnish | `malloc` storage | one thread pool, storage size; its shared memory log stays on, as in practice |

mod haproxy;
pub mod nginx;
mod starling;
pub mod trafficserver;
mod varnish;

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

pub use self::nginx::is_root;
pub use self::starling::listening;
use crate::{
    client,
    machine::{Cores, Programs},
    process::Process,
};

/// The servers, in the order of the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Starling,
    /// Another build of Starling.
    Baseline,
    /// nginx with `proxy_cache`.
    Nginx,
    /// HAProxy with its cache.
    Haproxy,
    /// Varnish, which speaks no TLS.
    Varnish,
}

impl Kind {
    pub const ALL: [Self; 5] = [Self::Starling, Self::Baseline, Self::Nginx, Self::Haproxy, Self::Varnish];

    pub fn name(self) -> &'static str {
        match self {
            Self::Starling => "Starling",
            Self::Baseline => "baseline",
            Self::Nginx => "nginx",
            Self::Haproxy => "HAProxy",
            Self::Varnish => "Varnish",
        }
    }

    /// Whether it is another product.
    pub fn is_peer(self) -> bool {
        !matches!(self, Self::Starling | Self::Baseline)
    }

    pub fn is_available(self, programs: &Programs) -> bool {
        match self {
            Self::Baseline => programs.baseline.is_some(),
            Self::Varnish => programs.varnishd.is_some(),
            Self::Starling | Self::Nginx | Self::Haproxy => true,
        }
    }

    /// Whether its memory grows with what it stores.
    pub fn grows(self) -> bool {
        self != Self::Haproxy
    }
}

/// The settings that all servers share.
#[derive(Clone, Debug)]
pub struct Setup {
    pub programs: Programs,
    pub cores: Cores,
    pub origin: SocketAddr,
    /// The certificate of those that speak TLS.
    pub identity: Identity,
    /// How much each may keep in memory.
    pub memory_bytes: u64,
    /// How much the node may keep on disk.
    pub disk_bytes: u64,
    /// Whether each writes a line for every request to a file. Varnish always logs to shared memory instead.
    pub access_log: bool,
    /// How many small objects HAProxy's cache, which is allocated at the start, must hold.
    pub objects: u64,
    /// Whether each has the rules of the [ordinary site](crate::cases).
    pub has_rules: bool,
    /// Whether each takes the client's address from `X-Forwarded-For`.
    pub trusts_proxy: bool,
    /// Whether each counts the requests of every address against a limit that none reaches.
    pub has_limit: bool,
    /// More of the node's file, after the keys of its service.
    pub more: String,
}

impl Setup {
    /// Finds programs and cores, and makes a certificate in `scratch`. The servers get memory for all that the benches
    /// store, and neither disk nor access log.
    pub fn new(origin: SocketAddr, scratch: &Path) -> Result<Self> {
        let (programs, cores, identity) = (Programs::find()?, Cores::choose()?, Identity::make(scratch)?);
        Ok(Self {
            programs,
            cores,
            origin,
            identity,
            memory_bytes: 6 << 30,
            disk_bytes: 0,
            access_log: false,
            objects: 1,
            has_rules: false,
            trusts_proxy: false,
            has_limit: false,
            more: String::new(),
        })
    }
}

/// A certificate for [`client::HOST`] and its key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate, to be trusted by the client.
    pub certificate: CertificateDer<'static>,
    pub(crate) cert_file: PathBuf,
    pub(crate) key_file: PathBuf,
}

impl Identity {
    /// Generates an ECDSA P-256 identity and writes it to `dir`.
    pub fn make(dir: &Path) -> Result<Self> {
        let made = rcgen::generate_simple_self_signed([client::HOST.to_owned()])?;
        let (cert_file, key_file) = (dir.join("cert.pem"), dir.join("key.pem"));
        std::fs::write(&cert_file, made.cert.pem())?;
        std::fs::write(&key_file, made.signing_key.serialize_pem())?;
        Ok(Self { certificate: made.cert.der().clone(), cert_file, key_file })
    }

    /// The one that another process [made](Self::make) in `dir`.
    pub fn read(dir: &Path) -> Result<Self> {
        let (cert_file, key_file) = (dir.join("cert.pem"), dir.join("key.pem"));
        Ok(Self { certificate: CertificateDer::from_pem_file(&cert_file)?, cert_file, key_file })
    }

    pub fn key(&self) -> Result<PrivateKeyDer<'static>> {
        Ok(PrivateKeyDer::from_pem_file(&self.key_file)?)
    }
}

#[derive(Debug)]
pub struct Server {
    pub kind: Kind,
    pub process: Process,
    /// The cleartext listener.
    pub http: SocketAddr,
    /// The TLS listener, if any.
    pub https: Option<SocketAddr>,
    /// Declared after `process`, so the files are removed only after it has exited.
    dir: tempfile::TempDir,
}

impl Server {
    /// Starts a server and waits until it listens.
    pub fn start(kind: Kind, setup: &Setup) -> Result<Self> {
        Self::start_with(kind, setup, &[])
    }

    /// The same with more arguments for a node.
    pub fn start_with(kind: Kind, setup: &Setup, arguments: &[&str]) -> Result<Self> {
        Self::start_in(tempfile::Builder::new().prefix("side-by-side-").tempdir()?, kind, setup, arguments)
    }

    /// Stops a server. Calling the result starts it again on its files.
    pub fn stop(self) -> impl FnOnce(&Setup) -> Result<Self> {
        let Self { kind, process, dir, .. } = self;
        drop(process);
        move |setup: &Setup| Self::start_in(dir, kind, setup, &[])
    }

    fn start_in(dir: tempfile::TempDir, kind: Kind, setup: &Setup, arguments: &[&str]) -> Result<Self> {
        let node = |program, setup| starling::start(program, setup, dir.path(), arguments);
        // An earlier release has no rules, and the same release shows what they cost.
        let plain = Setup { has_limit: false, more: String::new(), ..setup.clone() };
        let started = match kind {
            Kind::Starling => node(&setup.programs.starling, setup),
            Kind::Baseline => node(setup.programs.baseline.as_ref().context("there is no baseline")?, &plain),
            Kind::Nginx => nginx::start(setup, dir.path()),
            Kind::Haproxy => haproxy::start(setup, dir.path()),
            Kind::Varnish => varnish::start(setup, dir.path()),
        };
        let Listening { process, http, https } =
            started.with_context(|| format!("{} does not run", kind.name()))?;
        Ok(Self { kind, process, http, https, dir })
    }

    /// The address of a node's listener of this kind, such as `admin` or `mesh`.
    pub fn listener(&self, kind: &str) -> Result<SocketAddr> {
        starling::listening(&self.process.printed(), kind)
            .with_context(|| format!("the node has no listener `{kind}`"))
    }

    /// The size of the server's files on disk, and thus in the page cache, in bytes.
    pub fn disk_bytes(&self) -> u64 {
        tree_bytes(self.dir.path())
    }
}

/// A process, and where it listens.
struct Listening {
    process: Process,
    http: SocketAddr,
    https: Option<SocketAddr>,
}

/// A port that was free a moment ago, for servers that cannot say which one they took.
pub fn free_addr() -> Result<SocketAddr> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?)
}

/// Waits until something listens there.
pub fn wait_until_listening(process: &mut Process, addr: SocketAddr) -> Result<()> {
    process.wait_for(|_| std::net::TcpStream::connect(addr).ok().map(drop))
}

/// Sums the allocated blocks under `dir`, ignoring files that vanish meanwhile.
pub fn tree_bytes(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => tree_bytes(&entry.path()),
            Ok(metadata) => metadata.blocks() * 512,
            Err(_) => 0,
        })
        .sum()
}
