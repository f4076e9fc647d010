//! Inspects one request, within the limits of its service and of the node.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::{Method, StatusCode, Version};
use parking_lot::Mutex;
use starling_base::{
    handler::{Request, RequestBody},
    memory::{Use, budget},
    metrics::Counter,
    pool::{Busy, Class},
    records::Follower,
};
use starling_proto::purge::kinds::Reader;
use starling_waf::{self as waf, Inspection, Limit};

use crate::{
    Event, Exclusion, Inspected, Mode, Observed, Set, Settings,
    body::{self, End},
    event::event_of,
    exclusion::Effect,
    history::History,
    metrics::Counters,
    policy,
    stored::Stored,
};

/// The firewall of this node; a cheap handle.
#[derive(Clone)]
pub struct Firewall(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub stored: ArcSwap<Stored>,
    pub follower: Follower,
    pub loading: Mutex<()>,
    pub counters: Counters,
    history: Arc<History>,
}

/// A request that is about to leave for the origin.
#[derive(Clone)]
pub struct Outgoing {
    pub service: Arc<str>,
    pub settings: Arc<Settings>,
    /// The service's preset.
    pub application: Option<&'static str>,
    /// The service's mode, or the lower one of a rule.
    pub mode: Mode,
    pub request: Arc<Request>,
    /// The target that the origin is asked for.
    pub target: String,
    pub request_id: u64,
    /// The parameters that the service itself has named as secret.
    pub masked_parameters: Vec<starling_rules::language::wildcard::Wildcard>,
}

/// The response to a request that must not reach the origin.
#[derive(Clone, Copy, Debug)]
pub struct Refusal {
    pub status: StatusCode,
    /// The `detail` of `Cache-Status`.
    pub reason: &'static str,
    pub text: &'static str,
}

const fn refusal(status: StatusCode, reason: &'static str, text: &'static str) -> Refusal {
    Refusal { status, reason, text }
}

const BLOCKED: Refusal = refusal(StatusCode::FORBIDDEN, "waf", "the firewall has blocked this request");
const OVERSIZE: Refusal =
    refusal(StatusCode::PAYLOAD_TOO_LARGE, "waf-oversize", "the request is too large for the firewall");
const SLOW: Refusal =
    refusal(StatusCode::REQUEST_TIMEOUT, "waf-oversize", "the body arrives too slowly for the firewall");
const UNAVAILABLE: Refusal = refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "waf-unavailable",
    "the firewall cannot inspect this request now",
);
const BROKEN: Refusal = refusal(StatusCode::BAD_REQUEST, "request-body", "the body of the request broke off");

impl Default for Firewall {
    fn default() -> Self {
        Self(Arc::new(Shared {
            stored: ArcSwap::default(),
            follower: Follower::new(Reader::Firewall),
            loading: Mutex::default(),
            counters: Counters::default(),
            history: Arc::default(),
        }))
    }
}

impl Firewall {
    /// Decides about a request. `body` is its body if that goes to the origin, and it stays complete. `inspected` gets the
    /// result of the rules, if they ran.
    #[starling_base::boxed]
    pub async fn inspect(
        &self,
        outgoing: Outgoing,
        body: Option<&mut RequestBody>,
        inspected: &mut Option<Box<Inspected>>,
    ) -> Result<(), Refusal> {
        let Outgoing { settings, request, .. } = &outgoing;
        let (counters, blocks) = (&self.0.counters, outgoing.mode == Mode::Block);
        let incomplete = |counter: &Counter, is_refused: bool, refusal| {
            counter.increment();
            if blocks && is_refused { Err(refusal) } else { Ok(()) }
        };
        let Some(set) = self.set_of(settings) else { return incomplete(&counters.rules, true, UNAVAILABLE) };
        let is_long = request.body_bytes.is_some_and(|bytes| bytes > settings.body_bytes_max as u64);
        let (start, end) = match body.filter(|_| request.body_bytes != Some(0)) {
            None => (Bytes::new(), End::Whole),
            Some(_) if is_long && blocks && settings.refuses_oversize => (Bytes::new(), End::Long),
            Some(_) if is_grpc(request) => (Bytes::new(), End::Slow),
            Some(body) => {
                body::read_start(body, settings, budget().lease(Use::Firewall)).await.map_err(|_| BROKEN)?
            }
        };
        match end {
            End::Whole => {}
            End::Long => incomplete(&counters.size, settings.refuses_oversize, OVERSIZE)?,
            End::Slow => incomplete(&counters.wait, settings.refuses_oversize, SLOW)?,
            End::NoRoom => incomplete(&counters.capacity, settings.fails_closed, UNAVAILABLE)?,
        }
        let job = Job { set, stored: self.0.stored.load_full(), outgoing: outgoing.clone(), start, end };
        let (event, exceeded) = match self.run(job, settings.timeout).await {
            Ok(found) => found,
            Err(counter) => return incomplete(counter, settings.fails_closed, UNAVAILABLE),
        };
        let is_attack = event.is_some();
        *inspected = Some(Box::new(self.0.history.open(&outgoing, event)));
        match exceeded {
            _ if is_attack && blocks => {
                counters.blocked.increment();
                return Err(BLOCKED);
            }
            None => {}
            Some(Limit::Time) => incomplete(&counters.time, settings.fails_closed, UNAVAILABLE)?,
            Some(_) => incomplete(&counters.parameters, settings.refuses_oversize, OVERSIZE)?,
        }
        if is_attack { &counters.detected } else { &counters.passed }.increment();
        Ok(())
    }

