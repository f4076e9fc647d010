//! Work on an object that no request waits for. Each of these takes [`Want::Nothing`](crate::Want::Nothing).

use std::sync::Arc;

use http::header::CONTENT_ENCODING;
use starling_outcomes::cache_result::Outcome;
use starling_proto::{NodeId, cache::reuse::FetchReason, purge::Purged};
use starling_store::Object;

use super::{
    encode::{self, Unmade},
    state::{Query, Step},
};
use crate::{ask::Ask, collapse::Part, fill::state::FillResult, state::Cache};

/// The owner compresses a body up to this length for its peers.
const COMPRESSED_BYTES_MAX: u64 = 512 << 10;

impl Cache {
    /// Revalidates an object through the tiers before it expires, and returns whether it now lasts longer.
    pub async fn refresh(self: &Arc<Self>, mut ask: Ask, stored: Arc<Object>) -> bool {
        Arc::make_mut(&mut ask.request).notes.is_refresh = true;
        let now_ms = self.clock.now_ms();
        let ttl_ms = stored.head.ttl_ms(now_ms);
        let step = Query::new(self, &mut ask).fetch(Some(stored), FetchReason::Stale).await;
        let Step::Deliver(object, result) = step else { return false };
        // Any hop may fall back to the response that it has.
        result.outcome != Outcome::Stale && object.head.ttl_ms(now_ms) > ttl_ms
    }

    /// Fills from the cache of `holder` alone, and waits for the body. No client joins this fetch, since it may fail.
    pub async fn copy(
        self: &Arc<Self>,
        mut ask: Ask,
        stored: Option<Arc<Object>>,
        holder: NodeId,
    ) -> Option<Arc<Object>> {
        let query = Query::new(self, &mut ask);
        let fill = query.fill(stored, Part::Whole, query.upstream(0).only_cache_of(holder));
        let FillResult::Shared(outcome, _) = fill.alone().await else { return None };
        let object = outcome.object()?;
        let mut reader = object.body.reader(0..object.body.total().unwrap_or(u64::MAX));
        while reader.next().await.ok()?.is_some() {}
        (self.store.purged(object) == Purged::No).then(|| Arc::clone(object))
    }

    /// Stores the body in the coding that a lookup lacked, so that the PoP compresses it once and the next lookup finds it.
    #[starling_base::boxed]
    pub async fn compress(self: Arc<Self>, mut ask: Ask) {
        let mut query = Query::new(&self, &mut ask);
        let Some(object) = query.find_servable().await else { return };
        // The response may have been replaced since the lookup.
        if !object.head.headers.has(&CONTENT_ENCODING)
            && object.body.total().is_some_and(|total| total <= COMPRESSED_BYTES_MAX)
            && let Some(wish) = query.exchange().wish()
            && let Err(Unmade(coding)) = encode::find(query.exchange(), &object, wish)
        {
            encode::make(&self, &object, coding, query.refill(None)).await;
        }
    }
}
