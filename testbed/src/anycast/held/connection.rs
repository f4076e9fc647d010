//! One held connection: its socket, and the task that exchanges pieces and verifies them.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::{Sink, SinkExt};
use parking_lot::Mutex;
use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    net::TcpSocket,
    time::{Instant, sleep_until, timeout},
};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use super::{
    http1, http3,
    plan::{Exchange, Plan, Transport},
    tally::{Cause, End, Fate},
};
use crate::{
    anycast::{Fixture, clients::HTTP_PORT},
    cluster::{HTTPS_PORT, TLS_NAME},
    net::{
        anycast::{Provider, trace::Flow},
        inside,
    },
};

/// A connection that carries nothing for this long has ended, unless requests may take longer.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The two directions of an exchange, without the framing of its protocol.
pub struct Channel {
    pub send: Pin<Box<dyn Sink<Bytes, Error = io::Error> + Send>>,
    pub receive: Pin<Box<dyn AsyncRead + Send>>,
    /// The task that drives an HTTP/1.1 connection.
    pub _driver: Option<AbortOnDropHandle<()>>,
}

/// It closes when it is dropped.
pub struct Connection {
    pub plan: Plan,
    pub flow: Flow,
    /// The node that has it.
    pub node: String,
    /// The node that its packets reached when it was last traced.
    pub route: Option<String>,
    has_moved: bool,
    endpoint: Option<quinn::Endpoint>,
    progress: Arc<Mutex<Progress>>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Progress {
    pieces: u64,
    longest_pause: Duration,
    end: Option<End>,
}

impl Connection {
    pub fn pieces(&self) -> u64 {
        self.progress.lock().pieces
    }

    pub fn has_ended(&self) -> bool {
        self.progress.lock().end.is_some()
    }

    pub fn note_route(&mut self, node: &str) {
        let former = self.route.replace(node.to_owned());
        self.has_moved |= former.is_some_and(|former| former != node);
    }

