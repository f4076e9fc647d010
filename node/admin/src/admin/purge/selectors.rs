//! Validates a purge and turns it into selectors. URLs are normalised like cache keys, so that a purge matches exactly the
//! objects that would serve a request for the same URL.

use std::time::Duration;

use http::StatusCode;
use starling_api::purge::PurgeBody;
use starling_cluster::purges::Timeouts;
use starling_inputs::urls::{host_name, split};
use starling_proto::{
    cache::{purging, tags},
    purge::{Change, Mode, Purge, Selector},
};
use starling_service::purge::add_written;

use super::mistakes;
use crate::admin::{
    Answer, ApiError, Permit, PurgeRequest, ServiceView, ServiceViews, dashboard_service::is_dashboard,
};

/// Selectors in one purge; more are sent as several purges.
const SELECTORS_MAX: usize = 1000;
/// All text of one purge, in bytes: it is one entry of the region's log, and travels in one message.
const PURGE_BYTES_MAX: usize = 256 << 10;
const KEY_BYTES_MAX: usize = 255;

/// Like [`request`], but it also refuses a purge that would not match what its sender means.
pub(super) fn checked(
    mut body: PurgeBody,
    services: &ServiceViews,
    permit: &Permit,
    timeouts: Timeouts,
) -> Answer<PurgeRequest> {
    mistakes::split_tags(&mut body);
    let request = request(&body, services, permit, timeouts)?;
    mistakes::check(&body, services, &request.service)?;
    Ok(request)
}

/// Validates a purge and turns it into selectors. Errors name only the services that the permit covers.
pub(crate) fn request(
    body: &PurgeBody,
    services: &ServiceViews,
    permit: &Permit,
    timeouts: Timeouts,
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
    let timeout = named_timeout(body.timeout_ms)?.unwrap_or(timeouts.default_for(body.wait));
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

/// Checks the timeout that a request names, if it names one.
pub(super) fn named_timeout(ms: Option<u64>) -> Result<Option<Duration>, ApiError> {
    let timeout = ms.map(Duration::from_millis);
    if timeout > Some(Timeouts::MAX) {
        return Err(ApiError::field("timeout_ms", format!("the limit is {}", Timeouts::MAX.as_millis())));
    }
    Ok(timeout)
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
            return Err(ApiError::forbidden(message));
        }
        if found.is_some_and(|other| other.name != service.name) {
            let message = "the URLs belong to several services: send one purge for each";
            return Err(ApiError::field("service", message));
        }
        found = Some(service);
    }
    let only = || {
        let mut covered = permit.covered(services);
        covered.retain(|service| !is_dashboard(service));
        if let [only] = covered[..] { Some(only) } else { None }
    };
    let default = services.get("default").filter(|service| permit.covers(&service.name));
    found.or(default).or_else(only).ok_or_else(|| {
        ApiError::field("service", format!("which service is meant? {}", names(&permit.covered(services))))
    })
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
