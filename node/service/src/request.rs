//! A cleaned request, and what routing has noted about it.
//!
//! Inside a node the notes are values. They become fields only on the link to a peer.

use std::{
    borrow::Cow,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use http::Method;
use starling_proto::{
    FieldList,
    cache::{fields, key, purging, storing::SHARED_AUTHORIZATION},
    wire::SERVICE_FIELD,
};

use crate::{
    Service,
    content::recipe::{RECIPE, Remarks},
    rules::Protection,
    types::Request,
};

/// Tells the origin how deep a fragment lies in its page.
pub const ESI_DEPTH: &str = "starling-esi-depth";
/// Counts the functions that a request has passed on its way through the network.
pub const FUNCTION_DEPTH: &str = "starling-function-depth";
const TARGET: &str = "starling-target";
const KEY: &str = "starling-key";
const VALUE: &str = "starling-value";
const REFRESH: &str = "starling-refresh";
const FOR_FUNCTION: &str = "starling-function";
/// Holds the notes that 0.3.0 lacks, each after a letter for its kind.
const NOTE: &str = "starling-note";
/// Ends the service's name if the request has [`NOTE`]. An earlier release knows no such service, and refuses the request.
const HAS_NOTES: &[u8] = b"!";
/// Ends it instead if a function is the source, which a node that ignored that note would replace by the origin.
const HAS_RENDERER: &[u8] = b"!!";
/// A peer is asked for this path followed by the original's. An earlier release forwards a client's copy of [`RECIPE`], and
/// would otherwise store a variant as its original.
const DERIVED_PATH: &str = "/cdn-cgi/derived";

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
        } else {
            clean_fully(&mut head, protection);
        }
        head.into()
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

    pub fn target_for_peers(&self) -> String {
        [if self.notes.recipe.is_some() { DERIVED_PATH } else { "" }, &self.head.target].concat()
    }

    /// Its fields, with the notes and the name of its derived service.
    pub fn fields_for_peers(&self, service: &Service) -> FieldList {
        let (mut fields, notes) = (self.fields.clone(), &self.notes);
        notes.target.iter().for_each(|target| fields.add(TARGET, target));
        notes.recipe.iter().for_each(|recipe| fields.add(RECIPE, &**recipe));
        notes.bare_parts.iter().for_each(|part| fields.add(KEY, part));
        notes.values.iter().for_each(|value| fields.add(VALUE, value));
        for (name, is_set) in [(REFRESH, notes.is_refresh), (FOR_FUNCTION, notes.is_for_function)] {
            if is_set {
                fields.add(name, "1");
            }
        }
        let mut note = |kind: &[u8], text: &[u8]| fields.push(NOTE.as_bytes(), &[kind, text]);
        notes.fetched.iter().for_each(|target| note(b"t", target.as_bytes()));
        notes.named_parts.iter().for_each(|part| note(b"k", part));
        notes.urls.iter().for_each(|url| note(b"u", url.as_bytes()));
        notes.renderer.iter().for_each(|renderer| note(b"f", renderer.as_bytes()));
        let mark = match notes.renderer {
            Some(_) => HAS_RENDERER,
            None if fields.has(NOTE) => HAS_NOTES,
            None => b"",
        };
        fields.set(SERVICE_FIELD, [service.name_for_peers.as_bytes(), mark].concat());
        fields
    }

    /// Undoes the two functions above. It also returns the name of the service, which the first releases do not send.
    pub(crate) fn from_peer(mut head: Request) -> (Self, Option<Vec<u8>>) {
        let fields = &head.fields;
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        let marked = fields
            .get(SERVICE_FIELD)
            .and_then(|name| name.strip_suffix(HAS_RENDERER).or(name.strip_suffix(HAS_NOTES)));
        let noted = |kind: &'static [u8]| {
            fields.all(NOTE).filter_map(move |note| marked.and(note.strip_prefix(kind)))
        };
        let is_derived = head.target.strip_prefix(DERIVED_PATH).is_some_and(|path| path.starts_with('/'));
        let notes = Notes {
            target: fields.get(TARGET).map(text),
            remarks: None,
            fetched: noted(b"t").next().map(text),
            bare_parts: fields.all(KEY).map(Vec::from).collect(),
            named_parts: noted(b"k").map(Vec::from).collect(),
            values: fields.all(VALUE).map(Vec::from).collect(),
            urls: noted(b"u").map(text).collect(),
            recipe: fields.get(RECIPE).filter(|_| is_derived).map(|recipe| text(recipe).into()),
            is_refresh: fields.has(REFRESH),
            is_for_function: fields.has(FOR_FUNCTION),
            renderer: noted(b"f").next().map(|renderer| text(renderer).into()),
        };
        let name = marked.or(fields.get(SERVICE_FIELD)).map(Vec::from);
        if notes.recipe.is_some() {
            head.target.drain(..DERIVED_PATH.len());
        }
        head.fields.remove(SERVICE_FIELD);
        remove_notes(&mut head.fields);
        fields::remove_hop_by_hop(&mut head.fields);
        (Self { head, notes }, name)
    }
}

