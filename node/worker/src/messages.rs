//! The messages between the node and a worker. A frame is a length of four bytes, and a message in bincode.

use std::{ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The node refuses a worker of another version, which an upgrade of the package may have installed.
pub const PROTOCOL: u32 = 2;
/// The longest chunk, and the longest body inside a message.
pub const CHUNK_BYTES_MAX: usize = 256 << 10;
/// The longest frame that the node accepts.
pub const FRAME_BYTES_MAX: usize = 1 << 20;
/// The longest compiled code. One message holds it together with its source.
pub const COMPILED_BYTES_MAX: usize = 94 << 20;
/// The longest fields of one head.
pub const FIELDS_BYTES_MAX: usize = 128 << 10;
/// What one call may print.
pub const CONSOLE_BYTES_MAX: usize = 2 << 10;
/// A worker does not begin a call that has waited for longer, so that a backlog ends soon after its cause.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// Names a program, a call, a fetch or a body, for the life of a worker.
pub type Id = u64;

#[derive(Debug, Serialize, Deserialize)]
pub enum ToWorker {
    /// With what a worker of the same executable has [compiled](FromWorker::Compiled) from its code, or with no bytes.
    Load(Id, Box<Program>, Bytes),
    /// The program has no calls left.
    Unload(Id),
    Call(Box<Call>),
    /// The node has given up on this call.
    Abort(Id),
    /// The result of a fetch.
    Fetched(Id, Result<Response, String>),
    Body(BodyMessage),
    Ping,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum FromWorker {
    /// The first message. The text says why there is no sandbox.
    Ready {
        protocol: u32,
        sandbox: Result<(), String>,
    },
    Loaded(Id, Result<(), String>),
    Respond(Id, Response),
    /// The call leaves its request to the cache.
    Pass(Id),
    /// An error of the call, before or after its response.
    Failed(Id, Failure, String),
    Console(Id, String),
    /// The last message of a call.
    Done {
        call: Id,
        cpu_us: u64,
    },
    Fetch {
        call: Id,
        id: Id,
        target: Target,
        request: Request,
    },
    AbortFetch {
        call: Id,
        id: Id,
    },
    Body(BodyMessage),
    Pong,
    /// The next bytes of a program's compiled code. All of them precede `Loaded`.
    Compiled(Id, Bytes),
}

impl FromWorker {
    /// The messages that give compiled code to the node, unless it is too long to come back.
    pub fn compiled(id: Id, code: &Bytes) -> impl Iterator<Item = Self> {
        let chunks = code.chunks(CHUNK_BYTES_MAX).filter(|_| code.len() <= COMPILED_BYTES_MAX);
        chunks.map(move |chunk| Self::Compiled(id, code.slice_ref(chunk)))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Program {
    /// Stack traces name it.
    pub file: String,
    pub code: Bytes,
    /// Variables and secrets.
    pub variables: Vec<(String, String)>,
    /// The names under which it finds its key-value namespaces.
    pub stores: Vec<String>,
    pub cpu_ms: u64,
    pub memory_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Call {
    pub id: Id,
    pub program: Id,
    /// By [`uptime`](crate::sandbox::uptime).
    pub sent_at: Duration,
    pub request: Request,
    /// `request.cf`, in JSON.
    pub place: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    pub method: String,
    pub url: String,
    pub fields: Fields,
    pub body: Body,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Response {
    pub status: u16,
    pub fields: Fields,
    pub body: Body,
}

/// Whom a fetch addresses.
#[derive(Debug, Serialize, Deserialize)]
pub enum Target {
    Network,
    /// The cache of this name, with GET, PUT and DELETE. A PUT has the status and fields of the response to store.
    Cache(String, Option<(u16, Fields)>),
    /// The namespace with this binding. The URL is a key for GET, PUT and DELETE, and a prefix for LIST.
    Store(String),
    /// The network, behind a cache of the node.
    Cached(Caching),
    /// The static files of its version.
    Assets,
}

/// The options `cf` of a fetch.
#[derive(Debug, Serialize, Deserialize)]
pub struct Caching {
    /// It replaces the URL in the key, unless it is empty.
    pub key: String,
    /// Commas separate them.
    pub tags: String,
    /// The first range with the response's status gives its lifetime. Without one, its own fields do.
    pub lifetimes_s: Vec<(RangeInclusive<u16>, u32)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Body {
    Whole(Bytes),
    /// The sender serves it under this id. Its length may be known.
    Served(Id, Option<u64>),
    /// The receiver serves it, and gets it back unread.
    Returned(Id),
}

#[derive(Debug, Serialize, Deserialize)]
pub enum BodyMessage {
    Read(Id),
    Cancel(Id),
    /// `None` is the end.
    Chunk(Id, Result<Option<Bytes>, String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    Exception,
    /// An exception after the function has asked that the request go on in that case.
    Tolerated,
    Cpu,
    Memory,
    /// It waited for longer than [`QUEUE_TIMEOUT`].
    Overload,
}

/// Lines of the form `name:value\n`, which a script splits only if it reads them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Fields(pub String);

impl Fields {
    /// A value that is not UTF-8 is read as Latin-1.
    pub fn add(&mut self, name: &[u8], value: &[u8]) {
        for (part, end) in [(name, ':'), (value, '\n')] {
            match str::from_utf8(part) {
                Ok(text) => self.0.push_str(text),
                Err(_) => self.0.extend(part.iter().copied().map(char::from)),
            }
            self.0.push(end);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.split_terminator('\n').map(|line| line.split_once(':').unwrap_or((line, "")))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }
}

impl<N: AsRef<[u8]>, V: AsRef<[u8]>> FromIterator<(N, V)> for Fields {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(lines: I) -> Self {
        let mut fields = Self::default();
        lines.into_iter().for_each(|(name, value)| fields.add(name.as_ref(), value.as_ref()));
        fields
    }
}

impl Body {
    pub const EMPTY: Self = Self::Whole(Bytes::new());
}

impl From<BodyMessage> for ToWorker {
    fn from(message: BodyMessage) -> Self {
        Self::Body(message)
    }
}

impl From<BodyMessage> for FromWorker {
    fn from(message: BodyMessage) -> Self {
        Self::Body(message)
    }
}

/// Appends a frame.
pub fn encode(message: &impl Serialize, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    let length = bincode::serde::encode_into_std_write(message, out, bincode::config::standard())
        .expect("a vector takes every message");
    out[start..start + 4].copy_from_slice(&(length as u32).to_le_bytes());
}

/// The first message of `input` and the length of its frame, once that is complete.
pub fn decode<T: DeserializeOwned>(input: &[u8], bytes_max: usize) -> Result<Option<(T, usize)>, String> {
    let Some((length, rest)) = input.split_first_chunk() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if length > bytes_max {
        return Err(format!("a message of {length} bytes exceeds the limit of {bytes_max}"));
    }
    let Some(frame) = rest.get(..length) else { return Ok(None) };
    // Without a limit, the decoder allocates whatever length a text claims.
    let config = bincode::config::standard().with_limit::<{ 128 << 20 }>();
    let (message, _) = bincode::serde::decode_from_slice(frame, config).map_err(|error| error.to_string())?;
    Ok(Some((message, length + 4)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_read_only_when_it_is_complete_and_within_the_limit() {
        let mut frames = Vec::new();
        encode(&FromWorker::Console(7, "text".to_owned()), &mut frames);
        assert!((0..frames.len()).all(|end| decode::<FromWorker>(&frames[..end], 100).unwrap().is_none()));
        let (message, length) = decode(&frames, 100).unwrap().unwrap();
        assert!(matches!(message, FromWorker::Console(7, text) if text == "text") && length == frames.len());
        assert!(decode::<FromWorker>(&frames[..4], 3).is_err());
    }

    #[test]
    fn a_text_that_claims_a_huge_length_is_refused() {
        let frame = [&[11, 0, 0, 0, 5, 7, 253][..], &(1_u64 << 60).to_le_bytes()].concat();
        assert!(decode::<FromWorker>(&frame, 100).is_err());
    }
}
