//! Slows the bodies of responses to the rates of their rules and of the node.
//!
//! It wraps the body at the one exit, so it holds for all versions of HTTP, and for hits and misses. A body is read only as
//! fast as it leaves.

use std::{
    os::unix::fs::FileExt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Method, StatusCode};
use starling_base::{
    handler::{BodyError, ClientBody},
    metrics::counters,
};
use starling_cache::Delivery;
use starling_rules::bandwidth::{Allowance, Download, Meters, PIECE_BYTES_MAX};
use starling_service::{Caller, synthetic::Synthetic};
use tokio::{sync::oneshot, time::Instant};

use super::limiter::RATE_LIMIT;

/// The keys of rules are hashes.
const KEY_OF_NODE: u64 = 1;

counters! {
    pub struct PacerCounters {}

    /// Body bytes that had to wait for a rule's [`bandwidth`](protection.md#bandwidth) or for `limits.output_rate_max`.
    counter starling_bandwidth_delayed_bytes_total { delayed_bytes }
    /// Requests that were refused because they exceeded `parallel` in a rule's `bandwidth`.
    counter starling_bandwidth_refused_total { refused }
}

pub struct Pacer {
    meters: Meters,
    started: Instant,
    /// 0 stands for no limit.
    pub output_rate_max: AtomicU64,
    pub counters: Arc<PacerCounters>,
}

struct Paced {
    body: ClientBody,
    /// What was read of the body and has not left.
    rest: Bytes,
    sent_bytes: u64,
    /// The node's own comes last, so that a piece which waits for a rule takes nothing of it.
    downloads: Vec<Download>,
    trailers: Option<oneshot::Sender<HeaderMap>>,
    started: Instant,
    counters: Arc<PacerCounters>,
}

impl Default for Pacer {
    fn default() -> Self {
        let (meters, output_rate_max, counters) = Default::default();
        Self { meters, started: Instant::now(), output_rate_max, counters }
    }
}

impl Pacer {
    #[inline]
    pub fn is_capped(&self) -> bool {
        self.output_rate_max.load(Relaxed) != 0
    }

    #[inline(never)]
    pub fn admit(&self, key: u64, allowance: Allowance) -> Result<Box<Download>, Box<Synthetic>> {
        self.meters.begin(key, allowance, self.started.elapsed()).map(Box::new).ok_or_else(|| {
            self.counters.refused.increment();
            let text = "too many downloads at once; try again later";
            Box::new(Synthetic::new(StatusCode::TOO_MANY_REQUESTS, RATE_LIMIT, text).retry_after(1))
        })
    }

    #[inline(never)]
    pub fn pace(
        &self,
        delivery: &mut Delivery,
        mut downloads: Vec<Download>,
        method: &Method,
        caller: Caller,
    ) {
        let bytes = delivery.body.bytes();
        if method == Method::HEAD || delivery.status == StatusCode::SWITCHING_PROTOCOLS || bytes == Some(0) {
            return;
        }
        let (now, rate) = (self.started.elapsed(), self.output_rate_max.load(Relaxed));
        if rate != 0 && caller == Caller::Client {
            downloads.extend(self.meters.begin(
                KEY_OF_NODE,
                Allowance { rate: Some(rate), ..Allowance::default() },
                now,
            ));
        }
        // A short body that need not wait still leaves in one write with its head.
        let short = bytes.filter(|bytes| delivery.body.is_full() && *bytes <= PIECE_BYTES_MAX as u64);
        if downloads
            .iter_mut()
            .all(|one| short.is_some_and(|bytes| one.reserve(bytes as usize, now).is_zero()))
        {
            return downloads.iter_mut().for_each(Download::sent);
        }
        // The client may never read, and must hold no part of the rate then.
        downloads.iter_mut().for_each(|one| _ = one.reserve(0, now));
        let body = std::mem::replace(&mut delivery.body, ClientBody::empty());
        let (trailers, receiver) = body.may_have_trailers().then(oneshot::channel).unzip();
        let (started, counters) = (self.started, Arc::clone(&self.counters));
        let paced = Paced { body, rest: Bytes::new(), sent_bytes: 0, downloads, trailers, started, counters };
        let pieces = stream::try_unfold(paced, |mut paced| async move {
            Ok(paced.next().await?.map(|piece| (piece, paced)))
        });
        delivery.body =
            receiver.into_iter().fold(ClientBody::stream(pieces.boxed(), bytes), ClientBody::with_trailers);
    }
}

