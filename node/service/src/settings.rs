//! The keys of `[[services]]`.

use std::sync::Arc;

use http::{HeaderName, HeaderValue};
use ipnet::IpNet;
use starling_bucket::BucketSettings;
use starling_origin::{PoolSettings, reach::Reach};
use starling_proto::{
    Authority,
    cache::{Policy, fields::SURROGATE_KEY, key::KeyRules},
    purge::Region,
    settings::{Format, Section, formats},
};
use starling_rules::{
    language::wildcard::Wildcard,
    mask::{self, Secrets},
};

use super::{
    content::{
        dictionaries::VersionedPath,
        settings::{HtmlSettings, ImageSettings},
    },
    error_page::ErrorPage,
    recipients::AlertRecipients,
    routes::{Redirect, Route},
    rules::{ALL, ALL_PRESETS, Edit, Rule},
    staging::Staged,
};

/// These fields belong to one connection or to the framing, which an edit could only break.
pub const FRAMING: [&str; 7] =
    ["connection", "content-length", "host", "keep-alive", "te", "transfer-encoding", "upgrade"];

starling_proto::settings! {
    /// A service maps hosts to origins and holds the rules between them. Services can also be [set at run
    /// time](services.md).
    #[derive(Clone, Debug, PartialEq)]
    pub struct ServiceSettings {
        /// The name is unique on the node.
        name: String = name().computed("required", String::new),
        /// The service answers for these hosts: `"example.org"`, `"*.example.org"`, or `"*"` for all others.
        hosts: Vec<String> = text().try_map(host_pattern).list().required(),
        pool: PoolSettings = flatten(),
        bucket: Option<BucketSettings> = optional_table(),
        key: KeyRules = table(),
        policy: Policy = table(),
        bypass: Vec<BypassRule> = tables(),
        /// The node applies these edits, in order, to requests to the origin. Each has exactly one of `set`,
        /// `add` and `remove`. An `Authorization` or `Cookie` that they add does not count as a visitor's
        /// [credentials](caching.md#credentials).
        request_headers: Vec<HeaderEdit> = tables_of(EditKeys::build),
        /// The node applies these edits, in order, to responses to clients, including its own redirects and errors. Its
        /// errors keep `Cache-Control: no-store`. Stored responses stay as the origin sent them.
        response_headers: Vec<HeaderEdit> = tables_of(EditKeys::build),
        compression: CompressionSettings = table(),
        images: Option<ImageSettings> = optional_table(),
        html: Option<HtmlSettings> = optional_table(),
        rum: Option<starling_rum::Settings> = optional_table(),
        /// Responses carry [`Server-Timing`](rum.md#server-timing) with the cache's result, the PoP and the
        /// time at the edge. By default they do so if `rum` is on.
        server_timing: Option<bool> = boolean().optional().shown("with `rum`"),
        steering: Option<Arc<starling_steering::Settings>> =
            optional_table::<starling_steering::Settings>().convert(|steering, _| steering.map(Arc::new)),
        /// The service's popular objects are
        /// [refreshed before they expire, and copied to other PoPs](prefetch.md).
        prefetch: bool = boolean().default(true),
        /// Nodes learn the styles and scripts of pages, and send them as [early hints](early-hints.md) while the origin works.
        early_hints: bool = boolean().default(false).since(3),
        /// The edge assembles [pages with includes](esi.md). `false` turns that off.
        esi: Option<bool> = boolean().optional().shown("where the origin announces it"),
        /// A browser that has an earlier version of these files [gets only the difference](dictionaries.md), as with
        /// `"/assets/app.*.js"`.
        dictionaries: Vec<VersionedPath> = VersionedPath::format().list(),
        routes: Vec<Route> = tables(),
        rules: Arc<[Arc<Rule>]> = Rule::list().since(1),
        /// The service gets the [rules for this application](rules.md#presets), after its own. Use `"auto"`
        /// for an application that has no preset.
        preset: Option<&'static str> = choice(&Vec::from_iter(ALL_PRESETS.iter().map(|preset| (preset.name, preset.name))))
            .optional().values_since(ALL_PRESETS.iter().map(|preset| (preset.name, preset.level))),
        waf: Option<Arc<starling_firewall::Settings>> =
            optional_table::<starling_firewall::Settings>().convert(|waf, _| waf.map(Arc::new)).since(1),
        error_pages: Vec<ErrorPage> = tables(),
        notify: Option<Arc<AlertRecipients>> =
            optional_table::<AlertRecipients>().convert(|notify, _| notify.map(Arc::new)).since(4),
        /// The node answers all visitors with 503 and its error page. Purges and certificate orders still work.
        maintenance: bool = boolean().default(false),
        /// These clients are served as usual during `maintenance`.
        maintenance_allow: Vec<IpNet> = network().list(),
        /// The origin sees one `User-Agent` for all phones, one for tablets and one for all others, so that
        /// `Vary: User-Agent` makes three variants. Requests that bypass the cache keep their own.
        device_classes: bool = boolean().default(false),
        /// `"redirect"` sends clients from `http://` to the same URL with `https://` and the default port. The status
        /// is 301 for GET and HEAD, and 308 otherwise. Paths below `/.well-known/acme-challenge/` are exempt.
        https_only as "https": bool = choice(&[("optional", false), ("redirect", true)]).default("optional"),
        /// Responses over HTTPS carry this `Strict-Transport-Security` (RFC 6797), such as `"max-age=31536000;
        /// includeSubDomains"`.
        hsts: Option<HeaderValue> =
            header_value().rule("it needs a time, as in \"max-age=31536000\"", has_max_age).optional(),
        /// A node that is cut off may have missed a purge (see `region.fence`). With `"strict"` it then
        /// revalidates each hit, and with `"available"` it serves its copy.
        freshness: Freshness =
            choice(&[("available", Freshness::Available), ("strict", Freshness::Strict)]).default("available"),
        /// Only the shields of this region ask the origin, so it gets one request per object worldwide. If none of them
        /// is reachable, each region's own shields ask.
        shield_region: Option<Region> = name().map(|name| Region::new(&name)).optional().shown("each region's own"),
        /// A `PURGE` request from these clients needs no token, unless a proxy forwarded it.
        purge_from: Vec<IpNet> = network().list(),
        /// [Purge scripts for other CDNs](vendor-purges.md) may call the service by these zone, service or distribution
        /// ids. Its `name` and `hosts` always work as ids.
        purge_ids: Vec<String> = text().list(),
        /// Any client, not only one on loopback, may send `Starling-Debug: 1` to see details such as the
        /// cache key.
        debug: bool = boolean().default(false),
        /// Logs [mask the values](logs.md#secrets-in-urls) of these query parameters. `*` is a wildcard, and `[]` masks none.
        masked_parameters: Option<Arc<Vec<Wildcard>>> =
            text().map(mask::pattern).list().convert(|names, _| Some(Arc::new(names))).shown("`*token*` and the other usual ones").since(4),
        /// Logs mask these parameters too.
        masked_parameters_extra: Option<Arc<Vec<Wildcard>>> =
            text().map(mask::pattern).list().convert(|names, _| (!names.is_empty()).then(|| Arc::new(names))).since(4),
        /// The service comes from `--origin`. The mesh may then redefine it, but not delete it.
        is_given: bool = internal(|| false),
        /// Only the released `Route::settings` sets this.
        redirect: Option<Redirect> = internal(|| None),
        /// The rules of `preset`, which the reader of the configuration fills in.
        preset_rules: Arc<[Arc<Rule>]> = internal(Arc::default),
        /// The edits of the request to the origin that a request's rules ask for.
        origin_edits: Vec<Edit> = internal(Vec::new),
        /// The tags that they add.
        tags: Vec<String> = internal(Vec::new),
        /// The TOML of a service of the file, without its secrets.
        shown: Option<Arc<str>> = internal(|| None),
        /// The servers of its grant. Without it, administrators have named all servers of the definition.
        reach: Option<Reach> = internal(|| None),
        /// Only this PoP serves these settings.
        staged: Option<Staged> = internal(|| None),
    }
    then Self::check;

    /// A request bypasses the cache if it meets all conditions of one rule.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BypassRule {
        /// The path begins with this, or [some origin may decode it so](caching.md#how-rules-read-a-path).
        path_prefix: Option<String> = url_path().optional(),
        /// The request has this field.
        header: Option<HeaderName> = header_name().optional(),
        /// That field has this value.
        header_value: Option<HeaderValue> = header_value().optional(),
        /// The request has this cookie. A trailing `*` is a wildcard.
        cookie: Option<String> = text().optional(),
    }
    then Self::check;

    /// The written form of a [`HeaderEdit`].
    #[derive(Debug)]
    pub(crate) struct EditKeys {
        /// The edit replaces all fields of this name.
        set: Option<HeaderName> = editable().optional(),
        /// The edit adds a field of this name.
        add: Option<HeaderName> = editable().optional(),
        /// The edit removes all fields of this name.
        remove: Option<HeaderName> = editable().optional(),
        /// The field gets this value. `set` and `add` require it.
        value: Option<HeaderValue> = header_value().optional(),
    }

    /// The edge [compresses text](compression.md).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct CompressionSettings {
        /// `false` turns compression off.
        enabled: bool = boolean().default(true),
        /// The edge does not compress a smaller body.
        bytes_min: u64 = bytes(..).default(512),
        /// The edge does not compress a larger body.
        bytes_max: u64 = bytes(..).default("10MiB"),
        /// The edge compresses these media types. `text/*` matches all subtypes.
        types: Vec<String> = media_type().list_or(&[
            "text/*", "application/json", "application/ld+json", "application/javascript", "application/manifest+json",
            "application/xml", "application/rss+xml", "application/atom+xml", "application/xhtml+xml",
            "application/wasm", "image/svg+xml", "font/ttf", "font/otf", "application/vnd.apple.mpegurl",
            "application/x-mpegurl", "audio/mpegurl", "application/dash+xml",
        ]),
    }
}

