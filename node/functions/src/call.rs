//! One call, from the client's request to the worker's last message about it.

use std::{collections::HashMap, fmt::Write, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use http::StatusCode;
use parking_lot::Mutex;
use starling_edge::{
    function::{Call, Function, Refusal},
    types::{Request, RequestBody, Response, Scheme},
};
use starling_proto::{cache::fields::delta_seconds, purge::Stamp};
use starling_rules::geo::{ASN, COUNTRY};
use starling_service::request::FUNCTION_DEPTH;
use starling_worker::{
    self as wire, Body, BodyMessage, CONSOLE_BYTES_MAX, Failure, Fields, Id, Target, ToWorker,
};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    task::AbortHandle,
    time::Instant,
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::{
    OnFailure,
    content::{Content, checked},
    metrics::Outcome,
    pool::Place,
    program::Program,
    record::StoredOptions,
    store::SMALL_BYTES_MAX,
    subrequest::{Reply, Subrequest},
    worker::Channel,
};

const DEPTH_MAX: u64 = 8;
/// The operations on the cache and the store in one call.
const OPERATIONS_MAX: u32 = 1_000;
/// A call may go on for this long after its response has ended.
const AFTER_RESPONSE: Duration = Duration::from_secs(30);
/// And for this long if its client leaves before the response.
const AFTER_LEAVING: Duration = Duration::from_secs(5);

pub struct Running {
    id: Id,
    pub call: Arc<Call>,
    pub program: Arc<Program>,
    pub stamp: Stamp,
    pub depth: u64,
    channel: Arc<Channel>,
    state: Mutex<State>,
    _held: (TaskTrackerToken, Option<Arc<Place>>),
}

#[derive(Default)]
struct State {
    /// Its place among `functions.calls_max`.
    permit: Option<OwnedSemaphorePermit>,
    answer: Option<oneshot::Sender<(Answer, String)>>,
    /// There is none while a chunk of the response waits for the client.
    deadline: Option<Instant>,
    console: String,
    status: u16,
    outcome: Outcome,
    request_body: Option<Id>,
    /// The bodies that the node serves to it, and those that it serves.
    served: Vec<Id>,
    remote: Vec<Id>,
    fetches: HashMap<Id, AbortHandle>,
    subrequests: u32,
    operations: u32,
    is_done: bool,
}

enum Answer {
    Response(Response),
    /// The request goes on without the function, with this body.
    Pass(Content),
    Failed(Outcome),
}

/// Bounds each pause of a response's body, and starts the time after the response when it is dropped.
struct BodyGuard(std::sync::Weak<Running>);

impl Function for Program {
    fn name(&self) -> &str {
        &self.parts.name
    }

    fn fetches_publicly(&self) -> bool {
        self.parts.options.variables.get(crate::Options::PUBLIC_FETCH).is_some_and(|value| value == "true")
    }

    fn skips_guards(&self) -> bool {
        self.parts.options.skips_guards()
    }

    fn cached_version(&self, request: &Request) -> Option<Arc<str>> {
        self.cached_version.clone().filter(|_| !self.parts.is_for_assets(request))
    }

    fn call<'a>(
        self: Arc<Self>,
        call: Arc<Call>,
        body: RequestBody,
        console: &'a mut String,
    ) -> BoxFuture<'a, Result<Response, Refusal>> {
        async move {
            if self.parts.options.assets().is_some()
                && let Some(asset) = self.parts.serve_asset(&call).boxed().await.transpose()
            {
                return asset.map_err(|error| {
                    self.parts.counters.calls[Outcome::Unavailable as usize].increment();
                    *console = format!("error: the assets cannot be read: {error}");
                    Refusal { reason: Outcome::Unavailable.reason() }
                });
            }
            let content = match call.request.body_bytes {
                Some(0) => Bytes::new().into(),
                length => Content::of_request(body, length),
            };
            let answer;
            (answer, *console) = self.run(&call, content).await;
            match answer {
                Answer::Response(response) => Ok(response),
                Answer::Pass(content) => Ok(call.fetch(call.request.clone(), content.into_request()).await),
                Answer::Failed(outcome) => Err(Refusal { reason: outcome.reason() }),
            }
        }
        .boxed()
    }
}

