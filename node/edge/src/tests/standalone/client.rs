//! Requests as the front hands them to the edge, and responses as a client reads them.

use std::net::IpAddr;

use async_compression::tokio::bufread::{BrotliDecoder, GzipDecoder, ZstdDecoder};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use http::{Method, Version};
use http_body_util::{BodyExt, Full};
use starling_base::handler::{self, Begun, BodyError, ClientBody, ConnectionOptions, Handler, Scheme};
use starling_proto::FieldList;
use starling_tests::{Response, TEST_TIMEOUT};
use tokio::{io::AsyncReadExt, sync::mpsc, time::timeout};

use crate::Edge;

/// The host of all requests that name no other.
pub const HOST: &str = "www.example.org";

pub struct Request {
    head: handler::Request,
    body: Bytes,
}

/// A request from loopback.
pub fn request(method: &str, target: &str, fields: &[(&str, &str)]) -> Request {
    let fields: FieldList = fields.iter().copied().collect();
    let peer = ([127, 0, 0, 1], 5_000).into();
    let head = handler::Request {
        method: Method::from_bytes(method.as_bytes()).expect("a method"),
        options: ConnectionOptions::of(&fields, Version::HTTP_11, Some(0)),
        ..handler::Request::get(Scheme::Http, HOST.to_owned(), target.to_owned(), fields, peer)
    };
    Request { head, body: Bytes::new() }
}

impl Request {
    pub fn host(mut self, host: &str) -> Self {
        host.clone_into(&mut self.head.authority);
        self
    }

    pub fn client(mut self, address: &str) -> Self {
        self.head.peer.set_ip(address.parse::<IpAddr>().expect("an address"));
        self
    }

    pub fn over_https(mut self) -> Self {
        self.head.scheme = Scheme::Https;
        self
    }

    pub fn body(mut self, body: &'static str) -> Self {
        self.head.fields.add("content-length", body.len().to_string());
        self.head.body_bytes = Some(body.len() as u64);
        self.body = body.into();
        self
    }

    pub fn into_head(self) -> handler::Request {
        self.head
    }

    /// Takes the front's path into the edge, including the fast path, and waits for the response's head.
    pub async fn begin(self, edge: &Edge) -> Arriving {
        let is_head = self.head.method == Method::HEAD;
        let handler::Response { status, fields, body } = match edge.begin(self.head) {
            Begun::Answered(response) => response,
            Begun::Waits(resume) => {
                let body = Full::new(self.body).map_err(|never| match never {}).boxed_unsync();
                timeout(TEST_TIMEOUT, resume(body, mpsc::channel(1).0)).await.expect("the head arrives")
            }
        };

        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let headers = fields.iter().map(|(name, value)| (text(name).to_ascii_lowercase(), text(value)));
        let head = Response {
            status: status.as_u16(),
            headers: headers.collect(),
            body: Bytes::new(),
            interim: Vec::new(),
            trailers: Vec::new(),
        };
        Arriving { has_content: !is_head && head.status != 304, head, body }
    }
}

/// A response whose body has not been read.
pub struct Arriving {
    pub head: Response,
    body: ClientBody,
    has_content: bool,
}

impl Arriving {
    /// Reads the body, which must be whole and as long as the head says.
    pub fn finish(self) -> BoxFuture<'static, Response> {
        let Self { head, mut body, has_content } = self;
        async move {
            let mut bytes = Vec::new();
            while let Some(piece) = timeout(TEST_TIMEOUT, body.next()).await.expect("the body arrives") {
                let piece = piece.unwrap_or_else(|BodyError(why)| panic!("the body broke: {why}"));
                body.sent(piece.len());
                bytes.extend_from_slice(&piece);
            }
            body.finish();

            if has_content && let Some(length) = head.header("content-length") {
                assert_eq!(length, bytes.len().to_string(), "{head:?}");
            }
            Response { body: bytes.into(), ..head }
        }
        .boxed()
    }
}

/// The text of a compressed response.
pub async fn decoded(response: &Response) -> String {
    let body = &response.body[..];
    let mut text = String::new();
    let result = match response.header("content-encoding") {
        Some("gzip") => GzipDecoder::new(body).read_to_string(&mut text).await,
        Some("br") => BrotliDecoder::new(body).read_to_string(&mut text).await,
        Some("zstd") => ZstdDecoder::new(body).read_to_string(&mut text).await,
        other => panic!("unknown coding {other:?}"),
    };
    result.expect("the body decodes");
    text
}
