//! Sends the process's log to standard error, as `[log]` configures it.
//!
//! Filters and log lines name a module by its path in the `starling` library, such as `starling::region::member`,
//! whichever crate holds it.

use std::{
    fmt::Display,
    io::{self, IoSlice, Write},
};

use starling_portable::output::{has_colours, is_journal};
use tracing::Level;
use tracing_subscriber::{fmt::MakeWriter, util::SubscriberInitExt};

/// The library exports the modules of these crates. Any other crate `starling_NAME` is itself `starling::NAME`, unless it
/// shares the path of another.
const CRATES_OF_MODULES: [&str; 7] = ["admin", "app", "base", "cluster", "portable", "rocksdb", "state"];
/// Each crate that has the path of another, and that path.
const SHARED_PATHS: [(&str, &str); 2] = [("agent", "connector"), ("cache", "edge")];

/// Installs the log subscriber. Only the first call in a process has an effect.
pub fn install(filter: &str, is_json: bool) {
    // openraft logs every step, and an error for each message to a dead node. `region` and `gossip` log what operators
    // need, and a filter such as `info,openraft=warn` shows the rest. rustls warns of what any client can send.
    let filter = tracing_subscriber::EnvFilter::new(format!(
        "openraft=off,rustls=error,{}",
        filter_for_crates(filter)
    ));
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(has_colours(io::stderr()))
        .with_writer(Stderr { is_journal: is_journal(), ..Stderr::default() });
    // An existing subscriber stays.
    let _ = match is_json {
        // The journal has a time of its own.
        false if is_journal() => subscriber.without_time().finish().try_init(),
        false => subscriber.finish().try_init(),
        true => subscriber.json().flatten_event(true).finish().try_init(),
    };
}

/// Repeats each directive about `starling::PATH` for the crates that may hold that path.
fn filter_for_crates(filter: &str) -> String {
    let mut directives = vec![filter.to_owned()];
    for path in filter.split(',').filter_map(|directive| directive.trim().strip_prefix("starling::")) {
        directives.extend(CRATES_OF_MODULES.map(|name| format!("starling_{name}::{path}")));
        if !CRATES_OF_MODULES.iter().any(|name| path.starts_with(name)) {
            directives.push(format!("starling_{path}"));
        }
        for (name, shared) in SHARED_PATHS {
            directives.extend(path.strip_prefix(shared).map(|rest| format!("starling_{name}{rest}")));
        }
    }
    directives.join(",")
}

/// The library's path of a module in one of the node's other crates.
fn library_path(target: &str) -> Option<String> {
    let path = target.strip_prefix("starling_")?;
    for (name, shared) in SHARED_PATHS {
        if let Some(module) = path.strip_prefix(name) {
            return Some(format!("starling::{shared}{module}"));
        }
    }
    let module = path.split_once("::").filter(|(name, _)| CRATES_OF_MODULES.contains(name));
    Some(format!("starling::{}", module.map_or(path, |(_, module)| module)))
}

/// Writes one event, which the subscriber hands over whole, under the library's path of its target.
#[derive(Default)]
struct Stderr {
    target: String,
    is_journal: bool,
    /// The [`priority`] of each line, which is empty outside the journal.
    prefix: &'static str,
}

impl MakeWriter<'_> for Stderr {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self::default()
    }

    fn make_writer_for(&self, event: &tracing::Metadata<'_>) -> Self {
        let prefix = if self.is_journal { priority(*event.level()) } else { "" };
        Self { target: event.target().to_owned(), is_journal: self.is_journal, prefix }
    }
}

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut text = String::from_utf8_lossy(line);
        if let Some(path) = library_path(&self.target) {
            text = renamed(&text, &self.target, &path).into();
        }
        write_lines(io::stderr().lock(), self.prefix, &text)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Writes why the node ends, whether or not its log is set up.