impl Program {
    async fn run(self: &Arc<Self>, call: &Arc<Call>, content: Content) -> (Answer, String) {
        let (parts, request) = (&self.parts, &call.request);
        let refuse = |outcome: Outcome, why: String, content| {
            parts.counters.calls[outcome as usize].increment();
            (self.fallback(outcome, false, Some(content)), why)
        };
        let depth = request.fields.get(FUNCTION_DEPTH).and_then(delta_seconds).unwrap_or(0);
        if depth >= DEPTH_MAX {
            // The client may have sent the field, so the request must not pass.
            parts.counters.calls[Outcome::Exception as usize].increment();
            return (
                Answer::Failed(Outcome::Exception),
                format!("the request has passed {DEPTH_MAX} functions already"),
            );
        }
        let Ok(permit) = Arc::clone(&parts.slot.calls).try_acquire_owned() else {
            return refuse(
                Outcome::Overload,
                "the service has `functions.calls_max` calls".to_owned(),
                content,
            );
        };
        let (worker, further) = match self.worker().await {
            Ok(first) => self.progress.pool.choose(first),
            Err(why) => return refuse(Outcome::Unavailable, why, content),
        };
        let (channel, (answer, answered)) = (&worker.channel, oneshot::channel());
        let deadline = Some(Instant::now() + Duration::from_millis(parts.options.timeout_ms));
        let mut state = State { permit: Some(permit), answer: Some(answer), deadline, ..State::default() };
        let body = state.offer(channel, content, false);
        state.request_body = state.served.first().copied();
        let running = Arc::new(Running {
            id: channel.next_id(),
            call: Arc::clone(call),
            program: Arc::clone(self),
            stamp: parts.host.parts.store.stamp(),
            depth,
            channel: Arc::clone(channel),
            state: Mutex::new(state),
            _held: (parts.host.calls.token(), further),
        });
        let url =
            [request.scheme.as_str(), "://", &request.authority, request.target.trim_start_matches('*')]
                .concat();
        let message = wire::Call {
            id: running.id,
            program: parts.id,
            sent_at: wire::sandbox::uptime(),
            place: place(request, &parts.host.parts.pop),
            request: wire::Request {
                method: request.method.to_string(),
                url,
                fields: visible(request),
                body,
            },
        };
        worker.begin(running, Box::new(message));
        answered.await.unwrap_or((Answer::Failed(Outcome::Unavailable), String::new()))
    }

    /// A request can only pass while nothing of its body is read.
    fn fallback(&self, outcome: Outcome, is_tolerated: bool, unread: Option<Content>) -> Answer {
        let passes = is_tolerated || self.parts.options.on_failure == OnFailure::Pass;
        unread.filter(|_| passes).map_or(Answer::Failed(outcome), Answer::Pass)
    }
}

impl Running {
    pub fn respond(self: &Arc<Self>, response: wire::Response) {
        match self.response(response) {
            Ok(response) => {
                self.state.lock().status = response.status.as_u16();
                self.answer(Answer::Response(response));
            }
            Err(why) => self.fail(Outcome::Exception, false, &format!("the response is invalid: {why}")),
        }
    }

    fn response(
        self: &Arc<Self>,
        wire::Response { status, fields, body }: wire::Response,
    ) -> Result<Response, String> {
        let is_served = matches!(body, Body::Served(..));
        if !matches!(body, Body::Returned(_)) && !matches!(&body, Body::Whole(bytes) if bytes.is_empty()) {
            self.call.note_own_body();
        }
        let mut content = self.accept(body)?;
        let mut fields = checked(&fields)?;
        let tunnel = content.body.take_tunnel();
        let is_valid = if tunnel.is_some() { status == 101 } else { (200..=599).contains(&status) };
        let status = StatusCode::from_u16(status)
            .ok()
            .filter(|_| is_valid)
            .ok_or(format!("its status is {status}"))?;
        self.state.lock().deadline = (!is_served).then(|| Instant::now() + AFTER_RESPONSE);
        if is_served {
            let (guard, length) = (BodyGuard(Arc::downgrade(self)), content.length());
            let mut chunks = wire::Stream::from(content);
            let watched = stream::poll_fn(move |cx| {
                let polled = chunks.poll_next_unpin(cx);
                guard.note(polled.is_pending());
                polled
            });
            content = Content::of_stream(watched.boxed(), length);
        }
        let body = match tunnel {
            Some(tunnel) => starling_edge::types::ClientBody::tunnel(tunnel),
            None => content.into_response(&mut fields, &self.call.request.fields),
        };
        Ok(Response { status, fields, body })
    }

    pub fn pass(&self) {
        match self.unread_body() {
            Some(content) => self.answer(Answer::Pass(content)),
            None => self.fail(
                Outcome::Exception,
                false,
                "the function has read the request, and gave no response",
            ),
        }
    }

    pub fn failed(&self, failure: Failure, why: &str) {
        let outcome = match failure {
            Failure::Exception | Failure::Tolerated => Outcome::Exception,
            Failure::Cpu => Outcome::Cpu,
            Failure::Memory => Outcome::Memory,
            Failure::Overload => Outcome::Overload,
        };
        let remedy = match failure {
            Failure::Cpu => "; `--cpu` of `starling deploy` or `starling functions set` raises the limit",
            Failure::Memory => {
                "; `--memory` of `starling deploy` or `starling functions set` raises the limit"
            }
            Failure::Exception | Failure::Tolerated | Failure::Overload => "",
        };
        self.fail(outcome, failure == Failure::Tolerated, &format!("{why}{remedy}"));
    }