/// Whether a node that cannot prove that it knows every purge may still serve hits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Freshness {
    /// It may.
    #[default]
    Available,
    /// It revalidates.
    Strict,
}

/// One edit of a head, done in the order given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderEdit {
    /// Replace all fields of this name by one.
    Set(HeaderName, HeaderValue),
    /// Add a field.
    Add(HeaderName, HeaderValue),
    /// Remove all fields of this name.
    Remove(HeaderName),
}

impl ServiceSettings {
    /// A service called `name` that answers for every host.
    pub fn catch_all(name: &str, pool: PoolSettings) -> Self {
        Self { name: name.to_owned(), hosts: vec!["*".to_owned()], pool, ..Self::default() }
    }

    /// The rules for all services, in the form in which they are stored and replaced like a service.
    pub fn of_shared_rules(rules: Arc<[Arc<Rule>]>) -> Self {
        Self { name: ALL.to_owned(), rules, ..Self::default() }
    }

    #[inline]
    pub fn secret_parameters(&self) -> Secrets<'_> {
        Secrets {
            own: self.masked_parameters.as_deref().map(Vec::as_slice),
            extra: self.masked_parameters_extra.as_deref().map_or(&[], Vec::as_slice),
        }
    }

    pub fn rum_script(&self) -> Option<&'static str> {
        self.rum.as_ref().is_some_and(|rum| rum.inject).then_some(starling_rum::SCRIPT)
    }

    fn check(&mut self, section: &Section<'_>) {
        if self.rum_script().is_some() {
            self.html.get_or_insert_with(|| HtmlSettings { https_links: false, ..HtmlSettings::default() });
        }
        // These presets let the files of members reach the cache with their sessions.
        self.policy.confirms_default_ttl = matches!(self.preset, Some("auto" | "forge" | "nextjs"));
        let has_hosts = section.at("hosts").items().next().is_some();
        section.ensure(has_hosts, "hosts", "the list is empty, so no request would come here");
        if (self.bucket.is_none() && !self.only_answers()) || PoolSettings::is_set(section) {
            self.pool.require_origins(section);
        }
        // A release purges by the tags in this field.
        if self.bucket.is_some() && !self.policy.tag_headers.contains(&SURROGATE_KEY) {
            self.policy.tag_headers.push(SURROGATE_KEY);
        }
    }
}

