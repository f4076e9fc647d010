//! What functions count, and their metrics.

use starling_api::functions::Usage;
use starling_base::memory::{Use, budget};
use starling_base::metrics::{By, Collector, Counter, Scrape, expose};

use crate::Functions;

/// How a call ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    #[default]
    Ok,
    Exception,
    Cpu,
    Memory,
    Timeout,
    Overload,
    Unavailable,
}

const REASONS: [&str; 7] = [
    "function-ok",
    "function-exception",
    "function-cpu",
    "function-memory",
    "function-timeout",
    "function-overload",
    "function-unavailable",
];

/// They outlast the versions of a function.
#[derive(Default)]
pub struct Counters {
    pub calls: [Counter; REASONS.len()],
    pub cpu_us: Counter,
    pub subrequests: Counter,
    pub assets: Counter,
}

impl Outcome {
    /// The reason in `Cache-Status` and the access log.
    pub fn reason(self) -> &'static str {
        REASONS[self as usize]
    }
}

impl Counters {
    fn by_result(&self) -> impl Iterator<Item = (&'static str, u64)> {
        REASONS
            .iter()
            .zip(&self.calls)
            .map(|(reason, count)| (reason.trim_start_matches("function-"), count.get()))
    }

    pub fn usage(&self) -> Usage {
        let errors = self.by_result().skip(1).filter(|(_, count)| *count > 0);
        Usage {
            calls: self.calls.iter().map(Counter::get).sum(),
            errors: errors.map(|(cause, count)| (cause.to_owned(), count)).collect(),
            cpu_us: self.cpu_us.get(),
            subrequests: self.subrequests.get(),
        }
    }
}

impl Collector for Functions {
    fn collect(&self, out: &mut Scrape) {
        let host = &self.0.host;
        expose! { out;
            /// The worker processes of functions.
            gauge starling_function_workers = host.workers.get();
            /// Resident memory of the worker processes of functions.
            gauge starling_function_worker_bytes = budget().used_bytes(Use::Functions);
            /// Workers that crashed or were killed.
            counter starling_function_worker_failures_total = host.worker_failures.get();
            /// Times that a function was loaded without being compiled again.
            counter starling_function_precompiled_loads_total = host.compiled_loads.get();
        }
        for program in self.serving() {
            let (program, counters) = (&program.parts, &program.parts.counters);
            let collect = |out: &mut Scrape| {
                expose! { out;
                    /// Calls of a function, by how they ended.
                    counter starling_function_calls_total = By("result", counters.by_result());
                    /// CPU time of a function's calls.
                    counter starling_function_cpu_seconds_total = counters.cpu_us.get() as f64 / 1e6;
                    /// Requests that a function sent to its service and to other hosts.
                    counter starling_function_subrequests_total = counters.subrequests.get();
                    /// Responses from a function's static files, to visitors and to the function itself.
                    counter starling_function_assets_total = counters.assets.get();
                }
            };
            out.with_label("service", &program.service, |out| {
                out.with_label("function", &program.name, collect)
            });
        }
    }
}
