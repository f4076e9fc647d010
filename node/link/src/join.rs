//! Connections of machines that have no ticket yet. Each carries a few small messages, whose meaning the link does not know.
//!
//! Both ends prove their node key by TLS, as on any link connection. The protocol `starling-join/1` sets these connections apart.

use std::{io, net::SocketAddr};

use libp2p_identity::Keypair;
use starling_base::listen::ConnectionPermit;
use starling_portable::peer_tls::owner_of;
use starling_proto::NodeId;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    sync::mpsc,
};
use tokio_rustls::{TlsConnector, TlsStream};

use super::{Inner, Link, dial, tls, transport::Tls};

/// Connections that wait to be taken.
const WAITING_MAX: usize = 64;

pub struct JoinConnection {
    /// The key that the other end has proved. Nothing says yet that it may be trusted.
    pub peer: NodeId,
    pub local: SocketAddr,
    pub remote: SocketAddr,
    tls: Box<Tls>,
    /// An inbound connection counts as an unfinished handshake until it closes.
    _permit: Option<ConnectionPermit>,
}

impl JoinConnection {
    /// Connects to the mesh port of a node. The caller bounds the time.
    #[starling_base::boxed]
    pub async fn open(address: &str, keypair: &Keypair) -> io::Result<Self> {
        let mut config = (*tls::Configs::new(keypair).map_err(io::Error::other)?.client).clone();
        config.alpn_protocols = vec![tls::JOIN.to_vec()];
        let stream = TcpStream::connect(address).await?;
        let name = stream.peer_addr()?.ip().into();
        let tls =
            TlsConnector::from(std::sync::Arc::new(config)).connect(name, BufReader::new(stream)).await?;
        Self::over(TlsStream::Client(tls), None)
    }

    fn over(tls: Tls, permit: Option<ConnectionPermit>) -> io::Result<Self> {
        let (stream, session) = tls.get_ref();
        let (stream, peer) = (stream.get_ref(), owner_of(session.peer_certificates()));
        dial::prepare(stream);
        let (local, remote) = (stream.local_addr()?, stream.peer_addr()?);
        Ok(Self { peer: peer.map_err(io::Error::other)?, local, remote, tls: Box::new(tls), _permit: permit })
    }

    pub async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        let length = u32::try_from(message.len()).map_err(io::Error::other)?;
        self.tls.write_all(&[&length.to_be_bytes(), message].concat()).await?;
        self.tls.flush().await
    }

    pub async fn receive(&mut self, bytes_max: u32) -> io::Result<Vec<u8>> {
        let length = self.tls.read_u32().await?;
        if length > bytes_max {
            return Err(io::Error::other(format!(
                "a message of {length} bytes exceeds the limit of {bytes_max}"
            )));
        }
        let mut message = vec![0; length as usize];
        self.tls.read_exact(&mut message).await?;
        Ok(message)
    }
}

impl Link {
    /// Refuses all peers from now on, also on open connections. Only [`joins`](Self::joins) still arrive.
    pub fn refuse_peers(&self) {
        self.0.auth.refuses_all.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the inbound connections. Until the first call, and once its receiver is dropped, the link closes them.
    pub fn joins(&self) -> mpsc::Receiver<JoinConnection> {
        let (sender, joins) = mpsc::channel(WAITING_MAX);
        *self.0.joins.lock() = Some(sender);
        joins
    }
}

impl Inner {
    pub(super) fn pass_join(&self, tls: Tls, permit: ConnectionPermit) {
        if let (Some(joins), Ok(connection)) = (&*self.joins.lock(), JoinConnection::over(tls, Some(permit)))
            && joins.try_send(connection).is_err()
        {
            self.totals.connections_refused.add(1);
        }
    }
}