impl ServiceSettings {
    /// Whether it has no source, and its rules or routes answer in the place of one.
    pub fn only_answers(&self) -> bool {
        let answers = |rule: &Arc<Rule>| {
            (rule.redirects() || rule.respond.is_some_and(|status| status != 403))
                && !rule.is_of_response()
                && !rule.log_only
        };
        self.pool.origins.is_empty()
            && self.bucket.is_none()
            && (self.rules.iter().any(answers) || self.routes.iter().any(|route| route.redirect.is_some()))
    }

    /// Whether HTML and XML are templates without the origin's announcement.
    pub fn always_has_esi(&self) -> bool {
        self.esi.unwrap_or(self.preset == Some("magento"))
    }

    /// Whether the origin may announce templates.
    pub fn offers_esi(&self) -> bool {
        self.always_has_esi() || (self.esi.is_none() && self.policy.read_surrogate_control)
    }
}

impl HeaderEdit {
    /// The field that is edited.
    pub fn name(&self) -> &HeaderName {
        match self {
            Self::Set(name, _) | Self::Add(name, _) | Self::Remove(name) => name,
        }
    }
}

impl EditKeys {
    pub(crate) fn build(self, section: &Section<'_>) -> Option<HeaderEdit> {
        if ["set", "add", "remove"].into_iter().filter(|key| section.is_set(key)).count() != 1 {
            let message = "an edit is exactly one of `set`, `add` and `remove`, with the name of a field";
            section.problem("set", message);
        } else if section.is_set("remove") {
            section.ensure(self.value.is_none(), "value", "a field that is removed has no value");
        } else {
            section.ensure(self.value.is_some(), "value", "missing: the field needs a value");
        }
        match (self.set, self.add) {
            (Some(name), _) => Some(HeaderEdit::Set(name, self.value?)),
            (_, Some(name)) => Some(HeaderEdit::Add(name, self.value?)),
            _ => self.remove.map(HeaderEdit::Remove),
        }
    }
}

