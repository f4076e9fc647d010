//! The keys of `[[rules]]` and `[[services.rules]]`.

use std::sync::Arc;

use http::{HeaderName, Method, StatusCode};
use starling_firewall::Mode;
use starling_origin::PoolSettings;
use starling_proto::{
    FieldList,
    cache::{
        encoding,
        key::{KeyRules, QueryRule},
        policy::{Guess, TtlOverride},
    },
    settings::{Field, Format, Section, formats},
};
use starling_rules::{
    Condition, Expression,
    challenge::Exemption,
    facts::{Fact, Pairs},
    index,
    language::{Uses, wildcard::Wildcard},
    list, redirects,
    signature::Signatures,
    template::Template,
};

use super::{
    Unset,
    actions::{Bandwidth, BasicAuth, Challenge, Edit, ForwardAuth, KeyPart, Limit, RuleEditKeys},
    credentials::{ClientCert, Jwt},
};
use crate::{
    content::replace::Replacement,
    routes::redirect_status,
    settings::{FRAMING, HeaderEdit},
    sharing::Sharing,
};

/// What an action changes, which says where it is carried out. A compiled rule has its flags from this.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// `Pass::protect` adds a check, which the edge makes.
    Check,
    /// `Pass::answer_of` makes the response.
    Answer,
    /// `Pass::apply` changes the bypass, the key or the protection.
    Routing,
    /// `Service::derive` changes whether and how long responses are stored.
    Lifetime,
    /// `Service::derive` changes how the object is fetched.
    Fetch,
    /// `Pass::edit` changes the path or the query.
    Target,
    /// `Pass::edit` removes cookies or a signature.
    Fields,
    /// The edge edits the response.
    Response,
    /// The action has a step of its own.
    Other,
}