    pub fn fail(&self, outcome: Outcome, is_tolerated: bool, why: &str) {
        self.print(&format!("error: {why}"));
        let has_answered = {
            let mut state = self.state.lock();
            state.outcome = if state.outcome == Outcome::Ok { outcome } else { state.outcome };
            state.answer.is_none()
        };
        if !has_answered {
            self.state.lock().status = StatusCode::SERVICE_UNAVAILABLE.as_u16();
            self.answer(self.program.fallback(outcome, is_tolerated, self.unread_body()));
        }
    }

    /// An error displaces what was printed before, if the log has no room for both.
    pub fn print(&self, text: &str) {
        let console = &mut self.state.lock().console;
        let text = &text[..text.floor_char_boundary(CONSOLE_BYTES_MAX / 2)];
        if text.starts_with("error: ") {
            console.truncate(console.floor_char_boundary(CONSOLE_BYTES_MAX - text.len() - 1));
        }
        if console.len() < CONSOLE_BYTES_MAX {
            console.extend([if console.is_empty() { "" } else { "\n" }, text]);
        }
    }

    pub fn start_fetch(self: &Arc<Self>, id: Id, target: Target, request: wire::Request) {
        let wire::Request { method, url, fields, body } = request;
        let content = match self.accept(body).and_then(|content| self.count(&target).map(|()| content)) {
            Ok(content) => content,
            Err(why) => return self.channel.send(&ToWorker::Fetched(id, Err(why))),
        };
        let (running, is_read) = (Arc::clone(self), matches!(target, Target::Store(_)));
        let fetch = async move {
            let reply = running.fetch(Subrequest { target, method, url, fields, content }).await;
            running.end_fetch(id, reply, is_read);
        };
        // The task takes this lock before it ends, so it finds its handle.
        let mut state = self.state.lock();
        state.fetches.insert(id, self.program.parts.host.parts.tasks.spawn(fetch.boxed()).abort_handle());
    }

    fn count(&self, target: &Target) -> Result<(), String> {
        let (parts, state) = (&self.program.parts, &mut *self.state.lock());
        let (count, limit, what) = match target {
            Target::Network | Target::Cached(_) => {
                (&mut state.subrequests, parts.options.subrequests, "subrequests")
            }
            _ => (&mut state.operations, OPERATIONS_MAX, "operations on the cache and the store"),
        };
        if *count == limit {
            return Err(format!("Too many {what}: the limit is {limit}."));
        }
        *count += 1;
        Ok(())
    }

    fn end_fetch(&self, id: Id, reply: Result<Reply, String>, is_read: bool) {
        let mut state = self.state.lock();
        if state.fetches.remove(&id).is_some() {
            let response = reply.map(|(status, fields, content)| wire::Response {
                status,
                fields: fields.iter().collect(),
                body: state.offer(&self.channel, content, is_read),
            });
            self.channel.send(&ToWorker::Fetched(id, response));
        }
    }

    pub fn abort_fetch(&self, id: Id) {
        self.state.lock().fetches.remove(&id).inspect(|fetch| fetch.abort());
    }

    /// Ends a call that is late. The worker still sends its last message.
    pub fn check_time(&self, now: Instant) {
        let mut state = self.state.lock();
        if state.answer.take_if(|answer| answer.is_closed()).is_some() {
            (state.status, state.deadline) = (499, state.deadline.min(Some(now + AFTER_LEAVING)));
        }
        let is_late = state.deadline.take_if(|deadline| *deadline <= now).is_some();
        drop(state);
        if is_late {
            self.fail(Outcome::Timeout, false, "the call has taken too long");
            self.channel.send(&ToWorker::Abort(self.id));
        }
    }

    pub fn release_permit(&self) {
        self.state.lock().permit = None;
    }

    pub fn finish(&self, cpu_us: u64) {
        if self.state.lock().answer.is_some() {
            self.fail(Outcome::Exception, false, "the function has ended without a response");
        }
        let state = std::mem::replace(&mut *self.state.lock(), State { is_done: true, ..State::default() });
        state.fetches.values().for_each(AbortHandle::abort);
        state.served.iter().for_each(|id| drop(self.channel.take(*id)));
        for id in state.remote {
            self.channel.handle(BodyMessage::Chunk(id, Err("the function has ended".to_owned())));
        }
        let counters = &self.program.parts.counters;
        counters.calls[state.outcome as usize].increment();
        counters.cpu_us.add(cpu_us);
        counters.subrequests.add(state.subrequests.into());
        if !state.console.is_empty() {
            self.call.log_late(state.status, &state.console);
        }
    }

