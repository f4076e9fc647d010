//! Responses to requests with `Authorization` that a rule declares shared.
//!
//! A request under `shared = "checked"` is routed as a bypass. Only the origin's answer to a check with the visitor's own fields
//! gives it a key, of which that answer's version is a part. So whatever skips the check finds no object, and a login page
//! with the status 200 opens nothing but itself.

use std::{borrow::Cow, sync::Arc};

use http::{Method, StatusCode, header};
use starling_origin::redirects::FOLLOWED;
use starling_outcomes::cause::Cause;
use starling_proto::{
    FieldList,
    cache::{key::PrimaryKey, range::ContentRange},
};
use starling_rules::facts::{Fact, Pairs};

use crate::{
    Action, RoutedRequest, Service, key,
    route::conclude,
    rules::{Decision, Edit, Rules, overrides::Part},
};

/// The parts of a key that hold a [`Version`].
const CHECKED_PARTS: [&str; 6] = [
    "checked.digest=",
    "checked.commit=",
    "checked.tag=",
    "checked.date=",
    "checked.bytes=",
    "checked.followed=",
];

/// If rules disagree, the later variant holds. The numbers are a part of the ids of rules, on which all releases agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Sharing {
    /// RFC 9111's own rule: a lifetime that the origin states is believed, whoever asked.
    Stated = -2,
    /// The default: a response to credentials is shared once a stranger's request has got the same.
    Confirmed = -1,
    Everybody = 0,
    Checked = 1,
}

impl Rules {
    /// Like a lifetime, it needs a match in all readings of the path. The number is the position of its rule.
    pub(crate) fn sharing(&self, parts: &[Part]) -> Option<(Sharing, u32)> {
        let lifetimes = parts.iter().filter(|part| part.is_lifetime);
        lifetimes.filter_map(|part| Some((self.get(part.position).rule.shared?, part.position))).max()
    }
}

impl Decision {
    /// The rule by which the origin is to be asked whether this request may use the cache.
    pub fn access_rule(&self, service: &Arc<Service>, request: &RoutedRequest) -> Option<u32> {
        self.bypassed_by.filter(|_| {
            self.awaits_access
                && request.method == Method::GET
                && matches!(conclude(Cow::Borrowed(service), request, None, false).action, Action::Cache)
        })
    }

    pub(crate) fn note_sharing(&mut self, rules: &Rules, request: &mut RoutedRequest) {
        match rules.sharing(&self.parts) {
            Some((Sharing::Checked, position)) => {
                self.awaits_access = self.bypassed_by.is_none();
                self.bypassed_by.get_or_insert(position);
                self.dependence.is_private = true;
            }
            _ if self.checked_by.is_some() => {
                self.bypassed_by = self.bypassed_by.or(self.checked_by);
                self.dependence.is_private = true;
            }
            // The sharing ends with its rule.
            Some((Sharing::Everybody, _)) => request.notes.named_parts.push(b"shared=everybody".to_vec()),
            Some((Sharing::Stated | Sharing::Confirmed, _)) | None => {}
        }
    }
}

impl Service {
    pub fn shares_authorized(&self) -> bool {
        self.fetching.sharing.is_some()
    }

    /// Whether the origin admits each visitor to the stored version before the cache serves it.
    pub fn checks_each_visitor(&self) -> bool {
        self.fetching.sharing == Some(Sharing::Checked)
    }

    /// Whether a rule has put the whole of this request header into the cache key.
    pub fn keys_by_header_value(&self, request: &RoutedRequest, name: &str, value: &[u8]) -> bool {
        let is_read = |read: (Fact, Option<&[u8]>)| match read {
            (Fact::Header(known), _) => known == name,
            (Fact::Pairs(Pairs::Headers, _), Some(known)) => known == name.as_bytes(),
            _ => false,
        };
        let is_computed = |edit: &Edit| edit.expression.is_some() && edit.name() == name;
        is_key_part(request, value)
            && (self.rules.vouched.iter().any(|known| known == name)
                || self.settings.origin_edits.iter().any(is_computed)
                || self.has_key_that_reads(is_read))
    }

    /// Whether the whole of this cookie is in the cache key.
    pub fn keys_by_cookie_value(&self, request: &RoutedRequest, name: &[u8], value: &[u8]) -> bool {
        let is_read = |read: (Fact, Option<&[u8]>)| match read {
            (Fact::Pairs(Pairs::Cookies, _), known) => known.is_none_or(|known| known == name),
            (Fact::Header("cookie"), _) | (Fact::Pairs(Pairs::Headers, _), Some(b"cookie")) => true,
            _ => false,
        };
        // Another part of the key, such as the user's name, may have the same value by chance.
        self.settings.key.cookies.iter().any(|keyed| keyed.as_bytes() == name)
            || (is_key_part(request, value) && self.has_key_that_reads(is_read))
    }

