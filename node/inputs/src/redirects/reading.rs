//! The redirects in a table. Each row has two URLs, and the first is the source unless a heading says otherwise.

use std::borrow::Cow;

use crate::list::range_of;

use super::{
    COUNT_MAX,
    entry::{Line, Redirect, is_source},
};
use crate::{
    json::after_comments,
    table::{self, Row, SAMPLE_ROWS, SEPARATORS, Table, is_url, mentions, quoted},
};

const SOURCE_WORDS: &str = "source from old original";
const TARGET_WORDS: &str = "target to destination new";
const STATUS_WORDS: &str = "status statuscode code type options";
const NEEDS_TWO_URLS: &str = "it needs a source and a target, each as /PATH or as a URL";
/// Cloudflare's CSV has no heading, and these columns.
const CLOUDFLARE_COLUMNS: [&str; 7] =
    ["", "", "", "preserve_query_string", "include_subdomains", "subpath_matching", "preserve_path_suffix"];

/// Whether a text holds redirects, and not the addresses or names of other lists.
pub fn is_table(text: &str) -> bool {
    let is_json = after_comments(text.trim_start_matches('\u{feff}')).starts_with(['{', '[']);
    let mut rows =
        table::rows(text).take(20).filter(|row| !row.text.starts_with("//") && !row.text.starts_with(';'));
    !is_json
        && rows.any(|row| {
            let cells = guess_cells(row);
            let urls = cells.iter().filter(|cell| is_source(cell) && !cell.starts_with("//")).count();
            let has_status = cells.get(2).is_some_and(|cell| is_status(cell));
            let has_address = cells.iter().any(|cell| range_of(cell).is_some());
            !has_address && (urls >= 2 || (urls == 1 && has_status))
        })
}

/// Reads all rows, or refuses the text with the place of the first that is no redirect.
pub fn read(text: &str) -> Result<Vec<Redirect>, String> {
    let mut table = Table::read(text, is_url)?;
    // A first redirect that lacks its slashes must not pass for the heading.
    let is_file = |name: &str| name.trim_end_matches('.').contains(['.', '/']) && !name.contains(' ');
    if let Some(title) = table.titles.last()
        && table.heading.iter().any(|name| is_status(name) || is_file(name))
    {
        return Err(format!("{title}: {NEEDS_TWO_URLS}"));
    }

    name_status_column(&mut table);

    let mut redirects = Vec::new();
    for row in table.rows() {
        if redirects.len() == COUNT_MAX {
            return Err(format!("it has more than {COUNT_MAX} redirects"));
        }
        let redirect = match table.separator {
            Some(separator) if table.heading.len() > 1 => read_row(&row.cells(separator), &table.heading),
            _ => read_row(&guess_cells(row), &[]),
        };
        redirects.push(redirect.map_err(|why| format!("{row}: {why}"))?);
    }
    Ok(redirects)
}

/// A column that has only statuses is that of the status, in whatever language its heading is.
fn name_status_column(table: &mut Table<'_>) {
    let Some(separator) = table.separator else { return };
    let sample = Vec::from_iter(table.rows().take(SAMPLE_ROWS).map(|row| row.cells(separator)));
    for (column, name) in table.heading.iter_mut().enumerate() {
        let mut cells =
            sample.iter().filter_map(|row| row.get(column)).filter(|cell| !cell.is_empty()).peekable();
        if cells.peek().is_some() && cells.all(|cell| is_status(cell)) && !mentions(name, "id hits clicks") {
            "status".clone_into(name);
        }
    }
}

