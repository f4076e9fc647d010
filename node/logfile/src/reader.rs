//! Chooses the layout of each line.

use std::sync::LazyLock;

use crate::{
    columns::Columns,
    common,
    container::{self, DOCKER_PART_BYTES, Parts},
    json,
    names::{Field, Name, Values},
    record::{Record, Skip, UNKNOWN, is_access_logger, time_ms},
    template::Template,
};

/// A line may have so many wrappers and prefixes.
const WRAPPERS_MAX: usize = 4;

/// What `starling logs` prints. The cache result and words such as `hop=shield` follow.
static FOLLOWED: LazyLock<Template> = LazyLock::new(|| {
    let layout = "$time $node $client_ip $status $method $host$path ${sent_bytes}B ${duration_ms}ms";
    layout.parse().expect("it has all fields")
});

/// Reads the lines of one file, in their order.
pub struct Reader {
    template: Option<Template>,
    takes_traces: bool,
    columns: Columns,
    parts: Parts,
}

impl Reader {
    /// The template comes before the known layouts. A trace has lines of `NUMBER [SIZE]`.
    pub fn new(template: Option<Template>, takes_traces: bool) -> Self {
        Self { template, takes_traces, columns: Columns::assumed(), parts: Parts::default() }
    }

    /// Returns nothing for an empty line, a comment, or a part of a line that continues.
    pub fn read(&mut self, line: &str) -> Option<Result<Record, Skip>> {
        self.unwrap(line, WRAPPERS_MAX)
    }

    fn unwrap(&mut self, line: &str, wrappers_left: usize) -> Option<Result<Record, Skip>> {
        let Some(wrappers_left) = wrappers_left.checked_sub(1) else { return Some(Err(UNKNOWN)) };
        // The space at the end of a part belongs to the line.
        if let Some((stream, part, is_last)) = container::cri(line) {
            let line = self.parts.join(stream, part, is_last)?;
            return self.unwrap(&line, wrappers_left);
        }
        let line = container::without_colours(line);
        // A file that was truncated under its writer begins with zeros.
        let line = line.trim_start_matches(['\0', '\u{feff}']).trim();
        if let Some(names) = line.strip_prefix("#Fields:") {
            self.columns = Columns::named(names);
        }
        if line.is_empty() || line.starts_with('#') {
            return None;
        }
        let stated = match self.template.as_ref().and_then(|template| template.parse(line)).map(Record::new) {
            Some(Ok(record)) => return Some(Ok(record)),
            other => other,
        };
        if line.starts_with('{') {
            let Some(json::Object { values, wrapped }) = json::parse(line) else {
                return Some(Err("with incomplete or invalid JSON"));
            };
            let (Some(part), stream) = wrapped else { return stated.or_else(|| Some(Record::new(values))) };
            let is_last = part.ends_with('\n') || part.len() < DOCKER_PART_BYTES;
            let line = self.parts.join(&stream, &part, is_last)?;
            return self.unwrap(&line, wrappers_left);
        }
        let values = (common::parse(line))
            .or_else(|| caddy_console(line))
            .or_else(|| self.columns.parse(line))
            .or_else(|| followed(line))
            .or_else(|| trace(line).filter(|_| self.takes_traces));
        match (values.map(Record::new), container::without_prefix(line)) {
            (Some(Ok(record)), _) => Some(Ok(record)),
            (read, Some(rest)) => match self.unwrap(rest, wrappers_left)? {
                Err(UNKNOWN) => read.or(stated).or(Some(Err(UNKNOWN))),
                inner => Some(inner),
            },
            (read, None) => read.or(stated).or(Some(Err(UNKNOWN))),
        }
    }
}

/// `TIME LEVEL LOGGER MESSAGE JSON`, with tabs between them.
fn caddy_console(line: &str) -> Option<Values> {
    let mut cells = line.splitn(5, '\t');
    let time = cells.next()?;
    cells.nth(1).filter(|logger| is_access_logger(logger) && time_ms(time).is_some())?;
    let mut values = json::parse(cells.nth(1)?)?.values;
    values.set(Field::Time, time);
    Some(values)
}

fn followed(line: &str) -> Option<Values> {
    let (mut values, mut words) = (FOLLOWED.parse(line)?, line.split(' ').skip(8));
    values.set(Field::Cache, words.next().unwrap_or_default());
    for (name, value) in words.filter_map(|word| word.split_once('=')) {
        Name::of(name).into_iter().for_each(|name| values.offer(name, value));
    }
    Some(values)
}

fn trace(line: &str) -> Option<Values> {
    let mut words = line.split_ascii_whitespace();
    let object = words.next().filter(|word| word.parse::<u64>().is_ok())?;
    let mut values = Values::new();
    values.set(Field::RequestLine, &format!("GET /{object}"));
    values.set(Field::Status, "200");
    values.set(Field::SentBytes, words.next().unwrap_or_default());
    words.next().is_none().then_some(values)
}
