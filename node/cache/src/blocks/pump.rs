//! Writes a response into a body: all of it, or as far as readers claim it.
//!
//! The first response stays open while it is useful: it has a grown congestion window, and outlasts a change of the
//! file. It gives way to another fetch only once that has brought bytes.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use starling_base::access_log::without_query;
use starling_service::{RoutedRequest, service::Service};
use starling_store::{BodyWriter, Object};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep},
};

use super::joining::Repeatable;
use crate::{downloads::Download, reply::ReplyBody, state::Cache, upstream::Upstream};

/// A response takes one of the node's places for waiting fills once it has waited this long in all.
const GRACE: Duration = Duration::from_secs(1);
/// A response that can be requested again is closed when its readers have paused for this long.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// So short a rest is read even without readers, which keeps the connection.
const REST_BYTES_MAX: u64 = 1 << 20;

/// The body differs from its digest or its head, so the bytes that have arrived cannot be trusted either.
pub const BAD_RESPONSE: &str = "bad-response";
const STORE_FAILED: &str = "store-failed";

pub struct Pump {
    cache: Arc<Cache>,
    service: Arc<Service>,
    object: Arc<Object>,
    writer: BodyWriter,
    body: ReplyBody,
    /// The bytes that `body` has yet to bring. They include the writer's range.
    rest: Range<u64>,
    repeatable: Repeatable,
    /// Set for a first response that blocks may continue.
    download: Option<Arc<Download>>,
    request_id: u64,
}

#[derive(Default)]
struct Waiting {
    total: Duration,
    place: Option<OwnedSemaphorePermit>,
}

impl Pump {
    pub fn new(
        upstream: &Upstream,
        request: &RoutedRequest,
        object: Arc<Object>,
        writer: BodyWriter,
        body: ReplyBody,
        rest: Range<u64>,
    ) -> Self {
        Self {
            cache: Arc::clone(&upstream.cache),
            service: Arc::clone(&upstream.service),
            repeatable: Repeatable::of(&upstream.service, request, &object.head),
            object,
            writer,
            body,
            rest,
            download: None,
            request_id: upstream.request_id(),
        }
    }

    pub fn with_download(self, download: Option<Arc<Download>>) -> Self {
        Self { download, ..self }
    }

    pub async fn run(mut self) {
        let failure = self.copy().await.err();
        if failure.is_some_and(|why| why != STORE_FAILED) {
            avoid_server(&self.cache, self.object.body.id(), &self.body);
        }
        if let Some(download) = &self.download {
            self.cache.downloads.end_response(download);
        }
        drop(self.body);
        if let Some(why) = failure {
            tracing::debug!(
                why,
                url = without_query(&self.object.url),
                request_id = self.request_id,
                "a fill ended early"
            );
        }
        if failure == Some(BAD_RESPONSE) {
            self.writer.mark_corrupt();
            self.cache.store.remove(&self.object).await;
        }
        self.writer.stop(failure).await;
    }

