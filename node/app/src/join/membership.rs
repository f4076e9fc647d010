//! What `starling cluster create` and `starling join` leave in `mesh/` of the data directory.
//!
//! The directory supplies the keys that differ from node to node, so that all nodes can have one configuration file. The node can
//! write there, which the renewal of its ticket needs.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, SocketAddr},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use anyhow::Context;
use libp2p_identity::Keypair;
use serde::{Deserialize, Serialize};
use starling_base::{identity, text};
use starling_cluster::region::NEW_CLUSTER_FILE;
use starling_proto::{
    NodeId,
    ticket::{Ticket, cluster_key_from_text, cluster_key_to_text},
};

use super::{ClusterKey, address, config_file, protocol::Grant};

pub const KEY_FILE: &str = "cluster.key";
pub const PUBLIC_FILE: &str = "cluster.pub";
pub const SECRET_FILE: &str = "cluster.secret";
const TICKET_FILE: &str = "node.ticket";
const PERMIT_FILE: &str = "renewal.permit";
/// The key that the node had alone. It opens the tokens that were sealed then.
const FORMER_KEY_FILE: &str = "former.key";
/// The listeners of the mesh, for a node whose configuration names none.
const LISTENERS_FILE: &str = "listeners.toml";
/// An `[acme]` that holds until the mesh has that setting.
const ACME_FILE: &str = "acme.toml";
/// A copy of the mesh's `[dns]` for the checks before a start, which cannot open the store.
const DNS_FILE: &str = "dns.toml";
/// It is written last, so a directory without it counts as empty.
const MEMBER_FILE: &str = "member.toml";

/// The content of `member.toml`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    pub region: String,
    pub pop: String,
    pub mesh: SocketAddr,
    pub advertise: Option<IpAddr>,
    #[serde(default)]
    pub peers: Vec<String>,
}

/// The addresses of a [`Member`] that the operator gave. The node finds the others anew when they stop working.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Fixed {
    #[serde(rename = "fixed_mesh")]
    pub mesh: bool,
    #[serde(rename = "fixed_advertise")]
    pub advertise: bool,
}

/// The directory.
#[derive(Clone)]
pub struct Membership(PathBuf);

impl Membership {
    pub fn of(data: &Path) -> Self {
        Self(data.join("mesh"))
    }

    pub fn file(&self) -> PathBuf {
        self.0.join(MEMBER_FILE)
    }

    pub fn key_file(&self) -> PathBuf {
        self.0.join(KEY_FILE)
    }

    /// Returns `None` unless the node is a member.
    pub fn member(&self) -> anyhow::Result<Option<(Member, Fixed)>> {
        let text = match text::read(&self.file()) {
            // Whoever cannot enter the data directory cannot run the node either.
            Err(error) if error.kind() == io::ErrorKind::NotFound || !self.0.is_dir() => return Ok(None),
            text => text?,
        };
        Ok(Some((toml::from_str(&text)?, toml::from_str(&text)?)))
    }

    /// The configuration keys that the directory sets, with their values. There are none unless the node is a member.
    pub fn keys(&self) -> anyhow::Result<Vec<(&'static str, Vec<String>)>> {
        let Some((Member { name, region, pop, mesh, advertise, peers }, fixed)) = self.member()? else {
            return Ok(Vec::new());
        };
        let mesh = if fixed.mesh { mesh } else { address::present(mesh, &peers) };
        let path = |name| {
            Vec::from_iter(
                Some(self.0.join(name)).filter(|file| file.exists()).map(|file| file.display().to_string()),
            )
        };
        let key = path(KEY_FILE);
        let mut keys = vec![
            ("node.name", vec![name]),
            ("node.region", vec![region]),
            ("node.pop", vec![pop]),
            ("node.mesh", vec![mesh.to_string()]),
            ("node.peers", peers),
            ("mesh.advertise", advertise.iter().map(IpAddr::to_string).collect()),
            ("mesh.secret_file", path(SECRET_FILE)),
            ("node.cluster_key_pub", path(PUBLIC_FILE)),
            ("node.ticket", if key.is_empty() { path(TICKET_FILE) } else { Vec::new() }),
            ("node.cluster_key", key),
        ];
        keys.retain(|(_, values)| !values.is_empty());
        Ok(keys)
    }

