//! A bucket as a web site: from a request to the response that an origin would give.
//!
//! A response is tagged with every key that was looked up for it, found or not. A commit purges the tags of the keys
//! that it changes. That reaches the response under any host and query, and also a 404, a redirect or an origin's
//! response that a new file replaces.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use percent_encoding::percent_decode_str;
use quick_cache::sync::Cache;
use starling_api::buckets::{file::field, inventory::Tree};
use starling_inputs::site::pushed::{self, Rules};
use starling_proto::cache::{
    fields::{CDN_CACHE_CONTROL, SURROGATE_KEY},
    range::{self, ContentRange, Selected},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    BlockId, Bucket, BucketError, ByteStream, Content, File, content_type, file::is_asset, head::Space,
};

/// Browsers revalidate each time, so that they see a release at once.
const BROWSER_LIFETIME: HeaderValue = HeaderValue::from_static("public, max-age=0, must-revalidate");
/// Nodes need not revalidate, because a change purges their copies.
const CDN_LIFETIME: HeaderValue = HeaderValue::from_static("max-age=86400");

/// The tag of the responses that come from the previous release.
pub(super) const PREVIOUS_TAG: &str = "bucket-previous";

/// A `GET` or `HEAD` of a visitor.
#[derive(Clone, Copy)]
pub struct SiteRequest<'a> {
    pub method: &'a Method,
    /// The path and the query.
    pub target: &'a str,
    /// The fields, for conditions, ranges, and the scheme and host in `X-Forwarded-*`.
    pub headers: &'a HeaderMap,
    /// Whether an origin answers for what is not in the bucket.
    pub has_origin: bool,
    /// Whether the node must be able to prove that it knows the current release.
    pub is_strict: bool,
}

pub enum Lookup {
    Found(SiteResponse),
    /// The origin is to be asked. Its response must carry these tags.
    Absent(HeaderValue),
}

/// A response from a bucket.
pub struct SiteResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: ByteStream,
}

/// Parsed rule files, by whether they are `_redirects` and by their content.
pub(super) struct RuleCache(Cache<(bool, Content), Arc<Rules>>);

impl Default for RuleCache {
    fn default() -> Self {
        Self(Cache::new(128))
    }
}

/// The tag of the responses that depend on a key.
pub(super) fn tag(key: &str) -> String {
    format!("bucket-{:016x}", xxh3_64(key.as_bytes()))
}

