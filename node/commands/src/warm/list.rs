//! Lists of URLs.

use std::path::Path;

use anyhow::{Result, anyhow};
use starling_inputs::table::urls::UrlRow;
use starling_proto::settings::units::parse_bytes;

use super::plan::{Candidates, Demand};
use crate::{
    input::{Base, absolute},
    tables::for_each_url_row,
};

/// A plan with two million URLs fits.
const FILE_BYTES_MAX: u64 = 512 << 20;

/// Reads a table of URLs, or lines of `URL [EXPECTED_REQUESTS [SIZE]]`.
pub(super) fn read(file: &Path, base: Option<&Base>, candidates: &mut Candidates) -> Result<()> {
    for_each_url_row(file, FILE_BYTES_MAX, "and `--dry-run` shows the one that is taken", |row| {
        for url in &row.urls {
            let (url, figures) = with_figures(url, &row);
            let demand = match figures.first().copied() {
                None | Some("" | "-") => Demand::Pinned,
                Some(word) => Demand::Expected(word.parse().map_err(|_| {
                    anyhow!("{word:?} is not a whole number of requests (a space in a URL is written %20)")
                })?),
            };
            let bytes = match figures.get(1..).unwrap_or_default().join(" ").trim() {
                "" | "-" => None,
                size => Some(parse_bytes(size).map_err(anyhow::Error::msg)?),
            };
            candidates.add(&absolute(url, base)?, demand, bytes)?;
        }
        Ok(())
    })
}

/// A URL, and the words of its expected requests and its size. Other columns mean nothing here.
fn with_figures<'a>(url: &'a str, row: &'a UrlRow<'_>) -> (&'a str, Vec<&'a str>) {
    let cells = Vec::from_iter(row.cells[1..].iter().map(|cell| &**cell).filter(|cell| !cell.is_empty()));
    let is_count = |cell: &str| cell == "-" || cell.parse::<u64>().is_ok();
    if !row.heading.is_empty() {
        let cell = |name: &str| {
            let column = row.heading.iter().position(|known| known.eq_ignore_ascii_case(name));
            column.and_then(|column| row.cells.get(column)).map_or("", |cell| &**cell)
        };
        (url, vec![cell("expected_requests"), cell("size")])
    } else if let Some((url, words)) = url.split_once(' ') {
        (url, words.split(' ').chain(cells).collect())
    } else {
        let words = Vec::from_iter(cells.iter().flat_map(|cell| cell.split_whitespace()));
        let has_figures = cells.len() <= 2 && words.first().is_some_and(|word| is_count(word));
        (url, if has_figures { words } else { Vec::new() })
    }
}
