//! A TOML text as a tree of values. It finds unknown keys, and gives each problem its line and column.

use std::{borrow::Cow, path::Path, sync::LazyLock};

use regex::{Captures, Regex};
use starling_proto::settings::{
    Content, Entry, Reader, Section, Shape, Source, Value, formats::is_name, join, steps,
};
use toml::de::DeTable;

use super::{
    ConfigError, Place, Problem, layout,
    problem::{PRINTED_MAX, Positions, did_you_mean},
    schema::{SCHEMA, split},
    spelling::{self, Edits},
};

pub(super) struct Document<'a> {
    name: &'a str,
    positions: Positions<'a>,
    /// The table of the schema that the text holds: `services` for one service, empty for a node's file.
    table: &'static str,
    pub root: Value,
    pub problems: Vec<Problem>,
    /// Whether the text has its service in another place than `table` says.
    pub is_rearranged: bool,
    /// Warnings of what that has left out.
    pub left_out: Vec<String>,
    pub edits: Edits,
}

impl<'a> Document<'a> {
    /// Fails on syntax errors, because the keys after one may be missing or misplaced.
    pub fn parse(name: &'a str, text: &'a str, table: &'static str) -> Result<Self, ConfigError> {
        let stem = Path::new(name).file_stem().and_then(|stem| stem.to_str());
        Self::new(name, text, table, stem.filter(|stem| is_name(stem)).unwrap_or("default"))
    }

    pub fn of_service(name: &'a str, text: &'a str, service: &str) -> Result<Self, ConfigError> {
        Self::new(name, text, "services", service)
    }

    fn new(name: &'a str, text: &'a str, table: &'static str, service: &str) -> Result<Self, ConfigError> {
        let root = Value { content: Content::Table(Vec::new()), source: Source::Named(name.to_owned()) };
        let (positions, (problems, is_rearranged, left_out, edits)) =
            (Positions::new(text), Default::default());
        let mut document = Self { name, positions, table, root, problems, is_rearranged, left_out, edits };
        let body = without_heading(text, &mut document.edits);
        let (toml, errors) = DeTable::parse_recoverable(&body);
        let problems = errors.iter().enumerate().map(|(number, error)| {
            let offset = error.span().map_or(0, |span| span.start);
            let hint = if number < PRINTED_MAX { typographic(text, offset) } else { None };
            let message = format!("not TOML: {}", hint.unwrap_or(error.message()));
            Problem::new(document.place(&Source::File(offset)), "", &message)
        });
        ConfigError::unless_empty(problems.collect())?;
        let toml = toml.into_inner();
        document.is_rearranged =
            if table.is_empty() { layout::is_service(&toml) } else { toml.contains_key("services") };
        let arranged = match (document.is_rearranged, table) {
            (false, _) => Ok((toml, Vec::new())),
            (true, "") => layout::as_file(toml, service).map(|file| (file, Vec::new())),
            (true, _) => layout::as_service(toml, service),
        };
        let (toml, left_out) = arranged.map_err(|(offset, message)| ConfigError {
            problems: vec![Problem::new(document.place(&Source::File(offset)), "", &message)],
        })?;
        document.root.content = spelling::entries(toml, table, &mut document.edits);
        Ok(Self { left_out, ..document })
    }

    /// Drops everything but these keys and tables.
    pub fn retain(&mut self, wanted: &[&str]) {
        retain(&mut self.root, "", wanted);
    }