    fn answer(&self, answer: Answer) {
        let mut state = self.state.lock();
        let Some(sender) = state.answer.take() else { return };
        let console = std::mem::take(&mut state.console);
        drop(state);
        // The client may have left.
        let _ = sender.send((answer, console));
    }

    fn unread_body(&self) -> Option<Content> {
        let id = self.state.lock().request_body;
        id.map_or(Some(Bytes::new().into()), |id| self.channel.take(id))
    }

    fn accept(&self, body: Body) -> Result<Content, String> {
        match body {
            Body::Whole(bytes) => Ok(bytes.into()),
            Body::Returned(id) => {
                self.channel.take(id).ok_or("the body belongs to a request that has ended".to_owned())
            }
            Body::Served(id, length) => {
                let remote = &mut self.state.lock().remote;
                // Later ones belong to fetches beyond the limits, which are dropped at once.
                remote.extend((remote.len() <= 2 * OPERATIONS_MAX as usize).then_some(id));
                Ok(Content::of_stream(self.channel.remote(id, length), length))
            }
        }
    }
}

impl State {
    /// A short body that the function is sure to read goes along with its head.
    fn offer(&mut self, channel: &Channel, mut content: Content, is_read: bool) -> Body {
        let length = content.length();
        if length.is_some_and(|length| is_read && length <= SMALL_BYTES_MAX)
            && let Some(bytes) = content.body.take_full()
        {
            return Body::Whole(bytes);
        }
        if length == Some(0) {
            return Body::EMPTY;
        }
        let id = channel.serve(content);
        self.served.push(id);
        Body::Served(id, length)
    }
}

impl BodyGuard {
    fn note(&self, is_waiting: bool) {
        if let Some(running) = self.0.upgrade() {
            let (mut state, limit) =
                (running.state.lock(), Duration::from_millis(running.program.parts.options.timeout_ms));
            state.deadline = is_waiting.then(|| state.deadline.unwrap_or_else(|| Instant::now() + limit));
        }
    }
}

impl Drop for BodyGuard {
    fn drop(&mut self) {
        if let Some(running) = self.0.upgrade() {
            let mut state = running.state.lock();
            state.deadline = (!state.is_done).then(|| Instant::now() + AFTER_RESPONSE);
        }
    }
}

/// The fields of a request, with those that Workers add. A client cannot set these.
fn visible(request: &Request) -> Fields {
    let is_ours = |name: &[u8]| {
        matches!(name, b"cf-connecting-ip" | b"cf-ipcountry" | b"x-real-ip" | b"x-forwarded-proto")
    };
    let mut fields = Fields(String::with_capacity(request.fields.size() + 160));
    fields.add(b"host", request.authority.as_bytes());
    request
        .fields
        .iter()
        .filter(|(name, _)| !is_ours(name))
        .for_each(|(name, value)| fields.add(name, value));
    let (address, scheme) = (request.peer.ip().to_canonical(), request.scheme.as_str());
    // A string takes all text.
    let _ = writeln!(fields.0, "cf-connecting-ip:{address}\nx-real-ip:{address}\nx-forwarded-proto:{scheme}");
    request.fields.get(COUNTRY).inspect(|country| fields.add(b"cf-ipcountry", country));
    request.options.upgrade.iter().for_each(|protocol| fields.add(b"upgrade", protocol.as_bytes()));
    fields
}

/// `request.cf`. The name of a PoP needs no escapes.
fn place(request: &Request, pop: &str) -> String {
    let protocol = match request.version {
        http::Version::HTTP_2 => "HTTP/2",
        http::Version::HTTP_3 => "HTTP/3",
        http::Version::HTTP_10 => "HTTP/1.0",
        _ => "HTTP/1.1",
    };
    let mut json = ["{\"colo\":\"", pop, "\",\"httpProtocol\":\"", protocol, "\""].concat();
    if request.scheme == Scheme::Https {
        // Scripts refuse clients below some version. A request does not know its own, so this is the lowest possible.
        let version = if request.version == http::Version::HTTP_3 { "1.3" } else { "1.2" };
        json.extend([",\"tlsVersion\":\"TLSv", version, "\""]);
    }
    let field = |name| str::from_utf8(request.fields.get(name)?).ok();
    if let Some(country) =
        field(COUNTRY).filter(|country| country.bytes().all(|byte| byte.is_ascii_alphanumeric()))
    {
        json.extend([",\"country\":\"", country, "\""]);
    }
    field(ASN).inspect(|number| json.extend([",\"asn\":", number]));
    json + "}"
}
