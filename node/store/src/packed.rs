//! The compact form of small objects in memory.
//!
//! An object is packed once it is final. Hits are served from the packed form. Any other lookup unpacks it in
//! place, which takes about 700 bytes more.

use std::{
    borrow::Cow,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_proto::{
    Key,
    cache::{
        encoding::Coding,
        hit::{HitFacts, HitFields},
        key,
        packed::{PackedFields, serialize_bytes},
        storing::StoredHead,
    },
    purge::{Purged, Stamp, Subject},
    ring::Hop,
};

use super::{
    body::Body,
    codec,
    object::{ALLOCATION, NewObject, Object},
    purges::Purges,
    residence::Residence,
    tiers::Tiers,
};

/// For longer bodies, the saving is negligible.
const BODY_BYTES_MAX: usize = 8 << 10;

/// The only variant of a key, with a small body.
#[derive(Debug)]
pub struct Packed {
    service: Arc<str>,
    stamp: Stamp,
    body_id: u64,
    /// The purge table's `seq` at which no purge named this object.
    checked: AtomicU64,
    /// An encoded [`PackedHead`], then an encoded [`Details`].
    meta: Box<[u8]>,
    body: Box<[u8]>,
    pub(super) residence: Residence,
}

/// The part of a packed object that a hit reads. Decoding it copies no text.
#[derive(Serialize, Deserialize)]
pub struct PackedHead<'a> {
    /// The text that the key is made of.
    #[serde(serialize_with = "serialize_bytes")]
    pub key_text: &'a [u8],
    /// Times and rules of the head; its fields, `vary` and tags are empty.
    pub times: StoredHead,
    pub coding: Coding,
    /// See [`StoredHead::vary`].
    #[serde(borrow)]
    pub vary: Vec<(&'a str, Option<&'a str>)>,
    /// The result of [`PackedFields::as_bytes`].
    #[serde(serialize_with = "serialize_bytes")]
    pub fields: &'a [u8],
    #[serde(skip)]
    facts: OnceLock<Option<Box<HitFacts>>>,
}

#[derive(Serialize, Deserialize)]
struct Details<'a> {
    /// `None` if it can be derived from the key text.
    url: Option<Cow<'a, str>>,
    tags: Cow<'a, [String]>,
}

impl<'a> PackedHead<'a> {
    #[inline]
    pub(super) fn new(key_text: &'a [u8], head: &'a StoredHead, coding: Coding) -> Self {
        Self {
            key_text,
            times: StoredHead {
                headers: PackedFields::default(),
                vary: Vec::new(),
                tags: Vec::new(),
                ..*head
            },
            coding,
            vary: head.vary.iter().map(|(name, value)| (&**name, value.as_deref())).collect(),
            fields: head.headers.as_bytes(),
            facts: OnceLock::new(),
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "read `fields`")]
    pub fn hit_fields(&self) -> Option<HitFields<'_>> {
        let facts = self.facts.get_or_init(|| HitFacts::of(&self.unpack(Vec::new())).map(Box::new));
        Some(HitFields {
            packed: self.fields,
            facts: facts.as_ref().filter(|_| self.coding == Coding::Identity)?,
        })
    }

    pub(super) fn unpack(&self, tags: Vec<String>) -> StoredHead {
        let vary =
            self.vary.iter().map(|(name, value)| ((*name).to_owned(), value.map(str::to_owned))).collect();
        StoredHead { headers: PackedFields::from_bytes(self.fields.into()), vary, tags, ..self.times }
    }

    fn url(&self, details: &Details<'_>) -> String {
        let of_key = || key::url_of(&String::from_utf8_lossy(self.key_text));
        details
            .url
            .as_deref()
            .map(str::to_owned)
            .or_else(of_key)
            .expect("the text says it where it is left out")
    }
}

