//! The server side of a request.
//!
//! The task of the connection or stream sends keep-alives however busy the handler is. It also forwards the handler's
//! output from a short queue, and detects cancellation.
//!
//! A handler must therefore bound every wait for an origin, a peer or the disk. It must drop its sender when it gives
//! up, so that the requester fails over.

use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::BoxStream};
use starling_proto::{
    NodeId,
    wire::{self, Refusal},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};

use super::{
    Inner, ack, answer_by_any_path,
    error::Gone,
    events::{Incoming, IncomingCall},
    frame::{COPY_BYTES_MAX, FrameError, Framed, Kind},
    peers::PeerEntry,
    slots::{Slot, Slots},
};

/// The capacity of the queue between the handler and the connection's task.
const QUEUE_MAX: usize = 2;
/// Chunks that are ready share a write until it has this size.
const GATHERED_BYTES: usize = 128 << 10;

enum ResponsePart {
    Progress(wire::Progress),
    Head(Box<wire::FullAnswer>),
    Data { chunks: Vec<Bytes>, is_last: bool },
    Refusal(Refusal),
}

/// Sends the progress of a fetch to its requester.
pub type Reporter = Box<dyn Fn(wire::Progress) -> BoxFuture<'static, ()> + Send + Sync>;

/// Sends the response. The peer gets keep-alives while this is held.
pub struct Answering {
    sender: mpsc::Sender<ResponsePart>,
    facts: Option<wire::Facts>,
}

impl Answering {
    /// Takes the facts of the fetch that this answers. An earlier release has them [inside its request](wire::former).
    #[doc(hidden)]
    pub fn take_facts(&mut self) -> Option<wire::Facts> {
        self.facts.take()
    }

    /// Returns a function that sends progress. Drop it before the head is sent, and call it only if the request has asked for
    /// progress, because an earlier release would close the connection.
    #[doc(hidden)]
    pub fn reporter(&self) -> Reporter {
        let sender = self.sender.clone();
        Box::new(move |progress| {
            let sender = sender.clone();
            // The requester may have left.
            async move { drop(sender.send(ResponsePart::Progress(progress)).await) }.boxed()
        })
    }

    /// Sends the head; the body follows.
    pub async fn answer(self, head: wire::Answer) -> Result<BodySender, Gone> {
        self.answer_fully(wire::former::read_answer(head)).await
    }

    /// Sends the head of a cache's response; the body follows.
    #[doc(hidden)]
    pub async fn answer_fully(self, head: wire::FullAnswer) -> Result<BodySender, Gone> {
        self.sender.send(ResponsePart::Head(Box::new(head))).await.map_err(|_| Gone)?;
        Ok(BodySender { sender: self.sender })
    }

    pub async fn refuse(self, why: Refusal) {
        // The requester may have left.
        let _ = self.sender.send(ResponsePart::Refusal(why)).await;
    }

    /// Returns when the requester has given up.
    pub async fn cancelled(&mut self) {
        self.sender.closed().await;
    }
}

/// Sends a body, with keep-alives during pauses. Dropping it before [`finish`](Self::finish) fails the body at the
/// requester.
pub struct BodySender {
    sender: mpsc::Sender<ResponsePart>,
}

impl BodySender {
    /// Sends the next bytes, with back-pressure from the requester.
    pub async fn send(&mut self, bytes: Bytes) -> Result<(), Gone> {
        self.sender.send(ResponsePart::Data { chunks: vec![bytes], is_last: false }).await.map_err(|_| Gone)
    }

    /// Marks the body as complete.
    pub async fn finish(self) -> Result<(), Gone> {
        self.sender.send(ResponsePart::Data { chunks: Vec::new(), is_last: true }).await.map_err(|_| Gone)
    }

    /// Sends the rest of the body in as few writes as it allows, until the requester gives up. An error of the stream fails
    /// the body.
    pub async fn send_all<E>(mut self, mut body: BoxStream<'_, Result<Bytes, E>>) -> Result<(), E> {
        loop {
            let mut next = tokio::select! {
                biased;
                next = body.next() => Some(next),
                () = self.cancelled() => return Ok(()),
            };
            let (mut chunks, mut bytes) = (Vec::new(), 0);
            while let Some(Some(Ok(chunk))) = next {
                bytes += chunk.len();
                chunks.push(chunk);
                next = if bytes < GATHERED_BYTES { body.next().now_or_never() } else { None };
            }
            let is_last = matches!(next, Some(None));
            if self.sender.send(ResponsePart::Data { chunks, is_last }).await.is_err() || is_last {
                return Ok(());
            }
            next.flatten().transpose()?;
        }
    }

    /// Returns when the requester has given up.
    pub async fn cancelled(&mut self) {
        self.sender.closed().await;
    }
}

struct ResponseWriter<'a> {
    framed: &'a mut Framed,
    /// The longest wait for the requester to read.
    stall: Duration,
    /// The requester has sent a `FullFetch`, and so can read a `FullAnswer`.
    reads_facts: bool,
    is_headed: bool,
    slots: &'a Slots,
    slot: Option<Slot>,
}

