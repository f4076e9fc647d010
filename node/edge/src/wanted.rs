//! A visitor's request for a popular object, made fit to be repeated on behalf of all visitors.

use std::{net::SocketAddr, sync::Arc};

use http::Method;
use starling_firewall::Mode;
use starling_origin::forwarding::is_untrusted;
use starling_proto::cache::{credentials::is_harmless, key::PrimaryKey};
use starling_rules::{facts::retain_cookies, geo};
use starling_service::{RoutedRequest, key, request::ESI_DEPTH, rules::Decision, service::Service};

const FIELDS_BYTES_MAX: usize = 8 << 10;
/// A field with one of these in its name is taken for a credential.
const CREDENTIALS: [&str; 10] =
    ["auth", "token", "api-key", "api_key", "apikey", "secret", "session", "jwt", "csrf", "xsrf"];
/// Apple's players send this with every request. It is no credential.
const PLAYBACK: &str = "x-playback-session-id";

/// The fields that a request on behalf of all clients keeps, beside those of its key. Origins choose variants by them.
const KEPT: [&str; 10] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "origin",
    "user-agent",
    "save-data",
    "x-requested-with",
    geo::COUNTRY,
    geo::ASN,
    ESI_DEPTH,
];

/// A request for a whole object, on behalf of all clients.
pub struct Wanted {
    pub service: Arc<Service>,
    pub key: PrimaryKey,
    pub(crate) request: RoutedRequest,
    pub(crate) waf: Mode,
    /// Whether the origin's response to it may replace the one that the visitor got.
    pub may_refresh: bool,
    /// The visitor sent cookies that it lacks.
    pub(crate) lacks_cookies: bool,
}

impl Wanted {
    /// A visitor's request without what identifies the visitor. `None` if its key depends on that.
    pub(crate) fn of(
        service: &Arc<Service>,
        visitor: &RoutedRequest,
        key: &PrimaryKey,
        decision: &Decision,
    ) -> Option<Self> {
        let (settings, fields) = (&service.settings, &visitor.fields);
        let is_credential = |name: &[u8]| {
            str::from_utf8(name).is_ok_and(|name| CREDENTIALS.iter().any(|part| name.contains(part)))
        };
        if visitor.method != Method::GET
            || !settings.prefetch
            || fields.iter().any(|(name, _)| is_credential(name) && name != PLAYBACK.as_bytes())
            || service.rules.vouched.iter().any(|name| fields.has(name.as_str()))
        {
            return None;
        }
        let mut request = visitor.clone();
        request.peer = SocketAddr::from(([0; 4], 0));
        request.notes.is_for_function = false;
        request.notes.urls.clear();
        request.fields.retain(|name| !is_untrusted(name));
        let mut lacks_fields = false;
        request.fields.retain(|name| {
            let name = &*String::from_utf8_lossy(name);
            let selects = name == "cookie"
                || settings.key.headers.iter().any(|keyed| keyed == name)
                || service.rules.chooses_by(&decision.dependence.rules, name);
            lacks_fields |= !selects && !is_harmless(name) && !name.starts_with("cf-");
            selects || KEPT.contains(&name) || name.starts_with("sec-")
        });
        retain_cookies(&mut request.fields, |name| {
            settings.key.cookies.iter().any(|kept| kept.as_bytes() == name)
        });
        let lacks_cookies = !request.fields.all("cookie").eq(fields.all("cookie"));
        // The origin may answer by the same cookies that chose the key or let the visitor in.
        let needs_cookies = || {
            let notes = &visitor.notes;
            notes.target.is_some()
                || notes.is_for_function
                || !notes.bare_parts.is_empty()
                || !notes.named_parts.is_empty()
                || service.rules.needs_cookies
        };
        // A value that a rule computed may be a credential.
        let has_secret = !visitor.notes.values.is_empty()
            && (fields.has("cookie")
                || decision.is_edited()
                || computed(service).any(|name| name == "cookie" || is_credential(name.as_bytes())));
        // The guards of a function's requests need a visitor.
        let may_refresh = visitor.notes.renderer.is_none()
            && !(has_secret || lacks_fields || (lacks_cookies && needs_cookies()));
        // Removed lines keep their text in a list.
        request.fields = request.fields.iter().collect();
        let fits = request.fields.size() <= FIELDS_BYTES_MAX;
        (fits && key::of(service, &request) == *key).then(|| Self {
            service: Arc::clone(service),
            key: key.clone(),
            request,
            waf: decision.waf,
            may_refresh,
            lacks_cookies,
        })
    }
}

/// The fields for the origin whose values rules compute from the visitor's request.
pub fn computed(service: &Service) -> impl Iterator<Item = &str> {
    let edits = service.settings.origin_edits.iter();
    edits.filter(|edit| edit.expression.is_some()).map(|edit| edit.name().as_str())
}
