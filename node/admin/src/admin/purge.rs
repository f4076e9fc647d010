//! The handlers for purges and receipts. URLs are normalised like cache keys, so that a purge matches exactly the
//! objects that would serve a request for the same URL.

mod mistakes;
pub(super) mod names;
pub(super) mod preview;

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Json,
    extract::{Path, State, rejection::PathRejection},
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_proto::{
    cache::{purging, tags},
    purge::{Change, EntryId, Mode, Purge, Selector},
};
use starling_service::purge::add_written;

use super::{
    Answer, Api, ApiError, PurgeBody, PurgeReceipt, PurgeRequest, PurgesReport, ServiceView, ServiceViews,
    Wait,
    auth::Permit,
    extract::{JsonBody, Params},
};

use names::{host_name, split};

/// Selectors in one purge; more are sent as several purges.
const SELECTORS_MAX: usize = 1000;
/// All text of one purge, in bytes: it is one entry of the region's log, and travels in one message.
const PURGE_BYTES_MAX: usize = 256 << 10;
/// The field that carries an idempotency key (draft-ietf-httpapi-idempotency-key-header).
pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const KEY_BYTES_MAX: usize = 255;
const TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

pub(super) async fn create(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    headers: HeaderMap,
    JsonBody(mut body): JsonBody<PurgeBody>,
) -> Answer<(StatusCode, Json<PurgeReceipt>)> {
    take_key(&mut body, &headers)?;
    let services = Arc::clone(&api.state.services.borrow());
    let receipt = api.purge(checked(body, &services, &permit)?).await?;
    Ok((if receipt.id.is_some() { StatusCode::OK } else { StatusCode::ACCEPTED }, Json(receipt)))
}

/// A receipt does not show what was purged, so the token of any service may read it.
pub(super) async fn receipt(
    State(api): State<Api>,
    path: Result<Path<String>, PathRejection>,
    Params(query): Params<ReceiptQuery>,
) -> Answer<Json<PurgeReceipt>> {
    let Path(text) = path.map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, "id", error.body_text()))?;
    let (id, (wait, timeout)) = (id(&text)?, query.wait()?);
    let receipt = api.receipt(id, wait, timeout).await?;
    receipt.map(Json).ok_or_else(|| ApiError::not_found(format!("no purge {text} is known here")))
}

pub(super) async fn receipts(State(api): State<Api>) -> Answer<Json<PurgesReport>> {
    Ok(Json(PurgesReport { purges: api.state.purges.receipts() }))
}

/// Like [`request`], but it also refuses a purge that would not match what its sender means.
fn checked(mut body: PurgeBody, services: &ServiceViews, permit: &Permit) -> Answer<PurgeRequest> {
    mistakes::split_tags(&mut body);
    let request = request(&body, services, permit)?;
    mistakes::check(&body, services, &request.service)?;
    Ok(request)
}