/// The key of an action, its effect, and whether a rule has it.
type Action = (&'static str, Effect, fn(&Rule) -> bool);

/// The keys that do something, in the order in which a rule does it. A key has a row for each of its effects.
const ACTIONS: &[Action] = &[
    ("limit", Effect::Check, |rule| rule.limit.is_some()),
    ("bandwidth", Effect::Check, |rule| rule.bandwidth.is_some()),
    ("client_cert", Effect::Check, |rule| rule.client_cert.is_some()),
    ("jwt", Effect::Check, |rule| rule.jwt.is_some()),
    ("basic_auth", Effect::Check, |rule| rule.basic_auth.is_some()),
    ("forward_auth", Effect::Check, |rule| rule.forward_auth.is_some()),
    ("challenge", Effect::Check, |rule| rule.challenge.is_some()),
    ("waf", Effect::Routing, |rule| rule.waf.is_some()),
    ("respond", Effect::Answer, |rule| rule.respond.is_some()),
    ("redirect", Effect::Answer, |rule| rule.redirect.is_some()),
    ("redirect_list", Effect::Answer, |rule| rule.redirect_list.is_some()),
    ("origins", Effect::Fetch, |rule| rule.pool.is_some()),
    ("unset", Effect::Lifetime, Rule::unsets_lifetime),
    ("unset", Effect::Routing, Rule::unsets_key_rules),
    ("unset", Effect::Response, Rule::unsets_response_edits),
    ("bypass", Effect::Routing, |rule| rule.bypass),
    ("bypass_credentials", Effect::Routing, |rule| rule.bypass_credentials),
    ("store", Effect::Other, |rule| !rule.store),
    ("ttl_ms", Effect::Lifetime, |rule| rule.lifetime.is_some()),
    ("default_ttl_ms", Effect::Lifetime, |rule| rule.default_ttl_ms.is_some()),
    ("ttl_max_ms", Effect::Lifetime, |rule| rule.ttl_max_ms.is_some()),
    ("guess", Effect::Lifetime, |rule| rule.guess.is_some()),
    ("grace_ms", Effect::Lifetime, |rule| rule.grace_ms.is_some()),
    ("immutable", Effect::Lifetime, |rule| rule.immutable),
    ("key", Effect::Routing, |rule| !rule.key.is_empty()),
    ("query_allow", Effect::Routing, |rule| rule.key_rules.is_some()),
    ("query_deny", Effect::Routing, |rule| rule.key_rules.is_some()),
    ("tags", Effect::Fetch, |rule| !rule.tags.is_empty()),
    ("shared", Effect::Lifetime, |rule| rule.shared.is_some()),
    ("keep_from_redirect", Effect::Fetch, |rule| !rule.keep_from_redirect.is_empty()),
    ("cache_methods", Effect::Fetch, |rule| !rule.cache_methods.is_empty()),
    ("decode", Effect::Fetch, |rule| rule.decode.is_some()),
    ("replace", Effect::Fetch, |rule| !rule.replace.is_empty()),
    ("request_headers", Effect::Fetch, |rule| !rule.request_headers.is_empty()),
    ("response_headers", Effect::Response, |rule| !rule.response_headers.is_empty()),
    ("browser_ttl_ms", Effect::Response, |rule| rule.browser_ttl_ms.is_some()),
    ("urgency", Effect::Response, |rule| rule.urgency.is_some()),
    ("signed", Effect::Fields, |rule| rule.signed.is_some()),
    ("keep_cookies", Effect::Fields, |rule| rule.keep_cookies.is_some()),
    ("drop_cookies", Effect::Fields, |rule| rule.drop_cookies.is_some()),
    ("drop_harmless_cookies", Effect::Fields, |rule| rule.drop_harmless_cookies),
    ("keep_query", Effect::Target, |rule| rule.keep_query.is_some()),
    ("drop_query", Effect::Target, |rule| rule.drop_query.is_some()),
    ("rewrite", Effect::Target, |rule| rule.rewrite.is_some()),
    ("skip_protection", Effect::Routing, |rule| rule.skip_protection),
    ("last", Effect::Other, |rule| rule.last),
];
/// Those of them that can wait for the response.
const OF_RESPONSE: [&str; 10] = [
    "respond",
    "redirect",
    "redirect_list",
    "origins",
    "rewrite",
    "limit",
    "response_headers",
    "browser_ttl_ms",
    "store",
    "urgency",
];
const BODY_BYTES_MAX: usize = 256 << 10;

starling_proto::settings! {
    /// A [rule](rules.md) has a condition and one or more actions. Rules run in order, and later ones see what earlier
    /// ones changed.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Rule {
        /// Logs, metrics and the dashboard call the rule by this name.
        name: Option<String> = name().optional().shown("its position, as in `rules[0]`"),
        /// The rule applies if this [expression](expressions.md) holds.
        when: Condition = expression::<Condition>().default("true"),
        /// The node answers with this status.
        respond: Option<StatusCode> = number::<u16>(200..=599).map(status).optional(),
        /// That response has this body, of at most 256 KiB.
        body: Option<String> = text().optional().shown("the error page"),
        /// The node redirects to this [target](rules.md#redirects-and-rewrites).
        redirect: Option<Template> = template().optional(),
        /// The redirect has this status: 301, 302, 303, 307 or 308.
        redirect_status: StatusCode = redirect_status(),
        /// The node looks the request up in this [list of redirects](redirects.md). The rule applies only if
        /// the list has an entry for the request.
        redirect_list: Option<String> = text().try_map(|name| list::check_name(&name).map(|()| name)).optional().since(redirects::LEVEL),
        /// The origin is asked for this [target](rules.md#redirects-and-rewrites). Purges may name either URL.
        rewrite: Option<Template> = template().optional(),
        pool: Option<PoolSettings> = flatten().convert(|pool, section| PoolSettings::is_set(section).then_some(pool)),
        /// These actions of earlier rules in the same list are [taken back](rules.md#taking-an-action-back).
        unset: Vec<Unset> = choice(&Unset::KEYS).list().since(3),
        /// The request bypasses the cache. `false` undoes the bypass of an earlier rule in the same list.
        bypass: bool = boolean().default(false),
        /// The request bypasses the cache if the origin would get the visitor's
        /// [credentials](caching.md#credentials), such as a session cookie.
        bypass_credentials: bool = boolean().default(false).since(4),
        /// Responses to these methods are [cached](caching.md#post-and-options), with the request's body in
        /// the key. Use it only for requests that change nothing.
        cache_methods: Vec<Method> = choice(&[("POST", &Method::POST), ("OPTIONS", &Method::OPTIONS)]).map(Method::clone).list().since(3),
        /// The node [undoes the origin's `Content-Encoding`](compression.md#what-the-origin-has-compressed)
        /// for a client that does not accept it.
        decode: Option<bool> = boolean().optional().shown("unless the response is a download").since(3),
        /// `false` keeps the response out of the cache. The condition may read the response.
        store: bool = boolean().default(true).since(2),
        /// Cacheable responses are fresh for this long after they arrive, whatever lifetime the origin gives them.
        ttl_ms: Option<u64> = millis(..).optional(),
        /// This is the lifetime of a response for which the origin states none.
        default_ttl_ms: Option<u64> = millis(..).optional().since(2),
        /// No lifetime that the origin states, or that the node guesses, is longer than this.
        ttl_max_ms: Option<u64> = millis(..).optional().since(3),
        /// A response with a [guessed lifetime](caching.md#guesses) is fresh for at most a minute
        /// (`"short"`), for the whole guess (`"long"`), or never (`"none"`).
        guess: Option<Guess> = choice(&Guess::KEYS).optional().since(4),
        /// An expired response is served for this long while it is revalidated or the origin fails, unless
        /// the origin forbids that. The origin's own `stale-while-revalidate` and `stale-if-error` take
        /// precedence.
        grace_ms: Option<u64> = millis(..).optional().since(2),
        /// You promise that the bytes of a URL never change. The node then
        /// [joins ranges](large-files.md#versions) of the file even if their `ETag` or `Last-Modified`
        /// differs. This sets no lifetime.
        immutable: bool = boolean().default(false).since(2),
        /// `ttl` and `default_ttl` apply to these statuses.
        ttl_statuses: Vec<u16> = number(200..=599).list().shown("200, 203, 206, 300, 301, 308; all with `ttl = 0`"),
        /// `ttl` also holds for responses with `no-cache`.
        ignore_no_cache: bool = boolean().default(false),
        /// Browsers get this lifetime in `Cache-Control`, except for errors and for `private` or `no-store` responses.
        browser_ttl_ms: Option<u64> = millis(..).optional(),
        /// The response has this [urgency](priorities.md), whatever priority the client or the origin asks
        /// for. 0 is sent first.
        urgency: Option<u8> = number(0..=7).optional().since(3),
        /// The values of these expressions are part of the cache key.
        key: Vec<Expression> = expression().list(),
        /// Only these parameters are part of the key, but the origin gets all. A trailing `*` is a wildcard.
        query_allow: Option<Vec<String>> = text().list().convert(|names, _| Some(names)).since(2),
        /// These parameters are no part of the key, but the origin gets them.
        query_deny: Option<Vec<String>> = text().list().convert(|names, _| Some(names)).since(2),
        /// Responses that are fetched from now on can be purged by these tags.
        tags: Vec<String> = text().rule("a tag has no spaces or commas", is_tag).list(),
        /// This decides who gets a cached response to a request with [credentials](caching.md#credentials).
        /// `"confirmed"` and `"stated"` work as in `policy.shared`. `"everybody"` shares even
        /// [responses to `Authorization`](mirrors.md#authorised-responses) with all visitors. `"checked"`
        /// shares them with each visitor whose credentials the origin accepts in a HEAD request.
        shared: Option<Sharing> = choice(&[
            ("confirmed", Sharing::Confirmed), ("stated", Sharing::Stated),
            ("everybody", Sharing::Everybody), ("checked", Sharing::Checked),
        ]).optional().since(2).values_since([("stated", 3), ("confirmed", 3)]),
        /// A response keeps these fields of the [redirect that the node has followed](mirrors.md#redirects).
        /// With `"cache-control"`, the response gets the redirect's lifetime.
        keep_from_redirect: Vec<HeaderName> = header_name().rule("this field must come from the storage", may_be_kept).list().since(2),
        replace: Vec<Replacement> = tables().since(2),
        /// The node applies these edits, in order, to the request to the origin.
        request_headers: Vec<Edit> = tables_of(RuleEditKeys::build),
        /// The node applies these edits, in order, to the response to the client.
        response_headers: Vec<Edit> = tables_of(RuleEditKeys::build),
        /// The request loses all cookies but these. `*` is a wildcard.
        keep_cookies: Option<Vec<Wildcard>> = names(),
        /// The request loses these cookies.
        drop_cookies: Option<Vec<Wildcard>> = names(),
        /// The request loses the [harmless cookies](rules.md#harmless-cookies), except those that are part of the key.
        drop_harmless_cookies: bool = boolean().default(false).since(3),
        /// The request loses all query parameters but these. `*` is a wildcard.
        keep_query: Option<Vec<Wildcard>> = names(),
        /// The request loses these query parameters.
        drop_query: Option<Vec<Wildcard>> = names(),
        limit: Option<Limit> = optional_table(),
        bandwidth: Option<Bandwidth> = optional_table().since(2),
        /// Clients must pass a [challenge](protection.md#the-challenge): for every request (`"always"`), for
        /// misses (`"misses"`), or for misses while the origin is slow, failing or overloaded (`"pressure"`
        /// or `true`).
        challenge: Option<Challenge> = choice(&[
            ("pressure", Some(Challenge::Pressure)), ("misses", Some(Challenge::Misses)), ("always", Some(Challenge::Always)),
            ("true", Some(Challenge::Pressure)), ("false", None),
        ]).default(false),
        /// These requests are [exempt](protection.md#exemptions) from the rule's challenge. With `[]`, none is.
        challenge_exempt: Option<Vec<Exemption>> = choice(&Exemption::ALL.map(|exemption| (exemption.as_str(), exemption)))
            .list().convert(|exemptions, _| Some(exemptions)).shown("depends on `challenge`").since(3),
        /// The service's [firewall](waf.md#rules) skips the request (`"off"`), or records an attack without
        /// blocking it (`"detect"`).
        waf: Option<Mode> = choice(&[("off", Mode::Off), ("detect", Mode::Detect)]).optional(),
        signed: Option<Signatures> = optional_table(),
        basic_auth: Option<BasicAuth> = optional_table(),
        forward_auth: Option<ForwardAuth> = optional_table(),
        jwt: Option<Jwt> = optional_table().since(4),
        client_cert: Option<ClientCert> = optional_table().since(4),
        /// The firewall is skipped, and so are the refusals, limits, authentications, signatures and challenges of the later
        /// rules in the same list.
        skip_protection: bool = boolean().default(false).since(2),
        /// Guards and bypasses check [every URL of a request](guards.md), before and after rewrites. With
        /// `false`, a guard or bypass checks only the path that reaches it. On a rewrite, `false` hides the
        /// new path from earlier rules and the old path from later ones.
        every_name: bool = boolean().default(true).since(2),
        /// The later rules of the same list are skipped.
        last: bool = boolean().default(false),
        /// The rule's actions do not run. Its matches are counted, and the access log names the rule.
        log_only: bool = boolean().default(false),
        source: Source = internal(|| Source::Written),
        /// The meaning of `ttl` and its kin.
        lifetime: Option<TtlOverride> = internal(|| None),
        /// The meaning of `query_allow` or `query_deny`.
        key_rules: Option<KeyRules> = internal(|| None),
        /// The names of its actions.
        actions: Vec<&'static str> = internal(Vec::new),
    }
    then Self::check;
}

