//! Metrics as they are read: each room keeps plain atomics and a `Stats` struct, and `app.rs` registers one
//! closure that writes them into an [`Exposition`] whenever they are scraped.
//!
//! Names begin with `starling_`, but for those that all programs share, and end with their unit (`_bytes`, `_seconds`);
//! counters also end with `_total`, which is added here. A metric with labels is written once, with all its label sets together, as
//! the format demands.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, text},
    metrics::MetricType,
    registry::{Registry, Unit},
};

/// What is told to all who do not ask for [`CLASSIC`].
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The older text format of Prometheus, which some tools read alone.
const CLASSIC: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The labels of one value.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// One number that only the room it is in writes.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// The value now.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub(crate) fn increment(&self) {
        self.add(1);
    }

    pub(crate) fn decrement(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A distribution.
#[derive(Clone, Copy, Debug)]
pub struct Histogram<'a> {
    /// Its labels.
    pub labels: Labels<'a>,
    /// The sum of all values.
    pub sum: f64,
    /// For each upper bound, in rising order, how many values fell between the bound before and it. The last
    /// bound is [`f64::INFINITY`].
    pub buckets: &'a [(f64, u64)],
}

/// All metrics of a node.
#[derive(Debug)]
pub struct Metrics {
    own: Registry,
    /// Named as in all programs.
    conventional: Registry,
}

/// Where one scrape is written.
pub struct Exposition<'a> {
    encoder: DescriptorEncoder<'a>,
    result: fmt::Result,
}

impl Metrics {
    /// No metrics yet.
    pub fn new() -> Self {
        Self { own: Registry::with_prefix("starling"), conventional: Registry::default() }
    }

