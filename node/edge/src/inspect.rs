//! What this node would do with a request, and what it holds for it. Nothing is fetched or counted.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use starling_api::why::{CachedCopy, Finding};
use starling_base::{
    access_log::timestamp,
    handler::{Request, Scheme},
};
use starling_cache::Exchange;
use starling_outcomes::{advice::Advice, cause::Cause, evidence::Evidence, fetch_history::FetchEnd};
use starling_proto::{
    FieldList, UnixMs,
    cache::{
        encoding::Coding,
        key::PrimaryKey,
        reuse::{self, Decision, Reuse},
        storing::LifetimeSource,
    },
    purge::{HiddenUrl, Purged, Selector, Subject, Versions},
};
use starling_rules::mask::{MASK, Secrets};
use starling_service::{
    Action, Caller, Context, Routed, RoutedRequest, key, route,
    rules::{self, Explanation},
    service::Service,
    sharing::Sharing,
};
use starling_store::{InspectError, Store, StoredCopy, Survey};

use crate::{edge::Edge, exit::cookies::Blamed, trial::Trial};

/// The values of other headers in `Vary` may be a visitor's secrets.
const SHOWN_HEADERS: [&str; 5] = ["accept", "accept-encoding", "accept-language", "origin", "user-agent"];
const COPIES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 200;

/// One node's knowledge of a request.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Inspection {
    pub service: String,
    pub key: String,
    /// The reason why the request does not reach the cache.
    pub obstacle: Option<Finding>,
    pub copies: Vec<CachedCopy>,
    /// The end of this node's last fetch from the source, and the time since then.
    pub last_fetch: Option<(Finding, u64)>,
    /// The purge of the copies, or of the last fetch, in words.
    pub purge: Option<String>,
}

/// An [`Inspection`], which is released and cannot grow, with what speaks for a rule.
#[derive(Debug, Serialize, Deserialize)]
pub struct InspectionWithEvidence {
    #[serde(flatten)]
    pub inspection: Inspection,
    /// What the last response to the request has shown. A node of an earlier release sends none.
    #[serde(default)]
    pub evidence: Evidence,
}

impl Edge {
    /// Like [`Self::explain`], but it checks passwords and asks authenticating servers.
    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn try_request(&self, request: Request) -> Option<Explanation> {
        Some(Trial::run(&self.0, request, Caller::Trial).await?.explanation)
    }

    /// The key that a request has once it is admitted.
    #[doc(hidden)]
    pub fn key_of(&self, request: Request) -> Option<PrimaryKey> {
        self.0.node.key_of(&self.0.current.load(), request, Caller::Admitted)
    }

    /// The cookies that keep a request from a hit, if its miss has this reason.
    #[doc(hidden)]
    pub fn costly_cookies(&self, request: Request, reason: &str) -> BTreeSet<String> {
        let current = self.0.current.load();
        let services = self.current_services();
        let Some(service) = services.for_authority(&request.authority) else { return BTreeSet::new() };
        let mut request = RoutedRequest::clean(request, &current);
        let mut decision = rules::Decision::default();
        route(service, &Context::new(&current, Caller::Admitted), &mut request, &mut decision);
        Blamed::of(reason, service, &decision)
            .map(|blamed| blamed.names(service, &request))
            .unwrap_or_default()
    }

    /// The result is `None` if no service has the request's host.
    #[starling_base::boxed]
    pub async fn inspect(&self, request: Request) -> Result<Option<Inspection>, InspectError> {
        Ok(self.inspect_with_evidence(request).await?.map(|found| found.inspection))
    }

    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn inspect_with_evidence(
        &self,
        request: Request,
    ) -> Result<Option<InspectionWithEvidence>, InspectError> {
        let cache = &self.0.node.cache;
        let Some(mut trial) = Trial::run(&self.0, request.clone(), Caller::Trial).await else {
            return Ok(None);
        };
        let obstacle = trial.obstacle();
        // This finds the object of a URL that needs a signature.
        if matches!(trial.routed.action, Action::Answer(_)) {
            trial = Trial::run(&self.0, request, Caller::Admitted).await.unwrap_or(trial);
        }
        let Trial { request, routed: Routed { service, mut key, .. }, .. } = trial;
        let mut stored = cache.store.inspect(key.key).await?;
        if stored.is_empty()
            && let Some(former) = key::former(&service, &request)
        {
            stored = cache.store.inspect(former.key).await?;
            stored.retain(|copy| key::is_valid_under_former(&copy.head, cache.clock.now_ms()));
            key = if stored.is_empty() { key } else { former };
        }
        stored.retain(|copy| copy.key_text == key.text);
        stored.sort_by_key(|copy| std::cmp::Reverse(copy.head.response_ms));

        let exchange = Exchange { cache, service: &service, request: &request, key: &key };
        let now = cache.clock.now_ms();
        let sources = stored.iter().filter(|copy| copy.coding == Coding::Identity).take(COPIES_MAX);
        let copies = sources.map(|copy| describe(exchange, copy, &stored, now)).collect();
        let last_fetch = cache.fetches.last(&key.key);
        let untagged = Subject { service: &service.name, url: &key.url, tags: &[] };
        let selected = stored.iter().find(|copy| selects(exchange, copy));
        let evidence = match (&last_fetch, selected) {
            (Some((_, FetchEnd::NotStored { evidence, .. })), _) => *evidence,
            (_, Some(copy)) => Evidence::of_stored(&copy.head, &service.settings.policy),
            (_, None) => Evidence::None,
        };
        let purge = match (selected, &last_fetch) {
            (Some(copy), _) => describe_purge(&cache.store, copy.subject(), &copy.stamp).await,
            (None, Some((_, FetchEnd::Stored(stamp)))) => describe_purge(&cache.store, untagged, stamp).await,
            (None, _) => None,
        };
        let finding = |end| describe_fetch(&end, exchange, purge.is_some());
        let last_fetch = last_fetch.map(|(at_ms, end)| (finding(end), now.saturating_sub(at_ms)));
        let (service, key) = (service.name.to_string(), key.key.to_string());
        let inspection = Inspection { service, key, obstacle, copies, last_fetch, purge };
        Ok(Some(InspectionWithEvidence { inspection, evidence }))
    }

