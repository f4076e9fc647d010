//! The URLs in a table, for `purge` and `warm`.
//!
//! Without a heading or quotes, `https://a.example/b,c` may be one URL or two columns. Such a row has a likely reading, which
//! a prefill takes, and others, which a purge takes too.

use std::borrow::Cow;

use super::{Row, SEPARATORS, Table, check_encoding, is_between_words, is_host, is_url, mentions};

/// A URL may end at so many of the separators that follow its start.
const ENDS_MAX: usize = 8;
/// No longer text is a URL that a node has stored.
const READING_BYTES_MAX: usize = 8 << 10;

/// The URLs of one row.
pub struct UrlRow<'a> {
    pub row: Row<'a>,
    /// The URLs in the likely reading. There is at least one.
    pub urls: Vec<String>,
    /// The cells from the first URL on.
    pub cells: Vec<Cow<'a, str>>,
    /// The names of those cells. It is empty without a heading.
    pub heading: &'a [String],
}

/// Calls `visit` for each row with a URL, and returns a note on the rows that have none. Errors name their line.
pub fn read(
    text: &str,
    mut visit: impl FnMut(UrlRow<'_>) -> Result<(), String>,
) -> Result<Option<String>, String> {
    let table = Table::read(text, may_be_url)?;
    let has_heading = !table.heading.is_empty();
    let separator = table
        .separator
        .filter(|separator| has_heading || table.rows().any(|row| has_columns(row, *separator)));
    let host_column = table.heading.iter().position(|name| mentions(name, "host hostname"));
    let is_ignored =
        Vec::from_iter(table.heading.iter().map(|name| mentions(name, "referer referrer referring")));

    let is_heading =
        |row: &Row<'_>| has_heading || mentions(row.text, "url urls address page pages path loc");
    let mut skipped = table.titles.clone();
    skipped.pop_if(|last| is_heading(last));
    let mut skipped_count = skipped.len();
    for row in table.rows() {
        let in_line = |why: String| format!("line {}: {why}", row.line);
        // In a table, ` #` before the URL is a part of a title.
        let has_comment = !has_heading && row.without_comment().words().any(may_be_url);
        let row = if has_comment { row.without_comment() } else { row };
        let mut cells = row.cells(separator.unwrap_or_else(|| evident_separator(row)));
        for (cell, _) in cells.iter_mut().zip(&is_ignored).filter(|(_, is_ignored)| **is_ignored) {
            *cell = Cow::Borrowed("");
        }

        let Some(first) = url_column(&cells) else {
            if !has_heading || row.words().any(is_url) {
                return Err(format!("{row} has no column with a URL: write https://HOST/PATH"));
            }
            skipped_count += 1;
            skipped.extend((skipped_count == 1).then_some(row));
            continue;
        };
        let host = host_column.and_then(|column| cells.get(column)).map_or("", |host| host);
        let urls = urls_in(&cells[first..], host);
        urls.iter().try_for_each(|url| check_encoding(url)).map_err(in_line)?;
        let heading = table.heading.get(first..).unwrap_or_default();
        visit(UrlRow { row, urls, cells: cells.split_off(first), heading }).map_err(in_line)?;
    }
    Ok(skipped.first().map(|first| match skipped_count {
        1 => format!("{first} is skipped, since it has no URL"),
        _ => format!("{first} and {} more are skipped, since they have no URL", skipped_count - 1),
    }))
}

impl UrlRow<'_> {
    /// The URLs that the row names if its separators are meant in another way.
    pub fn other_readings(&self) -> Vec<&str> {
        let mut readings = Vec::new();
        if self.cells.len() <= self.heading.len() {
            return readings;
        }
        let mut rest = self.row.text;
        for url in &self.urls {
            let Some(start) = rest.find(url.as_str()) else { break };
            let is_quoted = rest[..start].ends_with('"');
            let text = &rest[start..];
            rest = &text[url.len()..];
            if is_quoted {
                continue;
            }

            let text = &text[..text.floor_char_boundary(READING_BYTES_MAX)];
            let certain_ends =
                ["\t", "\"", ", ", "; ", " |", " http"].into_iter().filter_map(|end| text.find(end));
            let text = &text[..certain_ends.min().unwrap_or(text.len())];
            let ends = text.match_indices(is_between_words).map(|(end, _)| end).take(ENDS_MAX);
            for reading in ends.chain([text.len()]).map(|end| text[..end].trim_end()) {
                let host = reading.split_once("://").map_or(reading, |(_, rest)| rest).split('/').next();
                let is_valid = !host.is_some_and(|host| host.contains(is_between_words))
                    && reading.len() < READING_BYTES_MAX;
                if is_valid && reading != url && readings.last() != Some(&reading) {
                    readings.push(reading);
                }
            }
        }
        readings
    }
}