impl SiteResponse {
    /// A response whose body is the reason phrase of its status.
    pub fn plain(status: StatusCode, method: &Method) -> Self {
        let text = Bytes::from(format!("{}\n", status.canonical_reason().unwrap_or_default()));
        let headers = HeaderMap::from_iter([
            (header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
            (header::CONTENT_LENGTH, text.len().into()),
        ]);
        Self { status, headers, body: stream::iter((method != Method::HEAD).then_some(Ok(text))).boxed() }
    }
}

impl Bucket {
    /// Answers a visitor from the release that is current now.
    pub async fn serve(&self, request: SiteRequest<'_>) -> Result<Lookup, BucketError> {
        let parts = &self.shared.parts;
        let (is_caught_up, is_fenced) =
            (parts.trust.is_caught_up(), parts.trust.is_fenced(parts.clock.up_ms()));
        let head = self.head()?;
        if (request.is_strict && !(is_caught_up && is_fenced)) || (head.is_none() && !is_caught_up) {
            return Err(self.behind());
        }
        let (path, query) = request.target.split_at(request.target.find('?').unwrap_or(request.target.len()));
        let path = percent_decode_str(path).decode_utf8_lossy();
        let head = head.unwrap_or_default();
        let mut site = Site {
            bucket: self,
            tree: head.tree(Space::Live),
            previous: head.previous_tree(),
            tags: Vec::new(),
        };
        let forwarded =
            |name| request.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let address = format!("{}://{}", forwarded("x-forwarded-proto"), forwarded("x-forwarded-host"));
        let resolved = site.resolve(&address, &path, request.has_origin).await?;
        let is_stand_in =
            matches!(&resolved, Resolved::File(_, (key, _)) if key.ends_with(".html") && is_asset(&path));
        // The edge knows the usual names of a page. Its guards need any other that the file has.
        let is_usual = |key: &str| match key.strip_prefix(path.strip_prefix('/').unwrap_or(&path)) {
            Some(".html") => !path.rsplit('/').next().is_some_and(|name| name.contains('.')),
            rest => rest
                .is_some_and(|rest| rest.is_empty() || (path.ends_with('/') && rest == self.settings.index)),
        };
        let other_name = match &resolved {
            Resolved::File(StatusCode::OK, (key, _)) if !is_usual(key) => {
                Some(pushed::encode_path(&format!("/{key}")))
            }
            _ => None,
        };
        let mut response = match resolved {
            Resolved::Origin => return Ok(Lookup::Absent(site.tags())),
            Resolved::File(StatusCode::OK, (key, file)) => {
                self.respond(&key, &file, request.method, request.headers).await?
            }
            Resolved::File(status, (key, file)) => {
                let mut page = self.respond(&key, &file, request.method, &HeaderMap::new()).await?;
                page.headers.remove(header::ETAG);
                page.headers.remove(header::ACCEPT_RANGES);
                SiteResponse { status, ..page }
            }
            Resolved::Status(status) => SiteResponse::plain(status, request.method),
            Resolved::Redirect(status, target) => {
                let mut response = SiteResponse::plain(status, request.method);
                set(&mut response.headers, header::LOCATION, location(&target, query));
                response
            }
        };
        let (status, headers) = (response.status, &mut response.headers);
        site.rules(pushed::HEADERS).await?.edit(&address, &path, headers);
        other_name.into_iter().for_each(|name| set(headers, header::CONTENT_LOCATION, name));
        if status.is_client_error() || is_stand_in {
            // A lifetime for `/assets/*` is meant for the files, and a browser must not keep their absence.
            headers.remove(header::CACHE_CONTROL);
            headers.remove(header::EXPIRES);
        }
        if matches!(status, StatusCode::PRECONDITION_FAILED | StatusCode::RANGE_NOT_SATISFIABLE) {
            headers.remove(CDN_CACHE_CONTROL);
        } else if !headers.contains_key(header::CACHE_CONTROL) && !headers.contains_key(header::EXPIRES) {
            headers.insert(header::CACHE_CONTROL, BROWSER_LIFETIME);
            headers.entry(CDN_CACHE_CONTROL).or_insert(CDN_LIFETIME);
        }
        headers.append(SURROGATE_KEY, site.tags());
        Ok(Lookup::Found(response))
    }