impl Paced {
    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        while self.rest.is_empty() {
            let Some(more) = self.read().await? else {
                if let Some((sender, trailers)) = self.trailers.take().zip(self.body.take_trailers()) {
                    // The client may not want them.
                    let _ = sender.send(trailers);
                }
                return Ok(None);
            };
            self.rest = more;
        }
        let bytes = self.downloads.iter().map(Download::piece_bytes).fold(self.rest.len(), usize::min);
        let mut is_delayed = false;
        for download in &mut self.downloads {
            let wait = download.reserve(bytes, self.started.elapsed());
            if !wait.is_zero() {
                is_delayed = true;
                tokio::time::sleep(wait).await;
            }
        }
        if is_delayed {
            self.counters.delayed_bytes.add(bytes as u64);
        }
        self.downloads.iter_mut().for_each(Download::sent);
        self.sent_bytes += bytes as u64;
        // A client that has the last byte must find its place free.
        if self.body.bytes() == Some(self.sent_bytes) {
            self.downloads.clear();
        }
        Ok(Some(self.rest.split_to(bytes)))
    }

    async fn read(&mut self) -> Result<Option<Bytes>, BodyError> {
        let Some((file, part)) = self.body.as_file_part() else { return self.body.next().await.transpose() };
        // Such a file is in memory, so this does not block.
        let at = part.start + self.sent_bytes;
        let mut piece = vec![0; (part.end - at).min(PIECE_BYTES_MAX as u64) as usize];
        file.read_exact_at(&mut piece, at).map_err(|error| BodyError(error.to_string().into()))?;
        Ok((!piece.is_empty()).then(|| piece.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, time::Duration};

    use futures_util::{FutureExt, future::join_all};

    use super::*;

    const LIMIT: Allowance = Allowance { rate: Some(100_000), burst_bytes: 200_000, parallel: None };

    fn paced(pacer: &Pacer, key: u64, body: ClientBody) -> ClientBody {
        let mut delivery = Delivery { body, ..Synthetic::new(StatusCode::OK, "", "").into() };
        pacer.pace(&mut delivery, vec![*pacer.admit(key, LIMIT).ok().unwrap()], &Method::GET, Caller::Client);
        delivery.body
    }

    async fn read(body: &mut ClientBody) -> Vec<u8> {
        let mut all = Vec::new();
        while let Some(piece) = body.next().await {
            all.extend_from_slice(&piece.unwrap());
        }
        all
    }

    fn zeros(bytes: usize) -> ClientBody {
        ClientBody::full(vec![0; bytes].into())
    }

    /// The seconds of virtual time that downloads with these keys take side by side.
    async fn seconds(pacer: &Pacer, keys: &[u64], bytes: usize) -> Vec<f64> {
        let start = Instant::now();
        join_all(keys.iter().map(|key| async move {
            assert_eq!(read(&mut paced(pacer, *key, zeros(bytes))).await.len(), bytes);
            start.elapsed().as_secs_f64().round()
        }))
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn the_downloads_of_a_key_share_its_burst_and_its_rate() {
        let pacer = Pacer::default();
        assert_eq!(seconds(&pacer, &[7], 200_000).await, [0.0]);
        assert_eq!(seconds(&pacer, &[7, 7, 8], 500_000).await, [10.0, 10.0, 3.0]);
        assert_eq!(seconds(&pacer, &[7; 300], 1_000).await.last(), Some(&3.0), "short bodies count too");
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(seconds(&pacer, &[7], 500_000).await, [3.0]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_lower_of_a_rule_and_the_cap_holds() {
        let pacer = Pacer { output_rate_max: 150_000.into(), ..Pacer::default() };
        assert_eq!(seconds(&pacer, &[6], 1_200_000).await, [10.0]);
        assert_eq!(seconds(&pacer, &[7, 8, 9], 500_000).await, [10.0; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_pause_or_leave_take_nothing_from_others() {
        let pacer = Pacer::default();
        seconds(&pacer, &[7], 200_000).await;
        let _paused: Vec<_> = (0..50).map(|_| paced(&pacer, 7, zeros(50_000))).collect();
        for _ in 0..1_000 {
            assert!(paced(&pacer, 7, zeros(50_000)).next().now_or_never().is_none());
        }
        assert_eq!(seconds(&pacer, &[7], 100_000).await, [1.0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_part_of_a_file_and_trailers_pass() {
        let (mut file, bytes) = (tempfile::tempfile().unwrap(), b"0123456".repeat(50_000));
        file.write_all(&bytes).unwrap();
        let (sender, trailers) = oneshot::channel();
        sender.send(HeaderMap::new()).unwrap();
        let mut body = paced(
            &Pacer::default(),
            7,
            ClientBody::file_part(file.into(), 3..300_000).with_trailers(trailers),
        );
        assert!(read(&mut body).await == bytes[3..300_000] && body.take_trailers().is_some());
    }
}
