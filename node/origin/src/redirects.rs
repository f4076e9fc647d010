//! Follows an origin's redirects to the hosts that the operator has listed.

use std::{collections::VecDeque, net::IpAddr};

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use parking_lot::Mutex;
use starling_proto::{
    Authority, HostPattern,
    cache::{directives::Directives, range::ContentRange},
};

use super::{
    FetchError, OriginSettings, Pool, PoolSettings, Request, Response, request::empty, target::Outgoing,
};

/// This field of a request lists what the response keeps of the origin's redirect. It passes relays, and reaches no origin.
pub const KEEP: &str = "starling-keep-from-redirect";
/// This word in that list says that the origin is asked about each visitor, so a private redirect leaves the file storable.
pub const CHECKED: &str = "(checked)";
/// This word says that the request is such a check, which needs only the head of the file.
pub const CHECK: &str = "(check)";
/// With either word, this field marks a response whose validators are those of a storage.
pub const FOLLOWED: &str = "starling-followed";
/// The range of a GET that stands in for a HEAD.
pub const FIRST_BYTE: &str = "bytes=0-0";
/// `cache-control` in that list stands for all of these.
const OF_LIFETIME: [&str; 7] =
    ["cache-control", "cdn-cache-control", "surrogate-control", "expires", "pragma", "age", "date"];

const REDIRECTS_MAX: usize = 5;
/// Connections are kept to this many hosts.
const POOLS_MAX: usize = 32;

/// The request's fields that another host gets. The others may hold a visitor's or the operator's credentials.
const SENT_ON: [HeaderName; 9] = [
    header::ACCEPT,
    header::ACCEPT_ENCODING,
    header::IF_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_NONE_MATCH,
    header::IF_RANGE,
    header::IF_UNMODIFIED_SINCE,
    header::RANGE,
    header::USER_AGENT,
];

pub(super) struct Redirects {
    settings: PoolSettings,
    /// By scheme and authority, the oldest first.
    pools: Mutex<VecDeque<(String, Pool)>>,
}

impl Redirects {
    pub(super) fn of(settings: &PoolSettings) -> Option<Self> {
        settings.follows_redirects().then(|| Self { settings: settings.clone(), pools: Mutex::default() })
    }

    pub(super) async fn follow(
        &self,
        mut response: Response,
        outgoing: &Outgoing,
        client: IpAddr,
        kept: Option<Vec<u8>>,
    ) -> Result<Response, FetchError> {
        if !matches!(outgoing.method, Method::GET | Method::HEAD) || !outgoing.is_safe_and_bodyless() {
            return Ok(response);
        }
        let kept = kept.as_ref().and_then(|names| str::from_utf8(names).ok()).unwrap_or_default().split(' ');
        let [is_check, is_checked] = [CHECK, CHECKED].map(|word| kept.clone().any(|one| one == word));
        let (mut first, mut is_private) = (None, false);
        for _ in 0..REDIRECTS_MAX {
            let Some((pool, host, path_and_query)) = self.target_of(&response) else { break };
            let sent = outgoing.headers.to_map();
            let sent_on = || sent.iter().filter(|(name, _)| SENT_ON.contains(name));
            let request = |method| Request {
                method,
                path_and_query: path_and_query.clone(),
                host: host.clone(),
                headers: sent_on().map(|(name, value)| (name.clone(), value.clone())).collect(),
                body: empty(),
                body_bytes: Some(0),
                client,
                upgrade: None,
                interim: None,
            };
            let redirect = std::mem::take(&mut response.headers);
            drop(response);
            response = match is_check || outgoing.method == Method::HEAD {
                true => head_at(&pool, request(Method::HEAD), request(Method::GET)).await?,
                false => pool.fetch(request(Method::GET)).await?,
            };
            inherit(&redirect, &mut response.headers);
            response.headers.extend(self.own_path(&redirect).map(|path| (header::CONTENT_LOCATION, path)));
            is_private |= is_personal(&redirect);
            first.get_or_insert(redirect);
        }
        // An error of the storage must not get the lifetime of the file.
        if let Some(redirect) = first.filter(|_| response.status.is_success() || response.status == 304) {
            let has_lifetime = !is_personal(&response.headers);
            kept.filter(|name| has_lifetime || !OF_LIFETIME.contains(name))
                .for_each(|name| keep(name, &redirect, &mut response.headers));
            if is_check || is_checked {
                response.headers.insert(FOLLOWED, HeaderValue::from_static("1"));
            }
        }
        // The storage does not know that a download is personal.
        if is_private && !is_checked {
            response.headers.remove("cdn-cache-control");
            response.headers.remove("surrogate-control");
            response.headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("private, no-store"));
        }
        Ok(response)
    }

    pub(super) fn pools(&self) -> Vec<Pool> {
        self.pools.lock().iter().map(|(_, pool)| pool.clone()).collect()
    }

    /// The path of a redirect that leads back to one of the origins. The service's guards apply to it.
    fn own_path(&self, redirect: &HeaderMap) -> Option<HeaderValue> {
        let url = redirect.get(header::LOCATION)?.to_str().ok()?.split('?').next()?;
        let mut paths = self
            .settings
            .origins
            .iter()
            .filter_map(|origin| url.strip_prefix(origin.url.trim_end_matches('/')));
        paths.find(|path| path.starts_with('/'))?.parse().ok()
    }

    /// The pool, host and target of a redirect that is to be followed.
    fn target_of(&self, response: &Response) -> Option<(Pool, String, String)> {
        matches!(response.status.as_u16(), 301..=303 | 307 | 308).then_some(())?;
        let location: Uri = response.headers.get(header::LOCATION)?.to_str().ok()?.parse().ok()?;
        let scheme = location.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
        let host = Authority::parse(location.authority()?.as_str())?
            .without_default_port()
            .as_str()
            .to_ascii_lowercase();
        if !self.settings.follow_redirects.iter().any(|pattern| HostPattern(pattern).matches(&host)) {
            return None;
        }
        // A signature covers the host as it was written.
        let written = location.authority()?.to_string();
        let target = location.path().to_owned()
            + &location.query().map(|query| format!("?{query}")).unwrap_or_default();
        Some((self.pool(format!("{scheme}://{written}"))?, written, target))
    }

    fn pool(&self, url: String) -> Option<Pool> {
        let mut pools = self.pools.lock();
        if let Some((_, pool)) = pools.iter().find(|(known, _)| *known == url) {
            return Some(pool.clone());
        }
        let PoolSettings {
            connect_timeout, head_timeout, body_idle_timeout, tls_verify, ref ca_file, ..
        } = self.settings;
        let (origins, ca_file) = (vec![OriginSettings::at(&url).ok()?], ca_file.clone());
        let settings = PoolSettings {
            origins,
            connect_timeout,
            head_timeout,
            body_idle_timeout,
            ca_file,
            tls_verify,
            ..PoolSettings::default()
        };
        let pool = Pool::build(settings).ok()?;
        if pools.len() == POOLS_MAX {
            pools.pop_front();
        }
        pools.push_back((url, pool.clone()));
        Some(pool)
    }
}

