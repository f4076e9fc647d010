//! Learns from one response to a visitor without credentials.
//!
//! Such a page may still hold a new session's token, or depend on the address. So a link needs a confirmation:
//!
//! | the link | is |
//! | --- | --- |
//! | leads to what the rules keep from a stranger | dropped |
//! | was not in the previous sample | remembered |
//! | was in it, and that went to another address | confirmed |
//! | was in it, and the cache serves its target to a stranger | confirmed |
//! | was in it, but is not in this one | forgotten |

use std::sync::Arc;

use starling_markup::hints::{self, Hint};
use starling_proto::{FieldList, Key, purge::Stamp};
use starling_rules::rate::network_of;
use starling_service::{RoutedRequest, service::Service};
use tokio::sync::OwnedSemaphorePermit;

use super::{
    asset::Asset,
    prefix::Prefix,
    table::{Page, SeenLink},
};
use crate::{content::work, pipeline::Pipeline};

/// The decoder takes most of a job's memory, and this is the largest window of Brotli.
const JOB_BYTES: usize = 16 << 20;

pub(super) struct Sample {
    pub pipeline: Arc<Pipeline>,
    /// The service without the overrides of the request's rules.
    pub definition: Arc<Service>,
    pub request: Arc<RoutedRequest>,
    pub key: Key,
    pub stamp: Stamp,
    /// The URLs by which purges name the page.
    pub urls: Vec<String>,
    pub tags: Vec<String>,
}

impl Sample {
    /// Finds the links of the response, and updates the table.
    pub async fn read(self, fields: FieldList, mut prefix: Prefix, place: OwnedSemaphorePermit) {
        let pipeline = Arc::clone(&self.pipeline);
        let url =
            format!("{}://{}{}", self.request.scheme.as_str(), self.request.authority, self.request.target);
        let job_bytes = if fields.has("content-encoding") { JOB_BYTES } else { 0 };
        let found = if prefix.arrives().await {
            work::look(job_bytes, move || hints::find(&url, &fields, || prefix.decode())).await
        } else {
            None
        };

        if let Some(found) = found {
            self.store_links(found).await;
            pipeline.node.hints.counters.read.increment();
        } else {
            pipeline.node.hints.counters.skipped.increment();
        }
        drop(place);
    }

    async fn store_links(self, found: Vec<Hint>) {
        let Self { pipeline, definition, request, key, stamp, mut urls, tags } = self;
        let node = &pipeline.node;
        let now = node.cache.clock.now_ms();
        let previous = node.hints.get(&key, &definition, &node.cache.store, now);
        let visitor = network_of(request.peer.ip().to_canonical(), 32, 64);
        let is_other_visitor = previous.as_ref().is_some_and(|page| page.visitor != visitor);

        let mut links = Vec::new();
        for Hint { value, preloaded_url } in found {
            let mut asset =
                preloaded_url.map_or(Asset::Foreign, |url| Asset::at(&url, &pipeline, &request.head));
            match &asset {
                Asset::Guarded => continue,
                Asset::Open(ask) => urls.push(ask.key.url.clone()),
                Asset::Foreign => {}
            }
            let seen = previous.as_ref().and_then(|page| page.links.iter().find(|link| link.value == value));
            let is_confirmed = match seen {
                Some(seen) if seen.is_confirmed || is_other_visitor => true,
                Some(_) => asset.is_stored_for_everybody(&node.cache).await,
                None => false,
            };
            links.push(SeenLink { value, is_confirmed });
        }

        let samples = previous.map_or(1, |page| page.samples.saturating_add(1));
        let definition = Arc::downgrade(&definition);
        let page = Page { definition, stamp, urls, tags, links, visitor, sampled_ms: now, samples };
        node.hints.insert(key, page, now);
    }
}
