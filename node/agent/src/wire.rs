//! The messages. Each is JSON behind its length, so that a later release can add fields.
//!
//! The side that has dialled sends a [`Hello`]:
//!
//! | hello | from | what follows |
//! | --- | --- | --- |
//! | `Directory` | an agent | a [`Greeting`] |
//! | `Session` | an agent | a [`Greeting`], then [`Signal`]s in both directions |
//! | `Spare` | an agent | in time the node's [`Connect`], the agent's `Result<(), String>`, and the origin's connection |
//! | `Dial` | a node | a `Result` of [`Lent`] or a [`DialError`], and the origin's connection |
//! | `Loan` | a node | in time the holder's [`Recall`], and then the borrower's [`Returned`] |
//! | `Census` | a node | a [`Census`]; after an optional [`Follow`], that connector's [`Availability`] at each change |
//!
//! Release 0.5.0 closes a connection at a kind of message that it does not know. So it gets `Stopping`, `Drained` and loans only
//! if it had sent the field that announces them, and a close is its answer to `Follow`.

use std::{collections::BTreeSet, io, net::SocketAddr, time::Duration};

use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use socket2::{SockRef, TcpKeepalive};
use starling_proto::{
    Authority, NodeId,
    connector::{SCHEMES, Wanted},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, TlsStream};

/// The ALPN protocol.
pub const PROTOCOL: &[u8] = b"starling-connector/1";

/// The limit on the messages of agents and strangers.
pub const SHORT_BYTES_MAX: u32 = 2 << 10;
/// The limit on the messages that hold a node's lists.
pub const LONG_BYTES_MAX: u32 = 512 << 10;
/// A node asks an agent to hold this many nodes at most.
pub const NODES_MAX: usize = 64;

pub const PING_EVERY: Duration = Duration::from_secs(1);
/// A session ends after this silence. A router that has forgotten a connection need not say so.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The limit on opening a connection to a node, with TLS.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The kernel probes a quiet connection this often, so that routers remember it.
const KEEPALIVE: Duration = Duration::from_secs(20);

pub type Tls = Box<TlsStream<TcpStream>>;

#[derive(Serialize, Deserialize)]
pub enum Hello {
    Directory {
        name: String,
    },
    Session {
        name: String,
        session: u64,
        instance: Instance,
        /// Whether the agent announces its stop with [`Signal::Stopping`].
        #[serde(default)]
        stops_in_rounds: bool,
    },
    Spare {
        name: String,
        session: u64,
    },
    Dial(Dial),
    Loan {
        name: String,
        loan: u64,
    },
    Census,
}

/// A node's request for a connection through another node's agents.
#[derive(Serialize, Deserialize)]
pub struct Dial {
    #[serde(flatten)]
    pub wanted: Wanted,
    /// A random number that lasts as long as the node's process. A node that sends it takes loans.
    pub borrower: Option<u64>,
}

/// A connection that a node has opened for its peer. `target` is the agent's `--to`.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum Lent {
    WithoutLoan(String),
    OnLoan { target: String, loan: u64 },
}

/// Asks a borrower to send no further request on the connections of a loan.
#[derive(Serialize, Deserialize)]
pub struct Recall {}

/// States that no request is in progress on the connections of a loan.
#[derive(Serialize, Deserialize)]
pub struct Returned {}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum Census {
    /// The names of the connectors that take dials at the node.
    Ready(BTreeSet<String>),
    Refused(String),
}

#[derive(Serialize, Deserialize)]
pub struct Follow {
    pub name: String,
}

/// Whether a node can dial through a connector with its own sessions.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    Ready,
    /// The connector or the node is restarting, so a dial should wait.
    Returning,
    Away,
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

impl Instance {
    /// The scheme with which an origin must name this agent, such as `connector+https`, and the one that nodes then speak.
    pub fn schemes(&self) -> (&'static str, &'static str) {
        let scheme = self.target.split(':').next();
        SCHEMES.into_iter().find(|(_, behind)| scheme == Some(*behind)).unwrap_or(SCHEMES[0])
    }

    /// Whether the scheme of an origin's URL is the one that this agent's target needs.
    pub fn suits(&self, origin: &str) -> bool {
        origin.split(':').next() == Some(self.schemes().0)
    }
}

/// The error says why the node refuses the agent.
pub type Greeting = Result<Welcome, String>;