    /// Counts the objects at this node that a purge would remove.
    #[starling_base::boxed]
    pub async fn survey(&self, service: &str, selectors: &[Selector]) -> Result<Survey, InspectError> {
        let urls = selectors.iter().filter_map(|selector| match selector {
            Selector::Url(url) => Some(url.split_at(url.find('/')?)),
            _ => None,
        });
        let requests = urls.flat_map(|(authority, target)| {
            [Scheme::Http, Scheme::Https].map(|scheme| {
                Request::get(
                    scheme,
                    authority.to_owned(),
                    target.to_owned(),
                    FieldList::default(),
                    ([203, 0, 113, 1], 0).into(),
                )
            })
        });
        let keys = requests.filter_map(|request| Some(self.key_of(request)?.key)).collect();
        self.0.node.cache.store.survey(service, selectors, keys).await
    }
}

fn selects(exchange: Exchange<'_>, copy: &StoredCopy) -> bool {
    let vary = copy.head.vary.iter().map(|(name, value)| (&**name, value.as_deref()));
    copy.coding == Coding::Identity && exchange.selects(vary)
}

fn describe(exchange: Exchange<'_>, copy: &StoredCopy, all: &[StoredCopy], now: UnixMs) -> CachedCopy {
    let Exchange { cache, service, .. } = exchange;
    let head = &copy.head;
    let decision = reuse::decide(&Reuse {
        method: &http::Method::GET,
        request_headers: &exchange.directives(),
        stored: head,
        trust: cache.trust(service),
        purged: cache
            .store
            .purged_subject(copy.subject(), &copy.stamp)
            .max(exchange.invalidated(|| &copy.stamp, head.request_ms)),
        policy: &service.settings.policy,
        now,
    });
    let state = match decision {
        Decision::Serve => "fresh",
        Decision::ServeStale(reason) | Decision::ServeStaleAndRevalidate(reason) => reason.as_str(),
        Decision::Revalidate(reason) | Decision::Fetch(reason) => reason.as_str(),
    };
    let header = |(name, value): &(String, Option<String>)| {
        let mut text = match value {
            None => format!("no {name}"),
            Some(value) if SHOWN_HEADERS.contains(&name.as_str()) => format!("{name}: {value}"),
            Some(_) => format!("{name}: (hidden)"),
        };
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text
    };
    let is_sibling = |other: &&StoredCopy| {
        let mut selecting = head.vary.iter();
        other.coding != Coding::Identity && selecting.all(|field| other.head.vary.contains(field))
    };
    CachedCopy {
        node: cache.name.clone(),
        state: state.to_owned(),
        selected: selects(exchange, copy),
        in_memory: copy.in_memory,
        on_disk: copy.on_disk,
        status: head.status,
        bytes: copy.bytes,
        total_bytes: copy.total,
        age_ms: head.age_ms(now),
        ttl_ms: head.ttl_ms(now),
        lifetime_from: lifetime_from(head.lifetime.source).to_owned(),
        variant: head.vary.iter().map(header).collect(),
        codings: all.iter().filter(is_sibling).map(|other| other.coding.as_str().to_owned()).collect(),
    }
}

