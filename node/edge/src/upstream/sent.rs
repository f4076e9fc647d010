//! The method and conditions of a client's request, which a fetch for the cache replaces by its own.

use http::{HeaderMap, HeaderValue, Method};
use starling_proto::{FieldList, wire::HttpRequest};

use crate::forward::{CONDITIONS, Forward};

/// The field between nodes. One line has the method, and each further one has `name=value`.
const FIELD: &str = "starling-sent";

#[derive(Default)]
pub struct Sent {
    pub is_head: bool,
    pub conditions: HeaderMap,
}

impl Sent {
    pub fn of(forward: &Forward) -> Self {
        let lines =
            CONDITIONS.iter().flat_map(|name| forward.headers.all(name).map(move |value| (name, value)));
        Self { is_head: forward.method == Method::HEAD, conditions: FieldList::from_iter(lines).to_map() }
    }

    /// Replaces what a client may have put into the field.
    pub(super) fn write(sent: Option<&Self>, request: &mut HttpRequest) {
        request.headers.retain(|(name, _)| name != FIELD);
        let Some(Self { is_head, conditions }) = sent else { return };
        let method = Vec::from(if *is_head { "HEAD" } else { "GET" });
        let lines =
            conditions.iter().map(|(name, value)| [name.as_str().as_bytes(), value.as_bytes()].join(&b'='));
        request.headers.extend([method].into_iter().chain(lines).map(|line| (FIELD.to_owned(), line.into())));
    }

    /// Takes it out of a peer's request.
    pub fn take(fields: &mut FieldList) -> Option<Self> {
        let mut sent = Self { is_head: fields.get(FIELD)? == b"HEAD", ..Self::default() };
        for name in CONDITIONS {
            let values =
                fields.all(FIELD).filter_map(|line| line.strip_prefix(name.as_bytes())?.strip_prefix(b"="));
            for value in values.flat_map(HeaderValue::from_bytes) {
                sent.conditions.append(name, value);
            }
        }
        fields.remove(FIELD);
        Some(sent)
    }
}