    fn has_key_that_reads(&self, is_read: impl Fn((Fact, Option<&[u8]>)) -> bool) -> bool {
        let mut keys = self.rules.iter().flat_map(|(_, compiled)| &compiled.rule.key);
        keys.any(|key| key.reads().into_iter().any(&is_read))
    }

    /// The key that the origin's response to a check opens to this request, if any.
    pub fn checked_key(
        &self,
        request: &mut RoutedRequest,
        status: StatusCode,
        headers: &FieldList,
    ) -> Option<PrimaryKey> {
        let version = Version::of(headers);
        let [digest, commit, tag, date, bytes, _] = version.0.each_ref().map(Option::is_some);
        // Pages for different visitors easily agree in date and length.
        let is_page = headers
            .get(header::CONTENT_TYPE)
            .is_some_and(|value| value.to_ascii_lowercase().starts_with(b"text/html"));
        let is_named = digest || commit || tag || (bytes && !is_page && (date || self.is_immutable));
        (is_named && matches!(status.as_u16(), 200 | 206)).then_some(())?;
        let parts = CHECKED_PARTS.iter().zip(version.0);
        request
            .notes
            .named_parts
            .extend(parts.filter_map(|(name, value)| Some([name.as_bytes(), &value?].concat())));
        Some(key::of(self, request))
    }

    /// A response is not shared if it may be a refusal of its visitor, or is another than the one that the origin has admitted it
    /// to. A 304 brings no body, and a derived object is judged by its original.
    pub fn cause_against_sharing(
        &self,
        request: &RoutedRequest,
        status: u16,
        headers: &FieldList,
    ) -> Option<Cause> {
        match (self.fetching.sharing, status) {
            (None, _) | (_, 304) | (Some(Sharing::Everybody), 200..300) => None,
            (Some(Sharing::Checked), 200 | 206) => {
                let is_admitted = request.notes.is_derived()
                    || Version::checked_for(request).admits(&Version::of(headers), self.is_immutable);
                if is_admitted { None } else { Some(Cause::OtherVersion) }
            }
            _ => Some(Cause::UnsharedStatus),
        }
    }
}

/// A key that only tests a value, or takes a piece of it, does not keep visitors with different values apart.
fn is_key_part(request: &RoutedRequest, value: &[u8]) -> bool {
    let mut parts = request.notes.bare_parts.iter().chain(&request.notes.named_parts);
    parts.any(|part| part.strip_suffix(value).is_some_and(|name| name.is_empty() || name.ends_with(b"=")))
}

/// What a response says about its whole body, in the order of [`CHECKED_PARTS`].
struct Version([Option<Vec<u8>>; 6]);

impl Version {
    /// It leaves out what may change while a better name of the body stays.
    fn of(headers: &FieldList) -> Self {
        let get = |name: &str| headers.get(name).filter(|value| !value.is_empty()).map(Vec::from);
        let (digest, followed) =
            (get("docker-content-digest").or_else(|| get("x-linked-etag")), get(FOLLOWED));
        let commit = get("x-repo-commit").filter(|_| digest.is_none());
        let tag = get("etag").filter(|_| digest.is_none() || followed.is_none());
        let date = get("last-modified").filter(|_| digest.is_none() && tag.is_none());
        let bytes = match headers.get(header::CONTENT_RANGE) {
            _ if headers.has(header::CONTENT_ENCODING) => None,
            Some(range) => ContentRange::parse(range).and_then(|range| Some(range.total?.to_string().into())),
            // Some servers give this length to each HEAD.
            None => get("content-length").filter(|bytes| bytes != b"0"),
        };
        Self([digest, commit, tag, date, bytes, followed])
    }

    fn checked_for(request: &RoutedRequest) -> Self {
        let parts = &request.notes.named_parts;
        Self(
            CHECKED_PARTS
                .map(|name| parts.iter().find_map(|part| Some(part.strip_prefix(name.as_bytes())?.to_vec()))),
        )
    }

    /// The best name that both have decides.
    fn admits(&self, fetched: &Self, is_immutable: bool) -> bool {
        let agrees = |at: usize| Some(self.0[at].as_ref()? == fetched.0[at].as_ref()?);
        let [digest, commit, tag, date, bytes] = std::array::from_fn(agrees);
        let ([names @ .., followed], [.., fetch_followed]) = (&self.0, &fetched.0);
        digest.or(commit).unwrap_or_else(|| {
            if followed != fetch_followed {
                // The validators of an origin say nothing about those of its storage.
                return bytes.unwrap_or(fetch_followed.is_some() && names.iter().any(Option::is_some));
            }
            tag == Some(true) || (bytes == Some(true) && (is_immutable || date == Some(true)))
        })
    }
}
