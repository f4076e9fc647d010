//! The firewall's metrics.

use starling_base::{
    memory::{Use, budget},
    metrics::{Collector, Histogram, Scrape, counters, expose},
};

use crate::Firewall;

counters! {
    pub(crate) struct Counters {
        pub duration: Histogram = Histogram::new(&[1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000]),
    }

    /// Requests that the WAF inspected: `passed` stayed below the threshold, and `detected` and `blocked` reached it.
    counter starling_waf_requests_total {
        passed(result = "passed"), detected(result = "detected"), blocked(result = "blocked"),
    }
    /// Requests that the WAF could not inspect in full. The limit is the body's `size`, its `wait`, the `parameters`, the
    /// inspection's `time`, the node's `capacity`, or missing `rules`.
    counter starling_waf_incomplete_total {
        size(limit = "size"), wait(limit = "wait"), parameters(limit = "parameters"),
        time(limit = "time"), capacity(limit = "capacity"), rules(limit = "rules"),
    }
}

impl Collector for Firewall {
    fn collect(&self, out: &mut Scrape) {
        self.0.counters.expose(out);
        expose! { out;
            /// The time of an inspection, with its wait for a core.
            histogram starling_waf_duration_seconds = &self.0.counters.duration;
            /// Bytes of request bodies that are held for the WAF.
            gauge starling_waf_buffered_bytes = budget().used_bytes(Use::Firewall);
        }
    }
}
