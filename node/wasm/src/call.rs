//! One call of a component, and its CPU time.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use futures_util::StreamExt;
use starling_worker::{
    Body, CONSOLE_BYTES_MAX, Call, Failure, FromWorker, Id, QUEUE_TIMEOUT, Response, sandbox,
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use wasmtime::{Result, Store, format_err};
use wasmtime_wasi_http::{WasiHttpView, p2::bindings::http::types::Scheme};

use crate::{
    Loaded, Worker,
    environment::{Environment, OutOfMemory, chunks, from_node, length, to_map},
};

pub async fn run(worker: Arc<Worker>, call: Call, aborted: CancellationToken) {
    let (id, mut cpu) = (call.id, Duration::ZERO);
    let loaded = worker.programs.lock().get(&call.program).cloned();
    let failure = match loaded.filter(|_| sandbox::uptime() <= call.sent_at + QUEUE_TIMEOUT) {
        None => Some((Failure::Overload, "the worker is busy with earlier calls".to_owned())),
        Some(loaded) => {
            let limit = Duration::from_millis(loaded.program.cpu_ms);
            let served = metered(serve(&worker, &loaded, call), &mut cpu, limit);
            match aborted.run_until_cancelled(served).await {
                None | Some(Some(Ok(()))) => None,
                Some(None) => {
                    Some((Failure::Cpu, format!("the call has exceeded its CPU time of {limit:?}")))
                }
                Some(Some(Err(error))) if error.is::<OutOfMemory>() => {
                    Some((Failure::Memory, OutOfMemory.to_string()))
                }
                Some(Some(Err(error))) => Some((Failure::Exception, describe(&error))),
            }
        }
    };
    if let Some((failure, why)) = failure {
        worker.channel.send(&FromWorker::Failed(id, failure, why));
    }
    worker.calls.lock().remove(&id);
    worker.channel.send(&FromWorker::Done { call: id, cpu_us: cpu.as_micros() as u64 });
}

/// The cause first, and then where it happened.
pub fn describe(error: &wasmtime::Error) -> String {
    let mut causes: Vec<_> = error.chain().map(ToString::to_string).collect();
    causes.reverse();
    causes.join("\n").chars().take(CONSOLE_BYTES_MAX / 2).collect()
}

/// Adds the CPU time of each poll to `used`, and gives up beyond the limit.
async fn metered<T>(work: impl Future<Output = T>, used: &mut Duration, limit: Duration) -> Option<T> {
    let mut work = pin!(work);
    poll_fn(|cx| {
        let (began, polled) = (sandbox::cpu_time(), work.as_mut().poll(cx));
        *used += sandbox::cpu_time() - began;
        if polled.is_pending() && *used > limit { Poll::Ready(None) } else { polled.map(Some) }
    })
    .await
}

async fn serve(worker: &Arc<Worker>, loaded: &Loaded, Call { id, request, .. }: Call) -> Result<()> {
    let mut store = Store::new(loaded.proxy.engine(), Environment::new(worker, id, &loaded.program));
    store.limiter(|environment| &mut environment.memory);
    store.set_epoch_deadline(1);
    store.epoch_deadline_async_yield_and_update(1);
    let scheme = if request.url.starts_with("https:") { Scheme::Https } else { Scheme::Http };
    let mut incoming = http::Request::builder()
        .method(&*request.method)
        .uri(request.url)
        .body(from_node(worker, request.body))?;
    *incoming.headers_mut() = to_map(&request.fields);
    let (sender, response) = oneshot::channel();
    let incoming = store.data_mut().http().new_incoming_request(scheme, incoming)?;
    let outparam = store.data_mut().http().new_response_outparam(sender)?;
    let handle = async move {
        let proxy = loaded.proxy.instantiate_async(&mut store).await?;
        proxy.wasi_http_incoming_handler().call_handle(&mut store, incoming, outparam).await
    };
    let respond = async {
        let response = response.await.map_err(|_| format_err!("the component has set no response"))?;
        send(worker, id, response.map_err(|code| format_err!("the component answers with {code}"))?).await;
        Ok(())
    };
    // A trap also drops the response, and is the better message.
    tokio::try_join!(biased; handle, respond).map(drop)
}

/// Returns when the node has read or dropped the body.
async fn send(worker: &Worker, call: Id, response: http::Response<wasmtime_wasi_http::WasiBody>) {
    let ((head, body), (held, dropped)) = (response.into_parts(), oneshot::channel::<()>());
    let body = Body::Served(
        worker.channel.serve(chunks(body).inspect(move |_| _ = &held).boxed()),
        length(&head.headers),
    );
    let response = Response { status: head.status.as_u16(), fields: head.headers.iter().collect(), body };
    worker.channel.send(&FromWorker::Respond(call, response));
    // Nothing is ever sent.
    let _ = dropped.await;
}
