//! `/v1/lists`: the lists that rules read.

use std::time::Duration;

use axum::{
    Json,
    extract::{Path, Request},
};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_api::lists::{ListChange, ListEntries, ListEntry, ListStatus, ListsReport};
use starling_base::{access_log::timestamp, clock::unix_ms, records::CommitError, tasks::spawn_blocking};
use starling_proto::purge::EntryId;
use starling_rules::{list, redirects};
use starling_state::lists::{Entry, Feed, Lists, Origin, without_query};

use super::{
    Answer, Api, ApiError, ETag, IfMatch, JsonBody, Params, Permit,
    extract::json_within,
    review::{self, Reviewed},
    site_redirects,
};

const BODY_BYTES_MAX: usize = 8 << 20;
/// The time to read a body, or to fetch the URLs of a list and commit it.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Page {
    /// The most entries to return. The default is all.
    limit: Option<usize>,
    /// Only the entries with this text are returned and counted, whatever their letter case.
    search: Option<String>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ListEdit {
    /// Addresses, networks, AS numbers, countries or hosts.
    add: Vec<String>,
    /// The added entries expire after this time. The default is never.
    expires_in_ms: Option<u64>,
    /// Entries that a command or a limit has added.
    remove: Vec<String>,
}

pub(super) async fn list(api: Api) -> Answer<Json<ListsReport>> {
    let lists = api.state.lists()?;
    let feeds = lists.feeds();
    let protection = api.state.edge()?.protection();
    let status = |(name, entries): (String, usize)| {
        let feed = feeds.get(&name);
        let parts = protection.environment.lists.0.get(&name).into_iter().flatten();
        ListStatus {
            redirects: parts.map(|part| part.redirects.count()).sum(),
            urls: feed.iter().flat_map(|feed| &feed.urls).map(|url| without_query(url).to_owned()).collect(),
            fetched_at: feed.and_then(|feed| lists.fetched_at(&name, feed)).map(timestamp),
            name,
            entries,
        }
    };
    Ok(Json(ListsReport { lists: lists.sizes().into_iter().map(status).collect() }))
}

pub(super) async fn show(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
    Params(page): Params<Page>,
) -> Answer<(ETag, Json<ListEntries>)> {
    let is_limited = permit.services.is_some();
    if is_limited {
        site_redirects::demand_owner(&api, &permit, &name, Permit::covers)?;
    }
    let lists = known(&api, &name)?.clone();
    let found = spawn_blocking(move || {
        let mut all = lists.entries(&name);
        let tag = tag_of(&all);
        all.retain(|entry| !is_limited || redirects::is_entry(&entry.text));
        if let Some(search) = page.search.map(|text| text.to_ascii_lowercase()) {
            all.retain(|entry| entry.text.to_ascii_lowercase().contains(&search));
        }
        (all, tag)
    });
    let (all, tag) = found.await?;
    let total = all.len();
    let entries = all.into_iter().take(page.limit.unwrap_or(total)).map(|entry| ListEntry {
        entry: entry.text,
        source: entry.origin.as_str().to_owned(),
        expires_at: entry.expires.map(timestamp),
    });
    Ok((tag, Json(ListEntries { entries: entries.collect(), total })))
}

pub(super) async fn edit(
    api: Api,
    Path(name): Path<String>,
    condition: IfMatch,
    request: Request,
) -> Answer<Json<ListChange>> {
    let edit: ListEdit = json_within(request, BODY_BYTES_MAX, CHANGE_TIMEOUT).await?;
    let entries = |field, texts: &[String], spell: fn(&str) -> Result<String, String>| -> Answer<Vec<_>> {
        texts.iter().map(|text| spell(text).map_err(|why| ApiError::field(field, why))).collect()
    };
    let add = entries("add", &edit.add, list::new_entry)?;
    let mut remove = entries("remove", &edit.remove, list::entry)?;
    remove.sort_unstable();
    let present = if remove.is_empty() { Vec::new() } else { api.state.lists()?.entries(&name) };
    let mut fixed = present.iter().filter(|entry| matches!(entry.origin, Origin::File | Origin::Url));
    if let Some(entry) = fixed.find(|entry| remove.binary_search(&entry.text).is_ok()) {
        let message =
            format!("{} comes from a {}, and can only be removed there", entry.text, entry.origin.as_str());
        return Err(ApiError::field("remove", message));
    }
    // Times are shown with four digits for the year.
    let expires = edit.expires_in_ms.map(|ms| unix_ms() + ms.min(100 * 365 * 86_400_000));
    change(
        &api,
        name,
        condition,
        |lists, name| async move { lists.change(&name, add, expires, remove).await },
    )
    .await
}

pub(super) async fn follow(
    api: Api,
    Path(name): Path<String>,
    condition: IfMatch,
    JsonBody(feed): JsonBody<Feed>,
) -> Answer<Json<Reviewed<ListChange>>> {
    feed.check().map_err(|why| ApiError::field("urls", why))?;
    let (sender, notes) = tokio::sync::oneshot::channel();
    let Json(result) = change(&api, name, condition, |lists, name| async move {
        let (id, notes) = lists.follow_with_notes(&name, &feed).await?;
        // The caller may have left.
        let _ = sender.send(notes);
        Ok(Some(id))
    })
    .await?;
    Ok(Json(Reviewed { result, warnings: notes.await.unwrap_or_default() }))
}

pub(super) async fn delete(
    api: Api,
    Path(name): Path<String>,
    condition: IfMatch,
) -> Answer<Json<Reviewed<ListChange>>> {
    known(&api, &name)?;
    let warnings = review::list_deletion(&api.state, &name)?;
    let Json(result) =
        change(&api, name, condition, |lists, name| async move { lists.delete(&name).await }).await?;
    Ok(Json(Reviewed { result, warnings }))
}

/// Only the entries from commands count, since the others come and go by themselves.
fn tag_of(entries: &[Entry]) -> ETag {
    let added = entries.iter().filter(|entry| entry.origin == Origin::Command);
    let mut lines: Vec<_> =
        added.map(|entry| format!("{} {}\n", entry.text, entry.expires.unwrap_or(0))).collect();
    lines.sort_unstable();
    ETag::of(Some(&lines.concat()))
}

fn known<'a>(api: &'a Api, name: &str) -> Answer<&'a Lists> {
    let lists = api.state.lists()?;
    lists
        .sizes()
        .contains_key(name)
        .then_some(lists)
        .ok_or_else(|| ApiError::not_found(format!("there is no list {name:?}")))
}

pub(super) async fn change<F: Future<Output = Result<Option<EntryId>, CommitError>> + Send + 'static>(
    api: &Api,
    name: String,
    condition: IfMatch,
    operation: impl FnOnce(Lists, String) -> F,
) -> Answer<Json<ListChange>> {
    list::check_name(&name).map_err(|why| ApiError::field("name", why))?;
    let lists = api.state.lists()?;
    if condition.is_given() {
        condition.check(&tag_of(&lists.entries(&name)))?;
    }
    let id = api.state.operations.run(CHANGE_TIMEOUT, operation(lists.clone(), name.clone())).await?;
    let (complete, missing) = match &id {
        Some(id) => api.applied(id.clone()).await,
        None => (true, Vec::new()),
    };
    let entries = lists.sizes().get(&name).copied().unwrap_or(0);
    Ok(Json(ListChange { name, entries, id: id.map(|id| id.to_string()), complete, missing }))
}
