//! Lists of URLs.

use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use starling_proto::settings::units::parse_bytes;

use super::plan::{Candidates, Demand};
use crate::input::{Base, absolute, for_each_line};

/// Reads lines of `URL [EXPECTED_REQUESTS [SIZE]]`.
pub(super) fn read(file: &Path, base: Option<&Base>, candidates: &mut Candidates) -> Result<()> {
    for_each_line(file, |_, line| {
        let line = line.context("it is longer than 1 MiB")?.trim_start_matches('\u{feff}').trim();
        if line.is_empty() || line.starts_with('#') {
            return Ok(());
        }
        ensure!(!line.contains(char::REPLACEMENT_CHARACTER), "it is not UTF-8 or UTF-16 text");
        let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
        let url = absolute(words.next().unwrap_or_default().trim_matches('"'), base)?;
        let demand = match words.next() {
            None | Some("-") => Demand::Pinned,
            Some(word) => Demand::Expected(word.parse().map_err(|_| {
                anyhow!("{word:?} is not a whole number of requests (a space in a URL is written %20)")
            })?),
        };
        let bytes = match words.collect::<Vec<_>>().join(" ").as_str() {
            "" | "-" => None,
            size => Some(parse_bytes(size).map_err(anyhow::Error::msg)?),
        };
        candidates.add(&url, demand, bytes)
    })
}