/// Where a rule comes from. A service's rules run in this order, and `last` ends those of one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Edits,
    Written,
    Preset,
    Keys,
    Route,
}

impl Rule {
    /// Reads a list of rules, and names those without a name.
    pub fn list() -> Field<Arc<[Arc<Self>]>> {
        starling_proto::settings::fields::tables::<Self>().convert(|rules, section| {
            let name = |(index, mut rule): (usize, Self)| {
                rule.name.get_or_insert_with(|| format!("rules[{index}]"));
                Arc::new(rule)
            };
            let rules: Arc<[_]> = rules.into_iter().enumerate().map(name).collect();
            section.unique("", "name", rules.iter().map(|rule| rule.name()));
            rules
        })
    }

    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    /// Whether one of its actions has this effect.
    pub(super) fn has(&self, wanted: Effect) -> bool {
        ACTIONS.iter().any(|(_, effect, is_used)| *effect == wanted && is_used(self))
    }

    /// Whether it answers with a redirect.
    pub fn redirects(&self) -> bool {
        self.redirect.is_some() || self.redirect_list.is_some()
    }

    /// Whether its condition reads the response.
    pub fn is_of_response(&self) -> bool {
        self.when.uses().fields.iter().any(|fact| fact.is_of_response())
    }

    /// Whether it has a request sent again, elsewhere, if the response meets its condition.
    pub(super) fn is_fallback(&self) -> bool {
        self.is_of_response() && (self.pool.is_some() || self.rewrite.is_some())
    }

