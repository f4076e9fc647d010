//! `/v1/backup`: the services, records and certificates of the mesh, in a form that another mesh can restore.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Json,
    extract::{Request, State},
};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_anycast::blackhole;
use starling_proto::{
    NodeId,
    purge::{Hlc, Record, ServiceChange},
    roster::{NODE, RETIRED},
};

use super::{Answer, Api, ApiError, extract::json_within};
use crate::{
    invites,
    services::{history::VERSION, staging::STAGED},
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
}

/// A version counts as a part of its service.
fn is_counted(name: &str) -> bool {
    name.split_once('/').is_none_or(|(kind, _)| kind != VERSION)
}

/// Nodes, regions, invites, blackholes, log positions and staged changes belong to one mesh, and the head of a bucket is useless without its blocks. A name
/// that ends with a slash marks how far deletions are forgotten.
fn is_portable(name: &str) -> bool {
    let is_local = |kind| {
        [NODE, RETIRED, STAGED, Record::BUCKET, blackhole::KIND, starling_forward::KIND].contains(&kind)
            || invites::KINDS.contains(&kind)
    };
    name.split_once('/').is_none_or(|(kind, key)| !key.is_empty() && !is_local(kind))
}

pub(super) async fn backup(State(api): State<Api>) -> Answer<Json<Backup>> {
    demand_caught_up(&api)?;
    api.state.certificates.hand_over().await;
    let saved = |ServiceChange { name, at, definition }| SavedRecord {
        name,
        at: (at.ms, at.count, at.node.to_string()),
        definition,
    };
    let catalog =
        api.state.records.catalog().encoded().filter(|change| is_portable(&change.name)).map(saved).collect();
    Ok(Json(Backup {
        catalog,
        certificates: api.state.certificates.export(),
        buckets: api.state.buckets.names(),
    }))
}

pub(super) async fn restore(State(api): State<Api>, request: Request) -> Answer<Json<Restored>> {
    let backup: Backup = json_within(request, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    demand_caught_up(&api)?;
    let change = |SavedRecord { name, at: (ms, count, node), definition }| match node.parse::<NodeId>() {
        Ok(node) if is_portable(&name) => Ok(ServiceChange { name, at: Hlc { ms, count, node }, definition }),
        _ => Err(ApiError::field("catalog", format!("{name:?} cannot be restored"))),
    };
    let changes = backup.catalog.into_iter().map(change).collect::<Answer<Vec<_>>>()?;
    for definition in changes
        .iter()
        .filter(|change| !change.name.contains('/'))
        .filter_map(|change| change.definition.as_ref())
    {
        super::rules::demand_enforcement(&api.state, definition).await?;
    }
    let certificates = api.state.certificates.import(backup.certificates).await?;
    let restore = |change: ServiceChange| {
        let is_counted = is_counted(&change.name);
        api.state.records.restore(change).map_ok(move |is_new| is_new && is_counted)
    };
    let commits = stream::iter(changes).map(restore).buffer_unordered(COMMITS_MAX);
    let records = commits.boxed().try_fold(0, async |count, is_new| Ok(count + usize::from(is_new))).await?;
    Ok(Json(Restored { records, certificates }))
}

fn demand_caught_up(api: &Api) -> Answer<()> {
    let is_caught_up = (api.state.status)().caught_up;
    is_caught_up
        .then_some(())
        .ok_or_else(|| ApiError::unavailable("this node has not caught up with the mesh"))
}
