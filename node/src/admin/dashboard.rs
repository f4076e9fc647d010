//! The files of the dashboard, as `node/dashboard` builds them. They hold no data, so they need no token.

use axum::{Router, routing::get};
use http::header;

use super::routes::Room;

/// Path, media type and content of each file.
pub(super) const FILES: [(&str, &str, &str); 3] = [
    ("/", "text/html; charset=utf-8", include_str!("../../dashboard/index.html")),
    ("/dashboard.js", "text/javascript; charset=utf-8", include_str!("../../dashboard/dist/dashboard.js")),
    ("/dashboard.css", "text/css; charset=utf-8", include_str!("../../dashboard/dist/dashboard.css")),
];

const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

pub(super) fn routes() -> Router<Room> {
    FILES.into_iter().fold(Router::new(), |router, (path, kind, content)| {
        let headers = [
            (header::CONTENT_TYPE, kind),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::CACHE_CONTROL, "no-cache"),
        ];
        router.route(path, get((headers, content)))
    })
}
