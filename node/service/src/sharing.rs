//! Responses to requests with `Authorization` that a rule declares shared.
//!
//! A request under `shared = "checked"` is routed as a bypass. Only the origin's answer to a HEAD with the visitor's own fields
//! gives it a key, of which that answer's entity tag is a part. So whatever skips the check finds no object, and a login page
//! with the status 200 opens nothing but itself.

use std::{borrow::Cow, sync::Arc};

use http::{HeaderMap, Method, StatusCode, header};
use starling_proto::cache::key::PrimaryKey;

use crate::{
    Action, RoutedRequest, Service, key,
    route::conclude,
    rules::{Decision, Rules, overrides::Part},
};

/// The visitor's `Authorization` has this name until it leaves for the origin, so the cache takes it for no credential.
pub const SHARED_AUTHORIZATION: &str = "starling-authorization";
const CHECKED_PART: &[u8] = b"checked=";

/// If rules disagree, the later variant holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Sharing {
    Everybody,
    Checked,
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
            None => {}
            // The sharing ends with its rule.
            Some((Sharing::Everybody, _)) => request.notes.named_parts.push(b"shared=everybody".to_vec()),
            Some((Sharing::Checked, position)) => {
                self.awaits_access = self.bypassed_by.is_none();
                self.bypassed_by.get_or_insert(position);
                self.dependence.is_private = true;
            }
        }
    }
}

#[doc(hidden)]
impl Service {
    pub fn shares_authorized(&self) -> bool {
        self.fetching.sharing.is_some()
    }

    /// The key that the origin's response to the HEAD opens to this request, if any.
    pub fn checked_key(
        &self,
        request: &mut RoutedRequest,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Option<PrimaryKey> {
        request.notes.named_parts.push(checked_part(headers).filter(|_| status == StatusCode::OK)?);
        Some(key::of(self, request))
    }

    /// Whether a response is another than the one that the origin has admitted its request to. A derived object has a tag of
    /// its own, and is judged by its original.
    pub(crate) fn is_other_than_checked(&self, request: &RoutedRequest, headers: &HeaderMap) -> bool {
        self.fetching.sharing == Some(Sharing::Checked)
            && request.notes.recipe.is_none()
            && checked_part(headers).is_none_or(|part| !request.notes.named_parts.contains(&part))
    }
}

fn checked_part(headers: &HeaderMap) -> Option<Vec<u8>> {
    let etag = headers.get(header::ETAG).filter(|etag| !etag.is_empty())?;
    Some([CHECKED_PART, etag.as_bytes()].concat())
}