    /// A file as the response to a request with these conditions and ranges (RFC 9110 section 13.2.2).
    ///
    /// It has no `Last-Modified`: a rollback moves that time backward, and a browser would keep the newer file.
    #[starling_base::boxed]
    pub async fn respond(
        &self,
        key: &str,
        file: &File,
        method: &Method,
        asked: &HeaderMap,
    ) -> Result<SiteResponse, BucketError> {
        let (etag, total) = (format!("\"{}\"", file.etag), file.content.bytes);
        let names_it = |name: HeaderName, weak: &str| {
            let mut tags = asked.get(name)?.to_str().unwrap_or_default().split(',').map(str::trim);
            Some(tags.any(|tag| tag == "*" || tag.strip_prefix(weak).unwrap_or(tag) == etag))
        };
        let own = file.headers.iter().filter(|(name, _)| !name.starts_with("x-amz-"));
        let mut headers: HeaderMap = own.filter_map(|(name, value)| field(name, value).ok()).collect();
        if !headers.contains_key(header::CONTENT_TYPE) {
            let kind = content_type(key);
            let charset = if kind.starts_with("text/") { "; charset=utf-8" } else { "" };
            set(&mut headers, header::CONTENT_TYPE, format!("{kind}{charset}"));
        }
        set(&mut headers, header::ETAG, etag.clone());
        headers.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        if names_it(header::IF_MATCH, "") == Some(false) {
            return Ok(SiteResponse::plain(StatusCode::PRECONDITION_FAILED, method));
        }
        if names_it(header::IF_NONE_MATCH, "W/") == Some(true) {
            return Ok(SiteResponse {
                status: StatusCode::NOT_MODIFIED,
                headers,
                body: stream::empty().boxed(),
            });
        }
        let is_same = asked.get(header::IF_RANGE).is_none_or(|tag| *tag == *etag);
        let (status, part) = match range::select(method, asked, total) {
            Selected::One(part) if is_same => {
                headers.insert(
                    header::CONTENT_RANGE,
                    ContentRange { range: part.clone(), total: Some(total) }.render(),
                );
                (StatusCode::PARTIAL_CONTENT, part)
            }
            Selected::Unsatisfiable if is_same => {
                let mut response = SiteResponse::plain(StatusCode::RANGE_NOT_SATISFIABLE, method);
                response.headers.insert(header::CONTENT_RANGE, range::unsatisfied(total));
                return Ok(response);
            }
            _ => (StatusCode::OK, 0..total),
        };
        headers.insert(header::CONTENT_LENGTH, (part.end - part.start).into());
        let body = if method == Method::HEAD {
            stream::empty().boxed()
        } else {
            self.read(&file.content, part).await?
        };
        Ok(SiteResponse { status, headers, body })
    }

    /// Refuses a rule file that cannot be used, before it is committed.
    pub(super) async fn check_rules(&self, key: &str, blocks: &[BlockId]) -> Result<(), BucketError> {
        if pushed::RULE_FILES.contains(&key) {
            self.load_rules(key, blocks).await?.check()?;
        }
        Ok(())
    }

    async fn load_rules(&self, key: &str, blocks: &[BlockId]) -> Result<Rules, BucketError> {
        pushed::check_length(key, blocks.iter().map(BlockId::bytes).sum())?;
        let mut bytes = Vec::new();
        for id in blocks {
            bytes.extend_from_slice(&self.load(*id).await?.bytes);
        }
        Rules::parse(key, bytes)
    }
}

/// One release, and the tags of the keys that a request has looked up in it.
struct Site<'a> {
    bucket: &'a Bucket,
    tree: Tree,
    previous: Tree,
    tags: Vec<String>,
}

enum Resolved {
    File(StatusCode, (String, File)),
    Redirect(StatusCode, String),
    Status(StatusCode),
    Origin,
}