/// The head of a file, also if its URL is signed only for GET.
async fn head_at(pool: &Pool, head: Request, mut get: Request) -> Result<Response, FetchError> {
    let mut response = pool.fetch(head).await?;
    if !matches!(response.status.as_u16(), 400 | 401 | 403 | 405 | 501) {
        return Ok(response);
    }
    get.headers.remove(header::IF_RANGE);
    get.headers.insert(header::RANGE, HeaderValue::from_static(FIRST_BYTE));
    Response { status: response.status, headers: response.headers, .. } = pool.fetch(get).await?;
    let range = response.headers.remove(header::CONTENT_RANGE);
    let total = match response.status.as_u16() {
        206 => range.and_then(|range| ContentRange::parse(&range)?.total),
        416 => Some(0),
        _ => return Ok(response),
    };
    response.status = StatusCode::OK;
    for name in ["content-digest", "content-length", "content-md5", "transfer-encoding"] {
        response.headers.remove(name);
    }
    response.headers.extend(total.map(|total| (header::CONTENT_LENGTH, HeaderValue::from(total))));
    Ok(response)
}

fn is_personal(headers: &HeaderMap) -> bool {
    let (directives, _) = Directives::governing(headers, true);
    directives.no_store || directives.private.is_whole()
}

/// A field that the redirect lacks stays as the storage sent it, unless it belongs to the lifetime.
fn keep(name: &str, redirect: &HeaderMap, headers: &mut HeaderMap) {
    let names = match name {
        "cache-control" => &OF_LIFETIME[..],
        _ if redirect.contains_key(name) => std::slice::from_ref(&name),
        _ => return,
    };
    for name in names.iter().filter_map(|name| name.parse::<HeaderName>().ok()) {
        headers.remove(&name);
        redirect.get_all(&name).iter().for_each(|value| _ = headers.append(&name, value.clone()));
    }
}

/// Keeps what every redirect says about who may get its target.
fn inherit(redirect: &HeaderMap, headers: &mut HeaderMap) {
    for name in [header::SET_COOKIE, header::VARY] {
        for value in redirect.get_all(&name) {
            headers.append(&name, value.clone());
        }
    }
}

/// Checks an entry of `follow_redirects`.
pub(super) fn host_pattern(text: String) -> Result<String, String> {
    let (wildcard, host) = text.strip_prefix("*.").map_or(("", &*text), |rest| ("*.", rest));
    match Authority::parse(host) {
        Some(host) => Ok(format!("{wildcard}{}", host.without_default_port().as_str().to_ascii_lowercase())),
        None => Err(format!(
            "found {text:?}, but this is a host such as `storage.example:9000` or `*.example.org`"
        )),
    }
}