    /// Whether a path that some origin may read as a match is enough for it.
    pub(super) fn refuses(&self) -> bool {
        self.respond.is_some_and(|status| status.as_u16() >= 400)
    }

    /// Whether it is there to keep some visitors from the content.
    pub(super) fn is_guard(&self) -> bool {
        !self.log_only && (self.has(Effect::Check) || self.refuses() || self.signed.is_some())
    }

    /// Whether it may learn who the visitor is.
    pub(super) fn may_identify(&self) -> bool {
        self.forward_auth.is_some() || self.jwt.is_some() || self.client_cert.is_some()
    }

    /// The names of the claims that it reads, also for the response. `None` stands for all.
    pub(super) fn claims_read(&self) -> impl Iterator<Item = Option<&[u8]>> {
        let of_edits = self.response_headers.iter().filter_map(|edit| edit.expression.as_ref());
        let late = of_edits.chain(self.redirect.iter().map(|target| &target.expression));
        let reads =
            self.request_expressions().chain(late).flat_map(Expression::reads).chain(self.when.reads());
        reads.filter(|(fact, _)| matches!(fact, Fact::Pairs(Pairs::Claims, _))).map(|(_, name)| name)
    }

    /// Whether it has `bypass = false`.
    pub(super) fn undoes_bypass(&self) -> bool {
        !self.bypass && self.actions.contains(&"bypass")
    }

