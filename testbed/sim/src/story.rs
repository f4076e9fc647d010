//! Prints a run for a person: incidents, commands and the nodes' logs, by simulated time.
//!
//! A subscriber from a library would make hash maps, which draw on the run's chance and so change it.

use std::{
    fmt::{self, Write as _},
    io::Write as _,
};

use starling_base::simulation::host;
use starling_testbed::{
    chaos::history::{Ended, Event, Fact, Purge, RecordChange},
    faults::Fault,
};
use tokio::time::Instant;
use tracing::{Level, Metadata, Subscriber, field::Field, info, level_filters::LevelFilter, span};

struct Story {
    started: Instant,
    is_told: bool,
}

/// Without any subscriber, each span of openraft would be offered to the `log` crate.
pub fn begin(started: Instant, is_told: bool) {
    tracing::subscriber::set_global_default(Story { started, is_told }).expect("a process has one run");
}

pub fn tell(event: &Event) {
    match event {
        Event::Purge(Purge { key, node, scope, wait, at_us, done_us, ended, .. }) => {
            let outcome = || match ended {
                Ended::Acknowledged { id, complete, applied, .. } => format!(
                    "{id} is {}{wait}, at {}",
                    if *complete { "" } else { "NOT " },
                    applied.join(", ")
                ),
                Ended::Refused { why } | Ended::Unknown { why } => why.clone(),
            };
            info!(
                "purge {key} of {scope:?} at {node}, after {} ms: {}",
                (done_us - at_us) / 1_000,
                outcome()
            );
        }
        Event::Record(RecordChange { node, name, is_deleted, at_us, done_us, error, .. }) => {
            let (verb, outcome) =
                (if *is_deleted { "delete" } else { "create" }, error.as_deref().unwrap_or("done"));
            info!("{verb} {name} at {node}, after {} ms: {outcome}", (done_us - at_us) / 1_000);
        }
        Event::Fault { fault: Fault::Settle, error, .. } => {
            info!("== {}", error.as_deref().unwrap_or("the mesh has settled"))
        }
        Event::Observed { node, fact: Fact::Idle { calls, bytes, .. }, .. } => {
            info!("the idle {node} sends and receives {calls} calls and {bytes} bytes a second")
        }
        _ => {}
    }
}

impl Subscriber for Story {
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(if self.is_told { LevelFilter::INFO } else { LevelFilter::OFF })
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO && metadata.target().starts_with("starling")
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = format!(
            "{:8.3} {:7}",
            self.started.elapsed().as_secs_f64(),
            host().map_or("", |host| host.name())
        );
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        if writeln!(std::io::stdout(), "{line}").is_err() {
            // The reader has seen enough.
            std::process::exit(0);
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
