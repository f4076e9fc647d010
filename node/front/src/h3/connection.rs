//! An HTTP/3 connection, its streams and its abuse limits.
//!
//! QUIC limits data and streams. Rapid resets, which it cannot detect, are counted here as for HTTP/2.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quinn::{ConnectionError, RecvStream, SendStream, VarInt};
use starling_proto::http3::{Code, control};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    Link,
    control::{ControlStreams, read_stream},
    number,
    request_reader::RequestReader,
    stream::{self, Answer, ResponseSender},
};
use crate::{
    stream::{End, allowance::CancelAllowance},
    timer::Timer,
};

/// How far cancelled requests may outnumber completed ones.
const CANCELLED_MAX: u32 = 256;
/// The interval between idle checks.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The interval between idle checks after GOAWAY.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// Beside a successor nothing hurries a close, so the end of a response outlasts an outage of about this length.
const QUIET_TIME_IN_OVERLAP: Duration = Duration::from_secs(10);
/// New requests are accepted for this long after GOAWAY. Later ones are rejected unprocessed.
const GOODBYE_TIME: Duration = Duration::from_secs(5);

/// Serves a connection to its end; `first` is a request that came already.
pub(super) async fn serve(link: Link, first: Option<(SendStream, RecvStream)>) {
    let link = Arc::new(link);
    let limits = &link.client.shared.limits;
    match timeout(limits.head_timeout, greet(&link)).await {
        Ok(Some(control)) => {
            let connection = Connection {
                link,
                control,
                timer: Timer::default(),
                idle_since: Instant::now(),
                frames: 0,
                goodbye: None,
                is_closed: false,
                served: 0,
                cancelled: 0,
                allowance: CancelAllowance::new(),
            };
            connection.run(first).await;
        }
        Ok(None) => {}
        // The client allows no control stream (section 6.2).
        Err(_) => link.fail(Code::StreamCreation),
    }
}

async fn greet(link: &Link) -> Option<SendStream> {
    let mut control = link.quic.open_uni().await.ok()?;
    control.set_priority(i32::MAX).ok()?;
    let fields_bytes_max = link.client.shared.limits.head_bytes_max as u64;
    control.write_chunk(control::greeting(fields_bytes_max)).await.ok()?;
    Some(control)
}

struct Connection {
    link: Arc<Link>,
    /// The server's control stream.
    control: SendStream,
    timer: Timer,
    idle_since: Instant,
    /// The count of stream frames sent and received at the last check.
    frames: u64,
    /// When GOAWAY was sent.
    goodbye: Option<Instant>,
    /// No further request is taken.
    is_closed: bool,
    served: u64,
    cancelled: u32,
    allowance: CancelAllowance,
}

impl Connection {
    async fn run(mut self, first: Option<(SendStream, RecvStream)>) {
        let link = Arc::clone(&self.link);
        let mut streams = JoinSet::new();
        let (control_streams, mut helpers) = (Arc::<ControlStreams>::default(), JoinSet::new());
        helpers.spawn(Arc::clone(&link).write_responses());
        let mut graceful_close = std::pin::pin!(link.client.graceful_close.clone().cancelled_owned());
        self.timer.set(LOOK_EVERY);
        if let Some((send, receive)) = first {
            self.request(send, receive, &mut streams).await;
        }
        // Returning drops the sets, which cancels the remaining work.
        loop {
            tokio::select! {
                accepted = link.quic.accept_bi() => match accepted {
                    Ok((send, receive)) => self.request(send, receive, &mut streams).await,
                    Err(error) => return self.note_end(&error),
                },
                accepted = link.quic.accept_uni() => match accepted {
                    Ok(stream) => drop(helpers.spawn(read_stream(stream, Arc::clone(&control_streams), Arc::clone(&link)))),
                    Err(error) => return self.note_end(&error),
                },
                Some(ended) = streams.join_next() => {
                    self.note(ended.unwrap_or(End::Answered));
                    self.idle_since = Instant::now();
                }
                Some(_) = helpers.join_next() => {}
                () = &mut graceful_close, if self.goodbye.is_none() => self.send_goaway().await,
                () = std::future::poll_fn(|cx| self.timer.poll_expired(cx)) => {
                    if self.is_over(streams.is_empty()).await {
                        return link.quic.close(number(Code::NoError), b"");
                    }
                    self.timer.set(if self.goodbye.is_some() { LOOK_AGAIN } else { LOOK_EVERY });
                }
            }
        }
    }

