//! Prometheus metrics.
//!
//! A metric is one row in its module, usually in `metrics.rs`: a doc comment, which is the help text, the type, and the
//! full name. `counters!` declares values that the module updates as it works, and `expose!` values that are computed
//! at each scrape. The module's handle implements [`Collector`]. The table in `docs/reference/monitoring.md` is generated from a
//! scrape by `UPDATE_DOCS=1 cargo test --workspace --test operations monitoring`.

mod aliases;
mod process;
mod scrape;
mod values;

use std::{fmt, sync::Arc};

pub use self::{
    process::{Process, memory_limit, usage_percent},
    scrape::{Descriptor, Samples, Scrape, kind},
    values::{By, Counter, Histogram},
};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The older text format of Prometheus. Some tools read no other.
const CLASSIC: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Adds metrics to a [`Scrape`]. A row is `TYPE NAME = VALUE;`, and the value implements [`Samples`].
#[macro_export]
macro_rules! expose {
    ($out:ident; $($(#[doc = $help:literal])+ $kind:ident $name:ident = $samples:expr;)*) => {$(
        let metric = $crate::metrics::Descriptor {
            name: stringify!($name),
            help: concat!($($help),+),
            kind: $crate::metrics::kind::$kind,
        };
        $crate::metrics::Samples::add_to($samples, &metric, $out);
    )*};
}

/// Declares a struct of [`Counter`]s, and a method `expose` that adds them to a [`Scrape`].
///
/// A row is `TYPE NAME { FIELD(LABEL = "value"), ... }`, with one field for each series. The fields inside the braces of
/// the struct itself are ordinary ones, which `expose` leaves out. They may have an initial value.
#[macro_export]
macro_rules! counters {
    (
        $(#[$meta:meta])*
        $vis:vis struct $type:ident {
            $($(#[$other_meta:meta])* $other_vis:vis $other:ident: $other_type:ty $(= $initial:expr)?,)*
        }
        $(
            $(#[doc = $help:literal])+
            $kind:ident $name:ident { $($field:ident $(($($label:ident = $value:literal),+))?),+ $(,)? }
        )*
    ) => {
        $(#[$meta])*
        #[derive(Debug)]
        $vis struct $type {
            $($(#[$other_meta])* $other_vis $other: $other_type,)*
            $($(pub $field: $crate::metrics::Counter,)+)*
        }

        impl Default for $type {
            fn default() -> Self {
                Self {
                    $($other: None$(.or(Some($initial)))?.unwrap_or_default(),)*
                    $($($field: Default::default(),)+)*
                }
            }
        }

        impl $type {
            #[doc(hidden)]
            $vis fn expose(&self, out: &mut $crate::metrics::Scrape) {
                $crate::metrics::expose! { out; $(
                    $(#[doc = $help])+
                    $kind $name = [$((&[$($((stringify!($label), $value)),+)?][..], &self.$field)),+];
                )*}
            }
        }
    };
}

pub use {counters, expose};

/// A part of the node that has metrics.
pub trait Collector: Send + Sync + 'static {
    /// Adds the current values to `out`.
    fn collect(&self, out: &mut Scrape);
}

impl<T: Collector> Collector for Arc<T> {
    fn collect(&self, out: &mut Scrape) {
        T::collect(self, out);
    }
}

/// A part that is not configured has no metrics.
impl<T: Collector> Collector for Option<T> {
    fn collect(&self, out: &mut Scrape) {
        self.iter().for_each(|collector| collector.collect(out));
    }
}

/// The collectors of one node.
#[derive(Default)]
pub struct Metrics(Vec<Box<dyn Collector>>);

impl Metrics {
    pub fn register(&mut self, collector: impl Collector) {
        self.0.push(Box::new(collector));
    }

    /// Scrapes all collectors. Returns the content type that suits the `Accept` header, and the text.
    pub fn render_for(&self, accept: &str) -> Result<(&'static str, String), fmt::Error> {
        let mut scrape = Scrape::default();
        self.0.iter().for_each(|collector| collector.collect(&mut scrape));
        let text = scrape.into_text()?;
        let is_classic = accept.contains("text/plain") && !accept.contains("application/openmetrics-text");
        Ok(if is_classic { (CLASSIC, classic(&text)) } else { (OPEN_METRICS, text) })
    }
}

/// Converts OpenMetrics to the older format, which declares a counter with its `_total` and has no `UNIT` or `EOF`.
fn classic(text: &str) -> String {
    let mut lines = String::with_capacity(text.len());
    let mut help = "";
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest;
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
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

#[cfg(test)]
mod tests {
    use super::*;

    counters! {
        struct Example {
            latency: Histogram = Histogram::new(&[100]),
        }

        /// Bytes
        /// sent.
        counter sent_bytes_total { sent(to = "client") }
    }

    impl Collector for Example {
        fn collect(&self, out: &mut Scrape) {
            out.with_label("peer", "a\"\n", |out| self.expose(out));
            expose! { out;
                /// Time.
                histogram request_seconds = &self.latency;
                /// Queue.
                gauge starling_disk_write_queue_bytes = 7u64;
            }
            out.with_label("peer", "b", |out| self.expose(out));
        }
    }

    fn render(accept: &str) -> (&'static str, String) {
        let (example, mut metrics) = (Example::default(), Metrics::default());
        example.sent.add(10);
        [100.0, 1_400.0].into_iter().for_each(|ms| example.latency.observe_ms(ms));
        metrics.register(example);
        metrics.render_for(accept).unwrap()
    }

    #[test]
    fn a_scrape_groups_the_series_of_each_metric_and_adds_aliases() {
        let (_, text) = render("");
        for expected in [
            "# HELP sent_bytes Bytes sent.\n# TYPE sent_bytes counter\n# UNIT sent_bytes bytes\n",
            "{peer=\"a\\\"\\n\",to=\"client\"} 10\nsent_bytes_total{peer=\"b\",to=\"client\"} 10\n",
            "request_seconds_sum 1.5\n",
            "request_seconds_bucket{le=\"0.1\"} 1\nrequest_seconds_bucket{le=\"+Inf\"} 2\n",
            "starling_disk_write_queue_bytes 7.0\n",
            "starling_dirty_bytes 7.0\n",
        ] {
            assert!(text.contains(expected), "{expected} in {text}");
        }
    }

    #[test]
    fn only_a_client_without_openmetrics_gets_the_older_format() {
        for accept in ["", "*/*", "application/openmetrics-text;q=0.5,text/plain;version=0.0.4;q=0.3"] {
            let (kind, text) = render(accept);
            assert!(kind == OPEN_METRICS && text.ends_with("# EOF\n"), "{accept}");
        }
        let (kind, text) = render("text/plain");
        let head = "# HELP sent_bytes_total Bytes sent.\n# TYPE sent_bytes_total counter\nsent_bytes_total{";
        assert!(kind == CLASSIC && text.contains(head) && !text.contains("# EOF"), "{text}");
    }
}
