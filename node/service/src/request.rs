//! A cleaned request, and what routing has noted about it.

use std::{
    borrow::Cow,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use http::Method;
use percent_encoding::percent_decode_str;
use starling_proto::{
    FieldList,
    cache::{fields, key, purging, storing::SHARED_AUTHORIZATION},
    wire::{KeyedBody, Routing, SERVICE_FIELD, former},
};

use crate::{Service, content::recipe::Remarks, rules::Protection, types::Request};

/// Tells the origin how deep a fragment lies in its page.
pub const ESI_DEPTH: &str = "starling-esi-depth";
/// Counts the functions that a request has passed on its way through the network.
pub const FUNCTION_DEPTH: &str = "starling-function-depth";

#[derive(Clone, Debug)]
pub struct RoutedRequest {
    pub head: Request,
    pub notes: Notes,
}

#[derive(Clone, Debug, Default)]
pub struct Notes {
    /// The target for the source, if it is not the client's.
    pub target: Option<String>,
    /// The target of a fetch for the cache, if the service's key rules do not give it.
    pub fetched: Option<String>,
    /// The parts of the key that need no name, because the service's rules leave no doubt about them.
    pub bare_parts: Vec<Vec<u8>>,
    /// The other parts, as `NAME=VALUE`.
    pub named_parts: Vec<Vec<u8>>,
    /// The values of the computed fields for the origin, in the order of their edits.
    pub values: Vec<Vec<u8>>,
    /// The URLs for which a function makes this request. A purge of one of them covers its response.
    pub urls: Vec<String>,
    /// The derived object that is wanted instead of the original.
    pub recipe: Option<Arc<str>>,
    /// They stay at the client's node.
    pub remarks: Option<Arc<Remarks>>,
    /// Each hop revalidates a response that is about to expire.
    pub is_refresh: bool,
    /// The response keeps its tags, so that a copy which the function stores has them.
    pub is_for_function: bool,
    /// The function that is the source, as `NAME VERSION`.
    pub renderer: Option<Arc<str>>,
    /// What the source gets in place of this GET.
    pub keyed_body: Option<Arc<KeyedBody>>,
    /// The client waits for `100 Continue`.
    pub expects_continue: bool,
}

impl RoutedRequest {
    /// Removes the fields of the connection and those that only a node may set, and adds the client's place.
    #[inline(always)]
    pub fn clean(mut head: Request, protection: &Protection) -> Self {
        // One look at the names costs less than a search for each rare field.
        let is_usual =
            head.fields.iter().all(|(name, _)| !name.starts_with(b"starling-") && name != b"cdn-loop");
        if is_usual && head.method == Method::GET {
            fields::remove_hop_by_hop(&mut head.fields);
            protection.add_place(&mut head);
            return head.into();
        }
        clean_fully(&mut head, protection);
        let expects_continue = head.fields.take("expect").is_some();
        Self { head, notes: Notes { expects_continue, ..Notes::default() } }
    }

    /// The target that the source is asked for.
    #[inline]
    pub fn origin_target(&self) -> &str {
        self.notes.target.as_deref().unwrap_or(&self.head.target)
    }

    /// The same, for a response that may be stored.
    pub fn storable_target(&self, service: &Service) -> String {
        let keyed = || key::keyed_target(self.origin_target(), &service.settings.key);
        self.notes.fetched.clone().unwrap_or_else(keyed)
    }

    /// Whether its key or its names may be others than those of every request for its URL.
    #[inline]
    pub fn is_particular(&self, service: &Service) -> bool {
        let (notes, rules) = (&self.notes, &service.settings.key);
        let parts =
            notes.bare_parts.len() + notes.named_parts.len() + rules.headers.len() + rules.cookies.len();
        parts > 0
            || notes.target.is_some()
            || notes.recipe.is_some()
            || notes.is_for_function
            || notes.renderer.is_some()
            || memchr::memchr(b'%', self.target.as_bytes()).is_some()
    }

    /// The URLs, beside that of its key, whose purge covers its response.
    pub fn other_urls<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = Cow<'a, str>> {
        let url = |target: &String| key::normalise_url(&self.authority, target, &service.settings.key).into();
        self.notes.target.iter().map(url).chain(self.notes.urls.iter().map(Cow::from))
    }

    /// What a peer needs to route it as this node has.
    pub fn routing(&self, service: &Service) -> Routing {
        let notes = &self.notes;
        Routing {
            service: Some(service.name_for_peers.to_string()),
            target: notes.target.clone(),
            fetched: notes.fetched.clone(),
            bare_parts: notes.bare_parts.clone(),
            named_parts: notes.named_parts.clone(),
            values: notes.values.clone(),
            urls: notes.urls.clone(),
            recipe: notes.recipe.as_deref().map(str::to_owned),
            renderer: notes.renderer.as_deref().map(str::to_owned),
            is_refresh: notes.is_refresh,
            is_for_function: notes.is_for_function,
            keyed_body: notes.keyed_body.as_deref().cloned(),
        }
    }

    /// A peer's request with its [`routing`](Self::routing).
    pub(crate) fn from_peer(mut head: Request, routing: Routing) -> Self {
        let notes = Notes {
            target: routing.target,
            fetched: routing.fetched,
            bare_parts: routing.bare_parts,
            named_parts: routing.named_parts,
            values: routing.values,
            urls: routing.urls,
            recipe: routing.recipe.map(Arc::from),
            remarks: None,
            is_refresh: routing.is_refresh,
            is_for_function: routing.is_for_function,
            renderer: routing.renderer.map(Arc::from),
            keyed_body: routing.keyed_body.map(Arc::new),
            expects_continue: false,
        };
        head.fields.remove(SERVICE_FIELD);
        remove_notes(&mut head.fields);
        fields::remove_hop_by_hop(&mut head.fields);
        Self { head, notes }
    }
}