    /// Returns what `read` makes of the values, or all problems.
    pub fn read<T>(mut self, read: impl FnOnce(&Section<'_>) -> T) -> Result<T, ConfigError> {
        let mut problems = std::mem::take(&mut self.problems);
        self.check_keys(&self.root, self.table, "", &mut problems);
        let reader = Reader::new(&self.root, self.table.is_empty());
        let result = read(&reader.root());
        problems.extend(reader.finish().iter().map(|(path, message)| self.locate(path, message)));
        ConfigError::unless_empty(problems).map(|()| result)
    }

    /// `table` is the path of `value` in the schema, and `path` the one that messages show.
    fn check_keys(&self, value: &Value, table: &str, path: &str, problems: &mut Vec<Problem>) {
        let Content::Table(entries) = &value.content else {
            let message = format!("found {value}, but this is a table: write [{path}]");
            return problems.push(Problem::new(self.place(&value.source), path, &message));
        };
        for entry @ Entry { name, alias, offset, value } in entries {
            let shown = join(path, alias.unwrap_or(name));
            match SCHEMA.key(table, name) {
                Some(key) if key.shape == Shape::Table => self.check_keys(value, &key.path, &shown, problems),
                Some(key) if key.shape == Shape::Tables => {
                    for (index, item) in value.items().iter().enumerate().filter(|(_, item)| item.is_table())
                    {
                        self.check_keys(item, &key.path, &self.item(&shown, index), problems);
                    }
                }
                Some(key) => problems.extend(
                    spelling::missing_unit(key, entry)
                        .map(|message| Problem::new(self.place(&value.source), &shown, &message)),
                ),
                None => {
                    let place = self.place(&Source::File(*offset));
                    problems.push(Problem::new(place, &shown, &unknown(name, table, path)));
                }
            }
        }
    }

    /// Places a problem at its value, or at the nearest table if the key is not set. The key is spelled as it was written.
    fn locate(&self, path: &str, message: &str) -> Problem {
        let (mut value, mut source, mut shown) = (Some(&self.root), &self.root.source, String::new());
        let mut declared = self.table.to_owned();
        for (name, index) in steps(path) {
            let entry = value.and_then(|table| table.entry(name));
            declared = join(&declared, name);
            let written = entry.map(|entry| entry.alias.unwrap_or(name));
            shown = join(&shown, written.unwrap_or_else(|| split(spelling::spelled(&declared)).1));
            value = entry.map(|entry| &entry.value);
            if let (Some(index), Some(list)) = (index, value) {
                if let (Content::List(_) | Content::Table(_), Source::File(_)) = (&list.content, &list.source)
                {
                    shown = self.item(&shown, index);
                }
                value = list.items().get(index);
            }
            source = value.map_or(source, |value| &value.source);
        }
        Problem::new(self.place(source), &shown, message)
    }

    /// The path of an item in a list. A service that stands at the top has none.
    fn item(&self, list: &str, index: usize) -> String {
        if self.is_rearranged && list == "services" { String::new() } else { format!("{list}[{index}]") }
    }

    fn place(&self, source: &Source) -> Place {
        match source {
            Source::Named(name) => Place::Named(name.clone()),
            Source::File(offset) => {
                let (line, column) = self.positions.of(*offset);
                Place::File { file: self.name.to_owned(), line, column }
            }
        }
    }
}

/// Blanks the lines that `starling services show` prints above a definition.
fn without_heading<'t>(text: &'t str, edits: &mut Edits) -> Cow<'t, str> {
    static HEADING: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"\A[-.0-9A-Z_a-z]+ \((?:file|mesh)\): (?:.+\n)+\n").expect("the pattern is valid")
    });
    HEADING.replace(text, |heading: &Captures<'_>| {
        edits.push((0..heading[0].len(), String::new()));
        "\n".repeat(heading[0].len())
    })
}

fn retain(table: &mut Value, path: &str, wanted: &[&str]) {
    if let Content::Table(entries) = &mut table.content
        && !wanted.contains(&path)
    {
        entries.retain_mut(|entry| {
            let path = join(path, &entry.name);
            retain(&mut entry.value, &path, wanted);
            wanted.iter().any(|key| *key == path || split(key).0 == path)
        });
    }
}

fn unknown(name: &str, table: &str, path: &str) -> String {
    if let Some((key, _)) = spelling::find(table, name) {
        let today = spelling::name(key);
        let what = if today == name {
            format!("another name of `{}`", split(&key.path).1)
        } else {
            format!("an older name of `{today}`")
        };
        return format!("this is {what}, which is set too; remove one of them");
    }
    if table == "services" && SCHEMA.key("", name).is_some() {
        return layout::ELSEWHERE.to_owned();
    }
    if table == "services" && ["ttl", "ttl_ms"].contains(&name) {
        return "a lifetime is `ttl` in [[services.rules]], or `default_ttl` in [services.policy]".to_owned();
    }
    let here = if path.is_empty() { "at the top".to_owned() } else { format!("in `{path}`") };
    let names: Vec<&str> = SCHEMA.keys(table).iter().map(spelling::name).collect();
    match did_you_mean(name.trim_end_matches("_ms"), names.iter().copied()) {
        Some(meant) => format!("there is no such key {here}; did you mean `{meant}`?"),
        None if table.starts_with("services.") && SCHEMA.key("services", name).is_some() => {
            format!("there is no such key {here}; for the whole service, move the line above its first table")
        }
        None => format!("there is no such key {here}; it takes {}", names.join(", ")),
    }
}

/// Names a character that a web page or word processor put into the line at `at`. It is hard to see in an editor, and the
/// parser blames its neighbours.
fn typographic(text: &str, at: usize) -> Option<&'static str> {
    let begin = text.get(..at)?.rfind('\n').map_or(0, |end| end + 1);
    let line = text.get(begin..)?.lines().next()?;
    if line.contains('\u{a0}') {
        return Some("this line has a no-break space (U+00A0): type an ordinary one in its place");
    }
    let quotes = ['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}'];
    line.contains(quotes).then_some("this line has typographic quotes: type \" or ' in their place")
}
