//! The one reader of tables, for purges, prefills, lists and redirects.
//!
//! It reads RFC 4180 with any usual separator, and what people and programs add to it: titles, comments, empty rows and
//! Excel's `sep=`. A URL may hold the separator unquoted, so a row keeps its text and can be split in several ways.

#[cfg(test)]
mod tests;
pub mod urls;

use std::{borrow::Cow, fmt};

/// The rarer a separator is within cells, the earlier it is tried.
pub(crate) const SEPARATORS: [char; 4] = ['\t', ';', '|', ','];
/// So many rows of titles may come before the first entry.
const TITLES_MAX: usize = 20;
/// So many rows decide what no heading says, such as the separator.
pub(crate) const SAMPLE_ROWS: usize = 100;
const ROW_BYTES_MAX: usize = 1 << 20;

/// A line, or several if a quoted cell spans them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Row<'a> {
    pub line: usize,
    pub text: &'a str,
}

#[derive(Clone)]
pub(crate) struct Rows<'a> {
    rest: &'a str,
    line: usize,
}

pub(crate) struct Table<'a> {
    /// The separator of the heading, or else one that all rows have equally often.
    pub separator: Option<char>,
    /// The names of the columns. It is empty without a heading.
    pub heading: Vec<String>,
    /// The rows before the first entry, of which the last is the heading.
    pub titles: Vec<Row<'a>>,
    rows: Rows<'a>,
}

/// The rows of a text, without empty ones and comments.
pub(crate) fn rows(text: &str) -> Rows<'_> {
    Rows { rest: text.trim_start_matches('\u{feff}'), line: 1 }
}

impl<'a> Table<'a> {
    /// The table begins with the first row that has a URL, or whose first word `is_entry`.
    pub fn read(text: &'a str, is_entry: fn(&str) -> bool) -> Result<Self, String> {
        if text.starts_with("PK\u{3}\u{4}") || text.contains('\0') {
            return Err("it is not UTF-8 or UTF-16 text: save a spreadsheet as CSV".to_owned());
        }
        let mut rows = rows(text);
        if let Some(row) = rows.clone().find(|row| row.text.len() > ROW_BYTES_MAX) {
            return Err(format!("line {}: it is longer than 1 MiB", row.line));
        }

        // A text without any entry has no titles either, so that its first row is refused.
        let start = rows
            .clone()
            .take(TITLES_MAX + 1)
            .position(|row| row.words().any(is_url) || row.words().next().is_some_and(is_entry));
        let titles = Vec::from_iter(rows.by_ref().take(start.unwrap_or(0)));
        let sample = Vec::from_iter(rows.clone().take(SAMPLE_ROWS));
        if let Some(last) = titles.last()
            && let Some(separator) = last.separator().filter(|separator| sample[0].text.contains(*separator))
        {
            let heading = last.cells(separator).into_iter().map(Cow::into_owned).collect();
            return Ok(Self { separator: Some(separator), heading, titles, rows });
        }

        let separator = SEPARATORS.into_iter().find(|separator| {
            let mut widths = sample.iter().map(|row| row.cells(*separator).len());
            widths.next().is_some_and(|first| first > 1 && widths.all(|width| width == first))
                && sample.iter().all(|row| row.keeps_quotes(*separator))
        });
        Ok(Self { separator, heading: Vec::new(), titles, rows })
    }

    /// The rows below the heading. Joined exports repeat that, and the copies are left out.
    pub fn rows(&self) -> impl Iterator<Item = Row<'a>> {
        self.rows.clone().filter(|row| self.titles.last().is_none_or(|heading| heading.text != row.text))
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = Row<'a>;

    fn next(&mut self) -> Option<Row<'a>> {
        while !self.rest.is_empty() {
            let (text, rest) = self.rest.split_at(row_length(self.rest));
            let row = Row { line: self.line, text: text.trim_matches([' ', '\u{feff}', '\u{1a}']) };
            self.rest = rest.strip_prefix("\r\n").or(rest.get(1..)).unwrap_or_default();
            self.line += 1 + text.matches('\n').count();

            let is_hint = row.text.len() <= "sep=;".len() && row.text.starts_with("sep=");
            if !is_hint && !is_comment(row.text) && row.text.contains(|c| !is_between_words(c)) {
                return Some(row);
            }
        }
        None
    }
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with('#')
}

fn is_between_words(c: char) -> bool {
    c.is_whitespace() || c == '"' || SEPARATORS.contains(&c)
}

/// The length of the first row of a text, without its line end.
fn row_length(text: &str) -> usize {
    let is_comment = text.trim_start_matches([' ', '\t']).starts_with('#');
    let mut end = 0;
    while let Some(found) = memchr::memchr3(b'\n', b'\r', b'"', &text.as_bytes()[end..]) {
        let (before, rest) = text.split_at(end + found);
        if !rest.starts_with('"') {
            return before.len();
        }
        let begins_cell = !is_comment && (before.is_empty() || before.ends_with(SEPARATORS));
        end = before.len() + if begins_cell { quoted_length(rest).unwrap_or(1) } else { 1 };
    }
    text.len()
}

