//! The messages of `starling-join/1`, and the side that asks. They are JSON, and readers skip unknown members.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use libp2p_identity::Keypair;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use starling_base::{
    clock::unix_ms,
    identity::{self, IdentityError},
};
use starling_link::JoinConnection;
use starling_proto::{
    NodeId,
    ticket::{Admission, Claim, Ticket, TicketError},
};
use starling_state::invites::Invites;
use tokio::time::timeout;

use super::run::Run;
use crate::stall;

/// The time for the connection, with its repeated handshakes, and the signer's proof.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const HANDSHAKES_MAX: usize = 3;
/// A member names at most this many signers.
pub(super) const SIGNERS_MAX: usize = 8;
/// The time for the answer, which takes a commit.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const REQUEST_BYTES_MAX: u32 = 4 << 10;
/// The answer holds a configuration file.
const ANSWER_BYTES_MAX: u32 = 64 << 20;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Join {
        secret: [u8; 16],
        name: String,
        region: String,
        pop: String,
        may_shield: bool,
    },
    /// `permit` shows that the ticket came from an invite. A ticket that an operator signed ends when they said.
    Renew {
        ticket: String,
        permit: String,
    },
}

/// A request that any member answers. A member without the cluster key sends an empty proof.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Query {
    /// Asks for the addresses of the signers. `proof` shows that the caller has an invite, and does not reveal it.
    Signers { proof: [u8; 32] },
    /// Asks which processes have the key of `run`. The ticket is the caller's.
    CheckIn { ticket: String, run: Run },
}

#[derive(Default, Serialize, Deserialize)]
pub struct Grant {
    pub ticket: String,
    /// The permit to renew the ticket.
    pub permit: String,
    /// The text of the cluster secret's file.
    pub secret: Option<String>,
    /// The text of the signer's configuration file.
    pub config: Option<String>,
    /// A configuration with the signer's listeners, which need not come from its file.
    pub listeners: Option<String>,
    /// The mesh's `[dns]`, whose ports the machine checks.
    pub dns: Option<String>,
    /// The mesh addresses of some live nodes.
    pub peers: Vec<String>,
    /// The address from which the request came.
    pub seen_as: Option<IpAddr>,
}

/// What the cluster key signs besides tickets. Each kind has its own prefix.
pub(super) enum Statement {
    /// The holder of the key speaks with this TLS key to that one.
    Proof { signer: NodeId, caller: NodeId },
    /// This node may renew its ticket.
    Permit(NodeId),
}

impl Statement {
    fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Proof { signer, caller } => {
                [&b"starling join v1\0"[..], signer.as_bytes(), caller.as_bytes()].concat()
            }
            Self::Permit(node) => [&b"starling renewal v1\0"[..], node.as_bytes()].concat(),
        }
    }

    pub fn is_signed(&self, cluster: NodeId, signature: &str) -> bool {
        let signature = hex::decode(signature).unwrap_or_default();
        cluster.public_key().is_ok_and(|key| key.verify(&self.bytes(), &signature))
    }
}

/// The secret key of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterKey(Keypair);

impl ClusterKey {
    pub fn read(file: &Path) -> Result<Self, IdentityError> {
        identity::read_key(file).map(Self)
    }

    /// Generates a key in a new file.
    pub fn create(file: &Path) -> Result<Self, IdentityError> {
        identity::make_key(file).map(Self)
    }

    /// The public key.
    pub fn id(&self) -> NodeId {
        NodeId::of(&self.0.public()).expect("a key file holds an ed25519 key")
    }

    pub fn issue(&self, claim: Claim) -> Result<Ticket, TicketError> {
        Ticket::issue(claim, &self.0)
    }

    pub(super) fn sign(&self, statement: &Statement) -> String {
        hex::encode(self.0.sign(&statement.bytes()).expect("ed25519 signs any message"))
    }
}

/// A signer's answer.
pub struct Granted {
    pub grant: Grant,
    /// It is valid for this node.
    pub ticket: Ticket,
    /// The address of this machine from which it reached the signer.
    pub local: IpAddr,
}

/// The error of [`ask`] when no member has refused, so that a later attempt may succeed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unanswered(String);

/// The ways in which one member fails to answer.
#[derive(Debug, thiserror::Error)]
enum Silence {
    #[error("cannot be reached")]
    Unreachable,
    #[error("does not answer: open that TCP port in the firewalls between the machines")]
    NoHandshake,
    #[error("takes the connection, which then stalls: {}", stall::REMEDY)]
    Stalled,
    #[error("closes the connection: it is starting, or does not hold the cluster key")]
    NoProof,
    #[error("did not answer in time; try again")]
    Late,
    #[error("gave no answer; try again")]
    Closed,
}

/// Asks the members at these addresses in turn, and the signers that they name, until one grants the request. The error has the
/// reason of each.
pub async fn ask(
    addresses: &[String],
    cluster: NodeId,
    keypair: &Keypair,
    request: &Request,
) -> anyhow::Result<Granted> {
    let (mut reasons, mut queue) = (Vec::new(), addresses.to_vec());
    let mut next = 0;
    let mut is_refused = false;
    while let Some(address) = queue.get(next).cloned() {
        next += 1;
        match ask_one(&address, cluster, keypair, request).await {
            Ok(Answer::Granted(granted)) => return Ok(*granted),
            Ok(Answer::Referred(mut signers)) => {
                reasons.extend(
                    signers
                        .is_empty()
                        .then(|| format!("{address} knows no live node that holds the cluster key")),
                );
                signers.retain(|signer| !queue.contains(signer));
                signers.truncate(addresses.len() + SIGNERS_MAX - queue.len());
                queue.splice(next..next, signers);
            }
            Err(error) => {
                is_refused |= !error.is::<Silence>();
                reasons.push(format!("{address} {:#}", explain_stall(&address, error).await));
            }
        }
    }
    ensure!(!reasons.is_empty(), "no live node holds the cluster key");
    if is_refused {
        bail!(reasons.join("; "));
    }
    Err(Unanswered(reasons.join("; ")).into())
}

