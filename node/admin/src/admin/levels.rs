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

/// How long a change waits for the first record of a live node, whose region may have yet to form its group.
const ENROLMENT_WAIT: Duration = Duration::from_secs(20);
/// How long it waits for an upgraded node to raise the level in its record.
const UPGRADE_WAIT: Duration = Duration::from_secs(3);

/// Refuses a definition with rules while the mesh has a node that would serve without them.
pub(super) async fn demand_enforcement(state: &AdminState, definition: &str) -> Answer<()> {
    let table: toml::Table = definition.parse().unwrap_or_default();
    let has = |key: &str| table.contains_key(key);
    let only_answers = has("hosts") && (has("rules") || has("routes")) && !has("origins") && !has("bucket");
    match starling_service::level::needed_by(&table) {
        (..=2, _) if only_answers => demand_level(state, 2, "understand a service without `origins`").await,
        (0, _) => Ok(()),
        (1, _) => demand_level(state, 1, "enforce rules").await,
        (level, what) => demand_level(state, level, &format!("understand `{what}`")).await,
    }
}

pub(super) async fn demand_level(state: &AdminState, level: u8, ability: &str) -> Answer<()> {
    // A node that has just joined or been upgraded is about to write its record. After the wait it counts as lacking the level.
    let view = (state.view)();
    let awaited = |catalog: &Catalog| {
        below_level(level, &view, catalog).into_iter().filter(|id| view.members[id].status == Status::Alive)
    };
    let are_enrolled = |catalog: &Catalog| {
        let roster = Roster::of(catalog);
        awaited(catalog).all(|id| roster.nodes.contains_key(&id))
    };
    let mut catalogs = state.records.watch();
    let _ = timeout(ENROLMENT_WAIT, seen(&mut catalogs, |catalog| are_enrolled(catalog))).await;
    let _ = timeout(UPGRADE_WAIT, seen(&mut catalogs, |catalog| awaited(catalog).next().is_none())).await;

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

pub(super) fn all_have_level(state: &AdminState, level: u8) -> bool {
    below_level(level, &(state.view)(), &state.records.catalog()).is_empty()
}

/// The other members of which the roster does not say that they enforce rules.
pub fn without_rules(view: &View, catalog: &Catalog) -> Vec<NodeId> {
    below_level(1, view, catalog)
}

fn below_level(level: u8, view: &View, catalog: &Catalog) -> Vec<NodeId> {
    Roster::of(catalog).members_below(level, view)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use starling_base::records::Records;
    use starling_proto::roster::{Expected, NODE};
    use tokio::time::sleep;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::admin::tests::fake::FakeNode;

    #[tokio::test(start_paused = true)]
    async fn a_change_waits_for_the_record_of_a_node_that_has_just_joined_or_been_upgraded() {
        let (_, mut state) = FakeNode::start([], &CancellationToken::new());
        let mut view = View::clone(&(state.view)());
        let other = NodeId::from_bytes([3; 32]);
        view.members.remove(&NodeId::from_bytes([2; 32]));
        view.members.update(&other, |member| member.status = Status::Alive);
        let profile = view.members[&other].profile.clone();
        let view = Arc::new(view);
        state.view = Arc::new(move || Arc::clone(&view));
        state.records = Records::in_memory();
        let enrol = async |rules_level| {
            let record = Expected {
                claim: profile.ticket.claim.clone(),
                addresses: profile.addresses,
                services: 0,
                has_left: false,
                rules_level,
                public: None,
            };
            state.records.set(NODE, &other.to_string(), Some(record.to_string()), None).await.unwrap();
        };

        let join = async {
            sleep(Duration::from_secs(10)).await;
            enrol(2).await;
        };
        tokio::join!(demand_level(&state, 2, "do it"), join).0.unwrap();
        assert_eq!(demand_level(&state, 3, "do it").await.unwrap_err().code, "earlier-release");

        let upgrade = async {
            sleep(Duration::from_secs(1)).await;
            enrol(3).await;
        };
        tokio::join!(demand_level(&state, 3, "do it"), upgrade).0.unwrap();
    }
}
