//! Per-service caching settings.

use http::HeaderName;

use super::tags;

crate::settings! {
    /// The policy decides which responses a service stores, and for how long.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Policy {
        /// This is the lifetime of a response that states none and has no `Last-Modified`. With 0, such a response is
        /// not reused. An error gets at most 10 seconds.
        default_ttl_ms: u64 = millis(..).default(0),
        ttl_override: Vec<TtlOverride> = tables(),
        /// The operator's lifetimes for responses that state none. They are chosen like overrides, and outrank the
        /// heuristic and `default_ttl`.
        ttl_defaults: Vec<TtlOverride> = internal(Vec::new),
        /// No lifetime that the origin states, or that the node guesses, is longer than this. It also caps
        /// the origin's `stale-while-revalidate`.
        ttl_max_ms: Option<u64> = millis(..).optional().since(3),
        /// A response may be personal if its request had [credentials](caching.md#credentials), or if its
        /// lifetime is guessed. With `"confirmed"`, the node shares it only after an anonymous request has
        /// got the same response. With `"stated"`, the node follows RFC 9111: a stated lifetime is enough,
        /// and so is a guess if the request had no credentials.
        shared: SharingRule = choice(&[("confirmed", SharingRule::Confirmed), ("stated", SharingRule::Stated)]).default("confirmed").since(3),
        /// These cookies are [harmless](rules.md#harmless-cookies) too, like those of analytics: the origin's response
        /// does not depend on them. A trailing `*` is a wildcard.
        harmless_cookies: Vec<String> = text().rule("name a cookie, or the start of a name before one `*`", is_cookie_pattern).list().since(3),
        /// A rule has `shared = "everybody"`, so its `ttl` holds for a `private` response to a request without credentials.
        overrides_private: bool = internal(|| false),
        /// The service's preset lets sessions reach the cache, so a `default_ttl` in answer to credentials needs a confirmation.
        confirms_default_ttl: bool = internal(|| false),
        /// If a response states no lifetime, the node [guesses](caching.md#guesses) this share of the time
        /// since `Last-Modified` (RFC 9111 section 4.2.2). An error gets at most 10 seconds.
        heuristic_percent: u64 = percent().default(10),
        /// No lifetime that is guessed from `Last-Modified` is longer than this.
        heuristic_max_ms: u64 = millis(..).default("1d"),
        /// A response with a [guessed lifetime](caching.md#guesses) is fresh for at most a minute
        /// (`"short"`), for the whole guess (`"long"`), or never (`"none"`).
        guess: Option<Guess> = choice(&Guess::KEYS).optional().shown("the preset's, or `\"short\"`").since(4),
        /// For this long after a response expires, the node serves it while revalidating it, even if it has
        /// `s-maxage`. The origin's own `stale-while-revalidate` takes precedence.
        stale_while_revalidate_ms: u64 = millis(..).default(0),
        /// For this long after a response expires, the node serves it if the origin fails, even if it has
        /// `s-maxage`. The origin's own `stale-if-error` takes precedence.
        stale_if_error_ms: u64 = millis(..).default(0),
        /// The node serves a stale response for this long while the origin is unreachable (RFC 9111 section 4.2.4).
        stale_when_disconnected_ms: u64 = millis(..).default("1d"),
        /// The node never uses an older object, not even to revalidate it. The value cannot exceed
        /// `store.object_lifetime_max`.
        object_lifetime_max_ms: u64 = millis(..).default("30d").shown("`store.object_lifetime_max`"),
        /// The node obeys `Cache-Control` in requests, so any visitor can cause an origin request. It always obeys
        /// `only-if-cached`.
        honour_request_directives: bool = boolean().default(false),
        /// The node reads `Surrogate-Control`. It always reads `CDN-Cache-Control` (RFC 9213), which takes precedence.
        read_surrogate_control: bool = boolean().default(true),
        /// This decides whether a response with `Set-Cookie` is stored. The cookie itself is never stored and goes only
        /// to the visitor whose request fetched it.
        ///
        /// With `store_set_cookie = "if-explicit"`, the node stores a [page](caching.md#cookies) if the origin sends
        /// `public`, `s-maxage`, `CDN-Cache-Control` or `Surrogate-Control`. For other files, `max-age`, `Expires` or a
        /// `ttl_override` is also enough. With `"always"`, it stores whatever it would store without the cookie.
        store_set_cookie: SetCookie = choice(&[
            ("if-explicit", SetCookie::StoreIfExplicit),
            ("always", SetCookie::Always),
            ("never", SetCookie::Never),
        ]).default("if-explicit"),
        /// These response fields hold tags. Commas separate tags, and so do spaces except in `Cache-Groups`.
        tag_headers: Vec<HeaderName> = header_name().list_or(&Vec::from(tags::FIELDS)),
    }

    /// An override replaces the origin's lifetime. It never applies to `private` or `no-store` responses, nor to pages
    /// with `Set-Cookie`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TtlOverride {
        /// The override applies to paths that begin with this,
        /// [however an origin may decode them](caching.md#how-rules-read-a-path).
        path_prefix: String = url_path().default("/"),
        /// The override applies to these statuses.
        statuses: Vec<u16> = number(200..=599).list().shown("200, 203, 206, 300, 301, 308; all with `ttl = 0`"),
        /// Matching responses are fresh for this long after they arrive, whatever their `Age` and `Date` say.
        ttl_ms: u64 = millis(..).required(),
        /// The lifetime also holds for responses with `no-cache`, such as live playlists. Clients still get that directive.
        ignore_no_cache: bool = boolean().default(false),
        /// The override skips pages that were requested with a cookie. A rule for file endings needs this, because an
        /// origin may answer `/account/x.css` with the account page.
        spares_visitors: bool = internal(|| false),
        /// The lifetime is a preset's default. No operator has vouched for these files, so it counts as a guess.
        is_guess: bool = internal(|| false),
    }
}

/// How long a guessed lifetime keeps a response fresh: see [`super::guess`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Guess {
    None,
    #[default]
    Short,
    /// For the whole lifetime, as in RFC 9111.
    Long,
}

impl Guess {
    pub const KEYS: [(&str, Self); 3] = [("none", Self::None), ("short", Self::Short), ("long", Self::Long)];
}

/// What it takes for a response to be shared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SharingRule {
    /// A lifetime says how long, and never for whom: see [`super::credentials`].
    Confirmed,
    /// A lifetime that the origin states is believed, as in RFC 9111.
    Stated,
}

/// A lone `*` would make every session harmless.
fn is_cookie_pattern(pattern: &impl AsRef<str>) -> bool {
    let pattern = pattern.as_ref();
    let stem = pattern.strip_suffix('*').unwrap_or(pattern);
    !stem.contains('*') && crate::field_list::is_name(stem.to_ascii_lowercase().as_bytes())
}

/// How to handle a cacheable response that sets a cookie. The cookie itself goes only to the requesting visitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetCookie {
    /// Store the rest if the origin gave a lifetime. A possibly personalised page ([`super::personal::is_page`]) also
    /// needs `public`, `s-maxage`, `CDN-Cache-Control` or `Surrogate-Control`.
    StoreIfExplicit,
    /// Store the rest as if no cookie had been set.
    Always,
    /// Never store it.
    Never,
}