/// Replaces an error that blames the port, if that is open.
async fn explain_stall(address: &str, error: anyhow::Error) -> anyhow::Error {
    let blames_port =
        matches!(error.downcast_ref::<Silence>(), Some(Silence::Unreachable | Silence::NoHandshake));
    if blames_port && stall::connects(address).await { Silence::Stalled.into() } else { error }
}

enum Answer {
    Granted(Box<Granted>),
    Referred(Vec<String>),
}

async fn ask_one(
    address: &str,
    cluster: NodeId,
    keypair: &Keypair,
    request: &Request,
) -> anyhow::Result<Answer> {
    let me = NodeId::of(&keypair.public())?;
    let (mut connection, proof) = open(address, keypair, CONNECT_TIMEOUT).await?;
    if proof.is_empty() {
        let Request::Join { secret, .. } = request else { bail!("does not hold the cluster key") };
        let query = Query::Signers { proof: Invites::proof(secret, [connection.peer, me]) };
        return exchange(&mut connection, &query, CONNECT_TIMEOUT).await.map(Answer::Referred);
    }
    ensure!(
        Statement::Proof { signer: connection.peer, caller: me }
            .is_signed(cluster, &String::from_utf8_lossy(&proof)),
        "does not belong to the expected cluster, so nothing was sent to it"
    );
    let grant: Grant = exchange(&mut connection, request, ANSWER_TIMEOUT).await?;
    let ticket: Ticket = grant.ticket.parse().context("sent no ticket")?;
    let checked = Admission::Cluster(cluster).check(&ticket, me, Ipv4Addr::LOCALHOST.into(), unix_ms());
    checked.context("sent a ticket that is not valid here; compare the clocks")?;
    Ok(Answer::Granted(Box::new(Granted { grant, ticket, local: connection.local.ip().to_canonical() })))
}

struct Greeting {
    connection: JoinConnection,
    proof: io::Result<Vec<u8>>,
}

/// A node closes a connection whose handshake is slow, as on a machine that has just booted. Nothing has been sent by then, so
/// the handshake is repeated. This side ends its handshake first, and may learn of the close only when it reads the node's proof.
async fn connect(address: &str, keypair: &Keypair) -> io::Result<Greeting> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, NotConnected, UnexpectedEof};
    for _ in 1..HANDSHAKES_MAX {
        match greet(address, keypair).await {
            Err(error) | Ok(Greeting { proof: Err(error), .. })
                if matches!(error.kind(), BrokenPipe | ConnectionReset | NotConnected | UnexpectedEof) => {}
            opened => return opened,
        }
    }
    greet(address, keypair).await
}

async fn greet(address: &str, keypair: &Keypair) -> io::Result<Greeting> {
    let mut connection = JoinConnection::open(address, keypair).await?;
    let proof = connection.receive(REQUEST_BYTES_MAX).await;
    Ok(Greeting { connection, proof })
}

/// Connects, and returns the other side's proof.
pub(super) async fn open(
    address: &str,
    keypair: &Keypair,
    within: Duration,
) -> anyhow::Result<(JoinConnection, Vec<u8>)> {
    let opened = timeout(within, async {
        let greeting = connect(address, keypair).await;
        let Greeting { connection, proof } = greeting.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => {
                anyhow::Error::new(error).context("is not a node that takes invites")
            }
            _ => anyhow::Error::new(error).context(Silence::Unreachable),
        })?;
        let proof = proof.ok().context(Silence::NoProof)?;
        anyhow::Ok((connection, proof))
    });
    opened.await.ok().context(Silence::NoHandshake)?
}

pub(super) async fn exchange<T: DeserializeOwned>(
    connection: &mut JoinConnection,
    request: &impl Serialize,
    within: Duration,
) -> anyhow::Result<T> {
    let answer = timeout(within, async {
        connection.send(&serde_json::to_vec(request)?).await?;
        connection.receive(ANSWER_BYTES_MAX).await
    });
    let answer = answer.await.ok().context(Silence::Late)?.context(Silence::Closed)?;
    let answer: Result<T, String> = serde_json::from_slice(&answer).context("gave an unreadable answer")?;
    answer.map_err(anyhow::Error::msg).context("refuses")
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_open_port_without_a_handshake_is_not_blamed_on_the_firewall() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let error = open(&address, &Keypair::generate_ed25519(), Duration::ZERO).await.map(drop).unwrap_err();
        assert!(explain_stall(&address, error).await.to_string().contains("MTU"));
    }

    #[tokio::test]
    async fn a_handshake_that_the_node_cuts_off_is_repeated() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let keypair = Keypair::generate_ed25519();
        let mut handshakes = 0;
        let cut_off = async {
            while listener.accept().await.is_ok() {
                handshakes += 1;
            }
        };
        tokio::select! {
            opened = connect(&address, &keypair) => assert!(opened.is_err()),
            () = cut_off => panic!("the listener has failed"),
        }
        assert_eq!(handshakes, HANDSHAKES_MAX);
    }
}
