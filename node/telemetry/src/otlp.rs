//! The export of spans by OTLP/HTTP, in its JSON encoding.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Value, json};
use starling_base::{
    metrics::{Counter, Scrape, expose},
    tracer::{Span, Tracer},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    NodeLabels, TracingSettings,
    endpoint::{CLOSE_TIMEOUT, Health},
};

const EXPORT_EVERY: Duration = Duration::from_secs(1);
const BATCH_SPANS_MAX: usize = 256;
const SPAN_KIND_SERVER: u8 = 2;
const SPAN_KIND_CLIENT: u8 = 3;
const STATUS_CODE_ERROR: u8 = 2;

pub(super) struct Exporter {
    tracer: Tracer,
    labels: Arc<NodeLabels>,
    settings: Mutex<Option<Arc<TracingSettings>>>,
    sent: Counter,
    pub health: Health,
}

impl Exporter {
    pub fn new(tracer: Tracer, labels: Arc<NodeLabels>) -> Self {
        Self {
            tracer,
            labels,
            settings: Mutex::default(),
            sent: Counter::default(),
            health: Health::new("[tracing]"),
        }
    }

    pub fn configure(&self, settings: Option<TracingSettings>) {
        let sampling = settings.as_ref().map(|settings| settings.sampling);
        *self.settings.lock() = settings.map(Arc::new);
        self.tracer.configure(sampling);
        self.health.clear();
    }

    pub async fn run(&self, stop: &CancellationToken) {
        let export = async {
            let mut is_last = false;
            while !is_last {
                is_last = stop.run_until_cancelled(sleep(EXPORT_EVERY)).await.is_none();
                for spans in self.tracer.take().chunks(BATCH_SPANS_MAX) {
                    let counter =
                        if self.send(spans, stop).await { &self.sent } else { self.tracer.dropped() };
                    counter.add(spans.len() as u64);
                }
            }
        };
        tokio::select! {
            () = export => {}
            () = async { stop.cancelled().await; sleep(CLOSE_TIMEOUT).await } => {}
        }
    }

    /// Tries until the collector takes the spans or rejects them. Meanwhile the tracer's bound holds newer ones back.
    async fn send(&self, spans: &[Span], stop: &CancellationToken) -> bool {
        for failures in 0.. {
            let Some(settings) = self.settings.lock().clone() else {
                self.health.clear();
                break;
            };
            let result = settings.endpoint.post_json(self.encode(&settings, spans)).await;
            self.health.note(&result);
            let Err(error) = result else { return true };
            if error.is_rejection() || stop.is_cancelled() {
                break;
            }
            stop.run_until_cancelled(sleep(error.pause(failures))).await;
        }
        false
    }

    fn encode(&self, settings: &TracingSettings, spans: &[Span]) -> Bytes {
        let resource = [
            text("service.name", &settings.service_name),
            text("service.version", env!("CARGO_PKG_VERSION")),
            text("service.instance.id", &self.labels.node),
            text("starling.pop", &self.labels.pop),
            text("starling.region", &self.labels.region),
        ];
        let mut request = json!({ "resourceSpans": [{
            "resource": { "attributes": resource },
            "scopeSpans": [{ "scope": { "name": "starling" } }],
        }] });
        request["resourceSpans"][0]["scopeSpans"][0]["spans"] = spans.iter().map(encode_span).collect();
        request.to_string().into()
    }

    pub fn expose(&self, out: &mut Scrape) {
        expose! { out;
            /// Spans that the trace collector accepted.
            counter starling_trace_spans_sent_total = &self.sent;
            /// Spans dropped without reaching the trace collector.
            counter starling_trace_spans_dropped_total = self.tracer.dropped();
            /// Failed requests to the trace collector.
            counter starling_trace_export_failures_total = &self.health.failures;
        }
    }
}

/// OTLP's JSON has ids in hexadecimal, enumerations as numbers, and 64-bit integers as strings.
fn encode_span(span: &Span) -> Value {
    let texts = span.texts.iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| text(key, value));
    let numbers = span
        .numbers
        .iter()
        .map(|(key, value)| json!({ "key": key, "value": { "intValue": value.to_string() } }));
    let error = span.error.iter().map(|error| text("error.type", error));
    let mut encoded = json!({
        "traceId": span.context.trace_hex(),
        "spanId": format!("{:016x}", span.context.span_id),
        "name": span.name,
        "kind": if span.is_client { SPAN_KIND_CLIENT } else { SPAN_KIND_SERVER },
        "startTimeUnixNano": span.start.as_nanos().to_string(),
        "endTimeUnixNano": (span.start + span.duration).as_nanos().to_string(),
    });
    encoded["attributes"] =
        texts.chain(numbers).chain(error).chain([text("http.request.method", &span.name)]).collect();
    if span.context.parent_id != 0 {
        encoded["parentSpanId"] = format!("{:016x}", span.context.parent_id).into();
    }
    if span.error.is_some() {
        encoded["status"] = json!({ "code": STATUS_CODE_ERROR });
    }
    encoded
}

fn text(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}