/// Validates a purge and turns it into selectors. Errors name only the services that the permit covers.
pub(super) fn request(
    body: &PurgeBody,
    services: &ServiceViews,
    permit: &Permit,
) -> Result<PurgeRequest, ApiError> {
    let count = body.urls.len() + body.tags.len() + body.hosts.len() + body.prefixes.len();
    if count == 0 && !body.all {
        let message = "the purge has no selector: give urls, tags, hosts, prefixes or all";
        return Err(ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "empty", message));
    }
    if count > SELECTORS_MAX {
        let message = format!("{count} selectors are too many for one purge: send at most {SELECTORS_MAX}");
        return Err(ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "too-many", message));
    }
    let service = service_of(body, services, permit)?;
    let mut selectors = Vec::with_capacity(count + 1);
    for (number, url) in body.urls.iter().enumerate() {
        let (authority, path) = split(url).map_err(|why| ApiError::field(format!("urls[{number}]"), why))?;
        selectors.extend(purging::url(&authority, &path, &service.key));
    }
    for (number, tag) in body.tags.iter().enumerate() {
        let purged = tags::purged_by(tag).map_err(|why| ApiError::field(format!("tags[{number}]"), why))?;
        selectors.extend(purged.into_iter().map(Selector::Tag));
    }
    for (number, host) in body.hosts.iter().enumerate() {
        let (name, path) = split(host).map_err(|why| ApiError::field(format!("hosts[{number}]"), why))?;
        if path != "/" || host.contains("://") {
            let message = "a host has neither scheme nor path; for a path use prefixes";
            return Err(ApiError::field(format!("hosts[{number}]"), message));
        }
        selectors.push(Selector::Host(host_name(&name)));
    }
    for (number, prefix) in body.prefixes.iter().enumerate() {
        let wrong = |why| ApiError::field(format!("prefixes[{number}]"), why);
        let (authority, path) = split(prefix.trim_end_matches('*')).map_err(wrong)?;
        if path.contains('?') {
            let why =
                "a prefix ends before the query, and is for all queries: leave out `?` and what follows it";
            return Err(wrong(why.to_owned()));
        }
        selectors.extend(purging::prefix(&authority, &path, &service.key));
    }
    if body.all {
        selectors.push(Selector::Service);
    }
    if selectors.len() > Purge::SELECTORS_MAX {
        let message = format!("{} names are too many for one purge: send several", selectors.len());
        return Err(ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "too-many", message));
    }
    let timeout = timeout(body.timeout_ms)?;
    let mode = if body.soft { Mode::Soft } else { Mode::Hard };
    let purge = Purge { service: service.name.clone(), selectors, mode };
    let key = body.idempotency_key.as_deref().map(|key| idempotency(key, &purge)).transpose()?;
    let change = Change::Purge(purge.clone());
    let bytes = change.text_bytes();
    if bytes > PURGE_BYTES_MAX {
        let message = format!(
            "{bytes} bytes of names are too many for one purge: send at most {PURGE_BYTES_MAX}, or several purges"
        );
        return Err(ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "too-large", message));
    }
    let Purge { service: name, mut selectors, mode } = purge;
    // They count for no limit of the caller's, and may be much longer than their keys.
    let mut room = PURGE_BYTES_MAX;
    for (authority, path) in body.urls.iter().filter_map(|url| split(url).ok()) {
        let Some(left) = room.checked_sub(authority.len() + path.len()) else { continue };
        room = left;
        add_written(&mut selectors, &authority, &path, &service.key);
    }
    Ok(PurgeRequest { service: name, selectors, mode, wait: body.wait, timeout, key })
}

fn timeout(ms: Option<u64>) -> Result<Duration, ApiError> {
    let timeout = ms.map_or(TIMEOUT, Duration::from_millis);
    if timeout > TIMEOUT_MAX {
        return Err(ApiError::field("timeout_ms", format!("the limit is {}", TIMEOUT_MAX.as_millis())));
    }
    Ok(timeout)
}

/// Copies the idempotency key from the header into the body.
fn take_key(body: &mut PurgeBody, headers: &HeaderMap) -> Result<(), ApiError> {
    let wrong = |why: &str| ApiError::field(IDEMPOTENCY_KEY.as_str(), why);
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(()) };
    if values.next().is_some() {
        return Err(wrong("the header appears more than once"));
    }
    let key = header_key(value).ok_or_else(|| wrong("write it as text in quotes, such as \"8e03978e\""))?;
    match &body.idempotency_key {
        Some(other) if *other != key => Err(wrong("the body has another idempotency_key: give one of them")),
        _ => {
            body.idempotency_key = Some(key);
            Ok(())
        }
    }
}

/// The draft demands a string of RFC 8941 section 3.3.3. Many clients omit the quotes, so they are optional.
fn header_key(value: &HeaderValue) -> Option<String> {
    let text = value.to_str().ok()?.trim();
    let Some(rest) = text.strip_prefix('"') else {
        return (!text.contains(['"', '\\'])).then(|| text.to_owned());
    };
    let inner = rest.strip_suffix('"')?;
    let mut key = String::with_capacity(inner.len());
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => key.push(chars.next().filter(|c| matches!(c, '"' | '\\'))?),
            '"' => return None,
            c => key.push(c),
        }
    }
    Some(key)
}

/// Hashes the key with the service, the mode and the sorted selectors, so that a reused key never suppresses a
/// different purge. Each text is prefixed with its length, which keeps the input unambiguous.
fn idempotency(key: &str, purge: &Purge) -> Result<u128, ApiError> {
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        let message = format!("found {} bytes, but a key has 1 to {KEY_BYTES_MAX}", key.len());
        return Err(ApiError::field("idempotency_key", message));
    }
    let mut selectors: Vec<(u8, &str)> = purge
        .selectors
        .iter()
        .map(|selector| match selector {
            Selector::Url(url) => (0, url.as_str()),
            Selector::Tag(tag) => (1, tag.as_str()),
            Selector::Host(host) => (2, host.as_str()),
            Selector::Prefix(prefix) => (3, prefix.as_str()),
            Selector::Service => (4, ""),
        })
        .collect();
    selectors.sort_unstable();
    let mode = match purge.mode {
        Mode::Hard => 0,
        Mode::Soft => 1,
    };
    let mut hasher = blake3::Hasher::new();
    for (kind, text) in [(mode, key), (0, purge.service.as_str())].into_iter().chain(selectors) {
        hasher.update(&[kind]).update(&(text.len() as u64).to_be_bytes()).update(text.as_bytes());
    }
    let hash = hasher.finalize();
    let half = hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
    // 0 stands for no key.
    Ok(u128::from_be_bytes(*half).max(1))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReceiptQuery {
    /// The state to wait for. Without it, the node answers at once.
    #[schemars(with = "Option<String>", extend("enum" = ["applied", "fenced"]))]
    wait: Option<Wait>,
    /// The longest wait. It requires `wait`.
    #[schemars(range(max = 60_000), extend("default" = 5_000))]
    timeout_ms: Option<u64>,
}

