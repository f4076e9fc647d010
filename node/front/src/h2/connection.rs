//! The task of a connection. It alone uses the transport, and it never holds the session's lock while it does.

use std::{
    cell::RefCell,
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::task::AtomicWaker;
use http::Version;
use parking_lot::Mutex;
use starling_base::handler::{ClientBody, Response};
use starling_proto::{
    http2::{Code, FieldList, Limits, Output, Request, Session},
    http3::request::{CheckedHead, HeadError},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::{JoinSet, coop},
    time::{Instant, timeout},
};
use tokio_util::io::{poll_read_buf, poll_write_buf};

use super::{
    pacing::Pacing,
    stream::{self, SharedSession, StreamRef},
    upload::Uploads,
};
use crate::{
    client::Client,
    refusal::Refusal,
    slow_reader::SlowReaderGuard,
    stream::{Started, allowance::CancelAllowance, lines},
    timer::Timer,
    transport::Transport,
};

const READ_BYTES: usize = 16 << 10;
/// The interval of the check for idle and stalled connections.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A client has this long to acknowledge GOAWAY.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(5);
/// Input to a closed socket causes a reset, which discards what the client has not read. So the socket stays open this long.
const LINGER_TIME: Duration = Duration::from_secs(2);
const LINGER_BYTES_MAX: u64 = 64 << 10;
/// A stream's task is cancelled if it outlives its connection for this long.
const TASKS_END_TIMEOUT: Duration = Duration::from_secs(2);

thread_local! {
    static REQUEST: RefCell<FieldList> = RefCell::default();
}

/// Serves a connection to its end. The caller has already read `unread` from it.
pub(crate) async fn serve<T: Transport>(io: T, unread: Bytes, client: Arc<Client>) {
    let limits = &client.shared.limits;
    let pacing = Pacing::default();
    let mut session = Session::new(Limits {
        streams_max: limits.streams_max,
        head_bytes_max: limits.head_bytes_max,
        output_bytes: client.shared.write_buffer_bytes(),
    });
    session.set_batch_bytes(pacing.buffers().batch_bytes());
    let mut connection = Connection {
        io,
        input: unread.into(),
        output: Output::default(),
        pacing,
        shared: Arc::new(SharedSession {
            session: Mutex::new(session),
            writer: AtomicWaker::new(),
            uploads: Mutex::new(Uploads::new(&client.shared.window_budget)),
            client,
        }),
        tasks: JoinSet::new(),
        idle_since: Instant::now(),
        rate_guard: SlowReaderGuard::default(),
        settings_sent: Some(Instant::now()),
        goaway_sent: None,
        served: 0,
        allowance: CancelAllowance::new(),
        has_failed: false,
    };
    if connection.run().await.is_ok() {
        // The connection ends either way.
        let _ = timeout(connection.linger_time(), connection.close()).await;
    }

    // Without the connection each task ends by itself, and counts the bytes that it has sent.
    let mut tasks = std::mem::take(&mut connection.tasks);
    drop(connection);
    let _ = timeout(TASKS_END_TIMEOUT, async { while tasks.join_next().await.is_some() {} }).await;
}

struct Connection<T> {
    io: T,
    input: BytesMut,
    /// The frames that are being written.
    output: Output,
    pacing: Pacing,
    shared: Arc<SharedSession>,
    tasks: JoinSet<()>,
    idle_since: Instant,
    rate_guard: SlowReaderGuard,
    /// `None` once the client has acknowledged them.
    settings_sent: Option<Instant>,
    goaway_sent: Option<Instant>,
    served: u64,
    allowance: CancelAllowance,
    /// The client caused a connection error.
    has_failed: bool,
}

/// The reason why a stream needs a task.
enum Work {
    /// A body may follow the head.
    Receive(Result<CheckedHead, Refusal>),
    /// The response is not all there.
    Serve(Started),
    /// A hit waits until this many bytes of its body are sent.
    Finish(ClientBody, usize),
}

impl<T: Transport> Connection<T> {
    async fn run(&mut self) -> io::Result<()> {
        let mut drain = pin!(self.shared.client.graceful_close.clone().cancelled_owned());
        let mut is_drain_watched = false;
        let mut has_waited = false;
        let mut timer = Timer::default();
        timer.set(CHECK_INTERVAL.min(self.shared.client.shared.limits.head_timeout));
        poll_fn(|cx| {
            self.shared.writer.register(cx.waker());
            // One poll makes the token wake this task. After that the flag is cheaper: all connections share the token's lock.
            let asks_token = !std::mem::replace(&mut is_drain_watched, true);
            if self.shared.client.is_leaving() || (asks_token && drain.as_mut().poll(cx).is_ready()) {
                self.go_away();
            }
            while timer.poll_expired(cx).is_ready() {
                if self.has_timed_out() {
                    return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
                }
                timer.set(CHECK_INTERVAL);
            }
            // A stream that wakes this task makes it the next to run. If the others go first, one write serves them all.
            has_waited = !has_waited && self.tasks.len() > 1 && self.shared.session.lock().has_output();
            if has_waited {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.poll_io(cx)
        })
        .await
    }

    /// Alternates between one read and one write, so neither direction starves the other.
    fn poll_io(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(coop::poll_proceed(cx)).made_progress();
            self.reap_tasks();
            if !self.input.is_empty() {
                REQUEST.with_borrow_mut(|fields| self.dispatch(fields));
            }
            let session = self.shared.session.lock();
            let is_finished = session.is_finished();
            let may_read = !is_finished && !session.is_congested();
            drop(session);
            let written = self.poll_write(cx)?;
            if is_finished && written == Poll::Ready(0) {
                return Poll::Ready(Ok(()));
            }
            let has_read = may_read && self.poll_read(cx)?.is_ready();
            if !has_read && !matches!(written, Poll::Ready(1..)) {
                return Poll::Pending;
            }
        }
    }

    /// Returns the number of bytes written, or zero once everything is flushed.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Poll::Ready(bytes) = self.poll_write_batch(cx)? else {
            self.rate_guard.waits();
            return Poll::Pending;
        };
        self.rate_guard.came(bytes);
        self.pacing.count_written(bytes);
        self.shared.client.shared.counters.bytes_out.add(bytes as u64);
        Poll::Ready(Ok(bytes))
    }

    /// Writes more of the current batch of frames, or begins the next.
    fn poll_write_batch(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if !self.output.has_remaining() {
            ready!(self.poll_next_batch(cx))?;
        }
        let before = self.output.remaining();
        if before == 0 {
            return Poll::Ready(Ok(0));
        }

        if let Some(bytes) = self.pacing.buffers().short_record_bytes() {
            // The write below adds the last record, and sends all with one system call.
            while self.output.remaining() > bytes && self.io.buffer_record(&mut self.output, bytes)? > 0 {}
        }
        let written = poll_write_buf(Pin::new(&mut self.io), cx, &mut self.output)?;
        match before - self.output.remaining() {
            0 => written.map(|_| Err(io::ErrorKind::WriteZero.into())),
            bytes => Poll::Ready(Ok(bytes)),
        }
    }

    /// Takes the next frames from the session, once TLS and the kernel have sent most of the earlier ones.
    fn poll_next_batch(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        let session = self.shared.session.lock();
        if !session.has_output() {
            return Poll::Ready(Ok(()));
        }
        let has_backlog = session.has_backlog();
        drop(session);

        ready!(self.pacing.poll_ready(cx, self.io.socket(), has_backlog))?;
        let mut session = self.shared.session.lock();
        session.set_batch_bytes(self.pacing.buffers().batch_bytes());
        session.swap_output(&mut self.output);
        Poll::Ready(Ok(()))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.reserve(READ_BYTES);
        let read = poll_read_buf(Pin::new(&mut self.io), cx, &mut self.input)?;
        if self.input.is_empty() {
            // A waiting connection holds no read buffer.
            self.input = BytesMut::new();
        }
        let bytes = ready!(read);
        self.shared.client.shared.counters.bytes_in.add(bytes as u64);
        Poll::Ready(if bytes == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) })
    }

    /// Handles the frames that have arrived. Tasks start afterwards, so a request that is reset at once costs none.
    fn dispatch(&mut self, fields: &mut FieldList) {
        let (client, mut session) = (&self.shared.client, self.shared.session.lock());
        let (served_before, mut pending) = (self.served, Vec::new());
        session.forgive(self.allowance.take());
        while let Some(received) = session.receive(&mut self.input, fields).transpose() {
            match received {
                Ok(request) => {
                    self.served += 1;
                    if let Some(work) = accept(&mut session, request, fields, client) {
                        pending.push((request, work));
                    }
                }
                Err(code) => {
                    tracing::debug!(?code, peer = %client.peer, "an HTTP/2 connection failed");
                    client.shared.counters.http2_errors.increment();
                    self.has_failed = true;
                }
            }
        }
        if let Some(sent) = self.settings_sent.take_if(|_| session.are_settings_acknowledged()) {
            self.shared.uploads.lock().round_trip = sent.elapsed();
        }
        let accepted = pending.len();
        pending.retain(|(request, _)| session.has_stream(request.id));
        drop(session);
        if pending.len() < accepted {
            client.shared.counters.client_aborts.add((accepted - pending.len()) as u64);
        }
        for (Request { id, .. }, work) in pending {
            let stream = StreamRef { shared: Arc::clone(&self.shared), id };
            match work {
                Work::Receive(head) => self.tasks.spawn(stream::serve_with_body(stream, head)),
                Work::Serve(started) => self.tasks.spawn(stream::serve(stream, started)),
                Work::Finish(body, unsent) => self.tasks.spawn(stream::finish(stream, body, unsent)),
            };
        }
        if self.served > served_before {
            self.idle_since = Instant::now();
            if self.served >= client.shared.limits.requests_per_connection_max {
                self.go_away();
            }
        }
    }

    fn reap_tasks(&mut self) {
        let before = self.tasks.len();
        while self.tasks.try_join_next().is_some() {}
        if self.tasks.len() < before {
            self.idle_since = Instant::now();
        }
    }

    fn go_away(&mut self) {
        self.goaway_sent.get_or_insert_with(Instant::now);
        self.shared.session.lock().go_away();
    }

    fn has_timed_out(&mut self) -> bool {
        self.reap_tasks();
        let front = &self.shared.client.shared;
        let (limits, counters, idle) = (&front.limits, &front.counters, self.idle_since.elapsed());
        if self.rate_guard.still_waits()
            && (self.io.stall_time() >= limits.write_idle_timeout || self.rate_guard.reads_too_slowly(limits))
        {
            counters.timeout_write.increment();
            return true;
        }
        if !self.output.has_remaining() {
            self.output = Output::default();
        }
        let mut session = self.shared.session.lock();
        session.shrink();
        if session.awaits_preface() && idle >= limits.head_timeout {
            counters.timeout_idle.increment();
            return true;
        }
        match self.goaway_sent {
            Some(since) if since.elapsed() >= GOAWAY_TIMEOUT => session.stop_accepting(),
            None if session.is_idle() && idle >= limits.idle_timeout => {
                counters.timeout_idle.increment();
                drop(session);
                self.go_away();
            }
            _ => {}
        }
        false
    }

    /// After a download the kernel may still hold most of a megabyte for a slow client, which closes once it has read all.
    fn linger_time(&self) -> Duration {
        let may_be_reading = !self.has_failed && self.shared.session.lock().data_bytes() > LINGER_BYTES_MAX;
        if may_be_reading { self.shared.client.shared.limits.write_idle_timeout } else { LINGER_TIME }
    }

    async fn close(&mut self) -> io::Result<u64> {
        self.io.shutdown().await?;
        let bytes_max = if self.has_failed { 0 } else { LINGER_BYTES_MAX };
        tokio::io::copy(&mut (&mut self.io).take(bytes_max), &mut tokio::io::sink()).await
    }
}