impl Notes {
    /// Whether the response is made from another object.
    #[inline]
    pub fn is_derived(&self) -> bool {
        self.recipe.is_some()
    }

    /// Whether a node makes the response in place of an origin, maybe from several other responses.
    #[inline]
    pub fn is_rendered(&self) -> bool {
        self.renderer.is_some()
    }

    /// Whether the recipient may store the response itself, and so gets the fields that are meant for this cache.
    #[inline]
    pub fn shows_tags(&self) -> bool {
        self.is_for_function
    }

    pub fn renderer_name(&self) -> Option<&str> {
        self.renderer.as_ref()?.split(' ').next()
    }

    /// Whether `target` is the result of a rewrite, and no more than that.
    pub fn is_rewritten(&self) -> bool {
        self.target.is_some() && self.fetched.is_none()
    }

    /// Forgets what rules have noted.
    pub(crate) fn forget_rules(&mut self) {
        let Self { urls, recipe, is_refresh, is_for_function, .. } = std::mem::take(self);
        *self = Self { urls, recipe, is_refresh, is_for_function, ..Self::default() };
    }
}

fn clean_fully(head: &mut Request, protection: &Protection) {
    // `Connection` must hide neither the proxy of a purge, which goes to no origin, nor a loop.
    if !is_purge(head) {
        let passed: Vec<_> = head.fields.all("cdn-loop").map(Vec::from).collect();
        fields::remove_hop_by_hop(&mut head.fields);
        if !head.fields.has("cdn-loop") {
            passed.iter().for_each(|line| head.fields.add("cdn-loop", line));
        }
    }
    protection.prepare(head);
}

pub(crate) fn remove_notes(fields: &mut FieldList) {
    let notes =
        former::ROUTING_FIELDS.iter().chain(&[SHARED_AUTHORIZATION, starling_origin::redirects::KEEP]);
    fields.retain(|name| !notes.clone().any(|note| note.as_bytes() == name));
}

/// The parameters of a target as they are written.
pub fn parameters(target: &str) -> impl Iterator<Item = &str> {
    key::split_query(target).1.unwrap_or_default().split('&').filter(|parameter| !parameter.is_empty())
}

/// The decoded name of one of the [`parameters`].
pub fn name_of(parameter: &str) -> Cow<'_, [u8]> {
    percent_decode_str(parameter.split('=').next().unwrap_or_default()).into()
}

#[inline]
pub(crate) fn is_purge(request: &Request) -> bool {
    request.method != Method::GET && purging::is_purge(request.method.as_str())
}

impl From<Request> for RoutedRequest {
    #[inline(always)]
    fn from(head: Request) -> Self {
        Self { head, notes: Notes::default() }
    }
}

impl Deref for RoutedRequest {
    type Target = Request;

    #[inline(always)]
    fn deref(&self) -> &Request {
        &self.head
    }
}

impl DerefMut for RoutedRequest {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Request {
        &mut self.head
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scheme;

    #[test]
    fn a_client_cannot_send_notes() {
        let fields = former::ROUTING_FIELDS.into_iter().map(|name| (name, "1")).collect();
        let peer = ([127, 0, 0, 1], 1).into();
        let request = Request::get(Scheme::Http, "a.test".to_owned(), "/".to_owned(), fields, peer);
        assert!(RoutedRequest::clean(request, &Protection::default()).fields.is_empty());
    }
}
