//! What a component finds around it: its environment, its output, its memory and its way out.

use std::{
    fmt, io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use starling_worker::{Body, CONSOLE_BYTES_MAX, Fields, FromWorker, Id, Program, Request, Stream, Target};
use tokio::{io::AsyncWrite, sync::oneshot};
use wasmtime::{ResourceLimiter, component::ResourceTable};
use wasmtime_wasi::{
    WasiCtx, WasiCtxView, WasiView,
    cli::{IsTerminal, StdoutStream},
};
use wasmtime_wasi_http::{
    Error, RequestOptions, WasiBody, WasiHttpCtx, WasiHttpCtxView, WasiHttpHooks, WasiHttpView,
};

use crate::Worker;

const RESOURCES_MAX: usize = 10_000;
/// The longest URL and fields of a request together.
const HEAD_BYTES_MAX: usize = 160 << 10;

type Pending<T> = Box<dyn Future<Output = Result<T, Error>> + Send>;

pub struct Environment {
    pub memory: Memory,
    table: ResourceTable,
    wasi: WasiCtx,
    http: WasiHttpCtx,
    node: Node,
}

/// The bytes that its memories and tables may still grow by.
pub struct Memory(usize);

#[derive(Debug)]
pub struct OutOfMemory;

/// The way to the node, for one call.
#[derive(Clone)]
struct Node {
    worker: Arc<Worker>,
    call: Id,
    /// The unfinished line of output, and the bytes that were printed.
    output: Arc<Mutex<(Vec<u8>, usize)>>,
}

/// Forgets a fetch whose result nobody waits for.
struct Fetch(Arc<Worker>, Id);

impl Environment {
    pub fn new(worker: &Arc<Worker>, call: Id, program: &Program) -> Self {
        let (node, mut table) =
            (Node { worker: Arc::clone(worker), call, output: Arc::default() }, ResourceTable::new());
        table.set_max_capacity(RESOURCES_MAX);
        let wasi =
            WasiCtx::builder().envs(&program.variables).stdout(node.clone()).stderr(node.clone()).build();
        Self { memory: Memory(program.memory_bytes as usize), table, wasi, http: WasiHttpCtx::new(), node }
    }
}

impl Drop for Environment {
    fn drop(&mut self) {
        if !self.node.output.lock().0.is_empty() {
            self.node.print(b"\n");
        }
    }
}

impl WasiView for Environment {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.wasi, table: &mut self.table }
    }
}

impl WasiHttpView for Environment {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView { ctx: &mut self.http, table: &mut self.table, hooks: &mut self.node }
    }
}

impl ResourceLimiter for Memory {
    fn memory_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        self.0 = self.0.checked_sub(desired - current).ok_or(OutOfMemory)?;
        Ok(true)
    }

    fn table_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        self.memory_growing(0, (desired - current).saturating_mul(size_of::<usize>()), None)
    }
}

impl fmt::Display for OutOfMemory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("the function has exceeded its memory")
    }
}

impl std::error::Error for OutOfMemory {}

impl WasiHttpHooks for Node {
    fn send_request(
        &mut self,
        request: http::Request<WasiBody>,
        _: Option<RequestOptions>,
        _: Pending<()>,
    ) -> Pending<(http::Response<WasiBody>, Pending<()>)> {
        let (node, (head, body)) = (self.clone(), request.into_parts());
        Box::new(async move {
            let (Self { worker, call, .. }, (waiter, response)) = (&node, oneshot::channel());
            let (url, fields) = (head.uri.to_string(), head.headers.iter().collect::<Fields>());
            if url.len() + fields.0.len() + head.method.as_str().len() > HEAD_BYTES_MAX {
                return Err(Error::HttpRequestHeaderSectionSize(None));
            }
            let fetch = Fetch(Arc::clone(worker), worker.channel.next_id());
            let body = match head.method {
                Method::GET | Method::HEAD => Body::EMPTY,
                _ => Body::Served(worker.channel.serve(chunks(body)), length(&head.headers)),
            };
            worker.fetches.lock().insert(fetch.1, waiter);
            let request = Request { method: head.method.to_string(), url, fields, body };
            worker.channel.send(&FromWorker::Fetch {
                call: *call,
                id: fetch.1,
                target: Target::Network,
                request,
            });
            let answer = response.await.unwrap_or_else(|error| Err(error.to_string())).map_err(internal)?;
            let response =
                http::Response::builder().status(answer.status).body(from_node(worker, answer.body));
            let mut response = response.map_err(internal)?;
            *response.headers_mut() = to_map(&answer.fields);
            Ok((response, Box::new(async { Ok(()) }) as Pending<()>))
        })
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.0.fetches.lock().remove(&self.1);
    }
}

impl Node {
    fn print(&self, bytes: &[u8]) {
        let (line, printed) = &mut *self.output.lock();
        for byte in bytes.iter().take(CONSOLE_BYTES_MAX - *printed) {
            *printed += 1;
            if *byte == b'\n' || *printed == CONSOLE_BYTES_MAX {
                let text = String::from_utf8_lossy(&std::mem::take(line)).into_owned();
                self.worker.channel.send(&FromWorker::Console(self.call, text));
            } else {
                line.push(*byte);
            }
        }
    }
}

impl IsTerminal for Node {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for Node {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }
}

impl AsyncWrite for Node {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.print(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

pub fn from_node(worker: &Worker, body: Body) -> WasiBody {
    let chunks = match body {
        Body::Served(id, length) => worker.channel.remote(id, length),
        Body::Whole(bytes) if !bytes.is_empty() => stream::iter([Ok(bytes)]).boxed(),
        Body::Whole(_) | Body::Returned(_) => stream::empty().boxed(),
    };
    StreamBody::new(chunks.map_ok(Frame::data).map_err(internal)).boxed_unsync()
}

pub fn chunks(body: WasiBody) -> Stream {
    body.into_data_stream().map_err(|error| error.to_string()).boxed()
}

pub fn length(headers: &HeaderMap) -> Option<u64> {
    headers.get("content-length")?.to_str().ok()?.parse().ok()
}

pub fn to_map(fields: &Fields) -> HeaderMap {
    fields.iter().filter_map(|(name, value)| Some((name.parse().ok()?, value.parse().ok()?))).collect()
}

fn internal(error: impl ToString) -> Error {
    Error::InternalError(Some(error.to_string()))
}
