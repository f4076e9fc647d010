//! Tests the front with raw bytes and a recording handler.

mod drain;
mod flow;
mod http1;
mod http2;
mod http3;
mod malformed_heads;
mod smuggling;
mod tls;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::BodyExt;
use starling_base::handler::{
    Begun, BodyError, ClientBody, ClientRequest, ClientResponse, Handler, Interim, Request, Response,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::Notify,
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

use super::{Counters, Drained, Front, GracefulClose, Settings, settings::Limits};

#[derive(Default)]
pub(super) struct Seen {
    /// Requests that reached it.
    pub(super) requests: AtomicUsize,
    /// Requests that were dropped before they were answered.
    pub(super) cancelled: AtomicUsize,
    /// Pieces of `/large` that the front has taken.
    pub(super) pieces_read: AtomicUsize,
    /// Notified when a request for `/wait` arrives.
    pub(super) waiting: Notify,
    /// Lets a request to `/wait` be answered.
    pub(super) answer: Notify,
    /// Notified when the body of `/endless` or `/stalled` is dropped.
    pub(super) body_dropped: Notify,
}

#[derive(Clone, Default)]
pub(super) struct TestHandler(pub(super) Arc<Seen>);

/// Notices a request that is dropped before it is answered.
struct Pending(Arc<Seen>, bool);

impl Drop for Pending {
    fn drop(&mut self) {
        if !self.1 {
            self.0.cancelled.fetch_add(1, Ordering::SeqCst);
        }
    }
}

/// Repeats a piece this often, and then waits for ever.
fn unending(count: usize, seen: &Arc<Seen>) -> ClientBody {
    struct Watch(Arc<Seen>);
    impl Drop for Watch {
        fn drop(&mut self) {
            self.0.body_dropped.notify_one();
        }
    }
    let source = stream::repeat((Bytes::from(vec![b'x'; 64 << 10]), Arc::new(Watch(Arc::clone(seen)))));
    let pieces = source.zip(stream::iter(0..count).chain(stream::pending()));
    ClientBody::stream(pieces.map(|((piece, _), _)| Ok(piece)).boxed(), None)
}

/// Fails where a fault would make the test hang. The limit is below the front's own timeouts.
pub(super) async fn without_stall<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(25), future).await.expect("it stalled")
}

fn pieces(pieces: Vec<Result<&'static str, &'static str>>, bytes: Option<u64>) -> ClientBody {
    let pieces = pieces.into_iter().map(|piece| match piece {
        Ok(text) => Ok(Bytes::from(text)),
        Err(why) => Err(BodyError(why.into())),
    });
    ClientBody::stream(stream::iter(pieces).boxed(), bytes)
}

impl Handler for TestHandler {
    async fn handle(&self, request: ClientRequest) -> ClientResponse {
        let ClientRequest { head: request, mut body, .. } = request;
        self.0.requests.fetch_add(1, Ordering::SeqCst);
        let mut pending = Pending(self.0.clone(), false);
        let mut status = StatusCode::OK;
        let answer = match request.path_and_query.as_str() {
            "/echo" => match body.collect().await {
                Ok(body) => ClientBody::full(body.to_bytes()),
                Err(error) => ClientBody::full(format!("error: {error}").into()),
            },
            "/pieces" => pieces(vec![Ok("one"), Ok(""), Ok("two"), Ok("three")], None),
            "/sized" => pieces(vec![Ok("one"), Ok("two")], Some(6)),
            "/broken" => pieces(vec![Ok("one"), Err("origin died")], None),
            "/broken-sized" => pieces(vec![Ok("one"), Err("origin died")], Some(6)),
            "/short" => pieces(vec![Ok("one")], Some(6)),
            "/long" => pieces(vec![Ok("one"), Ok("two")], Some(4)),
            "/endless" => unending(usize::MAX, &self.0),
            "/stalled" => unending(1, &self.0),
            "/read-4-mib" => {
                let mut read = 0;
                while read < 4 << 20 {
                    read += body.frame().await.unwrap().unwrap().into_data().unwrap().len();
                }
                std::future::pending().await
            }
            "/large" => {
                let seen = Arc::clone(&self.0);
                let read = move || {
                    seen.pieces_read.fetch_add(1, Ordering::SeqCst);
                    Ok(Bytes::from(vec![b'x'; 256 << 10]))
                };
                ClientBody::stream(stream::repeat_with(read).take(2).boxed(), Some(512 << 10))
            }
            "/none" => {
                status = StatusCode::NO_CONTENT;
                ClientBody::empty()
            }
            "/interim" => {
                let mut headers = HeaderMap::new();
                headers.insert("link", HeaderValue::from_static("</a.css>"));
                for status in [StatusCode::EARLY_HINTS, StatusCode::PROCESSING] {
                    let _ = request.interim.try_send(Interim { status, headers: headers.clone() });
                }
                tokio::task::yield_now().await;
                ClientBody::full("final".into())
            }
            "/wait" => {
                self.0.waiting.notify_one();
                self.0.answer.notified().await;
                ClientBody::full("waited".into())
            }
            path => {
                let mut text = format!("{} {} {path}\n", request.method, request.authority);
                for (name, value) in &request.headers {
                    text.push_str(&format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes())));
                }
                ClientBody::full(text.into())
            }
        };
        pending.1 = true;
        ClientResponse { status, headers: HeaderMap::new(), body: answer }
    }
}

