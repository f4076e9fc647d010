//! What nodes behind anycast addresses have unless their topology says otherwise: HTTPS with HTTP/3, and the mesh's secret.

use std::{fs, net::SocketAddr, path::Path};

use anyhow::Context;

use super::{Cluster, Node};
use crate::{
    net::anycast::Anycast,
    topology::{Topology, merge},
};

pub const HTTPS_PORT: u16 = 443;
/// The name in the nodes' certificate for the host of held connections.
pub const TLS_NAME: &str = "held.test";

const CERTIFICATE: &str = "site.pem";
const KEY: &str = "site.key";

impl Cluster {
    /// The self-signed certificate of the nodes, as PEM.
    pub fn certificate(&self) -> anyhow::Result<Vec<u8>> {
        let file = self.dir().join(CERTIFICATE);
        fs::read(&file).with_context(|| format!("cannot read {}", file.display()))
    }
}

/// Adds the keys that the topology's `[node]` lacks, and creates the certificate if the testbed has none.
pub fn add_defaults(
    topology: &mut Topology,
    testbed: &Path,
    anycast: &Anycast,
    node: &Node,
) -> anyhow::Result<()> {
    let path = |name: &str| testbed.join(name).display().to_string();
    let (cert, key, secret) = (path(CERTIFICATE), path(KEY), path("cluster.secret"));
    if !Path::new(&cert).exists() {
        let made = rcgen::generate_simple_self_signed([TLS_NAME.to_owned(), "available.test".to_owned()])?;
        fs::write(&key, made.signing_key.serialize_pem()).with_context(|| format!("cannot write {key}"))?;
        fs::write(&cert, made.cert.pem()).with_context(|| format!("cannot write {cert}"))?;
    }

    let addresses = std::iter::once(node.http.ip()).chain(anycast.vips());
    let https: Vec<String> =
        addresses.map(|address| SocketAddr::new(address, HTTPS_PORT).to_string()).collect();
    let mut config = toml::toml! {
        [node]
        https = https
        cert = cert
        key = key
    };
    // A node that joins gets the secret with its ticket.
    if !topology.joined {
        merge(&mut config, toml::toml! { mesh.secret_file = secret });
    }
    merge(&mut config, std::mem::take(&mut topology.node));
    topology.node = config;
    Ok(())
}
