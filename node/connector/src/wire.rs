//! The messages. Each is JSON behind its length, so that a later release can add fields.
//!
//! The side that has dialled sends a [`Hello`]:
//!
//! | hello | from | what follows |
//! | --- | --- | --- |
//! | `Directory` | an agent | a [`Greeting`] |
//! | `Session` | an agent | a [`Greeting`], then [`Signal`]s in both directions |
//! | `Spare` | an agent | in time the node's [`Connect`], the agent's `Result<(), String>`, and the origin's connection |
//! | `Dial` | a node | a `Result` of the target's URL or a [`DialError`], and the origin's connection |
//! | `Census` | a node | the names of the connectors that have a session |

use std::{io, net::SocketAddr, time::Duration};

use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use socket2::{SockRef, TcpKeepalive};
use starling_origin::connector::Wanted;
use starling_proto::NodeId;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, TlsStream};

/// The ALPN protocol. A release that adds a kind of message adds a protocol, and keeps this one.
pub const PROTOCOL: &[u8] = b"starling-connector/1";

/// The limit on the messages of agents and strangers.
pub(crate) const SHORT_BYTES_MAX: u32 = 2 << 10;
/// The limit on the messages that hold a node's lists.
pub(crate) const LONG_BYTES_MAX: u32 = 512 << 10;
/// A node asks an agent to hold this many nodes at most.
pub(crate) const NODES_MAX: usize = 64;

pub(crate) const PING_EVERY: Duration = Duration::from_secs(1);
/// A session ends after this silence. A router that has forgotten a connection need not say so.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The limit on opening a connection to a node, with TLS.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The kernel probes a quiet connection this often, so that routers remember it.
const KEEPALIVE: Duration = Duration::from_secs(20);

pub(crate) type Tls = Box<TlsStream<TcpStream>>;

#[derive(Serialize, Deserialize)]
pub(crate) enum Hello {
    Directory { name: String },
    Session { name: String, session: u64, instance: Instance },
    Spare { name: String, session: u64 },
    Dial(Wanted),
    Census,
}

/// One running agent, as it describes itself.
#[derive(Clone, Serialize, Deserialize)]
pub struct Instance {
    /// A random number that lasts as long as the process.
    pub id: u64,
    /// The value of `--to`.
    pub target: String,
    pub version: String,
}

/// The error says why the node refuses the agent.
pub(crate) type Greeting = Result<Welcome, String>;

#[derive(Serialize, Deserialize)]
pub(crate) struct Welcome {
    /// The signature by which the token recognises the node.
    pub proof: Vec<u8>,
    pub nodes: Vec<Node>,
}

/// A node that agents should hold a session with.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Node {
    pub id: NodeId,
    pub name: String,
    pub addresses: Vec<SocketAddr>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Signal {
    Ping,
    /// The sender ends the session, and lets the requests in progress finish.
    Leaving,
    /// The node orders this many more spares.
    Spares(usize),
    Nodes(Vec<Node>),
    Revoked,
}

/// Asks an agent to connect to its target.
#[derive(Serialize, Deserialize)]
pub(crate) struct Connect {}

/// Of several errors, the greatest says most.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum DialError {
    /// No agent was reached.
    #[default]
    Away,
    Refused(String),
}

pub(crate) async fn send(to: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    to.write_all(&[&length.to_be_bytes(), &json[..]].concat()).await?;
    to.flush().await
}

pub(crate) async fn receive<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
    bytes_max: u32,
) -> io::Result<T> {
    let length = from.read_u32().await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "the connection was closed"),
        _ => error,
    })?;
    if length > bytes_max {
        return Err(io::Error::other(format!(
            "a message of {length} bytes exceeds the limit of {bytes_max}"
        )));
    }
    let mut json = vec![0; length as usize];
    from.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late =
        |_| io::Error::new(io::ErrorKind::TimedOut, format!("nothing arrived for {} s", limit.as_secs()));
    timeout(limit, work).await.map_err(late)?
}

/// Performs the handshake with a node, and returns the key that it has proved.
pub(crate) async fn secure(client: &TlsConnector, socket: TcpStream) -> io::Result<(Tls, NodeId)> {
    let name = ServerName::from(socket.peer_addr()?.ip());
    socket.set_nodelay(true)?;
    let explain = |error| io::Error::other(format!("no node that takes connectors answers there ({error})"));
    established(client.connect(name, socket).await.map_err(explain)?.into())
}

/// Prepares a connection after its handshake, and returns the key of the other end.
pub(crate) fn established(tls: TlsStream<TcpStream>) -> io::Result<(Tls, NodeId)> {
    let (socket, session) = tls.get_ref();
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 4).with_retries(6);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)?;
    starling_base::tcp::bound_buffer_if_near(socket);
    let key = starling_link::owner_of(session.peer_certificates()).map_err(io::Error::other)?;
    Ok((Box::new(tls), key))
}

/// Makes the other side's text fit for logs and terminals.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|one| !one.is_control()).take(300).collect()
}
