//! Opens, moves and closes the sockets of the DNS server.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use starling_anycast::dns::{BindError, Listeners, Names, Settings};
use starling_base::tasks::Tasks;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::public::routed;

pub(super) struct Sockets {
    names: Names,
    tasks: TaskTracker,
    stop: CancellationToken,
    open: Option<Open>,
}

struct Open {
    settings: Settings,
    addresses: Vec<SocketAddr>,
    stop: CancellationToken,
    closed: CancellationToken,
}

impl Sockets {
    pub fn new(names: Names, tasks: TaskTracker, stop: CancellationToken) -> Self {
        Self { names, tasks, stop, open: None }
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.open.as_ref().map(|open| open.addresses.clone()).unwrap_or_default()
    }

    /// Follows the settings. If they cannot be bound, the server stays at its former addresses.
    pub async fn renew(&mut self, wanted: &Settings) -> Result<(), BindError> {
        let of_sockets =
            |settings: &Settings| (settings.listen.clone(), settings.udp_sockets, settings.tcp.clone());
        if self.open.as_ref().is_some_and(|open| of_sockets(&open.settings) == of_sockets(wanted)) {
            return Ok(());
        }
        let (mut bound, held) = (self.names.listen(wanted), self.addresses());
        let is_held = |at: &SocketAddr| {
            let is_wild = |own: &SocketAddr| own.ip().is_unspecified() || at.ip().is_unspecified();
            held.iter().any(|own| own == at || (own.port() == at.port() && is_wild(own)))
        };
        if matches!(&bound, Err(BindError::Listen { address, .. }) if is_held(address))
            && let Some(former) = self.close().await
        {
            bound = self.names.listen(wanted);
            if bound.is_err() {
                self.serve(self.names.listen(&former)?, former);
            }
        }
        let listeners = bound?;
        self.close().await;
        self.serve(listeners, wanted.clone());
        Ok(())
    }

    pub fn serve(&mut self, listeners: Listeners, settings: Settings) {
        let (stop, closed) = (self.stop.child_token(), CancellationToken::new());
        let (addresses, guard, until) = (listeners.addresses(), closed.clone().drop_guard(), stop.clone());
        self.tasks.keep("DNS sockets", &stop, async move {
            listeners.run(until).await;
            drop(guard);
        });
        self.open = Some(Open { settings, addresses, stop, closed });
    }

    /// Returns the settings of the sockets once they are closed.
    pub async fn close(&mut self) -> Option<Settings> {
        let open = self.open.take()?;
        open.stop.cancel();
        open.closed.cancelled().await;
        Some(open.settings)
    }
}

/// The machine's side of each public address, which differs behind NAT. A wildcard would collide with a local resolver,
/// such as systemd-resolved on 127.0.0.53.
pub(crate) fn own_addresses(public: &[IpAddr], port: u16) -> Vec<SocketAddr> {
    let own = |address: &IpAddr| match UdpSocket::bind((*address, 0)) {
        Ok(_) => *address,
        Err(_) => routed().into_iter().find(|own| own.is_ipv4() == address.is_ipv4()).unwrap_or(*address),
    };
    let mut all = Vec::from_iter(public.iter().map(|address| SocketAddr::new(own(address), port)));
    all.sort();
    all.dedup();
    all
}
