//! Fetches the URLs of lists and of MMDB files.

use std::net::Ipv4Addr;

use http::{HeaderMap, HeaderValue, Method, Uri, header};
use http_body_util::{BodyExt, Empty};
use starling_origin::{OriginSettings, Pool, PoolSettings, Request};

pub(super) const REFRESH_MS_MIN: u64 = 1_000;
const REDIRECTS_MAX: usize = 5;

/// The URL as messages show it, since its query may hold a key.
pub fn without_query(url: &str) -> &str {
    starling_proto::cache::key::split_query(url).0
}

/// Returns the URL and its server.
pub(super) fn check_url(url: &str) -> Result<(Uri, OriginSettings), String> {
    let uri = url.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    let server = uri
        .as_ref()
        .and_then(|uri| OriginSettings::at(&format!("{}://{}", uri.scheme()?, uri.authority()?)).ok());
    uri.zip(server)
        .ok_or_else(|| format!("{:?} is not an HTTP or HTTPS URL without a user name", without_query(url)))
}

/// The body at a URL, after redirects.
pub(super) async fn fetch(url: &str, bytes_max: usize) -> Result<Vec<u8>, String> {
    let mut url = url.to_owned();
    for _ in 0..=REDIRECTS_MAX {
        let (uri, server) = check_url(&url)?;
        let pool = Pool::build(PoolSettings { origins: vec![server.clone()], ..PoolSettings::default() });
        let agent = HeaderValue::from_static(concat!("starling/", env!("CARGO_PKG_VERSION")));
        let request = Request {
            method: Method::GET,
            path_and_query: uri.path_and_query().map_or("/", |target| target.as_str()).to_owned(),
            host: uri.authority().map(ToString::to_string).unwrap_or_default(),
            headers: HeaderMap::from_iter([(header::USER_AGENT, agent)]),
            body: Empty::new().map_err(|never| match never {}).boxed_unsync(),
            body_bytes: Some(0),
            client: Ipv4Addr::LOCALHOST.into(),
            upgrade: None,
            interim: None,
        };
        let pool = pool.map_err(|error| error.to_string())?;
        let mut response = pool.fetch(request).await.map_err(|error| error.to_string())?;
        let location = response.headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
        if response.status.is_redirection()
            && let Some(location) = location
        {
            url = [if location.starts_with('/') { &server.url } else { "" }, location].concat();
            continue;
        }
        if !response.status.is_success() {
            return Err(format!("it answers {}", response.status));
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.body.next().await {
            body.extend_from_slice(&chunk.map_err(|error| error.to_string())?);
            if body.len() > bytes_max {
                return Err(format!("it exceeds {} MiB", bytes_max >> 20));
            }
        }
        return Ok(body);
    }
    Err("it redirects too often".to_owned())
}
