//! `/manual/`: the pages that `node/manual` has rendered during the build. They hold no data, so they need no token.

use std::sync::OnceLock;

use axum::{
    Router,
    response::{IntoResponse, Redirect},
    routing::get,
};
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use starling_bucket::content_type;
use starling_proto::{
    UnixMs,
    cache::{
        encoding::{Coding, negotiate},
        precondition::{Precondition, evaluate_fields},
    },
};

use super::{Answer, Api, ApiError, dashboard::POLICY};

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
    let validator = HeaderMap::from_iter([(header::ETAG, HeaderValue::from_static(file.etag))]);
    if evaluate_fields(&request, &validator, UnixMs::MAX) == Precondition::NotModified {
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

fn media_type(path: &str) -> String {
    // The examples of functions are for reading, and must not count as scripts of this origin.
    let media_type = if path.starts_with("sources/") { "text/plain" } else { content_type(path) };
    let charset = if media_type.starts_with("text/") { "; charset=utf-8" } else { "" };
    format!("{media_type}{charset}")
}
