//! Origins behind a connector. Another crate opens their connections, and all else is as for any origin.

use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::net::TcpStream;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use super::stream::Carrier;
use super::{addresses::Addresses, dial::Dialer};

/// The level of rules from which nodes know connectors.
pub const LEVEL: u8 = 3;

/// Each scheme of such an origin, with that of the server behind the connector.
pub const SCHEMES: [(&str, &str); 3] =
    [("connector", "http"), ("connector+https", "https"), ("connector+h2c", "h2c")];

/// The connection that a service needs.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Wanted {
    pub connector: String,
    pub service: String,
    /// `http`, `https` or `h2c`.
    pub scheme: String,
}

/// A connection that the server behind a connector has accepted.
pub struct Opened {
    pub carrier: Box<dyn Carrier>,
    /// The URL by which the connector knows that server.
    pub target: String,
    /// The connection takes no further request once this is cancelled.
    pub retired: CancellationToken,
}

pub trait Open: Send + Sync {
    /// The caller bounds the time.
    fn open(&self, wanted: Wanted) -> BoxFuture<'static, io::Result<Opened>>;
}

/// A node's way to its connectors. It begins empty, because the node sets up its services first.
#[derive(Clone, Default)]
pub struct Connectors(Arc<OnceLock<Box<dyn Open>>>);

impl Connectors {
    /// Only the first call has an effect.
    pub fn install(&self, opener: Box<dyn Open>) {
        self.0.get_or_init(|| opener);
    }

    pub(super) async fn open(&self, wanted: Wanted) -> io::Result<Opened> {
        self.0.get().ok_or_else(|| io::Error::other("this node takes no connectors"))?.open(wanted).await
    }
}

/// Dials the server behind a connector as a node dials an origin: at its addresses in turn, and without waiting for a resolver.
pub struct TargetDialer(Dialer);

impl TargetDialer {
    pub fn new(host: &str, port: u16) -> Self {
        const TTL_MAX: Duration = Duration::from_secs(60);
        Self(Dialer::new(Addresses::new(host, port, TTL_MAX, TaskTracker::new()), None))
    }

    /// The caller bounds the time.
    #[starling_base::boxed]
    pub async fn dial(&self) -> io::Result<TcpStream> {
        self.0.dial().await
    }
}

/// The connector that an origin's URL names.
pub fn name_in(url: &str) -> Option<&str> {
    let (scheme, rest) = url.split_once("://")?;
    scheme_behind(scheme).and(rest.split('/').next())
}

/// Whether a text may name a connector: up to 63 lower-case letters, digits and inner hyphens, beginning with a letter.
pub fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let has_valid_ends = text.starts_with(|first: char| first.is_ascii_lowercase()) && !text.ends_with('-');
    text.len() <= 63 && has_valid_ends && text.bytes().all(is_allowed)
}

pub(super) fn scheme_behind(scheme: &str) -> Option<&'static str> {
    SCHEMES.iter().find(|(written, _)| *written == scheme).map(|(_, behind)| *behind)
}
