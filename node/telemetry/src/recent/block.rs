//! Requests in two buffers of fixed size. Adding one only copies it.

use std::{net::SocketAddr, time::Duration};

use starling_base::{
    access_log::{Record, Value},
    tracer::SpanContext,
};

const ENTRIES_MAX: usize = 128;
/// It holds one request whose texts all have their greatest length.
const TEXT_BYTES_MAX: usize = 25 << 10;
/// The length of a text that is not set.
const UNSET: u16 = u16::MAX;

#[derive(Clone)]
pub(super) struct Block {
    /// It is unique in the store, and changes when the block is used again.
    pub serial: u64,
    entries: Vec<Entry>,
    texts: Vec<u8>,
}

/// Declares the members of [`Record`] that are copied, and then its texts.
macro_rules! entry {
    ($($member:ident: $type:ty),*; $($text:ident),*) => {
        #[derive(Clone)]
        struct Entry {
            $($member: $type,)*
            $($text: u16,)*
            start: u16,
        }

        impl Entry {
            fn text_bytes(record: &Record) -> usize {
                [$(record.$text.as_bytes().len()),*].iter().sum()
            }

            fn pack(record: &Record, texts: &mut Vec<u8>) -> Self {
                let start = texts.len() as u16;
                let mut append = |value| {
                    let Value::Text(text) = value else { return UNSET };
                    texts.extend_from_slice(text);
                    text.len() as u16
                };
                Self { $($member: record.$member,)* $($text: append(record.$text.value()),)* start }
            }

            fn unpack(&self, texts: &[u8], record: &mut Record) {
                let mut rest = &texts[self.start.into()..];
                let mut next = |length| if length == UNSET { None } else { rest.split_off(..usize::from(length)) };
                $(record.$member = self.$member;)*
                $(record.$text.set(next(self.$text));)*
            }
        }
    };
}

entry! {
    time: Duration, request_id: u64, peer: Option<SocketAddr>, protocol: &'static str, status: u16, sent_bytes: u64,
    duration: Duration, first_byte: Duration, cache: &'static str, reason: &'static str, key: Option<[u8; 16]>, whole: bool,
    scheme: &'static str, origin_status: Option<u16>, hop: Option<&'static str>, span: Option<SpanContext>,
    mesh_cache: Option<&'static str>;
    method, host, path, service, origin, user_agent, referer, country, asn, rule, function, console
}

impl Block {
    pub const BYTES: usize = ENTRIES_MAX * size_of::<Entry>() + TEXT_BYTES_MAX;

    /// An empty block, in the memory of `spare` if there is one.
    pub fn new(serial: u64, spare: Option<Self>) -> Self {
        let (mut entries, mut texts) = match spare {
            Some(spare) => (spare.entries, spare.texts),
            None => (Vec::with_capacity(ENTRIES_MAX), Vec::with_capacity(TEXT_BYTES_MAX)),
        };
        entries.clear();
        texts.clear();
        Self { serial, entries, texts }
    }

    pub fn has_room(&self, record: &Record) -> bool {
        self.entries.len() < ENTRIES_MAX && self.texts.len() + Entry::text_bytes(record) <= TEXT_BYTES_MAX
    }

    pub fn push(&mut self, record: &Record) {
        self.entries.push(Entry::pack(record, &mut self.texts));
    }

    /// Unpacks each request into `record`, the newest first.
    pub fn read(&self, record: &mut Record, mut visit: impl FnMut(&Record)) {
        for entry in self.entries.iter().rev() {
            entry.unpack(&self.texts, record);
            visit(record);
        }
    }

    pub fn requests(&self) -> usize {
        self.entries.len()
    }

    pub fn begins(&self) -> Option<Duration> {
        self.entries.first().map(|entry| entry.time)
    }
}
