//! Requests and responses with their fields in a `HeaderMap`, as [`Pool::fetch`] has them.

use std::{net::IpAddr, sync::Arc};

use http::{HeaderMap, HeaderValue, Method, StatusCode};
use tokio::sync::mpsc;

use crate::{FetchError, Interim, Pool, RequestBody, ResponseBody, parsed};

/// See [`parsed::Request`].
pub struct Request {
    pub method: Method,
    pub path_and_query: String,
    pub host: String,
    pub headers: HeaderMap,
    pub body: RequestBody,
    pub body_bytes: Option<u64>,
    pub client: IpAddr,
    pub upgrade: Option<HeaderValue>,
    pub interim: Option<mpsc::Sender<Interim>>,
}

/// See [`parsed::Response`].
#[derive(Debug)]
pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: ResponseBody,
    pub origin: Arc<str>,
    pub complete_by_close: bool,
}

impl Pool {
    /// [`send`](Self::send) with maps.
    #[starling_base::boxed]
    pub async fn fetch(&self, request: Request) -> Result<Response, FetchError> {
        Ok(self.send(request.into()).await?.into())
    }
}

impl From<Request> for Box<parsed::Request> {
    fn from(request: Request) -> Self {
        let Request { method, path_and_query, host, headers, body, body_bytes, client, upgrade, interim } =
            request;
        let head = parsed::Request::new(method, path_and_query, host, (&headers).into(), client);
        Box::new(parsed::Request { body, body_bytes, upgrade, interim, ..*head })
    }
}

impl From<Box<parsed::Request>> for Request {
    fn from(request: Box<parsed::Request>) -> Self {
        let parsed::Request {
            method,
            path_and_query,
            host,
            headers,
            body,
            body_bytes,
            client,
            upgrade,
            interim,
            ..
        } = *request;
        let headers = headers.to_map();
        Self { method, path_and_query, host, headers, body, body_bytes, client, upgrade, interim }
    }
}

impl From<parsed::Response> for Response {
    fn from(
        parsed::Response { status, headers, body, origin, complete_by_close, .. }: parsed::Response,
    ) -> Self {
        Self { status, headers: headers.to_map(), body, origin, complete_by_close }
    }
}

impl From<Response> for parsed::Response {
    fn from(Response { status, headers, body, origin, complete_by_close }: Response) -> Self {
        Self {
            status,
            headers: (&headers).into(),
            body,
            origin,
            complete_by_close,
            whereabouts: None,
            destination: None,
        }
    }
}
