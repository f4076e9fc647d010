//! `/v1/invites`: the tokens with which machines join the mesh.

use axum::{Json, extract::Path};
use futures_util::FutureExt;
use http::{HeaderName, StatusCode, header};
use starling_api::invites::{InviteList, InviteStatus, NewInvite};
use starling_base::access_log::timestamp;
use starling_proto::{Authority, NodeId, UnixMs};
use starling_state::invites::{Invite, InviteToken, Invites, Limit, USES_MAX};

use super::{
    Answer, Api, ApiError, JsonBody, Permit,
    operations::SET_TIMEOUT,
    people::issued::{IssuedKind, attribute},
};

const ADDRESSES_MAX: usize = 8;
const ADDRESS_BYTES_MAX: usize = 260;

pub(super) async fn list(api: Api) -> Json<InviteList> {
    Json(InviteList { invites: all(&api).collect() })
}

pub(super) async fn create(
    api: Api,
    permit: Permit,
    JsonBody(new): JsonBody<NewInvite>,
) -> Answer<(StatusCode, ([(HeaderName, &'static str); 1], Json<InviteStatus>))> {
    let uses = checked_uses(&new)?;
    let conflict = |message| ApiError::conflict("unsupported", message);
    let cluster = api.state.cluster.ok_or_else(|| {
        conflict(
            "this node is not part of a cluster: `starling cluster create` makes it the first node of one",
        )
    })?;
    let (view, invites) = ((api.state.view)(), Invites(api.state.records.clone()));
    let mut signers: Vec<NodeId> =
        cluster.is_signer.then_some(view.me).into_iter().chain(invites.signers(&view)).collect();
    let first = *signers.first().ok_or_else(|| {
        conflict("no live node holds the cluster key: give one `node.cluster_key`, or sign a ticket with `starling cluster admit`")
    })?;
    // Any member refers a machine to the nodes that hold the key by then.
    let others = view.members.iter().filter(|(id, member)| member.is_durable() && !signers.contains(id));
    signers.extend(others.map(|(id, _)| *id).collect::<Vec<_>>());
    signers.truncate(if uses.is_some() { 1 } else { ADDRESSES_MAX });
    let mut addresses = new.addresses;
    if addresses.is_empty() {
        let members = signers.iter().filter_map(|id| view.members.get(id));
        addresses.extend(members.map(|member| member.profile.addresses.mesh.to_string()));
    }

    let now = api.state.clock.wall_ms();
    let expires_ms = now.saturating_add(new.lifetime_ms.unwrap_or(3_600_000));
    let limit = uses.map(|uses| Limit { uses, signer: first.to_string() });
    let create = async move { invites.create_for(new.cache, limit, expires_ms, now).await }.boxed();
    let (id, secret, entry) = api.state.operations.run(SET_TIMEOUT, create).await?;
    let entry = attribute(&api, &permit, IssuedKind::Invite, &id).await?.unwrap_or(entry);
    // The signer must know the invite before a machine presents it.
    api.applied(entry).await;
    let token = Some(InviteToken { cluster: cluster.id, secret, addresses }.to_string());
    let invite = InviteStatus { token, ..one(&api, &id)? };
    Ok((StatusCode::CREATED, ([(header::CACHE_CONTROL, "no-store")], Json(invite))))
}

pub(super) async fn revoke(api: Api, Path(id): Path<String>) -> Answer<Json<InviteStatus>> {
    let (invites, now, revoked) = (Invites(api.state.records.clone()), api.state.clock.wall_ms(), id.clone());
    let revoke = async move { invites.revoke(&revoked, now).await }.boxed();
    if let Some(entry) = api.state.operations.run(SET_TIMEOUT, revoke).await? {
        api.applied(entry).await;
    }
    one(&api, &id).map(Json)
}

/// Returns the limit of uses.
fn checked_uses(invite: &NewInvite) -> Answer<Option<usize>> {
    if invite.uses.is_some_and(|uses| invite.reusable || !(1..=USES_MAX).contains(&uses)) {
        return Err(ApiError::field(
            "uses",
            format!("give 1 to {USES_MAX} uses, or make the invite reusable"),
        ));
    }
    if invite.lifetime_ms == Some(0) {
        return Err(ApiError::field("lifetime_ms", "the lifetime must be above zero"));
    }
    let is_valid = |text: &String| {
        text.len() <= ADDRESS_BYTES_MAX
            && Authority::parse(text).is_some_and(|address| address.port().is_some())
    };
    if invite.addresses.len() > ADDRESSES_MAX || !invite.addresses.iter().all(is_valid) {
        return Err(ApiError::field(
            "addresses",
            format!("give at most {ADDRESSES_MAX} addresses, each as HOST:PORT"),
        ));
    }
    Ok((!invite.reusable).then_some(invite.uses.unwrap_or(1)))
}

fn one(api: &Api, id: &str) -> Answer<InviteStatus> {
    all(api)
        .find(|invite| invite.id == id)
        .ok_or_else(|| ApiError::not_found(format!("there is no invite {id:?}")))
}

fn all(api: &Api) -> impl Iterator<Item = InviteStatus> {
    let (invites, now) = (Invites(api.state.records.clone()), api.state.clock.wall_ms());
    invites.list().into_iter().map(move |(id, invite)| {
        let (cache, Invite { expires_ms, limit, is_revoked, .. }) = (invite.is_for_caches(), invite);
        let (uses, used_by) = (limit.map(|limit| limit.uses), invites.uses(&id).names());
        let state = match () {
            () if is_revoked => "revoked",
            () if uses.is_some_and(|uses| used_by.len() >= uses) => "used",
            () if expires_ms <= now => "expired",
            () => "open",
        };
        let expires_at = (expires_ms != UnixMs::MAX).then(|| timestamp(expires_ms));
        InviteStatus { id, state: state.to_owned(), expires_at, uses, used_by, token: None, cache }
    })
}
