//! A client's request, from its head to its response.
//!
//! ```text
//! filters ─► select ─► memory ┊─► disk ─► owner's memory ─► state machine
//!    │                   │    ┊     │          │                 │
//!    ▼                   ▼    ┊     ▼          ▼                 ▼
//!    └───────────────────┴────┊─ deliver ──────┴─────────────────┘
//!          without waiting    ┊   in the connection's or the stream's task
//! ```
//!
//! The three shortcuts serve only what the state machine would, and by the same stages.

use std::{sync::Arc, time::Instant};

use http::StatusCode;
use starling_proto::cache::reuse::FetchReason;

use super::{
    Answer, Delivery, Exchange,
    deliver::{self, Exit},
    filters::challenges,
    select,
};
use crate::{
    Shared,
    cache_result::Path,
    lookup,
    request::{End, RequestContext, Step},
    respond,
    synthetic::Synthetic,
    types::{Begun, Request, RequestBody},
};

/// Takes a request as far as it gets without waiting. Without `has_shortcuts`, the state machine does all the work.
pub fn begin(shared: &Arc<Shared>, mut request: Request, arrived: Instant, has_shortcuts: bool) -> Begun {
    let requester = shared.recorder.identify(&request);
    let entry = shared.request_log.open(&request, &requester, arrived);
    let services = shared.services.load();
    let Some((service, bypass)) = select::route(&services, &request) else {
        let delivery = challenges::answer(shared, &request).unwrap_or_else(|| unknown_host(&request));
        let exit = Exit { shared, service: None, request: &request, requester: &requester, key: None };
        return Begun::Answered(exit.deliver(delivery.by(Path::Fast), entry));
    };
    match service.pipeline.0.iter().find_map(|filter| filter.request(shared, &request)) {
        None => {}
        Some(Answer::Now(delivery)) => {
            let exit =
                Exit { shared, service: Some(service), request: &request, requester: &requester, key: None };
            return Begun::Answered(exit.deliver(delivery.by(Path::Fast), entry));
        }
        Some(Answer::Later(delivery)) => {
            let (shared, service) = (Arc::clone(shared), Arc::clone(service));
            return Begun::later(move |_, _| async move {
                let exit = Exit {
                    shared: &shared,
                    service: Some(&service),
                    request: &request,
                    requester: &requester,
                    key: None,
                };
                exit.deliver(delivery.await, entry)
            });
        }
    }
    let key = select::key(service, &mut request);
    if let Some(mesh) = &shared.mesh {
        mesh.count_request(&key.key, shared.clock.now_ms());
    }
    let has_shortcuts = has_shortcuts && bypass.is_none() && !deliver::is_debugged(Some(service), &request);
    if has_shortcuts {
        let exchange = Exchange::new(shared, service, &request, &key);
        if let Some(hit) = exchange.serve(|| shared.store.held(&key.key)) {
            return Begun::Answered(exchange.exit(&requester).deliver(hit.by(Path::Fast), entry));
        }
    }
    let mut ctx = Box::new(RequestContext::new(
        Arc::clone(shared),
        (Arc::clone(service), bypass),
        request,
        key,
        requester,
    ));
    Begun::later(move |body, interim| async move {
        ctx.interim = Some(interim);
        let delivery = wait(&mut ctx, body, has_shortcuts).await;
        ctx.exchange().exit(&ctx.requester).deliver(delivery, entry)
    })
}

async fn wait(ctx: &mut RequestContext, body: RequestBody, has_shortcuts: bool) -> Delivery {
    let mut step = ctx.first_step();
    if has_shortcuts {
        step = match from_disk(ctx).await {
            Ok(hit) => return hit.by(Path::Disk),
            Err(step) => step,
        };
        if let Step::Fetch(None, reason @ (FetchReason::UriMiss | FetchReason::VaryMiss)) = step
            && let Some(found) = lookup::from_owner(ctx, reason).await
        {
            return found.by(Path::Owner);
        }
    }
    // Its future is several times as large as those of the shortcuts.
    Box::pin(run_state_machine(ctx, step, Some(body))).await
}

async fn run_state_machine(
    ctx: &mut RequestContext,
    mut step: Step,
    mut body: Option<RequestBody>,
) -> Delivery {
    loop {
        step = match ctx.run(step, &mut body).await {
            End::Object(object, result) => match respond::object(ctx, &object, result).await {
                Ok(delivery) => return delivery,
                Err(respond::Unreadable(damaged)) => Box::pin(ctx.damaged(&damaged)).await,
            },
            End::Uncacheable(reply, result) => return respond::uncacheable(ctx, *reply, result),
            End::Synthetic(answer) => return answer.into(),
        }
    }
}

/// Serves an object that memory lacks and the disk has. Otherwise it returns the step after the lookup.
async fn from_disk(ctx: &mut RequestContext) -> Result<Delivery, Step> {
    let (store, key) = (&ctx.shared.store, &ctx.key.key);
    if !store.is_in_memory(key) {
        match store.load(key).await {
            Some(held) => {
                if let Some(hit) = ctx.exchange().serve(|| Some(held)) {
                    return Ok(hit);
                }
            }
            // A fill may have begun during the wait.
            None if store.is_in_memory(key) => {}
            None => {
                store.count_miss();
                return Err(ctx.missing(FetchReason::UriMiss));
            }
        }
    }
    Err(ctx.lookup().await)
}

fn unknown_host(request: &Request) -> Delivery {
    let text = format!("no service answers for `{}`", request.authority);
    Synthetic::new(StatusCode::MISDIRECTED_REQUEST, "unknown-host", text).into()
}
