//! Opens the listeners of the API, and serves them.

use std::{
    io,
    net::{SocketAddr, TcpListener as StdListener},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use starling_base::{
    listen::{PassedSocket, inherited},
    metrics::Metrics,
    tasks::Tasks,
    tokens::Tokens,
};
use tokio::{net::TcpListener, task::JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::{
    AdminState, Api, MetricsListener, Settings,
    api::ApiParts,
    auth::{Authorizer, attempts::Attempts},
    connections::{self, Admission, Server},
    openapi, router,
};

/// So many connections wait in an inherited listener.
const BACKLOG: i32 = 1_024;

/// A listener could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("the admin API cannot listen on {address}: {source}")]
pub struct BindError {
    address: SocketAddr,
    source: io::Error,
}

/// The API, listening but not yet answering.
pub struct Admin {
    listeners: Vec<TcpListener>,
    settings: Settings,
    tokens: Tokens,
    attempts: Attempts,
    tls: Option<TlsAcceptor>,
}

impl Admin {
    /// Opens all listeners. It must be called within a runtime.
    pub fn bind(settings: Settings) -> Result<Self, BindError> {
        let bind = |address: &SocketAddr| {
            let listener =
                inherited::tcp(*address, BACKLOG)?.map_or_else(|| StdListener::bind(address), Ok)?;
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        };
        let listeners = settings
            .listen
            .iter()
            .map(|address| bind(address).map_err(|source| BindError { address: *address, source }))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            listeners,
            tokens: Tokens::new(settings.tokens.clone()),
            settings,
            attempts: Default::default(),
            tls: None,
        })
    }

    /// Checks requests against these tokens instead of those of its settings.
    pub fn use_tokens(&mut self, tokens: Tokens) {
        self.tokens = tokens;
    }

    /// Offers TLS to all clients, and requires it of those on other machines.
    pub fn speak_tls(&mut self, acceptor: TlsAcceptor) {
        self.tls = Some(acceptor);
    }

    pub fn register_metrics(&self, metrics: &mut Metrics) {
        metrics.register(self.attempts.clone());
    }

    /// The bound addresses, with the ports that the system chose.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.iter().filter_map(|listener| listener.local_addr().ok()).collect()
    }

    /// The listeners, for a process that takes over.
    pub fn copy_sockets(&self) -> io::Result<Vec<PassedSocket>> {
        self.settings
            .listen
            .iter()
            .zip(&self.listeners)
            .map(|(address, listener)| PassedSocket::copy(*address, listener))
            .collect()
    }

    /// Returns the task that serves the listener for metrics, with this API's certificate and its count of wrong tokens.
    pub fn serve_metrics(
        &self,
        listener: MetricsListener,
        state: AdminState,
        tokens: Tokens,
    ) -> BoxFuture<'static, ()> {
        let authorizer = Authorizer::new(&self.settings, tokens, self.attempts.clone(), &state);
        Box::pin(listener.run(new_api(state, authorizer.requiring_token()), self.tls.clone()))
    }

    /// Serves until `stop`, and then drains its connections.
    #[starling_base::boxed]
    pub async fn run(self, state: AdminState, stop: CancellationToken) {
        let authorizer = Authorizer::new(&self.settings, self.tokens, self.attempts, &state);
        let api = new_api(state, authorizer);
        let cleartext = router::health_only(api.clone());
        let router = router::router(api);
        let admission = Admission::default();
        let mut listeners = JoinSet::new();
        for listener in self.listeners {
            let tls = self.tls.clone().map(|tls| (tls, cleartext.clone()));
            let server = Server { router: router.clone(), tls, admission: admission.clone() };
            listeners.start(connections::serve(listener, server, stop.clone()));
        }
        while listeners.join_next().await.is_some() {}
    }
}

fn new_api(state: AdminState, authorizer: Authorizer) -> Api {
    Api(Arc::new(ApiParts {
        state,
        authorizer,
        log_followers: Default::default(),
        openapi: openapi::document,
    }))
}
