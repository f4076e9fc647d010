//! A TOML text as a tree of values. It finds unknown keys, and gives each problem its line and column.

use starling_proto::settings::{Content, Entry, Reader, Section, Shape, Source, Value, join, steps};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{
    ConfigError, Place, Problem, aliases,
    problem::{PRINTED_MAX, Positions, did_you_mean},
    schema::{SCHEMA, split},
};

pub(super) struct Document<'a> {
    name: &'a str,
    positions: Positions<'a>,
    /// The table of the schema that the text holds: `services` for one service, empty for a node's file.
    table: &'static str,
    pub root: Value,
    pub problems: Vec<Problem>,
}

impl<'a> Document<'a> {
    /// Fails on syntax errors, because the keys after one may be missing or misplaced.
    pub fn parse(name: &'a str, text: &'a str, table: &'static str) -> Result<Self, ConfigError> {
        let (toml, errors) = DeTable::parse_recoverable(text);
        let root =
            Value { content: entries(toml.into_inner(), table), source: Source::Named(name.to_owned()) };
        let document = Self { name, positions: Positions::new(text), table, root, problems: Vec::new() };
        let problems = errors.iter().enumerate().map(|(number, error)| {
            let offset = error.span().map_or(0, |span| span.start);
            let hint = if number < PRINTED_MAX { typographic(text, offset) } else { None };
            let message = format!("not TOML: {}", hint.unwrap_or(error.message()));
            Problem::new(document.place(&Source::File(offset)), "", &message)
        });
        ConfigError::unless_empty(problems.collect())?;
        Ok(document)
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
        for Entry { name, alias, offset, value } in entries {
            let shown = join(path, alias.unwrap_or(name));
            match SCHEMA.keys(table).iter().find(|key| split(&key.path).1 == name) {
                Some(key) if key.shape == Shape::Table => self.check_keys(value, &key.path, &shown, problems),
                Some(key) if key.shape == Shape::Tables => {
                    for (index, item) in value.items().iter().enumerate().filter(|(_, item)| item.is_table())
                    {
                        self.check_keys(item, &key.path, &format!("{shown}[{index}]"), problems);
                    }
                }
                Some(_) => {}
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
        for (name, index) in steps(path) {
            let entry = value.and_then(|table| table.entry(name));
            shown = join(&shown, entry.and_then(|entry| entry.alias).unwrap_or(name));
            value = entry.map(|entry| &entry.value);
            if let (Some(index), Some(list)) = (index, value) {
                if let (Content::List(_) | Content::Table(_), Source::File(_)) = (&list.content, &list.source)
                {
                    shown = format!("{shown}[{index}]");
                }
                value = list.items().get(index);
            }
            source = value.map_or(source, |value| &value.source);
        }
        Problem::new(self.place(source), &shown, message)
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

/// Gives each alias today's name, unless the table has that name too.
fn entries(toml: DeTable<'_>, table: &str) -> Content {
    let renamed: Vec<_> = aliases::of(table).filter(|(_, today)| !toml.contains_key(*today)).collect();
    let entries = toml.into_iter().map(|(key, toml)| {
        let written: &str = key.get_ref();
        let (alias, today) = renamed.iter().copied().find(|(released, _)| *released == written).unzip();
        let name = today.unwrap_or(written);
        let known = SCHEMA.keys(table).iter().find(|known| split(&known.path).1 == name);
        let value = value(toml, known.map(|known| known.path.as_str()));
        Entry { name: name.to_owned(), alias, offset: key.span().start, value }
    });
    Content::Table(entries.collect())
}

/// Skips the content of a key that has no `path` in the schema.
fn value(toml: Spanned<DeValue<'_>>, path: Option<&str>) -> Value {
    let source = Source::File(toml.span().start);
    let Some(table) = path else { return Value { content: Content::Table(Vec::new()), source } };
    let content = match toml.into_inner() {
        DeValue::String(text) => Content::Text(text.into_owned()),
        DeValue::Integer(number) => {
            let decimal = i128::from_str_radix(&number.as_str().replace('_', ""), number.radix());
            Content::Bare(decimal.map_or_else(|_| number.to_string(), |decimal| decimal.to_string()))
        }
        DeValue::Float(number) => Content::Bare(number.as_str().to_owned()),
        DeValue::Boolean(boolean) => Content::Bare(boolean.to_string()),
        DeValue::Datetime(_) => Content::Date,
        DeValue::Array(items) => Content::List(items.into_iter().map(|item| value(item, path)).collect()),
        DeValue::Table(toml) => entries(toml, table),
    };
    Value { content, source }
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
    if let Some((_, today)) = aliases::of(table).find(|(released, _)| *released == name) {
        return format!("this is an older name of `{today}`, which is set too; remove one of them");
    }
    let here = if path.is_empty() { "at the top".to_owned() } else { format!("in `{path}`") };
    let names: Vec<&str> = SCHEMA.keys(table).iter().map(|key| split(&key.path).1).collect();
    match did_you_mean(name, names.iter().copied()) {
        Some(meant) => format!("there is no such key {here}; did you mean `{meant}`?"),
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
