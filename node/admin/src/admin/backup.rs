//! `/v1/backup`: the services, records and certificates of the mesh, in a form that another mesh can restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::{Json, extract::Request};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::{
    NodeId,
    purge::{
        Change, Hlc, Record, ServiceChange,
        kinds::{self, Reader},
    },
};
use starling_state::services::FROM_FILE;

use super::{
    Answer, Api, ApiError, IfMatch, Permit, audit, extract::json_within, levels::demand_enforcement,
    services::change,
};

const BODY_BYTES_MAX: usize = 64 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
const COMMITS_MAX: usize = 16;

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
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct SavedRecord {
    name: String,
    /// The time of its last change: milliseconds, a counter, and the id of the node that made it.
    at: (u64, u32, String),
    /// A deletion has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    definition: Option<String>,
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

    fn changes(&mut self) -> Answer<Vec<ServiceChange>> {
        self.sort();
        let change = |SavedRecord { name, at: (ms, count, node), definition }| match node.parse::<NodeId>() {
            Ok(node) if kinds::is_portable(&name) => {
                Ok(ServiceChange { name, at: Hlc { ms, count, node }, definition })
            }
            _ => Err(ApiError::field("catalog", format!("{name:?} cannot be restored"))),
        };
        self.catalog.drain(..).map(change).collect()
    }
}

impl SavedRecord {
    fn item(&self) -> Option<String> {
        (self.definition.is_some() && is_counted(&self.name)).then(|| item_of(&self.name))
    }
}

pub(super) async fn backup(api: Api) -> Answer<Json<Backup>> {
    // An empty backup must not replace a good one.
    if api.state.records.catalog().encoded().next().is_none() {
        api.state.demand_caught_up()?;
    }
    api.state.certificates.hand_over().await;
    let saved = |ServiceChange { name, at, definition }| SavedRecord {
        name,
        at: (at.ms, at.count, at.node.to_string()),
        definition,
    };
    let catalog = api
        .state
        .records
        .catalog()
        .encoded()
        .filter(|change| kinds::is_portable(&change.name))
        .map(saved)
        .collect();
    Ok(Json(Backup {
        catalog,
        certificates: api.state.certificates.export(),
        buckets: api.state.buckets.names(),
    }))
}

pub(super) async fn restore(api: Api, request: Request) -> Answer<Json<Restored>> {
    let mut backup: Backup = json_within(request, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    api.state.demand_caught_up()?;
    let changes = backup.changes()?;
    for definition in changes
        .iter()
        .filter(|change| !change.name.contains('/'))
        .filter_map(|change| change.definition.as_ref())
    {
        demand_enforcement(&api.state, definition).await?;
    }
    let certificates = api.state.certificates.import(backup.certificates).await?;
    let restore = |change: ServiceChange| {
        let is_counted = is_counted(&change.name);
        api.state.records.restore(change).map_ok(move |is_new| is_new && is_counted)
    };
    let by_kind: Vec<_> =
        changes.chunk_by(|one, next| rank(&one.name) == rank(&next.name)).map(<[_]>::to_vec).collect();
    let mut records = 0;
    for changes in by_kind {
        let commits = stream::iter(changes).map(restore).buffer_unordered(COMMITS_MAX);
        records += commits.boxed().try_fold(0, async |count, is_new| Ok(count + usize::from(is_new))).await?;
    }
    Ok(Json(Restored { records, certificates }))
}

pub(super) async fn overwrite(api: Api, permit: Permit, request: Request) -> Answer<Json<Restored>> {
    let mut backup: Backup = json_within(request, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    api.state.demand_caught_up()?;
    let names = backup.names();
    backup = backup.only(&names);
    let mut changes = backup.changes()?;
    changes.iter().try_for_each(|change| demand_service(&api, &change.name, &names))?;
    let (records, saved) =
        (changes.len(), BTreeSet::from_iter(changes.iter().map(|change| change.name.clone())));
    // A list may have gained records. They go last, so that an entry is never in none.
    let is_added = |now: &ServiceChange| {
        now.definition.is_some() && !saved.contains(&now.name) && names.contains(&item_of(&now.name))
    };
    let catalog = api.state.records.catalog();
    changes.extend(catalog.encoded().filter(is_added).map(|now| ServiceChange { definition: None, ..now }));
    let mut last = None;
    for change in changes {
        match Change::from(change) {
            Change::Record(Record { kind, key, value, .. }, _) => {
                last = Some(api.state.records.set(&kind, &key, value, None).await?);
            }
            Change::Service(ServiceChange { name, definition: Some(definition), .. }) => {
                if definition == FROM_FILE {
                    change::unset(&api, name, Some(definition), IfMatch::default()).await?;
                } else {
                    change::set(&api, &permit, name, definition, IfMatch::default()).await?;
                }
            }
            _ => {}
        }
    }
    for (name, text) in &backup.certificates {
        if let Some((name, pem)) = upload(name, text) {
            api.state.certificates.set(name.to_owned(), Some(pem.to_owned())).await?;
        }
    }
    audit::note(None, Vec::from_iter(names).join("\n"));
    if let Some(id) = last {
        api.applied(id).await;
    }
    Ok(Json(Restored { records, certificates: backup.certificates.len() }))
}

/// Refuses a record of a service that neither exists nor is restored with it.
fn demand_service(api: &Api, encoded: &str, names: &BTreeSet<String>) -> Answer<()> {
    let (kind, key) = kinds::split(encoded);
    let service = key.split('/').next().unwrap_or(key);
    let needs_it = kinds::of(kind).refers.iter().any(|named| named.kind == kinds::SERVICE.name);
    if needs_it && !names.contains(&item_of(service)) && api.state.services.borrow().get(service).is_none() {
        return Err(ApiError::field(
            "catalog",
            format!("{encoded} needs service/{service}: restore that too"),
        ));
    }
    Ok(())
}

/// Versions and kept records are parts of others.
fn is_counted(encoded: &str) -> bool {
    ![kinds::VERSION.name, kinds::KEPT.name].contains(&kinds::split(encoded).0)
}

fn rank(encoded: &str) -> Option<usize> {
    kinds::ALL.iter().position(|kind| kind.name == kinds::split(encoded).0)
}

/// The name of what a record is a part of. Only a list has several.
fn item_of(encoded: &str) -> String {
    let (kind, key) = kinds::split(encoded);
    match kinds::of(kind).reader == Some(Reader::Lists) || kind == kinds::FEED_SOURCE.name {
        true => format!("list/{}", key.split('/').next().unwrap_or(key)),
        false => format!("{kind}/{key}"),
    }
}

/// The name and the PEM of an uploaded certificate. The mesh orders the others again by itself.
fn upload<'a>(name: &'a str, text: &'a str) -> Option<(&'a str, &'a str)> {
    Some((name.strip_prefix('@')?, text.split_once("\n\n")?.1)).filter(|(_, pem)| !pem.is_empty())
}

fn upload_name(name: &str, text: &str) -> Option<String> {
    upload(name, text).map(|(name, _)| format!("certificate/{name}"))
}