impl Packed {
    /// None where it cannot be packed, or would gain nothing.
    pub(super) fn of(object: &Object) -> Option<Self> {
        let body = object.body.inline().filter(|body| body.len() <= BODY_BYTES_MAX)?;
        let head = PackedHead::new(object.key_text.as_bytes(), &object.head, object.coding);
        let is_told = key::url_of(&object.key_text).is_some_and(|url| url == object.url);
        let details =
            Details { url: (!is_told).then(|| (&object.url).into()), tags: (&object.head.tags).into() };
        Some(Self {
            service: Arc::clone(&object.service),
            stamp: Arc::clone(&object.stamp),
            body_id: object.body.id(),
            checked: AtomicU64::new(object.checked_at()),
            // Copies have the exact size; a vector that shrinks keeps its block.
            meta: codec::encode(&(head, details)).ok()?[..].into(),
            body: body[..].into(),
            residence: Residence::default(),
        })
    }

    pub fn head(&self) -> PackedHead<'_> {
        codec::CURRENT.decode_own(&self.meta).expect("it was encoded here")
    }

    /// The body, as a handle that keeps the object alive.
    pub fn body(self: &Arc<Self>) -> Bytes {
        Bytes::from_owner(BodyOf(Arc::clone(self)))
    }

    /// The stamp and the tags, by which another node checks it against its purges.
    pub fn stamp_and_tags(&self) -> (&Stamp, Vec<String>) {
        (&self.stamp, self.decode().1.tags.into_owned())
    }

    /// Calls `read` with the text of the key, and with what purges match against.
    pub(super) fn with_names(&self, read: impl FnOnce(&str, Subject<'_>)) {
        let (head, details) = self.decode();
        let subject = Subject { service: &self.service, url: &head.url(&details), tags: &details.tags };
        read(&String::from_utf8_lossy(head.key_text), subject);
    }

    pub(super) fn service(&self) -> &str {
        &self.service
    }

    pub(super) fn body_bytes(&self) -> u64 {
        self.body.len() as u64
    }

    #[doc(hidden)]
    pub fn body_id(&self) -> u64 {
        self.body_id
    }

    /// Whether no purge names it. This is one comparison when no purge came since the last call.
    pub(super) fn is_unpurged(&self, purges: &Purges) -> bool {
        // It is read before the table, so a purge in between is checked again next time.
        let seq = purges.seq();
        if self.checked.load(Relaxed) == seq {
            return true;
        }
        let (head, details) = self.decode();
        let subject = Subject { service: &self.service, url: &head.url(&details), tags: &details.tags };
        let is_unpurged = purges.check_subject(subject, &self.stamp) == Purged::No;
        if is_unpurged {
            self.checked.store(seq, Relaxed);
        }
        is_unpurged
    }

    pub(super) fn unpack(&self, key: Key, tiers: &Arc<Tiers>) -> Object {
        let (head, details) = self.decode();
        let new = NewObject {
            key,
            url: head.url(&details),
            key_text: String::from_utf8_lossy(head.key_text).into_owned(),
            service: Arc::clone(&self.service),
            head: head.unpack(details.tags.into_owned()),
            stamp: Arc::clone(&self.stamp),
            total: Some(self.body.len() as u64),
            from: 0,
            until: None,
            coding: head.coding,
            fed_by: Hop::Origin,
            transient: false,
        };
        Object::new(new, Body::whole(self.body_id, Bytes::copy_from_slice(&self.body), tiers))
    }

    /// The memory it takes, in bytes.
    pub(super) fn weight(&self) -> u64 {
        (size_of::<Self>() + self.meta.len() + self.body.len() + 2 * ALLOCATION) as u64
    }

    fn decode(&self) -> (PackedHead<'_>, Details<'static>) {
        codec::CURRENT.decode_own(&self.meta).expect("it was encoded here")
    }
}

struct BodyOf(Arc<Packed>);

impl AsRef<[u8]> for BodyOf {
    fn as_ref(&self) -> &[u8] {
        &self.0.body
    }
}
