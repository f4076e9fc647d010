//! Connects to a server, through the proxy of this machine if it has one.
//!
//! Only `https://` goes through it, since a proxy could read the token of any other request.

use std::{
    io,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Uri;
use http_body_util::Full;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use rustls::ClientConfig;
use starling_portable::{dial::attempts::connect_tcp, proxy::Proxies};
use starling_proto::Authority;
use tokio::{net::TcpStream, time::timeout};
use tower_service::Service;

/// Behind a firewall a direct connection hangs, and the proxy's refusal must be reported before the command times out.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) type Pool = Client<HttpsConnector<Connector>, Full<Bytes>>;

#[derive(Clone)]
pub(super) struct Connector(Proxies);

pub(super) fn pool(tls: ClientConfig, proxies: Proxies) -> Pool {
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
    let mut pool = Client::builder(TokioExecutor::new());
    pool.pool_timer(TokioTimer::new()).build(connector.wrap_connector(Connector(proxies)))
}

/// Whether a host is this machine.
pub(super) fn is_local(host: &str) -> bool {
    host == "localhost" || Authority::split(host).ip().is_some_and(|ip| ip.is_loopback())
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let is_encrypted = server.scheme_str() == Some("https");
        let host = server.host().unwrap_or_default();
        let address = format!("{host}:{}", server.port_u16().unwrap_or(if is_encrypted { 443 } else { 80 }));
        let proxy = self.0.for_address(&address).filter(|_| is_encrypted && !is_local(host));
        Box::pin(async move {
            let Some(proxy) = proxy else { return connect_tcp(&address).await.map(TokioIo::new) };
            let refusal = match proxy.connect(&address).await {
                Ok(stream) => return Ok(TokioIo::new(stream)),
                Err(refusal) => refusal,
            };
            // A proxy is often meant only for the internet, and the node may be in the local network.
            let direct = timeout(DIRECT_TIMEOUT, connect_tcp(&address)).await;
            direct.ok().and_then(Result::ok).map(TokioIo::new).ok_or(refusal)
        })
    }
}