    /// What has happened since the last call.
    pub fn take_fate(&mut self) -> Fate {
        let mut progress = self.progress.lock();
        Fate {
            kind: self.plan.kind(),
            vip: self.plan.vip,
            node: self.node.clone(),
            has_moved: std::mem::take(&mut self.has_moved),
            longest_pause: std::mem::take(&mut progress.longest_pause),
            end: progress.end.clone(),
        }
    }
}

/// Opens connections from the namespaces of the providers' clients.
pub struct Dialer {
    providers: Vec<Provider>,
    nodes: BTreeMap<IpAddr, String>,
    tls: TlsConnector,
    quic: quinn::ClientConfig,
    silence_max: Duration,
}

impl Dialer {
    pub fn new(fixture: &Fixture) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(&fixture.cluster().certificate()?)?)?;
        let tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            providers: fixture.anycast().providers.clone(),
            nodes: fixture
                .cluster()
                .state()
                .nodes
                .into_iter()
                .map(|node| (node.http.ip(), node.name))
                .collect(),
            quic: http3::config(tls.clone())?,
            tls: Arc::new(tls).into(),
            silence_max: SILENCE_MAX.max(fixture.time_limit()),
        })
    }

    pub async fn open(&self, plan: Plan) -> Result<Connection> {
        let opened = timeout(self.silence_max, self.connect(plan)).await;
        opened.map_err(anyhow::Error::from).flatten().with_context(|| format!("cannot open {plan:?}"))
    }

    async fn connect(&self, plan: Plan) -> Result<Connection> {
        let to =
            SocketAddr::new(plan.vip, if plan.transport == Transport::Tcp { HTTP_PORT } else { HTTPS_PORT });
        let (from, endpoint, mut channel) = if plan.is_http3() {
            let socket = self.udp_socket(plan.provider, plan.vip)?;
            let endpoint =
                quinn::Endpoint::new(Default::default(), None, socket, Arc::new(quinn::TokioRuntime))?;
            let connection = endpoint.connect_with(self.quic.clone(), to, TLS_NAME)?.await?;
            (endpoint.local_addr()?, Some(endpoint), http3::request(&connection, &plan).await?)
        } else {
            let new = if to.is_ipv4() { TcpSocket::new_v4 } else { TcpSocket::new_v6 };
            let stream = inside(&self.providers[plan.provider].clients, new)??.connect(to).await?;
            stream.set_nodelay(true)?;
            let from = stream.local_addr()?;
            let channel = if plan.transport == Transport::Tls {
                http1::request(self.tls.connect(TLS_NAME.try_into()?, stream).await?, &plan).await?
            } else {
                http1::request(stream, &plan).await?
            };
            (from, None, channel)
        };

        let address = IpAddr::from(channel.receive.read_u32().await?.to_be_bytes());
        let node = self
            .nodes
            .get(&address)
            .with_context(|| format!("the response names {address}, which is no node"))?;
        let protocol = if plan.is_http3() { "udp" } else { "tcp" };
        let progress = Arc::default();
        let task = tokio::spawn(hold(channel, plan, self.silence_max, Arc::clone(&progress)));
        Ok(Connection {
            plan,
            flow: Flow { provider: plan.provider, protocol, from, to },
            node: node.clone(),
            route: None,
            has_moved: false,
            endpoint,
            progress,
            _task: AbortOnDropHandle::new(task),
        })
    }

    /// Gives an HTTP/3 connection a new socket among the clients of this provider.
    pub fn migrate(&self, connection: &mut Connection, provider: usize) -> Result<()> {
        let Some(endpoint) = &connection.endpoint else { return Ok(()) };
        endpoint.rebind(self.udp_socket(provider, connection.plan.vip)?)?;
        connection.flow = Flow { provider, from: endpoint.local_addr()?, ..connection.flow };
        Ok(())
    }

    fn udp_socket(&self, provider: usize, vip: IpAddr) -> Result<UdpSocket> {
        let provider = &self.providers[provider];
        Ok(inside(&provider.clients, || UdpSocket::bind((provider.client_of(vip), 0)))??)
    }
}

/// Exchanges pieces until one fails.
async fn hold(mut channel: Channel, plan: Plan, silence_max: Duration, progress: Arc<Mutex<Progress>>) {
    let every = plan.pieces.every;
    let mut last = Instant::now();
    // Connections with neighbouring seeds take their turns far apart.
    let mut due = last + every * (plan.pieces.seed * 37 % 100) as u32 / 100;
    let mut number = 0;
    let cause = loop {
        match timeout(every + silence_max, exchange(&mut channel, &plan, number, due)).await {
            Ok(Ok(())) => number += 1,
            Ok(Err(cause)) => break cause,
            Err(_) => break Cause::Silent,
        }
        let pause = last.elapsed().saturating_sub(every);
        last = Instant::now();
        due = last + every;

        let mut progress = progress.lock();
        progress.pieces = number;
        progress.longest_pause = progress.longest_pause.max(pause);
    };
    progress.lock().end = Some(End { at: Instant::now(), cause });
}

/// Exchanges one piece. The origin paces a download, and the client sends any other piece when it is `due`.
async fn exchange(channel: &mut Channel, plan: &Plan, number: u64, due: Instant) -> Result<(), Cause> {
    let piece = plan.pieces.piece(number);
    let expected =
        if plan.exchange == Exchange::Upload { plan.pieces.receipt(number) } else { piece.clone() };
    let send = async {
        if plan.exchange != Exchange::Download {
            sleep_until(due).await;
            channel.send.send(piece).await?;
        }
        Ok(())
    };
    // The client reads while it waits, so that it notices a reset at once.
    let mut received = vec![0; expected.len()];
    if let Err(error) = tokio::try_join!(send, channel.receive.read_exact(&mut received)) {
        return Err(Cause::Broken(format!("{:#}", anyhow::Error::from(error))));
    }
    if received == expected { Ok(()) } else { Err(Cause::Damaged) }
}