    async fn copy(&mut self) -> Result<(), &'static str> {
        let mut chunk = Bytes::new();
        let mut waiting = Waiting::default();
        let mut has_noted_loss = false;
        let block_bytes = self.cache.store.slice_bytes();
        while let Some(room) = self.writer.room() {
            // A reader leaves as soon as it has its bytes, but peers ask for whole blocks. So a block that has begun is
            // completed, or its last bytes would cost the origin a request of their own.
            let block_rest_bytes = block_bytes - self.writer.position() % block_bytes;
            let may_leave =
                block_rest_bytes == block_bytes && self.rest.end - self.rest.start > REST_BYTES_MAX;
            if room == 0 {
                if !self.wait_for_claim(&mut waiting).await {
                    return Ok(());
                }
            } else if chunk.is_empty() {
                chunk = tokio::select! {
                    biased;
                    () = deserted(&self.writer, self.download.as_deref()), if may_leave => return Ok(()),
                    next = self.body.next() => next.ok_or(BAD_RESPONSE)?.map_err(|error| error.why)?,
                };
                if !has_noted_loss && matches!(&self.body, ReplyBody::Origin(body) if body.loses_packets()) {
                    has_noted_loss = true;
                    self.writer.note_packet_loss();
                }
                let unwanted = (self.writer.position() - self.rest.start).min(chunk.len() as u64);
                self.rest.start += chunk.len() as u64;
                if self.rest.start > self.rest.end {
                    return Err(BAD_RESPONSE);
                }
                chunk = chunk.slice(unwanted as usize..);
            } else if may_leave && deserted(&self.writer, self.download.as_deref()).now_or_never().is_some() {
                return Ok(());
            } else {
                let claimed = chunk.split_to(room.min(block_rest_bytes).min(chunk.len() as u64) as usize);
                self.writer.push(claimed).await.map_err(|_| STORE_FAILED)?;
            }
        }
        // Only a response that is read to its end frees its connection.
        while self.rest.is_empty()
            && let Some(more) = self.body.next().await
        {
            if !more.map_err(|error| error.why)?.is_empty() {
                return Err(BAD_RESPONSE);
            }
        }
        Ok(())
    }

    /// Returns whether the response is still worth its connection.
    async fn wait_for_claim(&self, waiting: &mut Waiting) -> bool {
        let since = Instant::now();
        let before = waiting.total;
        loop {
            let is_claimed = tokio::select! {
                biased;
                () = self.writer.claimed() => true,
                () = deserted(&self.writer, self.download.as_deref()) => return false,
                () = sleep(GRACE) => false,
            };
            waiting.total = before + since.elapsed();
            if waiting.total >= GRACE && !self.hold_place(waiting) {
                return false;
            }
            if is_claimed || !self.may_pause(since.elapsed()) {
                return is_claimed;
            }
        }
    }

    /// Takes or keeps a place among the responses that wait for slow readers. Returns whether this one may wait.
    fn hold_place(&self, waiting: &mut Waiting) -> bool {
        let places = match self.repeatable {
            Repeatable::Yes if self.service.pool.is_saturated() => return false,
            Repeatable::Yes => &self.cache.waiting_fills,
            Repeatable::Perhaps => &self.cache.waiting_fills_with_token,
            Repeatable::No => return true,
        };
        if waiting.place.is_none() {
            waiting.place = Arc::clone(places).try_acquire_owned().ok();
        }
        waiting.place.is_some()
    }

    fn may_pause(&self, paused: Duration) -> bool {
        if self.writer.is_followed() {
            return self.repeatable != Repeatable::Yes || paused < PAUSE_MAX;
        }
        let is_stopping = self.cache.background.tasks.is_closed();
        self.download.as_deref().is_some_and(Download::awaits_blocks) && paused < PAUSE_MAX && !is_stopping
    }
}

/// Waits until all readers have left. A download in blocks has no reader between two blocks, so that does not end it.
async fn deserted(writer: &BodyWriter, download: Option<&Download>) {
    writer.deserted().await;
    if download.is_some_and(Download::awaits_blocks) {
        std::future::pending::<()>().await;
    }
}

/// The rest of a body that a server has broken off is asked for at another one.
fn avoid_server(cache: &Cache, body_id: u64, broken: &ReplyBody) {
    if let Some(server) = broken.server() {
        cache.whereabouts.avoid(body_id, server);
    }
}

/// Copies all of a body into the store, with back-pressure.
pub async fn pump(
    cache: Arc<Cache>,
    body_id: u64,
    mut body: ReplyBody,
    mut writer: BodyWriter,
    request_id: u64,
) {
    while let Some(chunk) = body.next().await {
        let pushed = match chunk {
            Ok(_) if writer.is_abandoned() => return writer.abort("abandoned"),
            Ok(chunk) => writer.push(chunk).await,
            Err(error) => {
                tracing::debug!(%error, request_id, "a fill ended early");
                avoid_server(&cache, body_id, &body);
                // Only readers that have begun learn the reason.
                tokio::task::yield_now().await;
                if error.why == BAD_RESPONSE {
                    writer.mark_corrupt();
                }
                writer.abort(error.why);
                return;
            }
        };
        if let Err(error) = pushed {
            tracing::debug!(%error, request_id, "a fill was aborted");
            return;
        }
    }
    if let Err(error) = writer.finish().await {
        tracing::debug!(%error, request_id, "a fill could not be completed");
    }
}
