//! What a visitor's request must pass when it is about to leave the cache: limits on misses, challenges, the firewall, and shedding.

use std::sync::Arc;

use futures_util::FutureExt;
use http::StatusCode;
use starling_base::handler::RequestBody;
use starling_cache::{Ask, Departure, Gate, Permission};
use starling_proto::FieldList;
use starling_service::{rules::Decision, service::Service, synthetic::Synthetic};

use crate::{
    hints::navigation::Navigation,
    invalidation::Written,
    limits::overload::Admitted,
    pipeline::Pipeline,
    rules::{checks::Checks, firewall},
};

pub struct VisitorGate<'a> {
    pipeline: &'a Arc<Pipeline>,
    decision: &'a mut Decision,
    body: Option<RequestBody>,
    passed: Passed,
    /// The request's place among the node's misses.
    pub admitted: Option<Admitted>,
    /// The service whose early hints the request gets before its first fetch.
    pub hints_of: Option<&'a Arc<Service>>,
    pub navigation: Option<Box<Navigation>>,
}

#[derive(PartialEq)]
enum Passed {
    Nothing,
    /// The firewall has seen the request, or need not.
    Firewall,
    All,
}

impl<'a> VisitorGate<'a> {
    pub fn new(
        pipeline: &'a Arc<Pipeline>,
        ask: &Ask,
        decision: &'a mut Decision,
        body: RequestBody,
    ) -> Self {
        let passed =
            if firewall::inspects(&ask.service, decision.waf) { Passed::Nothing } else { Passed::Firewall };
        Self {
            pipeline,
            decision,
            body: Some(body),
            passed,
            admitted: None,
            hints_of: None,
            navigation: None,
        }
    }

    async fn admit_miss(&mut self, ask: &Ask, departure: Departure) -> Result<(), Box<Synthetic>> {
        let node = &self.pipeline.node;
        if self.decision.checks.iter().any(|check| check.is_of_miss) {
            let protection = &Arc::clone(&self.pipeline.current.load().protection);
            let checks =
                Checks { node, protection, service: &ask.service, decision: self.decision, is_miss: true };
            Box::pin(checks.run(&ask.request)).await?;
        }
        if self.passed == Passed::Nothing {
            Box::pin(self.inspect(ask)).await?;
        }
        self.passed = Passed::All;

        // A request that joins a fetch adds no work.
        if departure == Departure::Miss || !node.cache.is_fetching(&ask.key.key) {
            let client = ask.request.peer.ip();
            self.admitted =
                Some(node.overload.admit_miss(&node.cache, &node.limiter, &ask.service, client)?);
        }
        Ok(())
    }

    async fn inspect(&mut self, ask: &Ask) -> Result<(), Box<Synthetic>> {
        self.passed = Passed::Firewall;
        let Some(outgoing) = firewall::outgoing(ask, self.decision.waf) else { return Ok(()) };
        // Only a request that bypasses the cache takes its body along.
        let body = if ask.bypass.is_some() { self.body.as_mut() } else { None };
        let inspected =
            self.pipeline.node.firewall.inspect(outgoing, body, &mut self.decision.inspected).await;
        inspected.map_err(|refusal| {
            let text = format!("{}; its request id is {}", refusal.text, ask.requester.request_id);
            Box::new(Synthetic::new(refusal.status, refusal.reason, text))
        })
    }
}

impl Gate for VisitorGate<'_> {
    fn is_closed(&self, departure: Departure) -> bool {
        match departure {
            Departure::Revalidation => self.passed == Passed::Nothing,
            Departure::SharedMiss | Departure::Miss => self.passed != Passed::All,
        }
    }

    async fn admit(&mut self, ask: &Ask, departure: Departure) -> Result<(), Box<Synthetic>> {
        if departure == Departure::Revalidation {
            return Box::pin(self.inspect(ask)).await;
        }
        let admitted = self.admit_miss(ask, departure).await;
        if admitted.is_err() {
            self.pipeline.node.cache.turns.note_excess();
        }
        admitted
    }

    fn note_fetch(&mut self, ask: &Ask) {
        if let Some(definition) = self.hints_of.take() {
            self.navigation = Navigation::begin(self.pipeline, definition, ask, self.decision);
        }
    }

    fn may_stop_miss(&self, ask: &Ask) -> bool {
        self.decision.checks.iter().any(|check| check.is_of_miss)
            || ask.service.settings.waf.is_some()
            || ask.service.pool.queue_percent() > 0
            || self.pipeline.node.overload.level() > 0.0
    }

    fn for_gaps(&self, ask: &Ask) -> Option<Permission> {
        if self.passed != Passed::Nothing {
            return None;
        }
        let outgoing = firewall::outgoing(ask, self.decision.waf)?;
        let pipeline = Arc::clone(self.pipeline);
        let inspect = async move {
            pipeline.node.firewall.inspect(outgoing, None, &mut None).await.map_err(|refusal| refusal.reason)
        };
        Some(inspect.boxed())
    }

    fn take_body(&mut self) -> Option<RequestBody> {
        self.body.take()
    }

    async fn note_write(&mut self, ask: &Ask, status: StatusCode, fields: &FieldList) {
        let written = Written { ask, asked_target: self.decision.asked_target(&ask.request), status, fields };
        self.pipeline.node.invalidate(&self.pipeline.current.load_full(), written).await;
    }
}
