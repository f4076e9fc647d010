//! The values of a configuration as one tree, and a cursor that reads it and reports problems by key.

use std::{cell::RefCell, collections::BTreeSet, fmt};

/// A value as the operator wrote it.
#[derive(Clone)]
pub struct Value {
    pub content: Content,
    pub source: Source,
}

#[derive(Clone)]
pub enum Content {
    Text(String),
    /// A number or a boolean.
    Bare(String),
    Date,
    List(Vec<Value>),
    Table(Vec<Entry>),
}

#[derive(Clone)]
pub enum Source {
    /// A byte offset in the file.
    File(usize),
    /// The name of a flag, of a variable, or of the file as a whole.
    Named(String),
}

/// A key of a table, with its value.
#[derive(Clone)]
pub struct Entry {
    pub name: String,
    /// The older spelling that the operator used. Messages repeat it.
    pub alias: Option<&'static str>,
    /// The byte offset of the name in the file.
    pub offset: usize,
    pub value: Value,
}

impl Value {
    pub fn entry(&self, name: &str) -> Option<&Entry> {
        let Content::Table(entries) = &self.content else { return None };
        entries.iter().find(|entry| entry.name == name)
    }

    /// A single value counts as a list of one.
    pub fn items(&self) -> &[Value] {
        match &self.content {
            Content::List(items) => items,
            _ => std::slice::from_ref(self),
        }
    }

    pub fn is_table(&self) -> bool {
        matches!(self.content, Content::Table(_))
    }
}

/// Shows the value in a message, cut to a readable length.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.content {
            Content::Text(text) => match text.char_indices().nth(60) {
                Some((end, _)) => write!(f, "{:?}...", &text[..end]),
                None => write!(f, "{text:?}"),
            },
            Content::Bare(text) => f.write_str(text),
            Content::Date => f.write_str("a date"),
            Content::List(_) => f.write_str("a list"),
            Content::Table(_) => f.write_str("a table"),
        }
    }
}

/// Collects the problems of one configuration.
pub struct Reader<'a> {
    root: &'a Value,
    allows_files: bool,
    problems: RefCell<Vec<(String, String)>>,
    /// A default stands in for the values of these keys, so further problems with them would mislead. `key[` stands for
    /// all items of a list.
    rejected: RefCell<BTreeSet<String>>,
}

impl<'a> Reader<'a> {
    pub fn new(root: &'a Value, allows_files: bool) -> Self {
        Self { root, allows_files, problems: RefCell::default(), rejected: RefCell::default() }
    }

    pub fn root(&self) -> Section<'_> {
        Section { reader: self, path: String::new(), value: Some(self.root) }
    }

    /// Returns the full key and the message of each problem.
    pub fn finish(self) -> Vec<(String, String)> {
        self.problems.into_inner()
    }
}

/// A position in the configuration, which need not be set. Its methods take paths such as `peers[0].asn` or `/node.http`.
pub struct Section<'a> {
    reader: &'a Reader<'a>,
    pub(super) path: String,
    pub(super) value: Option<&'a Value>,
}

impl Section<'_> {
    pub fn at(&self, key: &str) -> Self {
        let start = if key.starts_with('/') { Some(self.reader.root) } else { self.value };
        let value = start.and_then(|start| {
            steps(key).try_fold(start, |table, (name, index)| {
                let value = &table.entry(name)?.value;
                index.map_or(Some(value), |index| value.items().get(index))
            })
        });
        Self { reader: self.reader, path: join(&self.path, key), value }
    }

    pub fn items(&self) -> impl ExactSizeIterator<Item = Self> {
        self.value.map_or(&[][..], Value::items).iter().enumerate().map(|(index, item)| Self {
            reader: self.reader,
            path: format!("{}[{index}]", self.path),
            value: Some(item),
        })
    }

    /// Whether the operator gave the key a value, valid or not.
    pub fn is_set(&self, key: &str) -> bool {
        self.at(key).value.is_some()
    }

    /// Whether the file has this table. Otherwise at most flags and variables set keys in it.
    pub fn is_in_file(&self) -> bool {
        self.value.is_some_and(|value| matches!(value.source, Source::File(_)))
    }

    /// A definition that goes to all nodes must not name files.
    pub fn allows_files(&self) -> bool {
        self.reader.allows_files
    }

    pub fn problem(&self, key: &str, message: impl Into<String>) {
        let path = join(&self.path, key);
        let items = path.rfind('[').filter(|_| path.ends_with(']')).map(|at| &path[..=at]);
        if !self.reader.rejected.borrow().contains(items.unwrap_or(&path)) {
            self.reader.problems.borrow_mut().push((path, message.into()));
        }
    }

    /// Reports a problem unless the condition holds.
    pub fn ensure(&self, holds: bool, key: &str, message: impl Into<String>) {
        if !holds {
            self.problem(key, message);
        }
    }

    /// Reports the error, if there is one.
    pub fn ok<T>(&self, key: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|message| self.problem(key, message)).ok()
    }

    /// Reports a problem if `key` is set without `other`.
    pub fn needs(&self, key: &str, other: &str, message: &str) {
        self.ensure(!self.is_set(key) || self.is_set(other), key, message);
    }

    /// Reports a list that has more than `max` items.
    pub fn at_most(&self, list: &str, max: usize) {
        let count = self.at(list).items().len();
        self.ensure(count <= max, list, format!("{count} are too many: the limit is {max}"));
    }

    /// Takes one name for each item of a list, and reports each repeated one at `key` of its item.
    pub fn unique<T: fmt::Display>(&self, list: &str, key: &str, names: impl IntoIterator<Item = T>) {
        let mut seen = BTreeSet::new();
        for (name, item) in names.into_iter().zip(self.at(list).items()) {
            item.ensure(seen.insert(name.to_string()), key, format!("{name} is there already"));
        }
    }

    pub(super) fn reject(&self, message: String) {
        self.problem("", message);
        self.reader.rejected.borrow_mut().insert(self.path.clone());
    }

    /// Some items were dropped, so the indexes of the others no longer match the file.
    pub(super) fn reject_items(&self) {
        self.reader.rejected.borrow_mut().insert(format!("{}[", self.path));
    }
}

/// The full path of `key` in the table at `path`.
pub fn join(path: &str, key: &str) -> String {
    match key.strip_prefix('/') {
        Some(absolute) => absolute.to_owned(),
        None if path.is_empty() || key.is_empty() => [path, key].concat(),
        None => [path, key].join("."),
    }
}

/// Splits a path into names, each with its index if it has one.
pub fn steps(path: &str) -> impl Iterator<Item = (&str, Option<usize>)> {
    path.split(['/', '.']).filter(|step| !step.is_empty()).map(|step| match step.split_once('[') {
        Some((name, index)) => (name, index.trim_end_matches(']').parse().ok()),
        None => (step, None),
    })
}
