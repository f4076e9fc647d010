//! Sends the process's log to standard error, as `[log]` configures it.

use std::io::IsTerminal;

use tracing_subscriber::util::SubscriberInitExt;

use crate::config::{LogFormat, LogSettings};

/// Installs the log subscriber. Only the first call in a process has an effect.
pub fn log_to_stderr(log: &LogSettings) {
    // openraft logs every step, and an error for each message to a dead node. `region` and `gossip` log what operators
    // need, and a filter such as `info,openraft=warn` shows the rest.
    let filter = tracing_subscriber::EnvFilter::new(format!("openraft=off,{}", log.level));
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
    let has_colours = std::io::stderr().is_terminal() && !is_dumb && !is_set("NO_COLOR");
    let subscriber =
        tracing_subscriber::fmt().with_env_filter(filter).with_ansi(has_colours).with_writer(std::io::stderr);
    // An existing subscriber stays.
    let _ = match log.format {
        LogFormat::Text => subscriber.finish().try_init(),
        LogFormat::Json => subscriber.json().flatten_event(true).finish().try_init(),
    };
}
