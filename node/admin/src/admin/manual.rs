//! `/manual/`: the pages that `node/manual` has rendered during the build. They hold no data, so they need no token.

use std::sync::OnceLock;

use axum::{
    Router,
    response::{IntoResponse, Redirect},
    routing::get,
};
use http::{HeaderMap, StatusCode, Uri, header};
use starling_proto::cache::encoding::{Coding, negotiate};

use super::{Answer, Api, ApiError};

/// The dashboard's policy, with the manual's own pictures. Both share an origin, and thus the stored session.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'";
/// A diagram has a style element. The sandbox denies it scripts and the origin.
const SVG_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'; sandbox";

/// The binary provides the files, so that an edit of the manual does not recompile this crate and those above it.
static FILES: OnceLock<&[ManualFile]> = OnceLock::new();

/// A file of the manual.
pub struct ManualFile {
    /// The path below `/manual/`.
    pub path: &'static str,
    pub etag: &'static str,
    pub body: &'static [u8],
    pub gzipped: Option<&'static [u8]>,
}

/// Makes every admin listener of this process serve these files. Only the first call counts.
pub fn install_manual(files: &'static [ManualFile]) {
    FILES.get_or_init(|| files);
}

/// The manual is no part of the API, so the table of routes and the OpenAPI document lack it.
pub(super) fn router() -> Router<Api> {
    Router::new()
        .route("/manual", get(|| async { Redirect::permanent("manual/") }))
        .route("/manual/", get(serve))
        .route("/manual/{*path}", get(serve))
}

async fn serve(uri: Uri, request: HeaderMap) -> Answer {
    let files = FILES.get().ok_or_else(|| ApiError::not_found("this program is built without the manual"))?;
    let path = uri.path().strip_prefix("/manual/").filter(|path| !path.is_empty()).unwrap_or("index.html");
    let Some(file) = files.iter().find(|file| file.path == path) else {
        return Err(ApiError::not_found("the manual has no such page: see /manual/"));
    };

    let headers = [
        (header::ETAG, file.etag),
        (header::CACHE_CONTROL, "no-cache"),
        (header::VARY, "accept-encoding"),
        (header::CONTENT_SECURITY_POLICY, if path.ends_with(".svg") { SVG_POLICY } else { POLICY }),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    if is_unchanged(&request, file.etag) {
        return Ok((StatusCode::NOT_MODIFIED, headers).into_response());
    }
    let content_type = [(header::CONTENT_TYPE, media_type(path))];
    if let Some(gzipped) = file.gzipped
        && negotiate(&request, &[Coding::Gzip]) == Coding::Gzip
    {
        return Ok((headers, content_type, [(header::CONTENT_ENCODING, "gzip")], gzipped).into_response());
    }
    Ok((headers, content_type, file.body).into_response())
}

/// Whether `If-None-Match` has this tag, by the weak comparison (RFC 9110 section 13.1.2).
fn is_unchanged(request: &HeaderMap, etag: &str) -> bool {
    let lines = request.get_all(header::IF_NONE_MATCH).into_iter();
    let mut tags = lines.flat_map(|line| line.to_str().unwrap_or_default().split(',')).map(str::trim);
    tags.any(|tag| tag == "*" || tag.trim_start_matches("W/") == etag.trim_start_matches("W/"))
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next().unwrap_or_default() {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        // The examples of functions are for reading, and must not count as scripts of this origin.
        "js" if !path.starts_with("sources/") => "text/javascript; charset=utf-8",
        "json" => "application/json",
        "png" => "image/png",
        "svg" => "image/svg+xml",
        "webp" => "image/webp",
        _ => "text/plain; charset=utf-8",
    }
}