/// Answers `/at-hand/LENGTH` without waiting, and leaves other requests to the [`TestHandler`].
#[derive(Clone)]
struct Immediate(TestHandler);

impl Handler for Immediate {
    async fn handle(&self, _: ClientRequest) -> ClientResponse {
        unreachable!("the front calls only `begin`")
    }

    fn begin(&self, request: Request) -> Begun {
        let Some(bytes) = request.target.strip_prefix("/at-hand/").and_then(|length| length.parse().ok())
        else {
            return self.0.begin(request);
        };
        let fields = [("x-hand", "left"), ("keep-alive", "timeout=5"), ("date", "D")].into_iter().collect();
        Begun::Answered(Response {
            status: StatusCode::OK,
            fields,
            body: ClientBody::full(vec![b'x'; bytes].into()),
        })
    }
}

pub(super) struct Running {
    pub(super) address: SocketAddr,
    pub(super) seen: Arc<Seen>,
    pub(super) counters: Arc<Counters>,
    pub(super) graceful_close: GracefulClose,
    pub(super) stop: CancellationToken,
    pub(super) ended: JoinHandle<Drained>,
}

pub(super) fn limits() -> Limits {
    Limits { drain_timeout: Duration::from_secs(20), ..Limits::default() }
}

pub(super) async fn run(limits: Limits) -> Running {
    run_with(on_loopback(limits)).await.0
}

/// A front whose listeners outlive it.
pub(super) async fn run_outlived(limits: Limits) -> Running {
    let mut front = Front::bind(on_loopback(limits)).unwrap();
    front.outlive();
    begin(front).0
}

fn on_loopback(limits: Limits) -> Settings {
    Settings { http: vec![([127, 0, 0, 1], 0).into()], limits, ..Settings::default() }
}

/// Runs a front; also gives the handle to its certificates.
pub(super) async fn run_with(settings: Settings) -> (Running, super::Certificates) {
    begin(Front::bind(settings).unwrap())
}

fn begin(front: Front) -> (Running, super::Certificates) {
    let teller = TestHandler::default();
    let address = front.addresses()[0];
    let (counters, certificates, graceful_close) =
        (front.counters(), front.certificates(), front.graceful_close());
    let (seen, stop) = (teller.0.clone(), CancellationToken::new());
    let ended = tokio::task::spawn(front.run(Immediate(teller), stop.clone()));
    (Running { address, seen, counters, graceful_close, stop, ended }, certificates)
}

impl Running {
    pub(super) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends all of `bytes` and reads until the connection ends.
    pub(super) async fn exchange(&self, bytes: impl AsRef<[u8]>) -> String {
        let mut stream = self.connect().await;
        stream.write_all(bytes.as_ref()).await.unwrap();
        let mut answer = Vec::new();
        // A reset ends the connection too; what came before it counts.
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    }

    pub(super) fn requests(&self) -> usize {
        self.seen.requests.load(Ordering::SeqCst)
    }
}

/// Reads until `end` was read.
pub(super) async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    let mut buffer = [0; 4096];
    while !text.ends_with(end) {
        let bytes = stream.read(&mut buffer).await.unwrap();
        assert!(bytes > 0, "the connection ended after {text:?}");
        text.push_str(std::str::from_utf8(&buffer[..bytes]).unwrap());
    }
    text
}
