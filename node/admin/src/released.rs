//! The released types that have successors in [`admin`]. The node uses none of them, and programs that do keep working.

mod reports;
mod state;

use std::net::SocketAddr;

use starling_base::tokens::released::{Token, Tokens};
use starling_proto::settings::{Declared, Key, Section};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

pub use self::{
    reports::{
        InviteStatus, NewInvite, PeersReport, PurgesReport, Regions, RulesReport, ServiceStatus, StatusReport,
    },
    state::{AdminState, Control},
};
use crate::admin::{self, BindError};

/// The keys that control access to the admin API.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The admin API listens on these addresses. Any address other than loopback needs tokens.
    pub listen: Vec<SocketAddr>,
    /// An API without tokens answers to these names, to IP addresses and to `localhost`.
    pub hosts: Vec<String>,
    pub tokens: Vec<Token>,
}

impl From<Settings> for admin::Settings {
    fn from(Settings { listen, hosts, tokens }: Settings) -> Self {
        Self { listen, hosts, tokens: tokens.into_iter().map(Into::into).collect() }
    }
}

impl From<admin::Settings> for Settings {
    fn from(admin::Settings { listen, hosts, tokens }: admin::Settings) -> Self {
        Self { listen, hosts, tokens: tokens.into_iter().map(Into::into).collect() }
    }
}

impl Default for Settings {
    fn default() -> Self {
        admin::Settings::default().into()
    }
}

impl Declared for Settings {
    const DOC: &str = admin::Settings::DOC;

    fn read(section: &Section<'_>) -> Self {
        admin::Settings::read(section).into()
    }

    fn describe(path: &str, keys: &mut Vec<Key>) {
        admin::Settings::describe(path, keys);
    }
}

/// The API, listening but not yet answering.
pub struct Admin(admin::Admin);

impl Admin {
    /// Opens all listeners. It must be called within a runtime.
    pub fn bind(settings: Settings) -> Result<Self, BindError> {
        admin::Admin::bind(settings.into()).map(Self)
    }

    /// Checks requests against these tokens instead of those of its settings.
    pub fn use_tokens(&mut self, tokens: Tokens) {
        self.0.use_tokens(tokens.into());
    }

    /// Offers TLS to all clients, and requires it of those on other machines.
    pub fn speak_tls(&mut self, acceptor: TlsAcceptor) {
        self.0.speak_tls(acceptor);
    }

    /// The bound addresses, with the ports that the system chose.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.0.addresses()
    }

    /// Serves until `stop`, and then drains its connections.
    #[starling_base::boxed]
    pub async fn run(self, state: AdminState, stop: CancellationToken) {
        self.0.run(state.into(), stop).await;
    }
}
