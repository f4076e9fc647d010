//! What is known of a request, and the table of its fields.

use std::{cell::RefCell, net::SocketAddr, time::Duration};

use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use super::Value::{self, Absent, Bool, Hex, Millis, Null, Number, Socket, Time, Word};
use crate::tracer::SpanContext;

/// The longest path or field that is written, in bytes.
pub const VALUE_BYTES_MAX: usize = 2048;
/// Records that one thread keeps for later requests.
const POOL_MAX: usize = 128;

thread_local! {
    #[allow(clippy::vec_box, reason = "the allocation is what is used again")]
    static POOL: RefCell<Vec<Box<Record>>> = const { RefCell::new(Vec::new()) };
    static IDS: RefCell<SmallRng> = RefCell::new(SmallRng::from_rng(&mut rand::rng()));
}

/// A new request id. It has 16 digits, so that `grep` finds it alone, and is below 2^53, so that readers of JSON do not
/// round it.
pub fn request_id() -> u64 {
    IDS.with_borrow_mut(|ids| ids.random_range(1_000_000_000_000_000..1 << 53))
}

/// One request. `docs/logs.md` describes the fields.
#[derive(Debug, Default)]
#[allow(missing_docs)]
pub struct Record {
    /// When the request arrived, since the Unix epoch.
    pub time: Duration,
    pub request_id: u64,
    pub peer: Option<SocketAddr>,
    pub method: Text,
    pub host: Text,
    pub path: Text,
    pub protocol: &'static str,
    pub scheme: &'static str,
    pub user_agent: Text,
    pub referer: Text,
    /// `owner` or `shield` for a request of another node.
    pub hop: Option<&'static str>,
    pub span: Option<SpanContext>,
    pub status: u16,
    pub first_byte: Duration,
    pub cache: &'static str,
    pub reason: &'static str,
    pub service: Text,
    pub key: Option<[u8; 16]>,
    pub origin: Text,
    pub origin_status: Option<u16>,
    pub sent_bytes: u64,
    pub duration: Duration,
    pub whole: bool,
    /// The buffer in which its lines are formatted.
    pub(super) scratch: Vec<u8>,
}

/// Reads one field.
pub type Getter = for<'a> fn(&'a Record) -> Value<'a>;

/// Declares the fields once: as a table for filters and templates, and as straight code for the JSON line.
macro_rules! fields {
    ($record:ident; $($name:literal => $value:expr,)*) => {
        /// The fields by name, in the order of a line.
        pub const FIELDS: &[(&str, Getter)] = &[$(($name, |$record| $value),)*];

        impl Record {
            /// Appends the JSON object without its closing brace, so that the caller can add members.
            pub fn write_open_object(&self, out: &mut Vec<u8>) {
                let ($record, start) = (self, out.len());
                $(
                    let value = $value;
                    if !matches!(value, Absent) {
                        out.extend_from_slice(concat!(",\"", $name, "\":").as_bytes());
                        value.write_json(out);
                    }
                )*
                out[start] = b'{';
            }
        }
    };
}

fields! { record;
    "time" => Time(record.time.as_millis() as u64),
    "request_id" => Number(record.request_id),
    "peer" => record.peer.as_ref().map_or(Null, Socket),
    "method" => record.method.value(),
    "host" => record.host.value(),
    "path" => record.path.value(),
    "protocol" => Word(record.protocol),
    "status" => Number(record.status.into()),
    "sent_bytes" => Number(record.sent_bytes),
    "duration_ms" => Millis(record.duration),
    "first_byte_ms" => Millis(record.first_byte),
    "cache" => Word(record.cache),
    "reason" => Word(record.reason),
    "service" => record.service.value(),
    "key" => record.key.as_ref().map_or(Null, Hex),
    "origin" => record.origin.value(),
    "whole" => Bool(record.whole),
    "user_agent" => record.user_agent.value(),
    "referer" => record.referer.value(),
    "scheme" => Word(record.scheme),
    "origin_status" => record.origin_status.map_or(Absent, |status| Number(status.into())),
    "hop" => record.hop.map_or(Absent, Word),
    "trace_id" => record.span.as_ref().map_or(Absent, |span| Hex(&span.trace_id)),
}

impl Record {
    /// A record from this thread's pool. It may hold an earlier request: the caller sets every field.
    pub fn reused() -> Box<Self> {
        POOL.with_borrow_mut(Vec::pop).unwrap_or_default()
    }

    /// Gives the record to this thread's pool.
    pub fn recycle(self: Box<Self>) {
        // A thread that is ending has no pool any more.
        let _ = POOL.try_with(|pool| {
            let mut pool = pool.borrow_mut();
            if pool.len() < POOL_MAX {
                pool.push(self);
            }
        });
    }
}

/// Optional text of bounded length, whose memory is used again.
#[derive(Debug, Default)]
pub struct Text {
    bytes: Vec<u8>,
    is_set: bool,
}

impl Text {
    /// Copies `text`. A long one is cut, so that no request fills the disk alone.
    #[inline]
    pub fn set(&mut self, text: Option<&[u8]>) {
        self.bytes.clear();
        self.is_set = text.is_some();
        match text {
            Some(text) if text.len() > VALUE_BYTES_MAX => self.set_cut(text),
            Some(text) => self.bytes.extend_from_slice(text),
            None => {}
        }
    }

    #[cold]
    fn set_cut(&mut self, text: &[u8]) {
        let text = String::from_utf8_lossy(text);
        self.bytes.extend_from_slice(&text.as_bytes()[..text.floor_char_boundary(VALUE_BYTES_MAX)]);
        self.bytes.extend_from_slice(b"...");
    }

    /// The text; empty if there is none.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The text as the value of a field.
    #[inline]
    pub fn value(&self) -> Value<'_> {
        if self.is_set { Value::Text(&self.bytes) } else { Null }
    }
}

#[cfg(test)]
impl Record {
    /// A hit for `path`.
    pub(crate) fn example(path: &str) -> Self {
        let text = |text: &str| {
            let mut bounded = Text::default();
            bounded.set(Some(text.as_bytes()));
            bounded
        };
        Self {
            time: Duration::from_millis(951_782_400_042),
            request_id: 7,
            peer: Some(SocketAddr::from(([192, 0, 2, 10], 5000))),
            method: text("GET"),
            host: text("example.org"),
            path: text(path),
            protocol: "HTTP/1.1",
            scheme: "https",
            user_agent: text("evil\n\"agent\""),
            status: 200,
            first_byte: Duration::from_micros(25),
            cache: "hit",
            service: text("shop"),
            key: Some([0x9a; 16]),
            sent_bytes: 1234,
            duration: Duration::from_micros(1_501),
            whole: true,
            ..Self::default()
        }
    }
}
