//! The listener that `[metrics]` opens for Prometheus. It follows that section while the node runs.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use starling_base::listen;
use tokio::{net::TcpListener, sync::watch};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::{
    Api, MetricsSettings,
    connections::{self, Admission, Server},
    router,
};

const BACKLOG: i32 = 128;

/// A cheap handle. [`Admin::serve_metrics`](super::Admin::serve_metrics) serves the socket that it opens.
#[derive(Clone)]
pub struct MetricsListener {
    mesh_ip: Option<IpAddr>,
    bound: watch::Sender<Option<Bound>>,
    stop: CancellationToken,
}

#[derive(Clone)]
struct Bound {
    address: SocketAddr,
    socket: Arc<TcpListener>,
    settings: MetricsSettings,
}

impl MetricsListener {
    /// `mesh_ip` is where the node listens for its peers. `stop` frees the port for the next process.
    pub fn new(mesh_ip: Option<IpAddr>, stop: CancellationToken) -> Self {
        Self { mesh_ip, bound: watch::Sender::new(None), stop }
    }

    /// Opens, moves or closes the socket, within a runtime. After an error the listener is as it was.
    pub fn configure(&self, settings: &MetricsSettings) -> Result<(), String> {
        let Some(address) = self.address(settings) else {
            self.bound.send_replace(None);
            return Ok(());
        };

        let current = self.bound.borrow().clone();
        let socket = match current {
            Some(bound) if bound.settings == *settings => return Ok(()),
            Some(bound) if bound.address == address => bound.socket,
            _ => listen::tcp(address, BACKLOG)
                .map(Arc::new)
                .map_err(|error| format!("the node cannot listen on {address}: {error}"))?,
        };
        self.bound.send_modify(|bound| {
            // Nothing would close a socket that is stored after the stop.
            if !self.stop.is_cancelled() {
                *bound = Some(Bound { address, socket, settings: settings.clone() });
            }
        });
        Ok(())
    }

    /// A node without an allowed network listens nowhere.
    fn address(&self, settings: &MetricsSettings) -> Option<SocketAddr> {
        let unspecified = match settings.allow.first()?.addr() {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        Some(SocketAddr::new(self.mesh_ip.unwrap_or(unspecified), settings.port))
    }

    /// Serves until the stop. A change ends all connections, since their networks may no longer be allowed.
    pub(super) async fn run(self, api: Api, tls: Option<TlsAcceptor>) {
        let mut changes = self.bound.subscribe();
        while !self.stop.is_cancelled() {
            let bound = changes.borrow_and_update().clone();
            tokio::select! {
                () = self.serve(bound, api.clone(), tls.clone()) => {}
                _ = changes.changed() => {}
            }
        }
        self.bound.send_replace(None);
    }

    async fn serve(&self, bound: Option<Bound>, api: Api, tls: Option<TlsAcceptor>) {
        let Some(Bound { socket, settings, .. }) = bound else {
            self.stop.cancelled().await;
            return;
        };
        let tls = tls.map(|tls| (tls, router::health_only(api.clone())));
        // With limits of its own, the network cannot crowd out local commands.
        let admission = Admission::default();
        let server = Server { router: router::metrics_only(api, settings.port), tls, admission };
        connections::serve_networks(&socket, &settings.allow, server, &self.stop).await;
    }
}

#[cfg(test)]
mod tests {
    use starling_base::tokens::Tokens;

    use super::*;
    use crate::admin::{Admin, Settings, tests::fake::FakeNode};

    #[tokio::test]
    async fn the_stop_closes_the_socket_for_good_although_a_handle_lives() {
        let stop = CancellationToken::new();
        let (_, state) = FakeNode::start([], &stop);
        let admin = Admin::bind(Settings { listen: Vec::new(), ..Settings::default() }).unwrap();
        let listener = MetricsListener::new(Some(Ipv4Addr::LOCALHOST.into()), stop.clone());
        let settings = MetricsSettings { allow: vec!["127.0.0.0/8".parse().unwrap()], port: 0 };
        listener.configure(&settings).unwrap();
        let socket = Arc::downgrade(&listener.bound.borrow().as_ref().unwrap().socket);

        let serving = admin.serve_metrics(listener.clone(), state, Tokens::new(Vec::new()));
        tokio::join!(serving, async { stop.cancel() });
        assert!(socket.upgrade().is_none());

        listener.configure(&settings).unwrap();
        assert!(listener.bound.borrow().is_none());
    }
}
