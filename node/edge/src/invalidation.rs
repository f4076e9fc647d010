//! Which URLs and groups a successful unsafe request invalidates. The cache spreads that through the mesh.

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use starling_base::handler::Request;
use starling_cache::{
    Ask,
    writes::{PassedWrite, Write, WrittenUrl},
};
use starling_proto::{
    FieldList,
    cache::{
        invalidate,
        key::{self, PrimaryKey},
    },
    purge::{Mode, Purge, Selector},
};
use starling_service::{
    Caller, Context, RoutedRequest, route,
    rules::{Decision, Protection},
};

use crate::node::Node;

/// An unsafe request with the head of its response.
pub struct Written<'a> {
    pub ask: &'a Ask,
    /// The target as the client sent it.
    pub asked_target: &'a str,
    pub status: StatusCode,
    pub fields: &'a FieldList,
}

impl Node {
    pub async fn invalidate(&self, protection: &Protection, written: Written<'_>) {
        self.invalidate_targets(protection, &written).await;

        let Written { ask, status, fields, .. } = written;
        self.invalidate_groups(&ask.service.name, &invalidate::groups(&ask.request.method, status, fields))
            .await;
    }

    /// RFC 9875 section 3: a response may invalidate groups, which are logged as a purge by tag.
    pub async fn invalidate_groups(&self, service: &str, groups: &[String]) {
        let passed = || PassedWrite::Groups { service: service.to_owned(), names: groups.to_vec() };
        if groups.is_empty() || self.cache.writes.leave_to_successor(passed).await {
            return;
        }
        for groups in groups.chunks(Purge::SELECTORS_MAX) {
            let selectors = groups.iter().cloned().map(Selector::Tag).collect();
            let order = Purge { service: service.to_owned(), selectors, mode: Mode::Hard };
            if let Err(error) = self.purges.purge_without_receipt(order).await {
                tracing::error!(%error, service, ?groups, "what the origin has changed could not be invalidated");
            }
        }
    }

    /// RFC 9111 section 4.4, for the whole mesh. In-flight fetches of these targets are invalidated too.
    async fn invalidate_targets(&self, protection: &Protection, written: &Written<'_>) {
        let Written { ask, status, fields, .. } = *written;
        let RoutedRequest { head: request, notes } = &*ask.request;
        let Request { method, authority, target, .. } = request;
        let mut targets = invalidate::targets(method, status, authority, target, fields);
        if targets.is_empty() {
            return;
        }
        targets.extend(invalidate::destination(method, authority, target, &request.fields));
        let is_read_next = *method != Method::POST || status.is_redirection() || targets.len() > 1;

        let keys = self.keys_of(protection, ask, with_other_forms(targets, written));
        let urls: BTreeSet<&String> = keys.iter().map(|key| &key.url).chain(&notes.urls).collect();
        let of_service =
            |url: &String| WrittenUrl { service: ask.service.name.to_string(), url: url.clone() };
        let urls = urls.into_iter().map(of_service).collect();
        let write = Write { urls, has_hidden_names: !notes.urls.is_empty(), is_read_next };
        // Unlike a mark, a removal outlasts a restart that comes before the purge is committed.
        let remove = async {
            for key in &keys {
                self.cache.remove(&key.key).await;
            }
        };
        tokio::join!(self.cache.writes.invalidate(write), remove);
    }

    /// The keys of the writer's next GET of each target, and the plain ones. The cache's marks cover all others.
    fn keys_of(&self, protection: &Protection, ask: &Ask, targets: Vec<String>) -> Vec<PrimaryKey> {
        let Request { scheme, authority, fields, peer, .. } = &ask.request.head;
        let caller =
            if ask.request.notes.is_for_function { Caller::TrustedFunction } else { Caller::Admitted };
        // Each spelling has its own key, and most clients use the normal one.
        let normal =
            |target: &String| Some(key::origin_target(target).into_owned()).filter(|normal| normal != target);
        let mut keys = Vec::new();
        for target in targets.into_iter().flat_map(|target| [normal(&target), Some(target)]).flatten() {
            let reader = Request::get(*scheme, authority.clone(), target, fields.clone(), *peer);
            keys.extend(self.key_of(protection, reader.clone(), caller));
            let plain = reader.into();
            keys.extend(starling_service::key::former(&ask.service, &plain));
            keys.push(starling_service::key::of(&ask.service, &plain));
        }
        keys.dedup();
        keys
    }

    /// The key that routing gives a request; `None` if no service has its host.
    pub fn key_of(&self, protection: &Protection, request: Request, caller: Caller) -> Option<PrimaryKey> {
        let services = self.services.load();
        let service = services.for_authority(&request.authority)?;
        let mut request = RoutedRequest::clean(request, protection);
        Some(route(service, &Context::new(protection, caller), &mut request, &mut Decision::default()).key)
    }
}

/// Rules may leave other visitors other parameters of each URL. The first of the `targets` is the request's own.
fn with_other_forms(mut targets: Vec<String>, written: &Written<'_>) -> Vec<String> {
    let Ask { service, request, .. } = written.ask;
    let named = targets.iter().skip(1).map(String::as_str).chain([written.asked_target]);
    let urls = named.map(|target| key::normalise_url(&request.authority, target, &service.settings.key));
    let mut forms: Vec<_> = urls.chain(request.notes.urls.iter().cloned()).map(Selector::Url).collect();
    service.complete_purge(&mut forms);
    targets.extend(forms.iter().filter_map(|form| match form {
        Selector::Url(url) => Some(url[url.find('/')?..].to_owned()),
        _ => None,
    }));
    targets.extend(request.notes.target.clone());
    targets.sort_unstable();
    targets.dedup();
    targets
}