    /// Keeps the public listeners of a configuration, for when the node's own names none.
    pub fn inherit_listeners(&self, config: &str) -> anyhow::Result<()> {
        let note =
            "# The node has these listeners unless its configuration sets `node.http` or `node.https`.";
        config_file::listeners(&config.parse()?)
            .map_or(Ok(()), |keys| self.write(LISTENERS_FILE, &format!("{note}\n{keys}")))
    }

    /// Keeps the `[acme]` of a configuration, until the mesh has that setting.
    pub fn inherit_acme(&self, config: &str) -> anyhow::Result<()> {
        let mut tables: toml::Table = config.parse()?;
        tables.retain(|name, table| name == "acme" && table.get("email").is_some());
        if tables.is_empty() { Ok(()) } else { self.write(ACME_FILE, &tables.to_string()) }
    }

    /// The inherited listeners, in the form of [`Self::keys`].
    pub(crate) fn listeners(&self) -> anyhow::Result<Vec<(&'static str, Vec<String>)>> {
        let file = self.0.join(LISTENERS_FILE);
        if !file.exists() || !self.file().exists() {
            return Ok(Vec::new());
        }
        let mut lists: BTreeMap<String, Vec<String>> =
            toml::from_str(&text::read(&file)?).context(LISTENERS_FILE)?;
        Ok([("node.http", "http"), ("node.https", "https")]
            .map(|(path, key)| (path, lists.remove(key).unwrap_or_default()))
            .into())
    }

    pub(crate) fn first_acme(&self) -> Option<String> {
        text::read(&self.0.join(ACME_FILE)).ok()
    }

    pub(crate) fn forget_first_acme(&self) {
        // The next start tries again.
        let _ = fs::remove_file(self.0.join(ACME_FILE));
    }

    pub(crate) fn dns(&self) -> Option<String> {
        text::read(&self.0.join(DNS_FILE)).ok()
    }

    /// Keeps the mesh's `[dns]`, which is empty once it is deleted.
    pub(crate) fn store_dns(&self, toml: &str) -> anyhow::Result<()> {
        let is_stored = self.dns().unwrap_or_default().trim() == toml.trim();
        // A node that was set up by hand has no such directory.
        if is_stored || !self.0.is_dir() {
            return Ok(());
        }
        self.write(DNS_FILE, toml)
    }

    /// The cluster of which the node is a member.
    pub fn cluster(&self) -> Option<NodeId> {
        let text = text::read(&self.0.join(PUBLIC_FILE)).ok().filter(|_| self.file().exists())?;
        cluster_key_from_text(&text).ok()
    }

    pub fn ticket(&self) -> Option<Ticket> {
        text::read(&self.0.join(TICKET_FILE)).ok()?.parse().ok()
    }

    /// The permit to renew the ticket. A node with the cluster key needs none.
    pub fn permit(&self) -> Option<String> {
        let permit = text::read(&self.0.join(PERMIT_FILE)).ok().filter(|_| !self.key_file().exists())?;
        Some(permit.trim().to_owned())
    }

    /// Makes the node the first of a new cluster. It keeps a key and a secret that the directory has already.
    pub fn found(&self, member: &Member) -> anyhow::Result<()> {
        self.create_dir()?;
        let file = self.key_file();
        if !file.exists() {
            let marker = self.0.with_file_name(NEW_CLUSTER_FILE);
            fs::write(&marker, "").with_context(|| format!("{} cannot be written", marker.display()))?;
        }
        let key = if file.exists() { ClusterKey::read(&file) } else { ClusterKey::create(&file) }?;
        if !self.0.join(SECRET_FILE).exists() {
            self.write(SECRET_FILE, &identity::hex(&rand::random::<[u8; 32]>()))?;
        }
        self.complete(key.id(), member)
    }