impl BypassRule {
    fn check(&mut self, section: &Section<'_>) {
        section.needs(
            "header_value",
            "header",
            "`header` is missing: it names the field that has this value",
        );
        let message =
            "the rule is empty and would bypass everything: set `path_prefix`, `header` or `cookie`";
        section.ensure(*self != Self::default(), "path_prefix", message);
    }
}

/// Clients request the form that DNS has (UTS #46).
fn host_pattern(written: String) -> Result<String, String> {
    let in_dns = if written.is_ascii() { None } else { idna::domain_to_ascii(&written).ok() };
    let host = in_dns.unwrap_or_else(|| written.to_ascii_lowercase());
    let is_ipv6 = host.ends_with(']') && Authority::parse(&host).is_some();
    if host == "*" || is_ipv6 || formats::is_dns_name(host.strip_prefix("*.").unwrap_or(&host)) {
        return Ok(host);
    }
    Err(format!(
        "found {written:?}, but a host is `example.org`, `*.example.org` or `*`, without scheme or port"
    ))
}

/// RFC 6797 section 6.1.1 requires the directive.
fn has_max_age(hsts: &HeaderValue) -> bool {
    let directives = String::from_utf8_lossy(hsts.as_bytes()).to_ascii_lowercase();
    let mut times = directives.split(';').filter_map(|directive| directive.trim().strip_prefix("max-age="));
    times.any(|seconds| seconds.parse::<u32>().is_ok())
}

fn editable() -> Format<HeaderName> {
    formats::header_name().rule("the node sets this field itself", |name| !FRAMING.contains(&name.as_str()))
}

fn media_type() -> Format<String> {
    Format::new("a media type, such as \"text/*\"", |text| {
        let (kind, subtype) = text.split_once('/')?;
        (!kind.is_empty() && !subtype.is_empty()).then(|| text.to_ascii_lowercase())
    })
}
