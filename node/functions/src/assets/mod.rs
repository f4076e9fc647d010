//! The static files of a project, which the node serves as Cloudflare Workers does: before the script, or for its binding.

mod memory;
mod site;

use std::{path::Path, sync::Arc};

use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use starling_bucket::{BlockId, Bucket, BucketError, File, SiteResponse, is_asset};
use starling_cache::coding::{OFFERED, is_compressible};
use starling_edge::{
    function::Call,
    types::{ClientBody, Request, Response},
};
pub use starling_inputs::site::{IgnoredFiles, settings::AssetSettings};
use starling_proto::{
    Authority, FieldList,
    cache::{
        encoding::{self, Coding},
        precondition,
    },
};

pub use self::{memory::Memory, site::Site};
use self::{
    memory::{KEPT_BYTES_MAX, body_stream},
    site::{Found, decode, encode},
};
use crate::{program::ProgramParts, record::StoredOptions};

const REVALIDATE: HeaderValue = HeaderValue::from_static("public, max-age=0, must-revalidate");

/// One request for an asset.
struct Lookup<'a> {
    program: &'a ProgramParts,
    call: &'a Arc<Call>,
    request: &'a Request,
    path: &'a str,
    /// With its `?`.
    query: &'a str,
    bucket: Bucket,
    site: &'a Site,
    is_for_script: bool,
}

/// Who answers a visitor.
enum Route {
    Script,
    Assets,
    /// The assets, and the script for what they lack.
    Both {
        takes_stand_in: bool,
    },
}

impl ProgramParts {
    pub async fn site(&self) -> Result<&Arc<Site>, BucketError> {
        let id = self.options.assets().unwrap_or_default();
        self.site.get_or_try_init(|| async { self.open_site(id.parse()?).await }).await
    }

    /// Whether assets will probably answer. Each node serves those by itself, without the cache in front of the script.
    pub fn is_for_assets(&self, request: &Request) -> bool {
        let path = split_before(&request.target, &['?']).0;
        self.site.get().is_some_and(|site| match self.route(site, request, path) {
            Route::Script => false,
            Route::Assets => true,
            Route::Both { takes_stand_in } => site.may_answer(path, takes_stand_in),
        })
    }

    /// The response to a visitor, unless the request is for the script.
    pub async fn serve_asset(&self, call: &Arc<Call>) -> Result<Option<Response>, BucketError> {
        let lookup = Lookup::new(self, call, &call.request, false).await?;
        match self.route(lookup.site, &call.request, lookup.path) {
            Route::Script => Ok(None),
            Route::Assets => lookup.respond().await.map(Some),
            Route::Both { takes_stand_in } => lookup.find(takes_stand_in).await,
        }
    }

    /// `env.ASSETS.fetch`.
    pub async fn fetch_asset(&self, call: &Arc<Call>, request: &Request) -> Result<Response, BucketError> {
        if request.target != call.request.target
            && let Some(refusal) = call.refusal(request.target.clone(), false).await
        {
            return Ok(refusal);
        }
        Lookup::new(self, call, request, true).await?.respond().await
    }

    async fn open_site(&self, id: BlockId) -> Result<Arc<Site>, BucketError> {
        self.host.assets.site(&self.host.bucket(&self.service), &(self.service.clone(), id)).await
    }

    fn route(&self, Site { rules, settings, .. }: &Site, request: &Request, path: &str) -> Route {
        let navigates = || {
            settings.navigation_prefers_assets && request.fields.get("sec-fetch-mode") == Some(b"navigate")
        };
        match rules.script_goes_first(path) {
            _ if self.options.is_static() => Route::Assets,
            Some(true) => Route::Script,
            Some(false) => Route::Assets,
            None => Route::Both { takes_stand_in: rules.has_routes() || navigates() },
        }
    }
}

impl<'a> Lookup<'a> {
    async fn new(
        program: &'a ProgramParts,
        call: &'a Arc<Call>,
        request: &'a Request,
        is_for_script: bool,
    ) -> Result<Self, BucketError> {
        let (bucket, site) = (program.host.bucket(&program.service), program.site().await?);
        let (path, query) = split_before(&request.target, &['?']);
        Ok(Self { program, call, request, path, query, bucket, site, is_for_script })
    }

    async fn respond(&self) -> Result<Response, BucketError> {
        Ok(self.find(true).await?.unwrap_or_else(|| self.empty(StatusCode::NOT_FOUND)))
    }

    async fn find(&self, takes_stand_in: bool) -> Result<Option<Response>, BucketError> {
        let rule = self.site.rules.redirect(self.path);
        let written = match &rule {
            Some((StatusCode::OK, target)) => split_before(target, &['?', '#']).0,
            Some((status, target)) => return Ok(Some(self.redirect(*status, target))),
            None => self.path,
        };
        let path = decode(written);
        let mut found = self.site.page(&path).await?;
        if found.is_none() {
            found = self.in_other_version(&path).await;
        }
        let is_missing = found.is_none();
        if is_missing && (takes_stand_in || rule.is_some()) {
            found = self.site.stand_in(&path).await?;
        }
        Ok(Some(match found {
            None if rule.is_none() => return Ok(None),
            None => self.empty(StatusCode::NOT_FOUND),
            Some(_) if !matches!(self.request.method, Method::GET | Method::HEAD) => {
                self.empty(StatusCode::METHOD_NOT_ALLOWED)
            }
            Some(Found::Elsewhere(address)) => {
                self.redirect(StatusCode::TEMPORARY_REDIRECT, &encode(&address))
            }
            // A file has one spelling, so that no other evades `run_worker_first`.
            Some(_) if encode(&path) != written => {
                self.redirect(StatusCode::TEMPORARY_REDIRECT, &encode(&path))
            }
            Some(Found::File(status, name, file)) => {
                for alias in [written.to_owned(), encode(&name)] {
                    if status == StatusCode::OK
                        && alias != self.path
                        && let Some(refusal) = self.call.refusal(alias + self.query, true).await
                    {
                        return Ok(Some(refusal));
                    }
                }
                self.file(status, &name, &file, is_missing).await?
            }
        }))
    }

