//! `starling node`, and the helper processes that a node starts.

use std::{io, os::fd::AsFd, time::Duration};

use serde_json::json;
use starling_app::{
    app,
    config::{self, LogFormat, LogSettings, flags::NodeOptions},
    restart::Inheritance,
};
use starling_base::output::causes;
use starling_commands::{
    ClientError, DONE, FAILED,
    events::{self, report_failure},
};

/// Each disk bounds its own threads, and one that hangs keeps them all. That must leave threads for the others.
const BLOCKING_THREADS_MAX: usize = 8_192;
/// Tokio wakes idle threads in turn, so with its default of ten seconds a trickle of work keeps all those of the last burst. Each
/// retains megabytes in the allocator.
const BLOCKING_IDLE_MAX: Duration = Duration::from_millis(300);
/// The wait for threads that still run after a node has stopped.
const END_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn run(options: &NodeOptions) -> Result<u8, ClientError> {
    let Some(mut inheritance) = Inheritance::take().map_err(ClientError::Runtime)? else { return Ok(DONE) };
    let sources = options.sources();
    let config = match config::load(&sources) {
        Ok(config) => config,
        Err(error) => {
            report_failure(&error);
            inheritance.report_failure(error.to_string());
            return Ok(FAILED);
        }
    };
    log_to_stderr(&config.log);
    for note in &config.notes {
        tracing::warn!(target: "starling::cli", "{note}");
    }

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_keep_alive(BLOCKING_IDLE_MAX)
        .enable_all()
        .build()
        .map_err(ClientError::Runtime)?;
    let is_json = config.log.format == LogFormat::Json;
    let ended = app::run_command(&runtime, config, sources, &mut inheritance);
    if let Err(error) = &ended {
        let cause = causes(error);
        if is_json {
            report_failure(json!({ "level": "ERROR", "message": cause }));
        } else {
            report_failure(format_args!("starling: {cause}"));
        }
        inheritance.report_failure(cause);
    }

    // A thread that is blocked on a hung disk cannot be cancelled.
    runtime.shutdown_timeout(END_TIMEOUT);
    Ok(if ended.is_ok() { DONE } else { FAILED })
}

/// Runs the helper that loads the kernel's filter.
pub(super) fn serve_filter() -> Result<u8, ClientError> {
    let socket = io::stdin().as_fd().try_clone_to_owned().map_err(ClientError::Runtime)?;
    starling_filter::serve(socket).map_err(|error| ClientError::Failed(format!("{error:#}")))?;
    Ok(DONE)
}

/// Runs the JavaScript of one service.
pub(super) fn run_worker() -> Result<u8, ClientError> {
    starling_js::run().map_err(anyhow::Error::from)?;
    Ok(DONE)
}

/// Installs the log subscriber. Only the first call in a process has an effect.
pub fn log_to_stderr(log: &LogSettings) {
    events::install(&log.level, log.format == LogFormat::Json);
}