/// The length of the quoted cell that begins a text. A quote that nothing closes at the end of a cell is plain text.
fn quoted_length(text: &str) -> Option<usize> {
    let mut rest = text.strip_prefix('"')?;
    loop {
        rest = rest.split_once('"')?.1;
        match rest.strip_prefix('"') {
            Some(after_pair) => rest = after_pair,
            None if rest.is_empty() || rest.starts_with(is_between_words) => {
                return Some(text.len() - rest.len());
            }
            None => return None,
        }
    }
}

impl<'a> Row<'a> {
    /// The cells without their quotes and the spaces around them.
    pub(crate) fn cells(self, separator: char) -> Vec<Cow<'a, str>> {
        let is_padding = |c: char| c.is_whitespace() || c == '\u{200b}';
        let mut cells = Vec::new();
        let mut rest = self.text;
        loop {
            rest = rest.trim_start_matches(' ');
            let quoted = quoted_length(rest).unwrap_or(0);
            let end = rest[quoted..].find(separator).map(|at| quoted + at);
            let cell = rest[..end.unwrap_or(rest.len())].trim_matches(is_padding);
            cells.push(if quoted > 0 && cell.len() == quoted {
                Cow::Owned(cell[1..quoted - 1].trim_matches(is_padding).replace("\"\"", "\""))
            } else {
                Cow::Borrowed(cell)
            });
            let Some(end) = end else { return cells };
            rest = &rest[end + 1..];
        }
    }

    /// Whether a separator leaves the quoted cells whole. One that stands only within them does not.
    fn keeps_quotes(self, separator: char) -> bool {
        let has_quoted_cell =
            |cell: &str| cell.match_indices('"').any(|(at, _)| at == 0 || cell[..at].ends_with(SEPARATORS));
        !self.cells(separator).iter().any(|cell| matches!(cell, Cow::Borrowed(cell) if has_quoted_cell(cell)))
    }

    /// The separator that gives a heading the most cells.
    pub(crate) fn separator(self) -> Option<char> {
        let widths = SEPARATORS.into_iter().rev().map(|separator| (separator, self.cells(separator).len()));
        widths.filter(|(_, width)| *width > 1).max_by_key(|(_, width)| *width).map(|(separator, _)| separator)
    }

    /// The row up to a `#` that follows a space or a tab.
    pub(crate) fn without_comment(self) -> Self {
        let mut starts = self.text.match_indices('#').map(|(at, _)| &self.text[..at]);
        Self {
            text: starts.find(|start| start.ends_with([' ', '\t'])).map_or(self.text, str::trim_end),
            ..self
        }
    }

    fn words(self) -> impl Iterator<Item = &'a str> {
        // A slash between spaces is a part of a title, as in `Source / medium`.
        let is_in_title = self.text.contains(" / ");
        self.text
            .split(is_between_words)
            .filter(move |word| !(word.is_empty() || (is_in_title && *word == "/")))
    }
}

impl fmt::Display for Row<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} ({})", self.line, quoted(self.text))
    }
}

/// Whether a cell is `/PATH`, `SCHEME://…` or `HOST/PATH`, and not a date or a media type.
pub(crate) fn is_url(cell: &str) -> bool {
    let Some((start, rest)) = cell.split_once('/') else { return false };
    match start.strip_suffix(':') {
        Some(scheme) => rest.starts_with('/') && scheme.bytes().all(|byte| byte.is_ascii_alphabetic()),
        None => start.is_empty() || is_host(start),
    }
}

/// Whether a text is an address, or a name with a dot or a port.
fn is_host(text: &str) -> bool {
    let is_name = text.chars().all(|c| c.is_alphanumeric() || "-_.:".contains(c))
        && text.trim_end_matches(['.', ':']).contains(['.', ':'])
        && text.contains(char::is_lowercase);
    is_name || text == "localhost" || starling_proto::Authority::split(text).ip().is_some()
}

/// Refuses an entry that lost a character when its file was decoded. Other cells may have any encoding.
pub(crate) fn check_encoding(entry: &str) -> Result<(), String> {
    if !entry.is_ascii() && entry.contains(char::REPLACEMENT_CHARACTER) {
        return Err("it is not UTF-8 or UTF-16 text".to_owned());
    }
    Ok(())
}

/// Whether a heading or a key has one of these words in it, as `ip_start` and `startIp` have `start`.
pub(crate) fn mentions(name: &str, words: &str) -> bool {
    let mut spaced = String::new();
    for (c, before) in name.chars().zip(std::iter::once(' ').chain(name.chars())) {
        spaced.extend((c.is_uppercase() && before.is_lowercase()).then_some(' '));
        spaced.push(if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { ' ' });
    }
    spaced.split(' ').any(|part| words.split(' ').any(|word| word == part))
}

/// The start of a stranger's text, for a message.
pub(crate) fn quoted(text: &str) -> String {
    format!("{:?}", &text[..text.floor_char_boundary(60)])
}
