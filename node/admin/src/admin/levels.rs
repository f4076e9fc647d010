//! Refuses a change that a node of an earlier release would not enforce.

use std::time::Duration;

use starling_base::channels::seen;
use starling_proto::{
    NodeId,
    members::{Status, View},
    purge::Catalog,
    roster::Roster,
};
use tokio::time::timeout;

use super::{AdminState, Answer, ApiError};

/// How long a change waits for the roster to tell the release of a live node.
const ENROLMENT_WAIT: Duration = Duration::from_secs(5);

/// Refuses a definition with rules while the mesh has a node that would serve without them.
pub(super) async fn demand_enforcement(state: &AdminState, definition: &str) -> Answer<()> {
    let table: toml::Table = definition.parse().unwrap_or_default();
    let has = |key: &str| table.contains_key(key);
    let only_answers = has("hosts") && (has("rules") || has("routes")) && !has("origins") && !has("bucket");
    match starling_service::level::needed_by(&table) {
        (..=2, _) if only_answers => demand_level(state, 2, "understand a service without `origins`").await,
        (0, _) => Ok(()),
        (1, _) => demand_current_release(state, "enforce rules").await,
        (level, what) => demand_level(state, level, &format!("understand `{what}`")).await,
    }
}

/// Rules and functions came with one release.
pub(super) async fn demand_current_release(state: &AdminState, ability: &str) -> Answer<()> {
    demand_level(state, 1, ability).await
}

pub(super) async fn demand_level(state: &AdminState, level: u8, ability: &str) -> Answer<()> {
    // A node that has just joined is about to write its record. After the wait it counts as lacking the level.
    let view = (state.view)();
    let mut catalog = state.records.watch();
    let _ = timeout(ENROLMENT_WAIT, seen(&mut catalog, |catalog| !awaits_record(&view, catalog))).await;
    let lacking = below_level(level, &view, &state.records.catalog());
    let names: Vec<_> = lacking.iter().map(|id| view.name_of(id)).collect();
    if names.is_empty() {
        return Ok(());
    }
    let message = format!(
        "these nodes are not known to {ability}: {}; upgrade them, or remove them with `starling peers remove`",
        names.join(", ")
    );
    Err(ApiError::conflict("earlier-release", message))
}

/// Whether another live node lacks a record in the roster.
fn awaits_record(view: &View, catalog: &Catalog) -> bool {
    let roster = Roster::of(catalog);
    view.expected().any(|(id, member)| {
        *id != view.me && member.status == Status::Alive && !roster.nodes.contains_key(id)
    })
}

/// The other members of which the roster does not say that they enforce rules.
pub fn without_rules(view: &View, catalog: &Catalog) -> Vec<NodeId> {
    below_level(1, view, catalog)
}

fn below_level(level: u8, view: &View, catalog: &Catalog) -> Vec<NodeId> {
    let roster = Roster::of(catalog);
    let lacks =
        |id: &&NodeId| **id != view.me && roster.nodes.get(*id).is_none_or(|node| node.rules_level < level);
    let is_member = |id: &&NodeId| view.members[*id].status.is_in_ring() || !roster.removed.contains(*id);
    view.expected().map(|(id, _)| id).filter(lacks).filter(is_member).copied().collect()
}
