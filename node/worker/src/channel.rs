//! One end of the socket, for asynchronous code: its outgoing messages, and the bodies in both directions.

use std::{
    collections::HashMap,
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::unix::{OwnedReadHalf, OwnedWriteHalf},
    sync::{Notify, oneshot},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{BodyMessage, CHUNK_BYTES_MAX, FRAME_BYTES_MAX, Id, decode, encode};

pub type Stream = BoxStream<'static, Result<Bytes, String>>;
type Chunk = Result<Option<Bytes>, String>;

const GONE: &str = "the function has ended";

/// It sends messages of the type `M`, and serves bodies of the type `B`.
pub struct Channel<M, B> {
    outbox: Mutex<Vec<u8>>,
    has_output: Notify,
    last_id: AtomicU64,
    served: Mutex<HashMap<Id, Served<B>>>,
    /// Who waits for a chunk of each of the peer's bodies.
    readers: Mutex<HashMap<Id, oneshot::Sender<Chunk>>>,
    tasks: TaskTracker,
    pub closed: CancellationToken,
    messages: PhantomData<fn(M)>,
}

enum Served<B> {
    Unread(B),
    Paused(Stream),
    /// Dropping the sender ends the read.
    Reading(#[expect(dead_code, reason = "it is only dropped")] oneshot::Sender<()>),
}

/// Cancels a body of the peer that is dropped before its end.
struct Remote<M: Serialize + From<BodyMessage>, B> {
    channel: Arc<Channel<M, B>>,
    id: Id,
    left: Option<u64>,
    has_ended: bool,
}

impl<M: Serialize, B> Channel<M, B> {
    pub fn new(tasks: TaskTracker, closed: CancellationToken) -> Arc<Self> {
        let (outbox, has_output, last_id, served, readers, messages) = Default::default();
        Arc::new(Self { outbox, has_output, last_id, served, readers, tasks, closed, messages })
    }

    pub fn next_id(&self) -> Id {
        self.last_id.fetch_add(1, Relaxed) + 1
    }

    pub fn send(&self, message: &M) {
        encode(message, &mut self.outbox.lock());
        self.has_output.notify_one();
    }

    pub fn unsent_bytes(&self) -> usize {
        self.outbox.lock().len()
    }

    /// Writes the messages in batches, until that fails.
    pub async fn write(&self, mut socket: OwnedWriteHalf) -> std::io::Error {
        let mut batch = Vec::new();
        loop {
            self.has_output.notified().await;
            std::mem::swap(&mut batch, &mut self.outbox.lock());
            if let Err(error) = socket.write_all(&batch).await {
                return error;
            }
            batch.clear();
            batch.shrink_to(CHUNK_BYTES_MAX);
        }
    }

    /// Ends all bodies in both directions.
    pub fn close(&self) {
        self.closed.cancel();
        // A served body may be one of the peer's, whose end takes these locks.
        let _served = std::mem::take(&mut *self.served.lock());
        let _readers = std::mem::take(&mut *self.readers.lock());
    }

    /// Offers a body to the peer.
    pub fn serve(&self, body: B) -> Id {
        let id = self.next_id();
        self.served.lock().insert(id, Served::Unread(body));
        id
    }

    /// Ends the offer. Returns the body if the peer has read none of it.
    pub fn take(&self, id: Id) -> Option<B> {
        let served = self.served.lock().remove(&id)?;
        if let Served::Unread(body) = served { Some(body) } else { None }
    }
}

impl<M: Serialize + From<BodyMessage> + 'static, B: Into<Stream> + Send + 'static> Channel<M, B> {
    pub fn handle(self: &Arc<Self>, message: BodyMessage) {
        match message {
            BodyMessage::Read(id) => self.read(id),
            BodyMessage::Cancel(id) => drop(self.take(id)),
            BodyMessage::Chunk(id, chunk) => {
                let reader = self.readers.lock().remove(&id);
                reader.into_iter().zip([chunk]).for_each(|(reader, chunk)| drop(reader.send(chunk)));
            }
        }
    }

    /// A body that the peer serves. It fails if it has another length than the announced one.
    pub fn remote(self: &Arc<Self>, id: Id, length: Option<u64>) -> Stream {
        let remote = Remote { channel: Arc::clone(self), id, left: length, has_ended: false };
        stream::try_unfold(remote, |mut remote| async move {
            Ok(remote.next().await?.map(|chunk| (chunk, remote)))
        })
        .boxed()
    }

    fn read(self: &Arc<Self>, id: Id) {
        let (reading, cancelled) = oneshot::channel();
        let taken =
            self.served.lock().get_mut(&id).map(|old| std::mem::replace(old, Served::Reading(reading)));
        let mut body = match taken {
            Some(Served::Unread(body)) => in_chunks(body.into()),
            Some(Served::Paused(body)) => body,
            Some(Served::Reading(_)) | None => {
                return self.send(&BodyMessage::Chunk(id, Err(GONE.to_owned())).into());
            }
        };
        let channel = Arc::clone(self);
        self.tasks.spawn(async move {
            let chunk = tokio::select! {
                chunk = body.try_next() => chunk,
                _ = cancelled => Err(GONE.to_owned()),
            };
            let mut served = channel.served.lock();
            if served.remove(&id).is_some() && matches!(chunk, Ok(Some(_))) {
                served.insert(id, Served::Paused(body));
            }
            drop(served);
            channel.send(&BodyMessage::Chunk(id, chunk).into());
        });
    }
}

impl<M: Serialize + From<BodyMessage>, B> Remote<M, B> {
    async fn next(&mut self) -> Chunk {
        let chunk = self.request().await?;
        let bytes = chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        match self.left.map(|left| left.checked_sub(bytes)) {
            None => {}
            Some(Some(left)) if chunk.is_some() || left == 0 => self.left = Some(left),
            Some(_) => return Err("the body has another length than announced".to_owned()),
        }
        Ok(chunk)
    }

    async fn request(&mut self) -> Chunk {
        let (reader, chunk) = oneshot::channel();
        self.channel.readers.lock().insert(self.id, reader);
        self.channel.send(&BodyMessage::Read(self.id).into());
        let chunk = self.channel.closed.run_until_cancelled(chunk).await;
        let chunk = chunk.and_then(Result::ok).unwrap_or_else(|| Err(GONE.to_owned()));
        self.has_ended = !matches!(chunk, Ok(Some(_)));
        chunk
    }
}

impl<M: Serialize + From<BodyMessage>, B> Drop for Remote<M, B> {
    fn drop(&mut self) {
        self.channel.readers.lock().remove(&self.id);
        if !self.has_ended {
            self.channel.send(&BodyMessage::Cancel(self.id).into());
        }
    }
}

fn in_chunks(body: Stream) -> Stream {
    let split = |mut rest: Bytes| {
        let next = move || (!rest.is_empty()).then(|| Ok(rest.split_to(rest.len().min(CHUNK_BYTES_MAX))));
        stream::iter(std::iter::from_fn(next))
    };
    body.map_ok(split).try_flatten().boxed()
}

/// Hands each message to `handle`. Returns why that has ended.
pub async fn receive<T: DeserializeOwned>(
    mut socket: OwnedReadHalf,
    frame_bytes_max: usize,
    mut handle: impl FnMut(T),
) -> String {
    let mut input = BytesMut::new();
    loop {
        match decode(&input, frame_bytes_max) {
            Err(why) => return why,
            Ok(Some((message, length))) => {
                input.advance(length);
                if length > FRAME_BYTES_MAX {
                    // The buffer would keep the size of a program.
                    input = BytesMut::from(&input[..]);
                }
                handle(message);
                tokio::task::coop::consume_budget().await;
            }
            Ok(None) => {
                input.reserve(16 << 10);
                match socket.read_buf(&mut input).await {
                    Ok(0) => return "its socket was closed".to_owned(),
                    Ok(_) => {}
                    Err(error) => return error.to_string(),
                }
            }
        }
    }
}
