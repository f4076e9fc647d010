//! URLs of the files in a service's bucket.

use anyhow::{Context, Result};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Deserialize;
use starling_inputs::site::pushed::RULE_FILES;

use super::plan::{Candidates, Demand};
use crate::{Client, NETWORK_TIMEOUT, escape, input::Base};

/// Characters of a file name that mean something else in a URL.
const RESERVED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'?').add(b'#').add(b'\\');

#[derive(Deserialize)]
struct Page {
    files: Vec<File>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct File {
    path: String,
    bytes: u64,
}

/// Adds the files of `SERVICE` or `SERVICE/PREFIX`.
pub(super) async fn read(
    name: &str,
    base: &Base,
    client: &Client,
    candidates: &mut Candidates,
) -> Result<()> {
    let (service, prefix) = name.split_once('/').unwrap_or((name, ""));
    let listing = format!("/v1/buckets/{}/files?prefix={}", escape(service), escape(prefix));
    let mut next = Some(String::new());
    while let Some(after) = next {
        let answer = client.get(&format!("{listing}&after={}", escape(&after)), 6 * NETWORK_TIMEOUT).await;
        let page = Page::deserialize(answer.with_context(|| format!("the bucket {service}"))?)?;
        for file in page
            .files
            .iter()
            .filter(|file| !file.path.ends_with('/') && !RULE_FILES.contains(&file.path.as_str()))
        {
            let url = format!("{}/{}", base.0, utf8_percent_encode(&file.path, RESERVED));
            // Visitors ask for the directory, which has a cache key of its own.
            if let Some(directory) = url.strip_suffix("/index.html") {
                candidates.add(&format!("{directory}/"), Demand::Expected(0), Some(file.bytes))?;
            }
            candidates.add(&url, Demand::Expected(0), Some(file.bytes))?;
        }
        next = page.next;
    }
    Ok(())
}
