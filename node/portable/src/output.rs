//! Writes to standard output and standard error without panicking.
//!
//! A pipe may close early (`starling status | head -1`), or a disk may be full. Neither should end the process, so
//! clippy forbids `println!`.

use std::{
    fmt::Display,
    io::{self, ErrorKind, IsTerminal, Write},
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

static IS_OUTPUT_LOST: AtomicBool = AtomicBool::new(false);

/// Writes a line to standard output.
pub fn print_line(line: impl Display) {
    try_print_line(line);
}

/// Whether a line was lost for another reason than a reader that has gone.
pub fn is_output_lost() -> bool {
    IS_OUTPUT_LOST.load(Relaxed)
}

#[doc(hidden)]
#[deprecated(note = "renamed to `print_line`")]
pub fn say(line: impl Display) {
    print_line(line);
}

/// Writes a line to standard output; false when nobody reads it any more.
pub fn try_print_line(line: impl Display) -> bool {
    let Err(error) = write(io::stdout().lock(), line) else { return true };
    if error.kind() != ErrorKind::BrokenPipe && !IS_OUTPUT_LOST.swap(true, Relaxed) {
        complain(format_args!("starling: standard output cannot be written: {error}"));
    }
    false
}

#[doc(hidden)]
#[deprecated(note = "renamed to `try_print_line`")]
pub fn is_heard(line: impl Display) -> bool {
    try_print_line(line)
}

/// Writes a line to standard error.
pub fn complain(line: impl Display) {
    // There is nowhere to report this error.
    let _ = write(io::stderr().lock(), line);
}

/// Formats an error with its causes, and skips those that its message already includes.
pub fn causes(error: &anyhow::Error) -> String {
    let mut told = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if told.is_empty() {
            told = cause;
        } else if !told.contains(&cause) {
            told = format!("{told}: {cause}");
        }
    }
    told
}

/// A hint for an error that a privileged port caused. It is empty for other errors.
pub fn low_port(address: SocketAddr, error: &io::Error) -> &'static str {
    let is_low = (1..1_024).contains(&address.port()) && error.kind() == ErrorKind::PermissionDenied;
    if is_low { " (ports below 1024 need root or CAP_NET_BIND_SERVICE)" } else { "" }
}

fn write(mut to: impl Write, line: impl Display) -> io::Result<()> {
    writeln!(to, "{line}")?;
    to.flush()
}

/// Whether standard error goes to systemd's journal: see `JOURNAL_STREAM` in systemd.exec(5).
#[cfg(target_os = "linux")]
pub fn is_journal() -> bool {
    let own = nix::sys::stat::fstat(std::io::stderr()).map(|file| format!("{}:{}", file.st_dev, file.st_ino));
    own.is_ok_and(|own| std::env::var("JOURNAL_STREAM") == Ok(own))
}

#[cfg(not(target_os = "linux"))]
pub fn is_journal() -> bool {
    false
}

/// Whether a stream is a terminal that obeys escape sequences. A console of Windows does so once this has asked it to.
pub fn obeys_escapes(stream: impl IsTerminal) -> bool {
    stream.is_terminal() && anstyle_query::windows::enable_ansi_colors().unwrap_or(true)
}

/// Whether text on a stream may have colours.
pub fn has_colours(stream: impl IsTerminal) -> bool {
    obeys_escapes(stream) && anstyle_query::term_supports_color() && !anstyle_query::no_color()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_low_port_gets_a_hint() {
        let denied = io::Error::from(ErrorKind::PermissionDenied);
        assert!(low_port(([0, 0, 0, 0], 80).into(), &denied).contains("CAP_NET_BIND_SERVICE"));
        assert_eq!(low_port(([0, 0, 0, 0], 8080).into(), &denied), "");
        assert_eq!(low_port(([0, 0, 0, 0], 80).into(), &ErrorKind::AddrInUse.into()), "");
    }

    #[test]
    fn each_cause_is_printed_once() {
        let taken = io::Error::new(ErrorKind::AddrInUse, "address in use");
        let error =
            anyhow::Error::new(taken).context("cannot listen on :80: address in use").context("no start");
        assert_eq!(causes(&error), "no start: cannot listen on :80: address in use");
    }
}