    /// Whether it adds `no-transform` to the response's `Cache-Control`.
    pub(super) fn adds_no_transform(&self) -> bool {
        let values = self.response_headers.iter().filter_map(|edit| match &edit.edit {
            HeaderEdit::Set(name, value) | HeaderEdit::Add(name, value) => {
                Some((name.as_str(), value.as_bytes()))
            }
            HeaderEdit::Remove(_) => None,
        });
        !self.log_only && encoding::is_no_transform(&FieldList::from_iter(values))
    }

    /// What its condition and its actions on the request read.
    pub fn uses(&self) -> impl Iterator<Item = &Uses<Fact>> {
        self.request_expressions().map(|expression| expression.uses()).chain([self.when.uses()])
    }

    /// Everything but the condition that it evaluates on the request.
    pub(super) fn request_expressions(&self) -> impl Iterator<Item = &Expression> {
        let templates = self.rewrite.iter().chain(self.redirect.iter().filter(|_| !self.is_of_response()));
        let edits = self.request_headers.iter().filter_map(|edit| edit.expression.as_ref());
        templates
            .map(|template| &template.expression)
            .chain(&self.key)
            .chain(edits)
            .chain(self.limit.iter().flat_map(|limit| &limit.by).filter_map(KeyPart::expression))
            .chain(self.bandwidth.iter().flat_map(|limit| &limit.by).filter_map(KeyPart::expression))
    }