    /// The latest events of the wanted services, at most `limit`.
    pub fn observed(&self, is_wanted: impl Fn(&str) -> bool, limit: usize) -> Observed {
        self.0.history.read(is_wanted, limit)
    }

    /// The error is the counter of the limit that kept the job from running.
    async fn run(&self, job: Job, limit: Duration) -> Result<(Option<Event>, Option<Limit>), &Counter> {
        let (counters, began) = (&self.0.counters, Instant::now());
        let turn = Class::Firewall.turn(tokio::time::Instant::now() + limit).await;
        let turn =
            turn.map_err(|busy| if busy == Busy::Late { &counters.time } else { &counters.capacity })?;
        let found = turn.run(move || job.run(&|| began.elapsed() >= limit)).await.ok_or(&counters.capacity);
        counters.duration.observe_ms(began.elapsed().as_secs_f64() * 1_000.0);
        found
    }
}

struct Job {
    set: Arc<Set>,
    stored: Arc<Stored>,
    outgoing: Outgoing,
    start: Bytes,
    end: End,
}

impl Job {
    fn run(self, is_late: &dyn Fn() -> bool) -> (Option<Event>, Option<Limit>) {
        let Outgoing { service, settings, application, request, target, .. } = &self.outgoing;
        // The front has taken these two fields, and the rules expect them.
        let mut fields = vec![(&b"host"[..], request.authority.as_bytes())];
        fields.extend(request.fields.iter());
        let is_bodiless = matches!(request.method, Method::GET | Method::HEAD) && self.start.is_empty();
        if request.body_bytes.is_none() && !is_bodiless {
            fields.push((b"transfer-encoding", b"chunked"));
        }
        let seen = waf::Request {
            method: request.method.as_str(),
            target: target.as_bytes(),
            protocol: match request.version {
                Version::HTTP_10 => "HTTP/1.0",
                Version::HTTP_11 => "HTTP/1.1",
                Version::HTTP_3 => "HTTP/3.0",
                _ => "HTTP/2.0",
            },
            fields: &fields,
            client: request.peer.ip().to_canonical(),
            body: &self.start,
            is_truncated: self.end != End::Whole,
        };
        let added = self.stored.exclusions.get(&**service).into_iter().flatten();
        let content_type = policy::content_type(request.fields.all("content-type"));
        let mut exclusions: Vec<_> = (settings.exclusions.iter().chain(added))
            .filter(|exclusion| exclusion.applies_to(seen.method, content_type.as_deref()))
            .flat_map(Exclusion::for_engine)
            .collect();
        exclusions.extend(policy::exclusions(settings, &seen));
        let options = waf::Options {
            paranoia: settings.paranoia,
            threshold: settings.threshold,
            arguments_max: settings.parameters_max,
            exclusions: &exclusions,
            application: *application,
        };
        let inspection @ Inspection { is_blocked, exceeded, .. } =
            &self.set.engine.inspect(&seen, &options, is_late);
        (is_blocked.then(|| event_of(&self.outgoing, &self.start, inspection)), *exceeded)
    }
}

/// The client of a gRPC stream may wait for a response before it sends more, and no rule reads its messages.
fn is_grpc(request: &Request) -> bool {
    let is_grpc = |kind: &[u8]| kind == b"application/grpc" || kind == b"application/grpc+proto";
    request.version >= Version::HTTP_2
        && request.body_bytes.is_none()
        && request.fields.has("content-type")
        && request.fields.all("content-type").all(is_grpc)
}