pub fn report_failure(cause: impl Display) {
    let prefix = if is_journal() { priority(Level::ERROR) } else { "" };
    // There is nowhere to report this error.
    let _ = write_lines(io::stderr().lock(), prefix, &format!("{cause}\n"));
}

/// The prefix that gives a line its priority in the journal: see sd-daemon(3).
fn priority(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// Writes each line with its prefix in one call, because a former process may share the stream.
fn write_lines(mut out: impl Write, prefix: &str, text: &str) -> io::Result<()> {
    if prefix.is_empty() {
        return out.write_all(text.as_bytes());
    }
    for line in text.split_inclusive('\n') {
        let parts = [prefix.as_bytes(), line.as_bytes()];
        // `write_all` completes a short or interrupted write, and reports a lasting error.
        let mut written = out.write_vectored(&parts.map(IoSlice::new)).unwrap_or(0);
        for part in parts {
            out.write_all(&part[written.min(part.len())..])?;
            written = written.saturating_sub(part.len());
        }
    }
    Ok(())
}

/// A text line has the target before the message, and a JSON line has it in a member after the message.
fn renamed(line: &str, target: &str, path: &str) -> String {
    let before = if line.starts_with('{') { "\"target\":\"" } else { "" };
    line.replacen(&format!("{before}{target}"), &format!("{before}{path}"), 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATHS: [(&str, &str); 14] = [
        ("starling_agent::agent::session", "starling::connector::agent::session"),
        ("starling_portable::tasks", "starling::tasks"),
        ("starling_app::app::reload", "starling::app::reload"),
        ("starling_acme", "starling::acme"),
        ("starling_analytics::query", "starling::analytics::query"),
        ("starling_cluster::region::member", "starling::region::member"),
        ("starling_admin::admin::purge", "starling::admin::purge"),
        ("starling_state::services", "starling::services"),
        ("starling_edge::visit", "starling::edge::visit"),
        ("starling_cache", "starling::edge"),
        ("starling_cache::fill", "starling::edge::fill"),
        ("starling_cli", "starling::cli"),
        ("starling_front::h1::connection", "starling::front::h1::connection"),
        ("starling_store", "starling::store"),
    ];

    #[test]
    fn a_filter_selects_the_same_modules_as_in_a_single_crate() {
        let filters = [
            "app",
            "acme",
            "analytics",
            "region",
            "admin",
            "services",
            "edge",
            "edge::fill",
            "edge::visit",
            "cli",
            "connector",
            "tasks",
            "front",
            "front::h1",
            "front::h2",
            "store",
        ];
        for prefix in filters.map(|path| format!("starling::{path}")) {
            let filter: tracing_subscriber::filter::Targets =
                filter_for_crates(&format!("{prefix}=debug,info")).parse().expect("it is a filter");
            for (target, path) in PATHS {
                let is_enabled = filter.would_enable(target, &tracing::Level::DEBUG);
                assert_eq!(is_enabled, path.starts_with(&prefix), "{prefix} and {target}");
            }
        }
    }

    #[test]
    fn each_line_in_the_journal_has_its_priority() {
        let mut out: Vec<u8> = Vec::new();
        write_lines(&mut out, priority(Level::WARN), "one\ntwo\n").unwrap();
        assert_eq!(out, b"<4>one\n<4>two\n");
    }

    #[test]
    fn a_log_line_names_the_path_in_the_library_and_keeps_its_message() {
        for (target, path) in PATHS {
            assert_eq!(library_path(target).as_deref(), Some(path));
        }
        assert_eq!(library_path("starling::app"), None);
        let rename = |line| renamed(line, "starling_store", "starling::store");
        assert_eq!(rename("WARN starling_store: starling_store_x"), "WARN starling::store: starling_store_x");
        assert_eq!(
            rename(r#"{"message":"starling_store","target":"starling_store"}"#),
            r#"{"message":"starling_store","target":"starling::store"}"#
        );
    }
}