fn lifetime_from(source: LifetimeSource) -> &'static str {
    match source {
        LifetimeSource::Override => "`ttl` of a rule, route or override",
        LifetimeSource::Targeted => "the origin's `CDN-Cache-Control`",
        LifetimeSource::Surrogate => "the origin's `Surrogate-Control`",
        LifetimeSource::SharedMaxAge => "the origin's `s-maxage`",
        LifetimeSource::MaxAge => "the origin's `max-age`",
        LifetimeSource::Expires => "the origin's `Expires`",
        LifetimeSource::Heuristic => {
            "a guess: `Last-Modified` and `policy.heuristic_percent`, or a preset's default"
        }
        LifetimeSource::Default => "`policy.default_ttl`, or that of a rule",
        LifetimeSource::Unsaid => "no header or setting, so it is 0",
    }
}

async fn describe_purge(store: &Store, subject: Subject<'_>, stamp: &Versions) -> Option<String> {
    if !matches!(store.purged_subject(subject, stamp), Purged::Soft | Purged::Hard) {
        return None;
    }
    Some(match store.last_purge(subject, stamp).await {
        Some((entry, selector)) => {
            let (at, id) = (timestamp(entry.at_ms), entry.id());
            format!("The purge {id} of {} covered it at {at}.", describe_selector(&selector))
        }
        None => "The purge is no longer among the last entries of the log.".to_owned(),
    })
}

/// A selector in words, such as `tag news`, without the values of long query parameters.
pub fn describe_selector(selector: &Selector) -> String {
    /// A longer value in a query may be a signature or a token.
    const PARAMETER_BYTES_MAX: usize = 15;
    if let Some(hidden) = HiddenUrl::of(selector) {
        return format!("url {}?...", hidden.path);
    }

    let shorten = |parameter: &str| match parameter.split_once('=').unwrap_or(("", parameter)) {
        (_, value) if value.len() <= PARAMETER_BYTES_MAX && value.as_bytes() != MASK => parameter.to_owned(),
        (name, _) => format!("{name}=..."),
    };
    let without_secrets = |url: &str| {
        let masked = Secrets::default().mask(url.as_bytes());
        let url = String::from_utf8_lossy(masked.as_deref().unwrap_or(url.as_bytes()));
        match url.split_once('?') {
            Some((path, query)) => {
                format!("{path}?{}", Vec::from_iter(query.split('&').map(shorten)).join("&"))
            }
            None => url.into_owned(),
        }
    };
    match selector {
        Selector::Url(url) => format!("url {}", without_secrets(url)),
        Selector::Tag(tag) => format!("tag {tag}"),
        Selector::Host(host) => format!("host {host}"),
        Selector::Prefix(prefix) => format!("prefix {}", without_secrets(prefix)),
        Selector::Service => "everything".to_owned(),
    }
}

/// What the end of a fetch means if no copy is left.
fn describe_fetch(end: &FetchEnd, exchange: Exchange<'_>, is_purged: bool) -> Finding {
    match end {
        FetchEnd::Stored(_) if is_purged => Finding::new(
            "purged",
            "It was stored, and then purged.",
            Some("The next request fetches it again."),
        ),
        FetchEnd::Stored(_) => Finding::new(
            "evicted",
            "It was stored, but is gone: it was evicted, purged by a tag or changed by a request such as POST, or \
             its body broke off.",
            Some("If the cache is full, raise `store.disk_bytes_max` or `store.memory_bytes_max`."),
        ),
        FetchEnd::NotStored { status: 508, .. } => Finding::new(
            "loop",
            "The request came back to a node that it had passed, so the origin is this CDN itself (508).",
            Some(
                "Name the server behind the CDN in `origins`, and not a host whose DNS records lead to a node.",
            ),
        ),
        FetchEnd::NotStored { status, cause, .. } => {
            let response = match exchange.request.notes.renderer_name() {
                Some(function) => format!("The {status} of the function {function}"),
                None => format!("The origin's {status}"),
            };
            let Advice { meaning, remedy } = Advice::of_cause(*cause);
            let mut summary = format!("{response} was not stored. {meaning}");
            summary.extend(name_rules(exchange.service, *cause));
            Finding::new(cause.as_str(), summary, Some(remedy))
        }
        FetchEnd::Failed(detail) => Finding::new(
            "origin-failed",
            format!("The fetch from the origin failed ({detail})."),
            Some("`starling status` shows the problem of each origin. Check the service's `origins`."),
        ),
    }
}

/// A sentence with the names of the rules that can have this effect, if rules cause it.
fn name_rules(service: &Service, cause: Cause) -> Option<String> {
    let causes_it = |rule: &rules::Rule| match cause {
        Cause::Rule => !rule.store,
        Cause::UnsharedStatus | Cause::OtherVersion => rule.shared >= Some(Sharing::Everybody),
        _ => false,
    };
    let causing = service.rules.iter().filter(|(_, compiled)| causes_it(&compiled.rule));
    let names: Vec<_> = causing.map(|(position, _)| format!("`{}`", service.rules.name(position))).collect();
    match &names[..] {
        [] => None,
        [name] => Some(format!(" That rule is {name}.")),
        _ => Some(format!(" That rule is one of {}.", names.join(", "))),
    }
}
