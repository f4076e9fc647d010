//! Refuses a change that a node of an earlier release would not enforce.

use starling_link::rpc::ask_each;
use starling_proto::{NodeId, members::View, purge::Catalog, roster::Roster};

use super::{AdminState, Answer, ApiError};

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
    let Some(edge) = &state.edge else { return Ok(()) };
    let view = (state.view)();
    // A node that has just joined is not in the roster yet.
    let ask = |id| async move { (edge.rules_level(id).await < level).then_some(id) };
    let lacking = ask_each(below_level(level, &view, &state.records.catalog()), ask).await;
    let names: Vec<_> = lacking.iter().flatten().map(|id| view.name_of(id)).collect();
    if names.is_empty() {
        return Ok(());
    }
    let message = format!(
        "these nodes are not known to {ability}: {}; upgrade them, or remove them with `starling peers remove`",
        names.join(", ")
    );
    Err(ApiError::conflict("earlier-release", message))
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