impl Notes {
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
    let notes = [
        TARGET,
        KEY,
        VALUE,
        NOTE,
        RECIPE,
        REFRESH,
        FOR_FUNCTION,
        SHARED_AUTHORIZATION,
        starling_origin::redirects::KEEP,
    ];
    fields.retain(|name| !notes.iter().any(|note| note.as_bytes() == name));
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
    use crate::{Scheme, ServiceSettings, Services};

    fn request(target: &str, fields: &[(&str, &str)]) -> Request {
        Request::get(
            Scheme::Http,
            "a.test".to_owned(),
            target.to_owned(),
            fields.iter().copied().collect(),
            ([127, 0, 0, 1], 1).into(),
        )
    }

    const LINK: [(&str, &str); 10] = [
        ("starling-target", "/b?c&d"),
        ("starling-derive", "image width=8"),
        ("starling-key", "de"),
        ("starling-value", "1"),
        ("starling-refresh", "1"),
        ("starling-function", "1"),
        ("starling-note", "t/b?c"),
        ("starling-note", "ktarget=/b"),
        ("starling-note", "ua.test/e"),
        ("starling-service", "site!"),
    ];

    #[tokio::test]
    async fn notes_keep_their_bytes_on_the_link() {
        let origins = vec![starling_origin::OriginSettings::at("http://127.0.0.1:1").unwrap()];
        let services = Services::build(vec![ServiceSettings::catch_all(
            "site",
            starling_origin::PoolSettings { origins, ..Default::default() },
        )])
        .unwrap();
        let (read, name) = RoutedRequest::from_peer(request("/cdn-cgi/derived/a", &LINK));
        assert_eq!((&*read.target, read.fields.len(), name.as_deref()), ("/a", 0, Some(&b"site"[..])));
        assert_eq!(
            (read.notes.fetched.as_deref(), &read.notes.urls[..]),
            (Some("/b?c"), &["a.test/e".to_owned()][..])
        );
        assert_eq!(read.target_for_peers(), "/cdn-cgi/derived/a");
        assert!(
            read.fields_for_peers(services.by_name("site").unwrap())
                .iter()
                .eq(request("/", &LINK).fields.iter())
        );

        let page = request("/", &[("starling-note", "fmain 0a1b"), ("starling-service", "site!!")]);
        let (read, name) = RoutedRequest::from_peer(page.clone());
        assert_eq!((read.notes.renderer_name(), name.as_deref()), (Some("main"), Some(&b"site"[..])));
        assert!(read.fields_for_peers(services.by_name("site").unwrap()).iter().eq(page.fields.iter()));
    }

    #[test]
    fn a_client_cannot_send_notes_even_through_an_earlier_release() {
        assert!(RoutedRequest::clean(request("/", &LINK[..9]), &Protection::default()).fields.is_empty());
        let (read, _) =
            RoutedRequest::from_peer(request("/", &[LINK[6], LINK[7], ("starling-service", "site")]));
        assert!(read.notes.fetched.is_none() && read.notes.named_parts.is_empty() && read.fields.is_empty());
    }
}
