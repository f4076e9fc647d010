//! What a service's guards and logs mean for the files that were deployed with a function.

use std::sync::Arc;

use futures_util::{FutureExt, future::BoxFuture};
use http::StatusCode;
use starling_base::handler::{Request, RequestBody, Response};
use starling_cache::Exchange;
use starling_outcomes::cache_result::CacheResult;
use starling_service::{Action, Caller, Context, RoutedRequest, route, rules::Decision};

use super::call::Call;
use crate::{
    check::ASSET,
    exit::context::Exit,
    rules::checks::Checks,
    subrequest::parent::{Recipient, Sender},
};

impl Call {
    /// Lets the guards judge the visitor under the name of a file, and returns what the visitor gets instead of it. An alias
    /// follows from the visitor's own path, as `/login.html` does from `/login`.
    pub fn refusal(self: &Arc<Self>, target: String, is_alias: bool) -> BoxFuture<'static, Option<Response>> {
        Arc::clone(self).judge(target, is_alias).boxed()
    }

    /// Logs the call as a hit of a file, if its response has this status.
    pub fn note_asset(&self, status: StatusCode) {
        let result =
            CacheResult { detail: Some(ASSET), has_own_body: true, ..self.parent.node().cache.hit() };
        let gathered = &mut *self.parent.gathered.lock();
        gathered.last = Some((status, result, None));
        gathered.ingredients.is_unfit = true;
    }

    async fn judge(self: Arc<Self>, target: String, is_alias: bool) -> Option<Response> {
        let Self { parent, service, .. } = &*self;
        let node = parent.node();
        let protection = &parent.pipeline.protection();
        let has_others = protection.functions.get(&*service.name).is_some_and(|all| all.len() > 1);
        if parent.caller != Caller::Function || !(service.rules.judges_names || has_others) {
            return None;
        }
        let named = Request { target, body_bytes: Some(0), ..self.request.clone() };
        let mut request = RoutedRequest::from(if is_alias { self.request.clone() } else { named.clone() });
        let cx = Context { visitor: Some(&parent.visitor), ..Context::new(protection, parent.caller) };
        let mut decision = Decision::default();
        let (refusal, key) = loop {
            if is_alias {
                decision.add_alias(&named.target);
            }
            let routed = route(service, &cx, &mut request, &mut decision);
            let checks = Checks { node, protection, service, decision: &mut decision, is_miss: false };
            if let Err(refusal) = checks.run(&parent.visitor.request).await {
                break (refusal, routed.key);
            }
            match routed.action {
                Action::Identify => decision.restart(&mut request),
                Action::Answer(answer) if decision.is_refused(service) || answer.status.is_server_error() => {
                    break (answer, routed.key);
                }
                // That function may protect the name.
                Action::Function(_) => return Some(self.fetch(named, RequestBody::default()).await),
                _ => {
                    parent.note_guards(&decision);
                    return None;
                }
            }
        };
        let recipient = Recipient::Parent(Arc::clone(parent));
        let mut sender = Sender { caller: parent.caller, recipient, has_shortcuts: false };
        let exchange = Exchange { cache: &node.cache, service, request: &request, key: &key };
        let exit = Exit::of(node, protection, exchange, &parent.requester);
        Some(exit.finish((*refusal).into(), &mut decision, &mut sender))
    }
}