#[derive(Serialize, Deserialize)]
pub struct Welcome {
    /// The signature by which the token recognises the node.
    pub proof: Vec<u8>,
    pub nodes: Vec<Node>,
    /// Whether the node understands [`Signal::Stopping`].
    #[serde(default)]
    pub knows_rounds: bool,
}

/// A node that agents should hold a session with.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub name: String,
    pub addresses: Vec<SocketAddr>,
}

#[derive(Serialize, Deserialize)]
pub enum Signal {
    Ping,
    /// The sender ends the session, and lets the requests in progress finish.
    Leaving,
    /// The node orders this many more spares.
    Spares(usize),
    Nodes(Vec<Node>),
    Revoked,
    /// The agent has begun to stop, or has taken another step of that.
    Stopping(Round),
    /// The requests that began before the round of this number have ended at the node and its borrowers.
    Drained(u32),
}

/// A step of an agent's stop. The default stands for an agent that is not stopping.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// Each new number makes the nodes retire the agent's connections.
    pub number: u32,
    /// Whether the nodes must send the agent no request.
    pub is_paused: bool,
}

/// Asks an agent to connect to its target.
#[derive(Serialize, Deserialize)]
pub struct Connect {}

/// Of several errors, the greatest says most.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DialError {
    /// No agent was reached.
    #[default]
    Away,
    Refused(String),
}

pub async fn send(to: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    to.write_all(&[&length.to_be_bytes(), &json[..]].concat()).await?;
    to.flush().await
}

pub async fn receive<T: DeserializeOwned>(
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

pub async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late =
        |_| io::Error::new(io::ErrorKind::TimedOut, format!("nothing arrived for {} s", limit.as_secs()));
    timeout(limit, work).await.map_err(late)?
}

/// Performs the handshake with the node at `HOST:PORT`, and returns the key that it has proved.
pub async fn secure(client: &TlsConnector, socket: TcpStream, address: &str) -> io::Result<(Tls, NodeId)> {
    // A balancer that passes TLS through chooses its backend by the name. For an IP address, TLS sends none.
    let name = match ServerName::try_from(Authority::split(address).unbracketed_host()) {
        Ok(name) => name.to_owned(),
        Err(_) => socket.peer_addr()?.ip().into(),
    };
    socket.set_nodelay(true)?;
    let explain = |error| io::Error::other(format!("no node that takes connectors answers there ({error})"));
    established(client.connect(name, socket).await.map_err(explain)?.into())
}

/// Prepares a connection after its handshake, and returns the key of the other end.
pub fn established(tls: TlsStream<TcpStream>) -> io::Result<(Tls, NodeId)> {
    let (socket, session) = tls.get_ref();
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 4);
    // Windows makes ten probes. Its older versions and Wine refuse another number.
    let keepalive = if cfg!(windows) { keepalive } else { keepalive.with_retries(6) };
    SockRef::from(socket).set_tcp_keepalive(&keepalive)?;
    starling_portable::tcp::bound_buffer_if_near(socket);
    let key = starling_portable::peer_tls::owner_of(session.peer_certificates()).map_err(io::Error::other)?;
    Ok((Box::new(tls), key))
}

/// Makes the other side's text fit for logs and terminals.
pub fn printable(text: &str) -> String {
    text.chars().filter(|one| !one.is_control()).take(300).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_messages_of_release_0_5_0_keep_their_form() {
        let instance = json!({ "id": 1, "target": "http://localhost:80", "version": "0.5.0" });
        let session = json!({ "Session": { "name": "office", "session": 2, "instance": instance } });
        assert!(matches!(from_value(session), Ok(Hello::Session { stops_in_rounds: false, .. })));
        assert!(!from_value::<Welcome>(json!({ "proof": [], "nodes": [] })).unwrap().knows_rounds);

        let wanted = json!({ "connector": "office", "service": "wiki", "scheme": "http" });
        let Ok(Hello::Dial(dial)) = from_value(json!({ "Dial": wanted })) else { panic!() };
        assert_eq!(dial.borrower, None);
        let with_loans = json!(Dial { borrower: Some(u64::MAX), ..dial });
        assert_eq!(json!(from_value::<Wanted>(with_loans).unwrap()), wanted);

        assert_eq!(json!(Lent::WithoutLoan("unix:/a".to_owned())), json!("unix:/a"));
        assert_eq!(json!(Census::Ready(["office".to_owned()].into())), json!(["office"]));
    }
}
