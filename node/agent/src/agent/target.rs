//! The one server to which an agent leads.

use std::{fmt, io, str::FromStr, sync::Arc, time::Duration};

use starling_portable::dial::{Addresses, Dialer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::TaskTracker;
use url::Url;

const FORMS: &str = if cfg!(unix) {
    "write http://HOST:PORT, https://HOST:PORT, h2c://HOST:PORT or unix:/PATH"
} else {
    "write http://HOST:PORT, https://HOST:PORT or h2c://HOST:PORT"
};
const TTL_MAX: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Target {
    pub(super) url: String,
    socket: Socket,
}

#[derive(Clone)]
enum Socket {
    /// It is dialled as a node dials an origin: at its addresses in turn, and without waiting for a resolver.
    Tcp(Arc<Dialer>),
    #[cfg(unix)]
    Unix(String),
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Target {
    pub(super) async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        match &self.socket {
            #[cfg(unix)]
            Socket::Unix(path) => Ok(Box::new(tokio::net::UnixStream::connect(path).await?)),
            Socket::Tcp(dialer) => {
                let socket = dialer.dial().await?;
                starling_portable::tcp::leave_bbr_if_local(&socket);
                Ok(Box::new(socket))
            }
        }
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        #[cfg(unix)]
        if let Some(path) = text.strip_prefix("unix:").filter(|path| path.starts_with('/')) {
            return Ok(Self { url: text.to_owned(), socket: Socket::Unix(path.to_owned()) });
        }
        let url = Url::parse(text)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https" | "h2c"))
            .ok_or(FORMS)?;
        // The agent reads no request, so it could not hold the mesh to a path.
        if !matches!(url.path(), "" | "/") || text.contains(['?', '#', '@']) {
            return Err("a connector leads to a whole server; a path belongs in the origin, as in connector://NAME/PATH".to_owned());
        }
        let host = url.host_str().ok_or(FORMS)?;
        let port = url.port_or_known_default().unwrap_or(80);
        let addresses = Addresses::new(host.trim_matches(['[', ']']), port, TTL_MAX, TaskTracker::new());
        let dialer = Arc::new(Dialer::new(addresses, None));
        Ok(Self { url: format!("{}://{host}:{port}", url.scheme()), socket: Socket::Tcp(dialer) })
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.url)
    }
}