impl ResponseWriter<'_> {
    /// Sends or buffers a part, and returns whether it was the last.
    async fn write(&mut self, part: Option<ResponsePart>) -> Result<bool, FrameError> {
        match part {
            Some(ResponsePart::Progress(progress)) => {
                // An interim response that is too long may be dropped (RFC 9110 section 15.2).
                let _ = self.framed.put(Kind::Progress, &progress);
                return Ok(false);
            }
            Some(ResponsePart::Head(head)) => {
                let put = if self.reads_facts {
                    self.framed.put(Kind::FullAnswer, &*head)
                } else {
                    self.framed.put(Kind::Answer, &wire::former::write_answer(*head))
                };
                if let Err(error) = put {
                    return self.refuse(&Refusal::Failed(format!("the head: {error}")));
                }
                self.is_headed = true;
                return Ok(false);
            }
            Some(ResponsePart::Data { chunks, is_last }) => {
                for bytes in chunks {
                    if let Some(slot) = &mut self.slot {
                        self.slots.count(slot, bytes.len());
                    }
                    self.framed.send_data(bytes, self.stall).await?;
                }
                if !is_last {
                    return Ok(false);
                }
                self.framed.put_bare(Kind::End);
            }
            Some(ResponsePart::Refusal(why)) => return self.refuse(&why),
            None if self.is_headed => self.framed.put_bare(Kind::Fail),
            None => return self.refuse(&Refusal::Failed("the request was abandoned".to_owned())),
        }
        Ok(true)
    }

    fn refuse(&mut self, why: &Refusal) -> Result<bool, FrameError> {
        if self.framed.put(Kind::Refusal, why).is_err() {
            let short = Refusal::Failed("the reason is too long to send".to_owned());
            self.framed.put(Kind::Refusal, &short).expect("it is short");
        }
        Ok(true)
    }
}

impl Inner {
    /// Dispatches a fetch and sends its response. An error means that the connection is unusable.
    pub(super) async fn answer_fetch(
        &self,
        framed: &mut Framed,
        peer: &PeerEntry,
        fetch: wire::Fetch,
        facts: Option<wire::Facts>,
        is_near: bool,
    ) -> Result<(), FrameError> {
        let stall = self.limits.stall_timeout;
        let (sender, mut parts) = mpsc::channel(QUEUE_MAX);
        let reads_facts = facts.is_some();
        let incoming = Incoming { from: peer.id, fetch, answering: Answering { sender, facts } };
        let slot = peer.answering.take().filter(|_| !self.is_behind.load(Relaxed));
        let refusal = match &slot {
            None => Some(Refusal::Busy),
            Some(_) => match self.senders.fetches.try_send(incoming) {
                Ok(()) => None,
                Err(mpsc::error::TrySendError::Full(_)) => Some(Refusal::Busy),
                Err(mpsc::error::TrySendError::Closed(_)) => Some(Refusal::Draining),
            },
        };
        let mut writer =
            ResponseWriter { framed, stall, reads_facts, is_headed: false, slots: &peer.answering, slot };
        if let Some(refusal) = refusal {
            self.totals.busy.add(1);
            writer.refuse(&refusal)?;
            return writer.framed.flush(stall).await;
        }
        let every = self.settings.silence_timeout / 4;
        let mut keepalive_at = Instant::now() + ack::delay(is_near).min(every);
        loop {
            let next = tokio::select! {
                biased;
                next = parts.recv() => next,
                () = writer.framed.gone() => return Err(gone(writer.framed)),
                () = sleep_until(keepalive_at) => {
                    writer.framed.put_bare(Kind::Working);
                    writer.framed.flush(stall).await?;
                    keepalive_at = Instant::now() + every;
                    continue;
                }
            };
            let mut is_over = writer.write(next).await?;
            // A small body that is nearly ready shares a write with its head.
            while !is_over && (1..=COPY_BYTES_MAX).contains(&writer.framed.unsent_bytes()) {
                match parts.try_recv() {
                    Ok(next) => is_over = writer.write(Some(next)).await?,
                    Err(_) => {
                        tokio::task::yield_now().await;
                        match parts.try_recv() {
                            Ok(next) => is_over = writer.write(Some(next)).await?,
                            Err(_) => break,
                        }
                    }
                }
            }
            writer.framed.flush(stall).await?;
            if is_over {
                return Ok(());
            }
            keepalive_at = Instant::now() + every;
        }
    }

    /// Dispatches a call and sends its reply.
    pub(super) async fn answer_call(
        self: &Arc<Self>,
        framed: &mut Framed,
        peer: &PeerEntry,
        call: wire::Call,
    ) -> Result<(), FrameError> {
        let stall = self.limits.stall_timeout;
        let answer = answer_by_any_path(self, peer.id, call);
        let reply = tokio::select! {
            biased;
            reply = answer => reply,
            () = framed.gone() => return Err(gone(framed)),
        };
        if let Err(error) = framed.put(Kind::Reply, &reply) {
            let refused = wire::Reply::Refused(Refusal::Failed(format!("the reply is {error}")));
            framed.put(Kind::Reply, &refused).expect("it is short");
        }
        framed.flush(stall).await
    }

    /// Hands a call to the rest of the node.
    pub(super) async fn dispatch(&self, from: NodeId, call: wire::Call) -> wire::Reply {
        let (reply, replied) = oneshot::channel();
        let queue = self.control_of(call.class()).map_or(&self.senders.calls, |control| &control.calls);
        let handed = queue.try_send(IncomingCall { from, call, reply });
        match handed {
            Ok(()) => replied.await.unwrap_or(wire::Reply::Refused(Refusal::NotServed)),
            Err(mpsc::error::TrySendError::Full(_)) => wire::Reply::Refused(Refusal::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => wire::Reply::Refused(Refusal::Draining),
        }
    }
}

fn gone(framed: &mut Framed) -> FrameError {
    match framed.is_clean() {
        true => FrameError::Broken(io::ErrorKind::ConnectionAborted.into()),
        false => FrameError::Protocol("it sent data before the response had ended".to_owned()),
    }
}