/// A first column may also have a host alone, or one without a dot.
fn may_be_url(word: &str) -> bool {
    is_url(word) || is_host(word) || (word.starts_with(char::is_lowercase) && word.contains('/'))
}

fn url_column(cells: &[Cow<'_, str>]) -> Option<usize> {
    let begins_with_url = || cells[0].split(' ').next().is_some_and(may_be_url);
    cells.iter().position(|cell| is_url(cell)).or_else(|| begins_with_url().then_some(0))
}

/// The URLs in the cells of a row, from its first URL on. A bare path gets the `host` of the row.
fn urls_in(cells: &[Cow<'_, str>], host: &str) -> Vec<String> {
    let mut urls = Vec::<String>::new();
    for (column, cell) in cells.iter().enumerate() {
        let mut is_open = false;
        let enumerates_urls = cell.matches("://").nth(1).is_some();
        for word in cell.split_whitespace() {
            let word = if enumerates_urls && !cell.ends_with(word) {
                word.trim_end_matches(SEPARATORS)
            } else {
                word
            };
            let word = word.trim_matches('"');
            let is_title = column > 0 && !is_open && word.len() < cell.len() && !word.contains("://");
            match urls.last_mut() {
                // A column of paths beside one of URLs repeats them.
                Some(last)
                    if word.starts_with('/')
                        && column > 0
                        && last.contains(word)
                        && !last.starts_with('/') => {}
                Some(last) if is_title || !is_url(word) => {
                    if is_open {
                        last.extend([" ", word]);
                    }
                }
                _ => {
                    urls.push([if word.starts_with('/') { host } else { "" }, word].concat());
                    is_open = cell.starts_with(word) || column == 0;
                }
            }
        }
    }
    urls
}

/// Whether a separator that all rows have is between columns, unlike those of `/w_1,h_2/a.jpg` and `?ids=1,2`.
fn has_columns(row: Row<'_>, separator: char) -> bool {
    let cells = row.cells(separator);
    let [first, second, ..] = &cells[..] else { return false };
    let rest_is_of_url = cells[1..].iter().any(|cell| {
        let word = cell.split(' ').next().unwrap_or_default();
        word.contains(['/', '=', '_', '.']) && word.contains(char::is_alphabetic)
    });
    let continues_url = first.contains('?') || rest_is_of_url;
    let is_title = second.starts_with(char::is_uppercase) && !second.contains(['/', '=']);
    separator == '\t' || !may_be_url(first) || is_title || !continues_url
}

/// The separator that a single row shows: beside a quote, at its end, after a page, or before a space or another URL.
fn evident_separator(row: Row<'_>) -> char {
    let is_evident = |separator: &char| {
        row.text.match_indices(*separator).any(|(at, _)| {
            let (before, after) = (&row.text[..at], &row.text[at + 1..]);
            let is_before_url = ["http://", "https://", "/"].iter().any(|start| after.starts_with(start));
            let is_at_edge = before.ends_with('"') || after.is_empty() || after.starts_with([' ', '"']);
            let is_after_page =
                (before.ends_with('/') || before.ends_with(".html")) && !after.contains(['/', '=']);
            *separator == '\t' || is_after_page || is_at_edge || is_before_url
        })
    };
    SEPARATORS.into_iter().filter(is_evident).find(|separator| row.keeps_quotes(*separator)).unwrap_or('\t')
}
