//! Hands a client's request to the firewall before any of it reaches the origin.

use std::sync::Arc;

use starling_firewall::{Firewall, Mode, Outgoing};

use super::{RequestContext, Step};
use crate::{Edge, synthetic::Synthetic, types::RequestBody};

impl Edge {
    pub fn firewall(&self) -> &Firewall {
        &self.0.firewall
    }
}

impl RequestContext {
    /// The request as the firewall takes it, unless it needs no inspection or has had it.
    pub fn uninspected(&self) -> Option<Outgoing> {
        let settings = self.service.settings.waf.as_ref().filter(|_| self.awaits_inspection())?;
        Some(Outgoing {
            service: Arc::clone(&self.service.name),
            settings: Arc::clone(settings),
            application: self.service.settings.preset,
            mode: settings.mode.min(self.decision.waf),
            request: Arc::new(self.request.head.clone()),
            target: self.request.origin_target().to_owned(),
            request_id: self.requester.request_id,
        })
    }

    pub(super) fn awaits_inspection(&self) -> bool {
        !self.is_inspected && self.service.settings.waf.is_some() && self.decision.waf != Mode::Off
    }

    /// A revalidation carries the client's fields too.
    pub(super) fn reaches_origin(&self, step: &Step) -> bool {
        matches!(step, Step::Fetch(..) | Step::Inspect(_)) || step.leaves_cache()
    }

    pub(super) async fn inspect(&mut self, body: &mut Option<RequestBody>) -> Result<(), Box<Synthetic>> {
        let Some(outgoing) = self.uninspected() else { return Ok(()) };
        self.is_inspected = true;
        // Only a request that bypasses the cache takes its body along.
        let body = body.as_mut().filter(|_| self.bypass.is_some());
        let inspected = self.shared.firewall.inspect(outgoing, body, &mut self.decision.inspected).await;
        inspected.map_err(|refusal| {
            let text = format!("{}; its request id is {}", refusal.text, self.requester.request_id);
            Box::new(Synthetic::new(refusal.status, refusal.reason, text))
        })
    }
}
