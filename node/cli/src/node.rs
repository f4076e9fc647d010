//! `starling node`, `ready` and `reload`.

use std::time::Duration;

use serde_json::json;
use starling_app::{
    app,
    config::{self, LogFormat, flags::NodeOptions},
    restart::Inheritance,
};
use starling_base::output::causes;

use super::{
    Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT,
    events::{log_to_stderr, report_failure},
    show,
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

pub(super) async fn ready(options: ClientOptions) -> Result<u8, ClientError> {
    let is_ready = Client::new(&options)?.is_ready().await?;
    let text = if is_ready { "ready" } else { "not ready: the node is starting or draining" };
    show::print_text(&json!({ "ready": is_ready }), options.json, text.to_owned());
    Ok(if is_ready { DONE } else { FAILED })
}

pub(super) async fn reload(options: ClientOptions) -> Result<u8, ClientError> {
    let answer = Client::of_one_node(&options)?.post("/v1/reload", &json!({}), NETWORK_TIMEOUT).await?;
    show::print(&answer, options.json, show::reloaded);
    Ok(DONE)
}
