//! What a client's request must pass when it is about to leave the cache: limits on misses, challenges, the firewall, and
//! shedding.

use super::{RequestContext, Step};
use crate::{overload::Admitted, rules::checks::Checks, synthetic::Synthetic, types::RequestBody};

impl Step {
    /// A shared revalidation does not count, since clients cannot cause more of them.
    pub(crate) fn leaves_cache(&self) -> bool {
        matches!(
            self,
            Self::Fetch(None, _)
                | Self::Complete(..)
                | Self::FetchAlone(..)
                | Self::AsSent(..)
                | Self::Pass(..)
        )
    }

    /// The status that came from upstream, if this step ends the request.
    pub(super) fn status(&self) -> Option<u16> {
        match self {
            Self::Deliver(object, _) => Some(object.head.status),
            Self::Uncacheable(reply, _) => Some(reply.status.as_u16()),
            Self::Synthetic(answer) => Some(answer.status.as_u16()),
            _ => None,
        }
    }
}

impl RequestContext {
    pub(super) async fn admit(
        &mut self,
        step: &Step,
        body: &mut Option<RequestBody>,
    ) -> Result<Option<Admitted>, Box<Synthetic>> {
        self.is_admitted = true;
        let Self { shared, service, request, decision, .. } = self;
        if !decision.checks.is_empty() {
            let mut checks = Checks { shared, service, decision, is_miss: true };
            let progress = checks.start(request, 0);
            Box::pin(checks.finish(request, progress)).await?;
        }
        if self.awaits_inspection() {
            Box::pin(self.inspect(body)).await?;
        }
        let Self { shared, service, request, key, .. } = self;
        // A request that joins a fetch adds no work.
        if matches!(step, Step::Fetch(..)) && shared.fills.has(&key.key) {
            return Ok(None);
        }
        shared.admit_miss(service, request.peer.ip()).map(Some)
    }
}
