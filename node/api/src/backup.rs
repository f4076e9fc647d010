//! The services, records and certificates of a mesh, in a form that another mesh can restore.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::purge::kinds::{self, Reader};

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    /// Services, tokens and revocations, deleted ones included.
    pub catalog: Vec<SavedRecord>,
    /// Certificates with their private keys, and the ACME account, by name.
    pub certificates: BTreeMap<String, String>,
    /// The services that have a bucket. A restore ignores them.
    pub buckets: Vec<String>,
}

/// A service, or a record named `kind/key`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SavedRecord {
    pub name: String,
    /// The time of its last change: milliseconds, a counter, and the id of the node that made it.
    pub at: (u64, u32, String),
    /// A deletion has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
}

/// How many items were newer than what the mesh had.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Restored {
    pub records: usize,
    pub certificates: usize,
}

impl Backup {
    /// The number of services and records, as a restore reports it.
    pub fn records(&self) -> usize {
        self.catalog.iter().filter(|saved| is_counted(&saved.name)).count()
    }

    /// The names of the items that can be restored singly, such as `service/shop` and `list/blocked`.
    pub fn names(&self) -> BTreeSet<String> {
        let uploads = self.certificates.iter().filter_map(|(name, text)| upload_name(name, text));
        self.catalog.iter().filter_map(SavedRecord::item).chain(uploads).collect()
    }

    /// The part that has the items of these names.
    pub fn only(mut self, names: &BTreeSet<String>) -> Self {
        self.catalog.retain(|saved| saved.item().is_some_and(|name| names.contains(&name)));
        self.certificates
            .retain(|name, text| upload_name(name, text).is_some_and(|name| names.contains(&name)));
        self
    }

    /// Puts each record after those that it names.
    pub fn sort(&mut self) {
        self.catalog.sort_by_key(|saved| rank(&saved.name));
    }
}

impl SavedRecord {
    fn item(&self) -> Option<String> {
        (self.definition.is_some() && is_counted(&self.name)).then(|| item_of(&self.name))
    }
}

/// Versions and kept records are parts of others.
pub fn is_counted(encoded: &str) -> bool {
    ![kinds::VERSION.name, kinds::KEPT.name].contains(&kinds::split(encoded).0)
}

pub fn rank(encoded: &str) -> Option<usize> {
    kinds::ALL.iter().position(|kind| kind.name == kinds::split(encoded).0)
}

/// The name of what a record is a part of. Only a list has several.
pub fn item_of(encoded: &str) -> String {
    let (kind, key) = kinds::split(encoded);
    match kinds::of(kind).reader == Some(Reader::Lists) || kind == kinds::FEED_SOURCE.name {
        true => format!("list/{}", key.split('/').next().unwrap_or(key)),
        false => format!("{kind}/{key}"),
    }
}

/// The name and the PEM of an uploaded certificate. The mesh orders the others again by itself.
pub fn upload<'a>(name: &'a str, text: &'a str) -> Option<(&'a str, &'a str)> {
    Some((name.strip_prefix('@')?, text.split_once("\n\n")?.1)).filter(|(_, pem)| !pem.is_empty())
}

fn upload_name(name: &str, text: &str) -> Option<String> {
    upload(name, text).map(|(name, _)| format!("certificate/{name}"))
}