/// Without a heading, the separator is the one that leaves two URLs. Any other may be a part of them.
fn guess_cells(row: Row<'_>) -> Vec<Cow<'_, str>> {
    let row = row.without_comment();
    for separator in SEPARATORS.into_iter().filter(|separator| row.text.contains(*separator)) {
        let cells = row.cells(separator);
        if cells.iter().skip(1).any(|cell| is_url(cell)) {
            return cells;
        }
    }
    // A line of nginx's `map` ends with a semicolon.
    Row { text: row.text.trim_end_matches(';'), ..row }.cells(' ')
}

fn read_row(cells: &[Cow<'_, str>], heading: &[String]) -> Result<Redirect, String> {
    let name = |column: usize| heading.get(column).map_or("", String::as_str);
    let urls = Vec::from_iter((0..cells.len()).filter(|column| is_url(&cells[*column])));
    let (source, target) = match urls[..] {
        [first, second] if is_reversed(name(first), name(second)) => (second, first),
        [first, second] => (first, second),
        [1] if is_bare_host(&cells[0], &cells[1]) => (0, 1),
        [] | [_] => return Err(NEEDS_TWO_URLS.to_owned()),
        _ => return Err("it has more than two URLs: keep only the source and the target".to_owned()),
    };
    let mut line = Line::new(&cells[source], &cells[target]);
    table::check_encoding(line.source)?;
    table::check_encoding(line.target)?;
    if line.source.contains("/:") && line.target.contains("/:") {
        return Err("it has a placeholder, which needs a rule with `redirect`".to_owned());
    }

    for (column, cell) in cells.iter().enumerate() {
        if column == source || column == target || cell.is_empty() {
            continue;
        }
        let cell = cell.to_ascii_lowercase();
        match (heading.get(column), CLOUDFLARE_COLUMNS.get(column)) {
            (Some(name), _) => read_column(&mut line, name, &cell)?,
            (None, Some(name)) if !name.is_empty() && boolean(&cell).is_some() => {
                read_column(&mut line, name, &cell)?;
            }
            (None, _) => {
                read_words(&mut line, &cell).map_err(|why| format!("{why}; other columns need a heading"))?
            }
        }
    }
    Redirect::new(line.source, line.target, line.status, line.options)
}

fn is_status(cell: &str) -> bool {
    matches!(cell.parse::<u16>(), Ok(301..=308))
}

fn is_reversed(first: &str, second: &str) -> bool {
    !mentions(second, TARGET_WORDS) && (mentions(first, TARGET_WORDS) || mentions(second, SOURCE_WORDS))
}

/// Whether a source such as `old.example` is a host, and not a file that lacks its slash.
fn is_bare_host(source: &str, target: &str) -> bool {
    let ending = source.rsplit_once('.').map(|(_, ending)| ending);
    !target.starts_with('/')
        && ending.is_some_and(|ending| !mentions(ending, "htm html php asp aspx jsp pdf"))
}

/// Takes a cell under a heading. A column of no known name is a remark.
fn read_column(line: &mut Line<'_>, name: &str, cell: &str) -> Result<(), String> {
    let switch =
        || boolean(cell).ok_or_else(|| format!("`{name}` is {}, and not true or false", quoted(cell)));
    if let Some(option) = line.options.named(&name.to_ascii_lowercase().replace([' ', '-'], "_")) {
        *option = switch()?;
    } else if mentions(name, STATUS_WORDS) {
        read_words(line, cell)?;
    } else if mentions(name, "permanent") {
        line.status = if switch()? { 301 } else { 302 };
    } else if cell == "regex" || (mentions(name, "regex") && switch()?) {
        return Err("it is a pattern, which needs a rule with `redirect`".to_owned());
    } else if mentions(name, "enabled active") && !switch()? {
        return Err("it is disabled: remove the row".to_owned());
    }
    Ok(())
}

fn read_words(line: &mut Line<'_>, cell: &str) -> Result<(), String> {
    for word in cell.split_whitespace() {
        match word {
            "permanent" | "active" | "enabled" | "url" => {}
            "temporary" => line.status = 302,
            // A data frame writes whole numbers as `301.0` once a cell is empty.
            _ => line.set(word.trim_end_matches(".0"))?,
        }
    }
    Ok(())
}

fn boolean(cell: &str) -> Option<bool> {
    match cell {
        "true" | "yes" | "1" => Some(true),
        "false" | "no" | "0" => Some(false),
        _ => None,
    }
}
