//! Reads a trace of requests.

use std::path::Path;

use anyhow::{Result, anyhow, bail};
use starling_testbed::load::{
    lines::{Line, Lines},
    trace,
};

/// The id and the size of each request for one in `sample` objects. An object without a size has `object_bytes`.
pub fn read(path: &Path, sample: u64, object_bytes: u64) -> Result<Vec<(u64, u64)>> {
    let mut lines = Lines::open(path)?;
    let mut requests = Vec::new();
    while let Some(line) = lines.next_line()? {
        let entry = match line {
            Line::Text(_, text) if text.trim().is_empty() => continue,
            Line::Text(number, text) => trace::parse(&text).map_err(|why| anyhow!("line {number}: {why}"))?,
            Line::TooLong(number) => bail!("line {number} is too long"),
        };
        let id = trace::hash(&format!("{}/{}", entry.place.0, entry.place.1));
        if id.is_multiple_of(sample) {
            requests.push((id, entry.bytes.unwrap_or(object_bytes)));
        }
    }
    Ok(requests)
}
