//! Progress on standard error: one line that is rewritten on a terminal, and a line now and then in a log.

use std::{
    io::stderr,
    time::{Duration, Instant},
};

use starling_portable::{
    output::{complain, obeys_escapes},
    text::size,
};

/// Moves the cursor up, and clears that line.
const REWRITE: &str = "\x1b[A\x1b[2K";

pub(crate) struct Progress {
    verb: &'static str,
    total: u64,
    done: u64,
    began: Instant,
    printed: Option<Instant>,
    is_terminal: bool,
}

impl Progress {
    pub fn new(verb: &'static str, total: u64) -> Self {
        Self {
            verb,
            total,
            done: 0,
            began: Instant::now(),
            printed: None,
            is_terminal: obeys_escapes(stderr()),
        }
    }

    pub fn add(&mut self, bytes: u64) {
        self.done += bytes;
        let pause = Duration::from_millis(if self.is_terminal { 200 } else { 2_000 });
        if self.printed.unwrap_or(self.began).elapsed() >= pause {
            self.print();
        }
    }

    pub fn print(&mut self) {
        let rewrite = if self.is_terminal && self.printed.is_some() { REWRITE } else { "" };
        let rate = size((self.done as f64 / self.began.elapsed().as_secs_f64()) as u64);
        let percent = self.done * 100 / self.total.max(1);
        let amount = format!("{} of {}", size(self.done), size(self.total));
        complain(format_args!("{rewrite}{} {amount} ({percent} %), {rate}/s", self.verb));
        self.printed = Some(Instant::now());
    }
}