    fn check(&mut self, section: &Section<'_>) {
        self.confine_to_redirects(section);
        let mut keys: Vec<_> = ACTIONS.iter().map(|(key, ..)| *key).collect();
        keys.dedup();
        self.actions = keys.iter().copied().filter(|key| section.is_set(key)).collect();
        let message = format!(
            "the rule has no action: set `log_only`, or one of {}",
            keys.join(", ").replace("_ms", "")
        );
        section.ensure(!self.actions.is_empty() || section.is_set("log_only"), "when", message);
        section.needs("body", "respond", "`respond` is missing: it names the status");
        section.needs(
            "challenge_exempt",
            "challenge",
            "`challenge` is missing: it says when clients are challenged",
        );
        section.needs("redirect_status", "redirect", "`redirect` is missing: it names the target");
        for key in ["ttl_statuses", "ignore_no_cache"].into_iter().skip(self.default_ttl_ms.is_some().into())
        {
            section.needs(key, "ttl_ms", "`ttl` is missing: it names the lifetime");
        }
        for (one, other) in [
            ("respond", "redirect"),
            ("signed", "respond"),
            ("signed", "redirect"),
            ("respond", "redirect_list"),
            ("redirect", "redirect_list"),
            ("signed", "redirect_list"),
            ("query_allow", "query_deny"),
        ] {
            let message = format!("`{other}` is set too: put each into a rule of its own");
            section.ensure(!section.is_set(one) || !section.is_set(other), one, message);
        }
        section.ensure(
            self.body.as_ref().is_none_or(|body| body.len() <= BODY_BYTES_MAX),
            "body",
            "it exceeds 256 KiB",
        );
        let is_path = |template: &Template| !template.expression.text().starts_with("concat(\"http");
        section.ensure(
            self.rewrite.as_ref().is_none_or(is_path),
            "rewrite",
            "a rewrite is a path: `origins` chooses the server",
        );
        for key in self.actions.iter().filter(|key| self.is_of_response() && !OF_RESPONSE.contains(key)) {
            let message = format!(
                "the condition reads the response, which leaves only {}",
                OF_RESPONSE.join(", ").replace("_ms", "")
            );
            section.problem(key, message);
        }
        for key in
            ["respond", "redirect", "redirect_list", "limit"].into_iter().filter(|key| section.is_set(key))
        {
            section.ensure(!self.is_fallback(), key, "the rule asks again: put this into a rule of its own");
        }
        let reads_response =
            |expression: &Expression| expression.uses().fields.iter().copied().any(Fact::is_of_response);
        let message = "an action on the request reads a field of the response";
        section.ensure(!self.request_expressions().any(reads_response), "when", message);
        let message = "`statuses` is for `response_headers`";
        section.ensure(
            self.request_headers.iter().all(|edit| edit.statuses.is_empty()),
            "request_headers",
            message,
        );
        if let Some(pool) = &self.pool {
            pool.require_origins(section);
        }
        let query =
            self.query_allow.clone().map(QueryRule::Allow).or(self.query_deny.clone().map(QueryRule::Deny));
        self.key_rules = query.map(|query| KeyRules { query, ..KeyRules::default() });
        self.lifetime = self.ttl_ms.map(|ttl_ms| self.lifetime_of(ttl_ms));
    }

    /// Adds the lookup of `redirect_list` to the condition, so that the rule's other actions and its count follow it.
    fn confine_to_redirects(&mut self, section: &Section<'_>) {
        let Some(list) = &self.redirect_list else { return };
        let text = match self.when.text() {
            "true" => format!("has_redirect(${list})"),
            written => format!("({written}) and has_redirect(${list})"),
        };
        if let Some(when) = section.ok("when", text.parse::<Condition>()) {
            self.when = when;
        }
    }

    pub(super) fn lifetime_of(&self, ttl_ms: u64) -> TtlOverride {
        TtlOverride {
            ttl_ms,
            statuses: self.ttl_statuses.clone(),
            ignore_no_cache: self.ignore_no_cache,
            spares_visitors: index::reads_ending(&self.when),
            ..TtlOverride::default()
        }
    }
}

pub(super) fn expression<T: std::str::FromStr<Err = String> + 'static>() -> Format<T> {
    formats::parsed::<String>("an expression").try_map(|text| text.parse())
}

fn template() -> Format<Template> {
    formats::text().try_map(|text| Template::parse(&text, None))
}

fn names() -> Field<Option<Vec<Wildcard>>> {
    formats::text().map(|name| Wildcard::new(name.as_bytes(), true)).list().convert(|names, _| Some(names))
}

pub(super) fn status(code: u16) -> StatusCode {
    StatusCode::from_u16(code).unwrap_or_default()
}

/// The storage gets the ranges and the conditions, so what describes its bytes stays its own.
fn may_be_kept(name: &HeaderName) -> bool {
    let of_storage = [
        "content-encoding",
        "content-location",
        "content-range",
        "etag",
        "last-modified",
        "location",
        "vary",
    ];
    !FRAMING.iter().chain(&of_storage).any(|known| name == known)
}

fn is_tag(tag: &impl AsRef<str>) -> bool {
    (1..=1_024).contains(&tag.as_ref().len())
        && tag.as_ref().bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
}