impl Site<'_> {
    async fn resolve(
        &mut self,
        address: &str,
        path: &str,
        has_origin: bool,
    ) -> Result<Resolved, BucketError> {
        let page = self.page(path).await?;
        let directory = format!("{path}/");
        let index = if page.is_none() && !path.ends_with('/') { self.page(&directory).await? } else { None };
        let is_directory = index.is_some();
        let rules = self.rules(pushed::REDIRECTS).await?;
        // A rule that leads back has chosen this spelling for the page.
        let under = |other: &str, page| match rules.redirects(address, other, path) {
            true => Resolved::File(StatusCode::OK, page),
            false => Resolved::Redirect(StatusCode::MOVED_PERMANENTLY, pushed::encode_path(other)),
        };
        let rule = rules.redirect(address, path, page.is_some() || is_directory);
        // An old asset goes before a fallback page, and after any other rule.
        let is_fallback = |(status, _): &(StatusCode, String)| {
            matches!(*status, StatusCode::OK | StatusCode::NOT_FOUND)
                && rules.redirect(address, path, true).is_none()
        };
        if page.is_none()
            && rule.as_ref().is_none_or(is_fallback)
            && let Some(asset) = self.previous_asset(path).await
        {
            return Ok(Resolved::File(StatusCode::OK, asset));
        }
        match (rule, page) {
            (Some((status, target)), _) if status.is_redirection() => {
                return Ok(Resolved::Redirect(status, target));
            }
            (Some((status, target)), _) => {
                let target = percent_decode_str(target.split(['?', '#']).next().unwrap_or_default());
                match self.page(&target.decode_utf8_lossy()).await? {
                    Some(page) => return Ok(Resolved::File(status, page)),
                    None if status != StatusCode::OK => return Ok(Resolved::Status(status)),
                    None => {}
                }
            }
            (None, Some(page)) => return Ok(Resolved::File(StatusCode::OK, page)),
            (None, None) if let Some(index) = index => return Ok(under(&directory, index)),
            (None, None) => {}
        }
        if has_origin {
            return Ok(Resolved::Origin);
        }
        if let Some(bare) = path.strip_suffix('/').filter(|bare| !bare.is_empty() && !bare.ends_with('/'))
            && let Some(page) = self.file(format!("{}.html", bare.strip_prefix('/').unwrap_or(bare))).await?
        {
            return Ok(under(bare, page));
        }
        let not_found = &self.bucket.settings.not_found;
        let section =
            path.trim_start_matches('/').split_once('/').map(|(first, _)| format!("{first}/{not_found}"));
        for key in section.into_iter().chain([not_found.clone()]) {
            if let Some(page) = self.file(key).await? {
                return Ok(Resolved::File(StatusCode::NOT_FOUND, page));
            }
        }
        Ok(Resolved::Status(StatusCode::NOT_FOUND))
    }

    /// A file that the last release removed, and that an open page may still load.
    async fn previous_asset(&mut self, path: &str) -> Option<(String, File)> {
        let key =
            path.strip_prefix('/').filter(|key| self.bucket.settings.previous_assets && is_asset(key))?;
        // The current release may have replaced one whose index was lost.
        let file = self.bucket.find(self.previous, key).await.ok()??;
        self.tags.push(PREVIOUS_TAG.to_owned());
        Some((key.to_owned(), file))
    }

    async fn page(&mut self, path: &str) -> Result<Option<(String, File)>, BucketError> {
        let key = path.strip_prefix('/').unwrap_or(path);
        if path.ends_with('/') {
            return self.file(format!("{key}{}", self.bucket.settings.index)).await;
        }
        match self.file(key.to_owned()).await? {
            None => self.file(format!("{key}.html")).await,
            found => Ok(found),
        }
    }

    async fn file(&mut self, key: String) -> Result<Option<(String, File)>, BucketError> {
        if pushed::RULE_FILES.contains(&key.as_str()) {
            return Ok(None);
        }
        self.tags.push(tag(&key));
        Ok(self.bucket.find(self.tree, &key).await?.map(|file| (key, file)))
    }

    /// A change of a rule file purges the whole service, so it needs no tag.
    #[starling_base::boxed]
    async fn rules(&self, key: &'static str) -> Result<Arc<Rules>, BucketError> {
        let bucket = self.bucket;
        let Some(File { content, .. }) = bucket.find(self.tree, key).await? else {
            return Ok(Arc::default());
        };
        let load = async { bucket.load_rules(key, &bucket.blocks_of(content).await?).await.map(Arc::new) };
        bucket.shared.rules.0.get_or_insert_async(&(key == pushed::REDIRECTS, content), load).await
    }

    fn tags(&self) -> HeaderValue {
        HeaderValue::try_from(self.tags.join(" ").into_bytes()).expect("tags are ASCII")
    }
}

/// The visitor's query is kept unless the target has its own.
fn location(target: &str, query: &str) -> String {
    let (mut url, fragment) = target.split_at(target.find('#').unwrap_or(target.len()));
    // A visitor's path must not turn a target into `//another.host`.
    while url.starts_with("//") {
        url = &url[1..];
    }
    format!("{url}{}{fragment}", if url.contains('?') { "" } else { query })
}

fn set(headers: &mut HeaderMap, name: HeaderName, value: String) {
    if let Ok(value) = HeaderValue::try_from(value.into_bytes()) {
        headers.insert(name, value);
    }
}
