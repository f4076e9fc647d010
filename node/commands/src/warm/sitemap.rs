//! URLs from sitemaps and sitemap indexes (sitemaps.org), in XML or as text.

use std::{
    collections::{HashSet, VecDeque},
    io::Cursor,
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Limited};
use serde::Deserialize;
use starling_inputs::urls::target_url;
use starling_portable::{http_client::root_cause, output::complain};

use super::plan::{Candidates, Demand};
use crate::{
    Client,
    client::trust_hint,
    input::{self, Base, DOCUMENT_BYTES_MAX},
};

/// The protocol's limit for one index.
const SITEMAPS_MAX: usize = 50_000;
const REDIRECTS_MAX: usize = 5;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(120);
const DEFAULT_PRIORITY: f32 = 0.5;

/// A `urlset` or a `sitemapindex`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Sitemap {
    url: Vec<Entry>,
    sitemap: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    loc: String,
    priority: Option<String>,
}

/// Adds the URLs of a sitemap and of all that it refers to. Each sitemap's highest priority comes first.
pub(super) async fn read(
    location: &str,
    base: Option<&Base>,
    client: &Client,
    candidates: &mut Candidates,
) -> Result<()> {
    let mut queue = VecDeque::from([location.to_owned()]);
    let mut seen = HashSet::from([location.to_owned()]);
    while let Some(location) = queue.pop_front() {
        let read_one = async {
            let Sitemap { url: mut pages, sitemap: children } = load(&location, client).await?;
            complain(format_args!("{location}: {} URLs, {} sitemaps", pages.len(), children.len()));
            pages.sort_by(|one, other| other.priority().total_cmp(&one.priority()));
            for page in pages {
                candidates.add(&input::absolute(page.loc.trim(), base)?, Demand::Expected(0), None)?;
            }
            for child in children {
                let child = input::absolute(child.loc.trim(), base)?;
                // A downloaded document must not name local files.
                ensure!(is_url(&child), "{child:?} is not an http or https URL");
                if seen.insert(child.clone()) {
                    queue.push_back(child);
                }
            }
            ensure!(seen.len() <= SITEMAPS_MAX, "it refers to more than {SITEMAPS_MAX} sitemaps");
            Ok(())
        };
        read_one.await.with_context(|| format!("the sitemap {location}"))?;
    }
    Ok(())
}

impl Entry {
    fn priority(&self) -> f32 {
        self.priority.as_ref().and_then(|text| text.trim().parse().ok()).unwrap_or(DEFAULT_PRIORITY)
    }
}

fn is_url(location: &str) -> bool {
    location.starts_with("http://") || location.starts_with("https://")
}

async fn load(location: &str, client: &Client) -> Result<Sitemap> {
    let text = input::read_document(if is_url(location) {
        let body = tokio::time::timeout(DOWNLOAD_TIMEOUT, download(location, client)).await;
        input::decompressed(Cursor::new(body.context("the download took too long")??))?
    } else {
        input::open(Path::new(location))?
    })?;
    let text = text.trim();
    if text.starts_with('<') {
        ensure!(
            text.contains("urlset") || text.contains("sitemapindex"),
            "it has no <urlset> or <sitemapindex>"
        );
        return quick_xml::de::from_str(text).context("it is not a valid XML sitemap");
    }
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let url = lines.map(|line| Entry { loc: line.to_owned(), priority: None }).collect();
    Ok(Sitemap { url, sitemap: Vec::new() })
}

async fn download(url: &str, client: &Client) -> Result<Bytes> {
    let mut url = url.to_owned();
    for _ in 0..=REDIRECTS_MAX {
        let target = target_url(&url).map_err(anyhow::Error::msg)?;
        let site = Base(format!("{}://{}", target.scheme, target.authority));
        let request = Request::get(format!("{}{}", site.0, target.path_and_query))
            .header(header::USER_AGENT, concat!("starling/", env!("CARGO_PKG_VERSION")));
        let response = client.send_without_token(request.body(())?).await.map_err(|error| {
            let reason = root_cause(&error).to_string();
            trust_hint(&reason).map_or_else(|| error.into(), |hint| anyhow::anyhow!("{reason} ({hint})"))
        })?;
        let status = response.status();
        match response.headers().get(header::LOCATION) {
            Some(next) if status.is_redirection() => {
                url = input::absolute(next.to_str()?, Some(&site))?;
                ensure!(is_url(&url), "it redirects to {url:?}: give that sitemap's full URL");
            }
            _ => {
                ensure!(status.is_success(), "the server answers {status}");
                let body = Limited::new(response.into_body(), DOCUMENT_BYTES_MAX).collect().await;
                return Ok(body.map_err(anyhow::Error::from_boxed)?.to_bytes());
            }
        }
    }
    bail!("it redirects more than {REDIRECTS_MAX} times")
}
