//! Exchanges that last until the client leaves, for the connections that anycast scenarios hold.
//!
//! Each response begins with the IPv4 address of the node that asked, which is the node that has the client's connection.
//!
//! | request | what follows the address |
//! | --- | --- |
//! | `GET /held/download` | the pattern of `seed`, `piece_bytes` at a time and `every_ms` apart |
//! | `POST /held/upload` | for each piece that continues the pattern, the number of bytes so far, as a big-endian `u64` |
//! | `GET /held/echo` | a WebSocket that returns each message; the address is its first message |

pub mod websocket;

use std::{io, net::IpAddr, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::{
    Request, Response, StatusCode,
    header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE},
};
use http_body_util::BodyExt;
use hyper::{body::Incoming, upgrade::OnUpgrade};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::{io::StreamReader, sync::CancellationToken, task::TaskTracker};

use super::{
    body::{self, Body},
    entity::{message, respond},
    pattern,
};

pub const PATH: &str = "/held/";
const PIECE_BYTES_MAX: usize = 1 << 20;

/// The content and pace of one exchange. It is the query of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pieces {
    pub seed: u64,
    pub piece_bytes: usize,
    pub every: Duration,
}

impl Pieces {
    pub fn query(self) -> String {
        format!("seed={}&piece_bytes={}&every_ms={}", self.seed, self.piece_bytes, self.every.as_millis())
    }

    fn parse(query: &str) -> Option<Self> {
        let number = |name: &str| -> Option<u64> {
            query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
        };
        let piece_bytes = usize::try_from(number("piece_bytes")?).ok()?;
        if !(1..=PIECE_BYTES_MAX).contains(&piece_bytes) {
            return None;
        }
        Some(Self { seed: number("seed")?, piece_bytes, every: Duration::from_millis(number("every_ms")?) })
    }

    /// The piece with this number, from 0.
    pub fn piece(self, number: u64) -> Bytes {
        pattern(self.seed, number * self.piece_bytes as u64, self.piece_bytes).into()
    }

    /// What the origin answers to the uploaded piece with this number.
    pub fn receipt(self, number: u64) -> Bytes {
        Bytes::copy_from_slice(&((number + 1) * self.piece_bytes as u64).to_be_bytes())
    }
}

/// The owner of the WebSockets, which outlive their HTTP connections.
pub(super) struct Server {
    pub stop: CancellationToken,
    pub tasks: TaskTracker,
}

impl Server {
    pub fn answer(&self, mut request: Request<Incoming>, client_ip: Option<IpAddr>) -> Response<Body> {
        let pieces = request.uri().query().and_then(Pieces::parse);
        let (Some(pieces), Some(IpAddr::V4(node))) = (pieces, client_ip) else {
            return message(StatusCode::BAD_REQUEST, "give seed, piece_bytes and every_ms, over IPv4\n");
        };
        let greeting = Bytes::copy_from_slice(&node.octets());
        match (request.uri().path().strip_prefix(PATH), request.headers().get(SEC_WEBSOCKET_KEY)) {
            (Some("download"), _) => endless(greeting, download(pieces)),
            (Some("upload"), _) => endless(greeting, receipts(pieces, request.into_body())),
            (Some("echo"), Some(key)) => {
                let head = Response::builder()
                    .status(StatusCode::SWITCHING_PROTOCOLS)
                    .header(CONNECTION, "upgrade")
                    .header(UPGRADE, "websocket")
                    .header(SEC_WEBSOCKET_ACCEPT, websocket::accept(key.as_bytes()));
                let echo = echo(hyper::upgrade::on(&mut request), greeting);
                self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(echo));
                respond(head, body::empty())
            }
            _ => message(StatusCode::NOT_FOUND, "there are download, upload, and the WebSocket echo\n"),
        }
    }
}

fn endless(greeting: Bytes, rest: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Response<Body> {
    let head = Response::builder()
        .header(CACHE_CONTROL, "no-store")
        .header(CONTENT_TYPE, "application/octet-stream");
    respond(head, body::streamed(stream::iter([Ok(greeting)]).chain(rest)))
}

fn download(pieces: Pieces) -> impl Stream<Item = io::Result<Bytes>> {
    stream::iter(0..).then(move |number| async move {
        if !pieces.every.is_zero() {
            tokio::time::sleep(pieces.every).await;
        }
        Ok(pieces.piece(number))
    })
}

/// A wrong piece breaks the response off.
fn receipts(pieces: Pieces, upload: Incoming) -> impl Stream<Item = io::Result<Bytes>> {
    let upload = StreamReader::new(upload.into_data_stream().map_err(io::Error::other));
    stream::try_unfold((upload, 0), move |(mut upload, number)| async move {
        let mut piece = vec![0; pieces.piece_bytes];
        upload.read_exact(&mut piece).await?;
        if piece != pieces.piece(number) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(Some((pieces.receipt(number), (upload, number + 1))))
    })
}

/// Ends with an error when the client leaves.
async fn echo(upgrade: OnUpgrade, greeting: Bytes) -> io::Result<()> {
    let mut socket = TokioIo::new(upgrade.await.map_err(io::Error::other)?);
    let mut message = greeting;
    loop {
        socket.write_all(&websocket::frame(&message, None)).await?;
        message = websocket::read(&mut socket).await?;
    }
}