    /// A page may come from a version that this node has left, or that it has not reached yet.
    async fn in_other_version(&self, path: &str) -> Option<Found> {
        if !is_versioned(path) || self.site.rules.ignored.contains(path, false) {
            return None;
        }
        let ProgramParts { host, service, name, .. } = self.program;
        // The damage of another version must not fail this one.
        for id in host.packages(service, name).await.ok()? {
            if let Ok(other) = self.program.open_site(id).await
                && (self.is_for_script || other.rules.script_goes_first(self.path) != Some(true))
                && let Ok(Some(file)) = other.file(path).await
            {
                return Some(Found::File(StatusCode::OK, path.to_owned(), file));
            }
        }
        None
    }

    async fn file(
        &self,
        wanted: StatusCode,
        name: &str,
        file: &File,
        is_stand_in: bool,
    ) -> Result<Response, BucketError> {
        let (Request { method, fields: sent, .. }, bytes) = (self.request, file.content.bytes);
        let mut asked = if wanted == StatusCode::OK { sent.clone() } else { FieldList::default() };
        precondition::restore_etags(&mut asked);
        let is_kept = method == Method::GET && bytes <= KEPT_BYTES_MAX && !asked.has("range");
        let method = if is_kept { Method::HEAD } else { method.clone() };
        let SiteResponse { status, mut headers, body } =
            self.bucket.respond(name, file, &method, &asked.to_map()).await?;
        headers.insert(header::CACHE_CONTROL, REVALIDATE);
        if status.is_success() {
            correct_type(name, &mut headers);
        }
        let length =
            headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let status = if status == StatusCode::OK { wanted } else { status };
        let mut fields = self.head(status, headers, is_stand_in);
        let (is_whole, is_unchanged) = (is_kept && status == wanted, status == StatusCode::NOT_MODIFIED);
        let mut coding = Coding::Identity;
        // Where a rule may forbid it, the node decides on compressing as the response leaves.
        if (is_whole || is_unchanged)
            && !self.call.service.may_add_no_transform()
            && is_compressible(&self.call.service, wanted.as_u16(), &fields, Some(bytes))
        {
            coding = encoding::negotiate(sent, &OFFERED);
            encoding::mark_encoded(&mut fields, coding);
        }
        if is_unchanged {
            precondition::reduce_to_not_modified(&mut fields);
        }
        let body = if is_whole {
            ClientBody::full(self.program.host.assets.body(&self.bucket, file.content, coding).await?)
        } else if method == Method::HEAD || is_unchanged {
            ClientBody::empty()
        } else {
            ClientBody::stream(body_stream(body), length)
        };
        Ok(Response { status, fields, body })
    }

    /// The visitor's query is kept unless the target has its own.
    fn redirect(&self, status: StatusCode, target: &str) -> Response {
        let (mut response, (url, fragment)) = (self.empty(status), split_before(target, &['#']));
        response
            .fields
            .set("location", [url, if url.contains('?') { "" } else { self.query }, fragment].concat());
        response
    }

    fn empty(&self, status: StatusCode) -> Response {
        let fields = self.head(status, HeaderMap::new(), status == StatusCode::NOT_FOUND);
        Response { status, fields, body: ClientBody::empty() }
    }

    /// Applies `_headers`, and counts the response.
    fn head(&self, status: StatusCode, mut headers: HeaderMap, is_missing: bool) -> FieldList {
        self.site.rules.edit(Authority::split(&self.request.authority).name(), self.path, &mut headers);
        if is_missing
            && is_versioned(self.path)
            && let Some(lifetime) = headers.get_mut(header::CACHE_CONTROL)
        {
            // A lifetime for `/assets/*` is meant for the files, and a browser must not keep their absence.
            *lifetime = REVALIDATE;
        }
        self.program.counters.assets.increment();
        if !self.is_for_script {
            self.call.note_asset(status);
        }
        FieldList::from(&headers)
    }
}

/// Whether a build seems to have named this file by its version, as `/assets/logo-BxQzKLmn.png` or `/app.3.js`. Other files are
/// gone once a deployment lacks them.
fn is_versioned(path: &str) -> bool {
    let Some((stem, extension)) = path.rsplit_once('.') else { return false };
    let is_bundled = path.starts_with("/_") || path.contains("/assets/");
    let has_hash = stem.rsplit(['/', '-', '.']).next().is_some_and(|word| word.len() == 8);
    let has_mark = stem.contains(|c: char| c.is_ascii_digit() || c.is_ascii_uppercase());
    extension != "html" && if is_bundled { has_mark || has_hash } else { has_mark && is_asset(path) }
}

/// Wrangler gives some files another type than a bucket does, and none to a name without an extension.
fn correct_type(path: &str, headers: &mut HeaderMap) {
    let kind = match Path::new(path).extension().and_then(|extension| extension.to_str()) {
        Some("ico") => "image/vnd.microsoft.icon",
        Some("map") => "application/json",
        Some("mjs") => "text/javascript; charset=utf-8",
        Some("xml") => "application/xml",
        Some("yaml" | "yml") => "text/yaml; charset=utf-8",
        Some(_) => return,
        None => return drop(headers.remove(header::CONTENT_TYPE)),
    };
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
}

fn split_before<'a>(text: &'a str, marks: &[char]) -> (&'a str, &'a str) {
    text.split_at(text.find(marks).unwrap_or(text.len()))
}