    /// Has `write` called at every scrape. Names are given without the prefix.
    pub fn register(&mut self, write: impl Fn(&mut Exposition<'_>) + Send + Sync + 'static) {
        self.own.register_collector(Box::new(Closure(write)));
    }

    /// The same for names that all programs share, such as `process_open_fds`: they are given whole.
    pub fn register_conventional(&mut self, write: impl Fn(&mut Exposition<'_>) + Send + Sync + 'static) {
        self.conventional.register_collector(Box::new(Closure(write)));
    }

    /// The OpenMetrics text of now.
    pub fn render(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        text::encode_registry(&mut text, &self.conventional)?;
        text::encode(&mut text, &self.own)?;
        Ok(text)
    }

    /// The text of now in the format that a client asks for in `Accept`, and its content type.
    pub fn render_for(&self, accept: &str) -> Result<(&'static str, String), fmt::Error> {
        let text = self.render()?;
        let is_classic = accept.contains("text/plain") && !accept.contains("application/openmetrics-text");
        Ok(if is_classic { (CLASSIC, classic(&text)) } else { (OPEN_METRICS, text) })
    }
}

/// OpenMetrics in the older format: there a counter is declared by the name that its samples have, and units and the end are
/// not told.
fn classic(text: &str) -> String {
    let mut lines = String::with_capacity(text.len());
    let mut help = "";
    for line in text.lines() {
        if let Some(told) = line.strip_prefix("# HELP ") {
            help = told;
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|told| told.split_once(' '))
        {
            let total = if kind == "counter" { "_total" } else { "" };
            let help = help.strip_prefix(name).unwrap_or_default();
            lines.extend(["# HELP ", name, total, help, "\n# TYPE ", name, total, " ", kind, "\n"]);
        } else if !line.starts_with('#') {
            lines.extend([line, "\n"]);
        }
    }
    lines
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Exposition<'_> {
    /// A count that only grows: one value without labels.
    pub fn counter(&mut self, name: &str, help: &str, unit: Option<Unit>, value: u64) {
        self.counters(name, help, unit, &[(&[], value)]);
    }

    /// A count that only grows, by labels.
    pub fn counters(&mut self, name: &str, help: &str, unit: Option<Unit>, values: &[(Labels<'_>, u64)]) {
        self.write(name, help, unit, MetricType::Counter, |metric| {
            values.iter().try_for_each(|(labels, value)| {
                if labels.is_empty() {
                    metric.encode_counter::<NoLabels, u64, u64>(value, None)
                } else {
                    metric.encode_family(labels)?.encode_counter::<NoLabels, u64, u64>(value, None)
                }
            })
        });
    }

    /// A time that only grows.
    pub fn counter_seconds(&mut self, name: &str, help: &str, seconds: f64) {
        self.write(name, help, Some(Unit::Seconds), MetricType::Counter, |metric| {
            metric.encode_counter::<NoLabels, f64, f64>(&seconds, None)
        });
    }

    /// A value that goes up and down, without labels.
    pub fn gauge(&mut self, name: &str, help: &str, unit: Option<Unit>, value: f64) {
        self.gauges(name, help, unit, &[(&[], value)]);
    }

    /// A value that goes up and down, by labels.
    pub fn gauges(&mut self, name: &str, help: &str, unit: Option<Unit>, values: &[(Labels<'_>, f64)]) {
        self.write(name, help, unit, MetricType::Gauge, |metric| {
            values.iter().try_for_each(|(labels, value)| {
                if labels.is_empty() {
                    metric.encode_gauge(value)
                } else {
                    metric.encode_family(labels)?.encode_gauge(value)
                }
            })
        });
    }

    /// Distributions, by labels.
    pub fn histograms(&mut self, name: &str, help: &str, unit: Option<Unit>, values: &[Histogram<'_>]) {
        self.write(name, help, unit, MetricType::Histogram, |metric| {
            values.iter().try_for_each(|Histogram { labels, sum, buckets }| {
                let count = buckets.iter().map(|(_, count)| count).sum();
                if labels.is_empty() {
                    metric.encode_histogram::<NoLabels>(*sum, count, buckets, None)
                } else {
                    metric.encode_family(labels)?.encode_histogram::<NoLabels>(*sum, count, buckets, None)
                }
            })
        });
    }

    fn write(
        &mut self,
        name: &str,
        help: &str,
        unit: Option<Unit>,
        kind: MetricType,
        values: impl FnOnce(&mut prometheus_client::encoding::MetricEncoder<'_>) -> fmt::Result,
    ) {
        if self.result.is_ok() {
            self.result = self
                .encoder
                .encode_descriptor(name, help, unit.as_ref(), kind)
                .and_then(|mut metric| values(&mut metric));
        }
    }
}

type NoLabels = [(&'static str, &'static str); 0];

struct Closure<F>(F);

impl<F> fmt::Debug for Closure<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Closure")
    }
}

impl<F: Fn(&mut Exposition<'_>) + Send + Sync + 'static> Collector for Closure<F> {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut exposition = Exposition { encoder, result: Ok(()) };
        (self.0)(&mut exposition);
        exposition.result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_carry_prefix_unit_and_kind() {
        let mut metrics = Metrics::new();
        metrics.register(|to| {
            to.counters(
                "requests",
                "Requests",
                None,
                &[(&[("cache", "hit")], 3), (&[("cache", "a\"b\n")], 1)],
            );
            to.counter("sent", "Sent", Some(Unit::Bytes), 10);
            to.gauge("store_memory", "Memory", Some(Unit::Bytes), 7.0);
            let histogram = Histogram { labels: &[], sum: 1.5, buckets: &[(0.1, 2), (f64::INFINITY, 1)] };
            to.histograms("request", "Time", Some(Unit::Seconds), &[histogram]);
        });
        let text = metrics.render().unwrap();
        assert!(text.contains("# TYPE starling_requests counter\n"), "{text}");
        assert!(text.contains("starling_requests_total{cache=\"hit\"} 3\n"), "{text}");
        assert!(text.contains("starling_requests_total{cache=\"a\\\"b\\n\"} 1\n"), "{text}");
        assert!(text.contains("starling_sent_bytes_total 10\n"), "{text}");
        assert!(text.contains("starling_store_memory_bytes 7.0\n"), "{text}");
        assert!(text.contains("starling_request_seconds_bucket{le=\"0.1\"} 2\n"), "{text}");
        assert!(text.contains("starling_request_seconds_bucket{le=\"+Inf\"} 3\n"), "{text}");
        assert!(text.ends_with("# EOF\n"), "{text}");
    }

    #[test]
    fn the_older_format_is_told_to_who_asks_for_it_alone() {
        let mut metrics = Metrics::new();
        metrics.register(|to| to.counter("sent", "What was sent", Some(Unit::Bytes), 10));
        metrics.register_conventional(|to| to.gauge("process_open_fds", "Files", None, 3.0));
        for accept in
            ["", "*/*", "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3"]
        {
            let (kind, text) = metrics.render_for(accept).unwrap();
            assert!(
                kind.starts_with("application/openmetrics-text") && text.ends_with("# EOF\n"),
                "{accept}"
            );
        }
        let (kind, text) = metrics.render_for("text/plain").unwrap();
        assert_eq!(kind, "text/plain; version=0.0.4; charset=utf-8");
        assert_eq!(
            text,
            "# HELP process_open_fds Files\n# TYPE process_open_fds gauge\nprocess_open_fds 3.0\n\
             # HELP starling_sent_bytes_total What was sent\n# TYPE starling_sent_bytes_total counter\n\
             starling_sent_bytes_total 10\n"
        );
    }
}
