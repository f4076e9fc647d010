//! The one server to which an agent leads.

use std::{fmt, io, str::FromStr, sync::Arc};

use starling_origin::connector::{Carrier, TargetDialer};
use tokio::net::UnixStream;
use url::Url;

const FORMS: &str = "write http://HOST:PORT, https://HOST:PORT, h2c://HOST:PORT or unix:/PATH";

#[derive(Clone)]
pub struct Target {
    pub(super) url: String,
    socket: Socket,
}

#[derive(Clone)]
enum Socket {
    Tcp(Arc<TargetDialer>),
    Unix(String),
}

impl Target {
    pub(super) async fn connect(&self) -> io::Result<Box<dyn Carrier>> {
        match &self.socket {
            Socket::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
            Socket::Tcp(dialer) => {
                let socket = dialer.dial().await?;
                starling_base::tcp::leave_bbr_if_local(&socket);
                Ok(Box::new(socket))
            }
        }
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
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
        let dialer = Arc::new(TargetDialer::new(host.trim_matches(['[', ']']), port));
        Ok(Self { url: format!("{}://{host}:{port}", url.scheme()), socket: Socket::Tcp(dialer) })
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.url)
    }
}