impl ReceiptQuery {
    /// The state to wait for, and the timeout.
    pub fn wait(&self) -> Result<(Wait, Duration), ApiError> {
        match self.wait {
            Some(wait @ (Wait::Applied | Wait::Fenced)) => Ok((wait, timeout(self.timeout_ms)?)),
            Some(Wait::Accepted | Wait::Committed) => {
                let message =
                    "a purge with an id is already committed: wait for `applied` or `fenced`, or for nothing";
                Err(ApiError::field("wait", message))
            }
            None if self.timeout_ms.is_some() => {
                Err(ApiError::field("timeout_ms", "a timeout needs a state to wait for: give `wait` too"))
            }
            None => Ok((Wait::Committed, Duration::ZERO)),
        }
    }
}

/// The id of a purge, as a path names it.
pub(super) fn id(text: &str) -> Result<EntryId, ApiError> {
    let is_plain =
        text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b':' | b'/'));
    let id = text.parse::<EntryId>().map_err(|error| error.to_string());
    id.and_then(|id| {
        let is_one = is_plain && !id.region.as_str().contains('/');
        is_one.then_some(id).ok_or_else(|| format!("{text:?} names no purge: an id is `region/epoch/index`"))
    })
    .map_err(|message| ApiError::new(StatusCode::BAD_REQUEST, "id", message))
}

/// Picks the named service, else the service of all hosts in the body, else `default`, else the only one that the
/// permit covers.
fn service_of<'a>(
    body: &PurgeBody,
    services: &'a ServiceViews,
    permit: &Permit,
) -> Result<&'a ServiceView, ApiError> {
    if let Some(name) = &body.service {
        // This check comes first, so that a token cannot learn which other services exist.
        permit.demand(name)?;
        return services.get(name).ok_or_else(|| {
            ApiError::field(
                "service",
                format!("there is no service {name:?}: {}", names(&permit.covered(services))),
            )
        });
    }
    let named = [("urls", &body.urls), ("prefixes", &body.prefixes), ("hosts", &body.hosts)];
    let named =
        named.into_iter().flat_map(|(list, items)| items.iter().enumerate().map(move |item| (list, item)));
    let mut found: Option<&ServiceView> = None;
    for (list, (number, url)) in named {
        let (authority, _) = split(url).map_err(|why| ApiError::field(format!("{list}[{number}]"), why))?;
        let host = host_name(&authority);
        // The lookup ignores the permit, because a client's request for this host would ignore it too.
        let Some(service) = services.for_host(&host) else {
            return Err(ApiError::field(
                "service",
                format!("no service has the host {host:?}: {}", names(&permit.covered(services))),
            ));
        };
        if !permit.covers(&service.name) {
            let message = format!("this token is not for the service that has the host {host:?}");
            return Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden", message));
        }
        if found.is_some_and(|other| other.name != service.name) {
            let message = "the URLs belong to several services: send one purge for each";
            return Err(ApiError::field("service", message));
        }
        found = Some(service);
    }
    let only = || {
        let mut covered = permit.covered(services);
        covered.retain(|service| !super::dashboard::is_served_by(service));
        if let [only] = covered[..] { Some(only) } else { None }
    };
    found.or_else(|| services.get("default").filter(|_| permit.covers("default"))).or_else(only).ok_or_else(
        || {
            ApiError::field(
                "service",
                format!("which service is meant? {}", names(&permit.covered(services))),
            )
        },
    )
}

fn names(services: &[&ServiceView]) -> String {
    const NAMED_MAX: usize = 20;
    let names: Vec<&str> = services.iter().take(NAMED_MAX).map(|service| service.name.as_str()).collect();
    format!(
        "the services are {}{}",
        names.join(", "),
        if services.len() > NAMED_MAX { ", and more" } else { "" }
    )
}