impl<T> Drop for Connection<T> {
    /// A request body may outlive the tasks. Its reader must learn that no more arrives.
    fn drop(&mut self) {
        self.shared.session.lock().abort(Code::Cancel);
    }
}

/// Takes a request as far as it gets without a task.
fn accept(
    session: &mut Session,
    Request { id, has_body }: Request,
    fields: &FieldList,
    client: &Client,
) -> Option<Work> {
    let head = match session.checked_head(id, fields, client.shared.limits.headers_max) {
        Err(HeadError::Malformed) => return None,
        head => head.map_err(|_| Refusal::HeadTooLarge),
    };
    if has_body {
        session.prioritise(id, fields);
        return Some(Work::Receive(head));
    }
    let (Response { status, fields: response, mut body }, data) =
        match Started::new(head, false, Version::HTTP_2, client).into_whole(client) {
            Ok(whole) => whole,
            Err(started) => {
                session.prioritise(id, fields);
                return Some(Work::Serve(started));
            }
        };
    let length = data.len();
    session.send_fields(id, lines(Some(&status), &response), length == 0).ok()?;
    if length > 0 && !session.is_clear_for(id, length) {
        session.prioritise(id, fields);
        session.prioritise_response(id, &response);
    }
    let unsent = if length == 0 { 0 } else { session.send_data(id, data, true).ok()? };
    body.sent(length - unsent);
    if unsent > 0 {
        return Some(Work::Finish(body, unsent));
    }
    body.finish();
    session.release(id);
    None
}