    async fn request(&mut self, send: SendStream, receive: RecvStream, streams: &mut JoinSet<End>) {
        if self.goodbye.is_some_and(|since| since.elapsed() >= GOODBYE_TIME) {
            return self.send_back(send, receive).await;
        }
        self.served += 1;
        let sender = ResponseSender::new(send, Arc::clone(&self.link));
        match stream::begin(sender, RequestReader::new(receive, Arc::clone(&self.link))) {
            Answer::Ended(end) => {
                self.note(end);
                self.idle_since = Instant::now();
            }
            Answer::Waits(sender, body) => drop(streams.spawn(stream::finish(sender, body))),
            Answer::Started(sender, started) => drop(streams.spawn(stream::resume(sender, started))),
            Answer::Incomplete(sender, arriving, head) => {
                drop(streams.spawn(stream::serve(sender, arriving, head)))
            }
        }
        if self.served >= self.link.client.shared.limits.requests_per_connection_max {
            self.send_goaway().await;
        }
    }

    /// Rejects a request unprocessed, so that the client can retry it elsewhere (section 5.2).
    async fn send_back(&mut self, mut send: SendStream, mut receive: RecvStream) {
        if !std::mem::replace(&mut self.is_closed, true) {
            let id = u64::from(VarInt::from(send.id()));
            self.send_control(control::goaway(id)).await;
        }
        let _ = receive.stop(number(Code::RequestRejected));
        let _ = send.reset(number(Code::RequestRejected));
    }

    /// Requests already in transit are still served.
    async fn send_goaway(&mut self) {
        if self.goodbye.is_none() {
            self.goodbye = Some(Instant::now());
            self.timer.set(LOOK_AGAIN);
            self.send_control(control::goaway(control::EVERY_REQUEST)).await;
        }
    }

    /// Writes to the control stream. A client that grants no window is not waited for, and sees only the close.
    async fn send_control(&mut self, message: Bytes) {
        let _ = timeout(LOOK_AGAIN, self.control.write_chunk(message)).await;
    }

    /// Counts cancellations. A client that mostly cancels is attacking.
    fn note(&mut self, end: End) {
        match end {
            End::Answered => self.cancelled = self.cancelled.saturating_sub(1),
            End::Cancelled => self.cancelled = self.cancelled.saturating_sub(self.allowance.take()) + 1,
        }
        if self.cancelled == CANCELLED_MAX {
            self.link.fail(Code::ExcessiveLoad);
        }
    }

    fn note_end(&self, error: &ConnectionError) {
        if let ConnectionError::TransportError(error) = error {
            tracing::debug!(%error, peer = %self.link.client.peer, "a QUIC connection failed");
            self.link.client.shared.counters.http3_errors.increment();
        }
    }

    /// Whether nothing more is to be expected of the client.
    async fn is_over(&mut self, has_no_streams: bool) -> bool {
        let shared = &self.link.client.shared;
        let stats = self.link.quic.stats();
        let frames = stats.frame_tx.stream + stats.frame_rx.stream;
        // Responses may still be in transit.
        if frames != std::mem::replace(&mut self.frames, frames) || !has_no_streams {
            self.idle_since = Instant::now();
            return false;
        }
        let quiet_time = if shared.overlap.has_begun() { QUIET_TIME_IN_OVERLAP } else { LOOK_AGAIN };
        match self.goodbye {
            Some(since) => since.max(self.idle_since).elapsed() >= quiet_time,
            None if self.idle_since.elapsed() >= shared.limits.idle_timeout => {
                shared.counters.timeout_idle.increment();
                self.send_goaway().await;
                false
            }
            None => false,
        }
    }
}
