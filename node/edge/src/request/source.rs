//! A request of the node itself, whose result stands in for an origin's response.

use std::sync::Arc;

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use starling_proto::{
    cache::{Decision, reuse::FetchReason},
    purge::Purged,
};
use starling_store::Object;

use super::{End, RequestContext, Step};
use crate::{
    blocks::{FillingReader, Refill},
    pipeline::Delivery,
    upstream::Reply,
};

impl RequestContext {
    /// Gets the response through the cache. It is private if it is not stored, or if a purge calls for its revalidation.
    ///
    /// The future is boxed because the state machine calls this function, too.
    pub fn into_source(mut self) -> BoxFuture<'static, Reply> {
        // The request that needs this one has passed the checks.
        (self.is_admitted, self.is_inspected) = (true, true);
        async move {
            let mut step = self.first_step_for_source().await;
            loop {
                step = match self.run(step, &mut None).await {
                    End::Object(object, _) => match self.reply_from(&object).await {
                        Some(reply) => return reply,
                        None => self.damaged(&object).await,
                    },
                    End::Uncacheable(mut reply, _) => {
                        reply.make_private();
                        return *reply;
                    }
                    End::Synthetic(answer) => {
                        let Delivery { status, fields, mut body, .. } = answer.into();
                        let body = stream::iter(body.take_full().map(Ok)).boxed();
                        return Reply::of_node(&self.shared, status, fields, body);
                    }
                }
            }
        }
        .boxed()
    }

    /// What is derived from a stale object is stale too, so this request waits for the revalidation.
    async fn first_step_for_source(&mut self) -> Step {
        let step = if self.bypass.is_some() { self.first_step() } else { self.lookup().await };
        match step {
            Step::Evaluate(object)
                if matches!(self.decide(&object), Decision::ServeStaleAndRevalidate(_)) =>
            {
                Step::Fetch(Some(object), FetchReason::Stale)
            }
            step => step,
        }
    }

    async fn reply_from(&self, object: &Arc<Object>) -> Option<Reply> {
        let range = 0..object.body.total().unwrap_or(u64::MAX);
        let reader = FillingReader::new(Arc::clone(object), range, Some(Refill::of(self)));
        let body = reader.start().await.ok()?;
        let mut reply = Reply::of_object(&self.shared, object, body);
        // After a hard purge the stamp makes every hop discard the result and fetch again. A private one would be served.
        if matches!(self.exchange().purged(object), Purged::Soft | Purged::Unknown) {
            reply.make_private();
        }
        Some(reply)
    }
}
