//! The pooled HTTP/1.1 client for every server but origins, which have a client of their own.

use std::{error::Error, sync::Arc, time::Duration};

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use hyper::body::Body;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
pub use hyper_util::client::legacy::ResponseFuture;
use hyper_util::{
    client::legacy::{
        self, Client,
        connect::{Connect, HttpConnector, dns::GaiResolver},
    },
    rt::{TokioExecutor, TokioTimer},
};
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs};

/// A client that sends bodies of type `B`, and resolves names with `R`. Each crate that uses it compiles a client of its own.
pub type StreamingClient<B, R = GaiResolver> = Client<HttpsConnector<HttpConnector<R>>, B>;

/// A client that sends whole bodies. Clones share their connections.
#[derive(Clone, Debug)]
pub struct HttpClient(StreamingClient<Full<Bytes>>);

impl HttpClient {
    pub fn request(&self, request: Request<Bytes>) -> ResponseFuture {
        self.0.request(request.map(Full::new))
    }
}

/// TLS 1.2 and 1.3 that trust these authorities, without a client certificate.
pub fn tls(roots: RootCertStore) -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has suites for TLS 1.2 and 1.3")
        .with_root_certificates(roots)
        .with_no_client_auth()
}

pub struct Builder {
    tls: ClientConfig,
    is_https_only: bool,
    pool: legacy::Builder,
}

impl Builder {
    pub fn new(tls: ClientConfig) -> Self {
        let mut pool = Client::builder(TokioExecutor::new());
        pool.pool_timer(TokioTimer::new());
        Self { tls, is_https_only: false, pool }
    }

    /// Refuses `http://` URLs.
    pub fn https_only(self) -> Self {
        Self { is_https_only: true, ..self }
    }

    /// Limits the idle connections to each host, and how long they stay open. With 0, no connection is used twice.
    pub fn keep_idle(mut self, per_host: usize, timeout: Duration) -> Self {
        self.pool.pool_max_idle_per_host(per_host).pool_idle_timeout(timeout);
        self
    }

    pub fn build(self) -> HttpClient {
        HttpClient(self.build_over(HttpConnector::new()))
    }

    /// Builds a client with the caller's resolver and TCP settings.
    pub fn build_over<B: Body<Data: Send> + Send, R>(self, mut tcp: HttpConnector<R>) -> StreamingClient<B, R>
    where
        HttpsConnector<HttpConnector<R>>: Connect + Clone,
    {
        // The TCP connector would refuse `https://` URLs.
        tcp.enforce_http(false);
        let connector = HttpsConnectorBuilder::new().with_tls_config(self.tls);
        let connector = if self.is_https_only { connector.https_only() } else { connector.https_or_http() };
        self.pool.build(connector.enable_http1().wrap_connector(tcp))
    }
}

/// The innermost cause of an error. The outer errors of a client say only that a request failed.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a dyn Error {
    error.source().map_or(error, root_cause)
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    fn builder() -> Builder {
        Builder::new(tls(RootCertStore::empty()))
    }

    /// Sends a request to a server that answers 204 and keeps the connection open.
    async fn get(builder: Builder) -> Result<u16, legacy::Error> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let serve = async {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            while !lines.next_line().await.unwrap().unwrap().is_empty() {}
            lines.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            std::future::pending().await
        };
        let client = builder.build();
        tokio::select! {
            response = client.request(Request::get(url).body(Bytes::new()).unwrap()) => Ok(response?.status().as_u16()),
            never = serve => never,
        }
    }

    #[tokio::test]
    async fn a_client_speaks_plain_http_unless_it_is_for_https_only() {
        assert_eq!(get(builder()).await.unwrap(), 204);
        let error = get(builder().https_only()).await.unwrap_err();
        let cause = root_cause(&error).to_string();
        assert!(cause.contains("scheme") && !error.to_string().contains("scheme"), "{error}: {cause}");
    }
}