    pub fn enter(&self, cluster: NodeId, grant: &Grant, member: &Member) -> anyhow::Result<()> {
        self.create_dir()?;
        self.write(TICKET_FILE, &grant.ticket)?;
        self.write(PERMIT_FILE, &grant.permit)?;
        grant.secret.iter().try_for_each(|secret| self.write(SECRET_FILE, secret))?;
        self.inherit_listeners(grant.listeners.as_deref().or(grant.config.as_deref()).unwrap_or_default())?;
        self.store_dns(grant.dns.as_deref().unwrap_or_default())?;
        self.complete(cluster, member)
    }

    pub fn store_ticket(&self, ticket: &Ticket) -> anyhow::Result<()> {
        self.write(TICKET_FILE, &ticket.to_text())
    }

    pub fn store(&self, member: &Member, fixed: Fixed) -> anyhow::Result<()> {
        let note = "# The configuration file, variables and flags override these settings. A change needs a restart.\n\
                    # The node replaces an address that has stopped working, unless it is fixed.";
        self.write(MEMBER_FILE, &format!("{note}\n{}{}", toml::to_string(member)?, toml::to_string(&fixed)?))
    }

    /// The key with which the machine becomes the member `name`. Its present key may come from an image that others share.
    /// A second attempt gets the same key, because an invite may have counted the first.
    pub fn next_key(&self, name: &str) -> anyhow::Result<Keypair> {
        let file = self.next_key_file(name);
        Ok(if file.exists() { identity::read_key(&file) } else { identity::make_key(&file) }?)
    }

    /// Makes the [next key](Self::next_key) the node's key.
    pub fn take_next_key(&self, name: &str) -> anyhow::Result<()> {
        self.next_key(name)?;
        self.create_dir()?;
        let (key, former) = (self.0.with_file_name(identity::KEY_FILE), self.former_key_file());
        let replace = || {
            if key.exists() && !former.exists() {
                identity::write_secret(&former, &text::read(&key)?)?;
            }
            fs::rename(self.next_key_file(name), &key)?;
            fs::File::open(self.0.with_file_name("."))?.sync_all()
        };
        replace().with_context(|| format!("{} cannot be replaced", key.display()))
    }

    /// The remedy for a listener that the machine does not have, if it comes from this directory.
    pub(crate) fn remedy_for(&self, listen: SocketAddr) -> Option<String> {
        self.member().ok()?.filter(|(member, _)| member.mesh == listen && address::is_lost(listen))?;
        Some(format!(
            "set `mesh` in {} to an address of this machine, or run `starling join` with --mesh",
            self.file().display()
        ))
    }

    pub(crate) fn former_key_file(&self) -> PathBuf {
        self.0.join(FORMER_KEY_FILE)
    }

    /// When the ticket was stored.
    pub(super) fn ticket_stored_ms(&self) -> Option<u64> {
        let stored = fs::metadata(self.0.join(TICKET_FILE)).ok()?.modified().ok()?;
        stored.duration_since(std::time::UNIX_EPOCH).ok()?.as_millis().try_into().ok()
    }

    fn next_key_file(&self, name: &str) -> PathBuf {
        self.0.with_file_name(format!("joining-{name}.key"))
    }

    fn complete(&self, cluster: NodeId, member: &Member) -> anyhow::Result<()> {
        self.write(PUBLIC_FILE, &cluster_key_to_text(cluster))?;
        self.store(member, Fixed::default())
    }

    fn create_dir(&self) -> anyhow::Result<()> {
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        created.with_context(|| format!("{} cannot be created", self.0.display()))
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let file = self.0.join(name);
        let written = identity::replace_secret(&file, &format!("{}\n", text.trim()));
        written.with_context(|| format!("{} cannot be written", file.display()))
    }
}
