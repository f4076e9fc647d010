//! What container runtimes, their tools and the journal put around a line.

use std::borrow::Cow;

use chrono::DateTime;

/// A line that grows beyond this is cut, and then not understood.
const JOINED_BYTES_MAX: usize = 1 << 20;
/// Docker splits a line after so many bytes.
pub(crate) const DOCKER_PART_BYTES: usize = 16 << 10;

/// The beginnings of split lines, of standard output and of standard error.
#[derive(Default)]
pub(crate) struct Parts([String; 2]);

impl Parts {
    /// Returns the whole line with its last part.
    pub fn join(&mut self, stream: &str, part: &str, is_last: bool) -> Option<String> {
        let line = &mut self.0[usize::from(stream == "stderr")];
        if line.len() < JOINED_BYTES_MAX {
            line.push_str(part);
        }
        is_last.then(|| std::mem::take(line))
    }
}

/// Reads `TIME STREAM F|P TEXT` of containerd and CRI-O as the stream, the text, and whether that ends a line.
pub(crate) fn cri(line: &str) -> Option<(&str, &str, bool)> {
    let mut words = after_time(line)?.splitn(3, ' ');
    let (stream, tag) = (words.next()?, words.next()?);
    let is_cri = matches!(stream, "stdout" | "stderr") && matches!(tag, "F" | "P");
    is_cri.then(|| (stream, words.next().unwrap_or(""), tag == "F"))
}

/// Removes `NAME | ` of Compose, `[pod/NAME/CONTAINER] ` of kubectl, `DATE HOST NAME[PID]: ` of the journal, or a time.
pub(crate) fn without_prefix(line: &str) -> Option<&str> {
    let (first, rest) = line.split_once(' ')?;
    let of_journal = || {
        let (start, text) = line.split_once(": ")?;
        let is_dated = after_time(start).is_some() || (first.len() == 3 && start.get(9..10) == Some(":"));
        let is_short = (3..=5).contains(&start.split_ascii_whitespace().count());
        (is_dated && is_short && !start.contains(['"', '{', '|', '\t'])).then_some(text)
    };
    (rest.trim_start().strip_prefix("| "))
        .or_else(|| (first.starts_with("[pod/") && first.ends_with(']')).then_some(rest))
        .or_else(of_journal)
        .or_else(|| after_time(line))
}

fn after_time(line: &str) -> Option<&str> {
    let (time, rest) = line.split_once(' ').filter(|_| line.get(10..11) == Some("T"))?;
    let is_time = DateTime::parse_from_rfc3339(time).or_else(|_| DateTime::parse_from_str(time, "%FT%T%z"));
    is_time.ok().map(|_| rest)
}

/// Removes a terminal's colours.
pub(crate) fn without_colours(line: &str) -> Cow<'_, str> {
    if !line.contains('\x1b') {
        return line.into();
    }
    let mut pieces = line.split("\x1b[");
    let first = pieces.next();
    first
        .into_iter()
        .chain(pieces.map(|piece| piece.split_once('m').map_or(piece, |(_, text)| text)))
        .collect()
}
