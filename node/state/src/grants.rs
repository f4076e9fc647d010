//! The record of a service's grant, and how a node puts its servers into effect.
//!
//! A part that the record lacks is whatever the definition names. That is safe because the API stores a part before an editor's
//! definition departs from it. So a service that only administrators change needs no record, and neither does one of an earlier release.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};
use starling_edge::ServiceSettings;
use starling_origin::reach::{Claims, Directory, Nodes, Reach, Reserved, Server};
use starling_proto::{
    purge::{
        Catalog,
        kinds::{GRANT, NODE},
    },
    roster::Roster,
};
use tokio::sync::watch;

use starling_api::grant_format;
pub use starling_api::{grants::Right, shares::Shares};

/// Each field merges by itself after a partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GrantRecord {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domains: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub servers: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin_hosts: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lists: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "Claims::is_empty")]
    pub claims: Claims,
    #[serde(skip_serializing_if = "are_default")]
    pub shares: Shares,
}

pub fn named_by(right: Right, settings: &ServiceSettings) -> BTreeSet<String> {
    match right {
        Right::Domains => settings.named_domains(),
        Right::Servers => settings.named_servers(),
        Right::OriginHosts => settings.named_origin_hosts(),
        Right::Lists => settings.named_lists(),
    }
}

impl GrantRecord {
    pub fn of(catalog: &Catalog, service: &str) -> Self {
        catalog.value(GRANT.name, service).map(Self::decode).unwrap_or_default()
    }

    /// A record that says nothing has no value.
    pub fn encode(self) -> Option<String> {
        if self == Self::default() {
            return None;
        }
        Some(grant_format::encode(&self))
    }

    pub fn stored(&mut self, right: Right) -> &mut Option<BTreeSet<String>> {
        match right {
            Right::Domains => &mut self.domains,
            Right::Servers => &mut self.servers,
            Right::OriginHosts => &mut self.origin_hosts,
            Right::Lists => &mut self.lists,
        }
    }

    /// A record that this release cannot read grants nothing, since an editor may have written the definition.
    fn decode(text: &str) -> Self {
        if let Some(parts) = grant_format::decode(text) {
            return parts;
        }
        let mut record = Self::default();
        for right in Right::ALL {
            *record.stored(right) = Some(BTreeSet::new());
        }
        record
    }

    /// Gives settings the reach of this grant. `of_file` are the servers that the node's own file names for them.
    pub(crate) fn confine(
        self,
        settings: Arc<ServiceSettings>,
        of_file: BTreeSet<String>,
        directory: &Directory,
    ) -> Arc<ServiceSettings> {
        let Some(mut servers) = self.servers else { return settings };
        servers.extend(of_file);
        let reach = Some(Reach::new(&settings.name, &servers, self.claims, directory));
        Arc::new(ServiceSettings { reach, ..ServiceSettings::clone(&settings) })
    }
}

fn are_default(shares: &Shares) -> bool {
    *shares == Shares::default()
}

/// The servers of a service that are closed to all others.
pub(crate) fn reserved_by(settings: &ServiceSettings) -> Vec<Reserved> {
    let mut servers = BTreeSet::new();
    for definition in settings.staged.iter().map(|staged| &*staged.unstaged).chain([settings]) {
        servers.extend(definition.origin_servers());
        servers.extend(definition.auth_urls().filter_map(|url| Server::of_url(&url)));
    }
    let reserve = |server: Server| Reserved {
        claimed: settings.reach.as_ref().and_then(|reach| reach.claimed(&server)).cloned(),
        server,
    };
    servers.into_iter().map(reserve).collect()
}

/// Keeps the directory's nodes in step with the roster, until the store is closed.
pub(crate) async fn follow_nodes(directory: Directory, mut catalogs: watch::Receiver<Arc<Catalog>>) {
    let mut known = Arc::<Catalog>::default();
    loop {
        let catalog = Arc::clone(&catalogs.borrow_and_update());
        if !catalog.changed_records(&known, NODE.name).is_empty() {
            directory.set_nodes(nodes_of(&catalog));
        }
        known = catalog;
        if catalogs.changed().await.is_err() {
            return;
        }
    }
}

pub(crate) fn nodes_of(catalog: &Catalog) -> Nodes {
    let mut nodes = Nodes::default();
    for node in Roster::of(catalog).nodes.values() {
        nodes.addresses.extend([node.addresses.mesh.ip(), node.addresses.link_quic.ip()]);
        let Some(public) = &node.public else { continue };
        nodes.addresses.extend(&public.addresses);
        for listener in public.http.iter().chain(&public.https) {
            nodes.addresses.insert(listener.ip());
            nodes.visitor_ports.insert(listener.port());
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_an_unknown_one_grants_nothing() {
        let text =
            r#"{"version":1,"parts":{"servers":["10.0.0.20:80"],"claims":{"a.example:443":["192.0.2.1"]}}}"#;
        assert_eq!(GrantRecord::decode(text).encode().as_deref(), Some(text));
        assert_eq!(GrantRecord::decode(&text.replace(":1,", ":2,")).servers, Some(BTreeSet::new()));
    }
}
