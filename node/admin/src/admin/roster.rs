//! The handlers that take nodes and regions out of the mesh or choose the ordering region, and the check that says when a node may go.

use std::time::Duration;

use axum::{Json, extract::Path};
use futures_util::FutureExt;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::regions::{Recovery, RegionList};
use starling_cluster::roster::{CommandError, Order, RosterManager};
use starling_state::invites::{Invites, SHARE_KEY};

use super::{
    AdminState, Answer, Api, ApiError, Empty, JsonBody, audit, calls::NodeCall, levels::demand_level,
};

/// The time that a region's Raft group has to remove a member.
pub const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);
/// A change of the roster is one commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Releases below this level of the roster always send changes to the first region by name.
const ORDER_LEVEL: u8 = 3;
const RECOVER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OrderChoice {
    /// The region that is to order changes while it is available and not slow.
    region: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Revoked {
    /// The id of the node.
    id: String,
}

impl AdminState {
    fn roster(&self) -> Answer<RosterManager> {
        self.roster.clone().ok_or_else(|| ApiError::not_found("this node is not part of a mesh"))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RecoverCall {}

impl NodeCall for RecoverCall {
    const PATH: &[&str] = &["recover"];
    type Reply = Recovery;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let roster = state.roster()?;
        let recover = async move { roster.recover(RECOVER_TIMEOUT).await }.boxed();
        Ok(Recovery { before: state.operations.run(RECOVER_TIMEOUT + COMMIT_TIMEOUT, recover).await? })
    }
}

pub(super) async fn remove_peer(api: Api, Path(node): Path<String>) -> Answer<Json<Empty>> {
    let view = (api.state.view)();
    if view.named(&node).next().is_some() && view.named(&node).all(|(_, member)| member.status.is_in_ring()) {
        let message = format!("{node} is alive: stop it first");
        return Err(ApiError::conflict("alive", message));
    }
    let unknown = ApiError::not_found(format!(
        "no node {node:?} is known here, and the region's group has no such member"
    ));
    let Some(roster) = api.state.roster.clone() else { return Err(unknown) };
    let remove = async move { roster.remove(&node, REMOVE_TIMEOUT).await };
    let was_known = api.state.operations.run(REMOVE_TIMEOUT + COMMIT_TIMEOUT, remove).await?;
    was_known.then_some(Json(Empty {})).ok_or(unknown)
}

pub(super) async fn revoke(api: Api, Path(node): Path<String>, _: JsonBody<Empty>) -> Answer<Json<Revoked>> {
    let roster = api.state.roster()?;
    let id = api.state.operations.run(COMMIT_TIMEOUT, async move { roster.revoke(&node).await }).await?;
    Ok(Json(Revoked { id: id.to_string() }))
}

pub(super) async fn regions(api: Api) -> Json<RegionList> {
    let roster = api.state.roster.as_ref();
    let regions = roster.map(RosterManager::regions).unwrap_or_default();
    Json(RegionList { regions, order: roster.map(RosterManager::order) })
}

pub(super) async fn choose_order(
    api: Api,
    JsonBody(OrderChoice { region }): JsonBody<OrderChoice>,
) -> Answer<Json<Order>> {
    audit::note(None, format!("region {region}"));
    demand_level(&api.state, ORDER_LEVEL, "follow the choice of an ordering region").await?;
    set_order(&api, Some(region)).await
}

pub(super) async fn reset_order(api: Api) -> Answer<Json<Order>> {
    set_order(&api, None).await
}

async fn set_order(api: &Api, region: Option<String>) -> Answer<Json<Order>> {
    let roster = api.state.roster()?;
    let id =
        api.state.operations.run(COMMIT_TIMEOUT, async move { roster.choose_order(region).await }).await?;
    api.applied(id).await;
    Ok(Json(api.state.roster()?.order()))
}

pub(super) async fn retire(api: Api, Path(region): Path<String>) -> Answer<Json<Empty>> {
    let roster = api.state.roster()?;
    api.state.operations.run(COMMIT_TIMEOUT, async move { roster.retire(&region).await }).await?;
    Ok(Json(Empty {}))
}

pub(super) async fn recover(
    api: Api,
    Path(region): Path<String>,
    _: JsonBody<Empty>,
) -> Answer<Json<Recovery>> {
    let view = (api.state.view)();
    if view.members.get(&view.me).is_some_and(|me| me.profile.ticket.claim.region == region) {
        return RecoverCall {}.run(&api.state).await.map(Json);
    }
    let nodes = view.nearest_in(&region);
    let node =
        nodes.first().ok_or_else(|| ApiError::not_found(format!("region {region:?} has no live node")))?;
    let recovery = api.state.relay(*node, RecoverCall {}, RECOVER_TIMEOUT + 2 * COMMIT_TIMEOUT).await;
    recovery.map(Json).map_err(|why| ApiError::conflict("conflict", why.to_string()))
}

pub(super) async fn removable(api: Api) -> Answer<Json<Empty>> {
    let Some(roster) = &api.state.roster else { return Ok(Json(Empty {})) };
    let (mut needs, of_buckets, has_handed_over) = tokio::join!(
        roster.needs().boxed(),
        api.state.buckets.needs().boxed(),
        api.state.certificates.hand_over()
    );
    needs.extend(of_buckets);
    needs.extend((!has_handed_over).then(|| "no other node has its certificates yet".to_owned()));
    let code = if needs.is_empty() { "last-signer" } else { "needed" };
    let (view, invites) = ((api.state.view)(), Invites(api.state.records.clone()));
    if api.state.cluster.is_some_and(|cluster| cluster.is_signer)
        && view.members.len() > 1
        && invites.signers(&view).is_empty()
    {
        needs.push(format!("no other live node holds the cluster key: {SHARE_KEY}"));
    }
    if needs.is_empty() {
        return Ok(Json(Empty {}));
    }
    let message = format!("the mesh still needs this node: {}", needs.join("; "));
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code, message))
}

impl From<CommandError> for ApiError {
    fn from(error: CommandError) -> Self {
        let message = error.to_string();
        match error {
            CommandError::Unknown(_) => Self::not_found(message),
            CommandError::Conflict(_) => Self::new(StatusCode::CONFLICT, "conflict", message),
            CommandError::Unfinished(_) => Self::unavailable(message),
            CommandError::Commit(error) => Self { message, ..error.into() },
        }
    }
}
