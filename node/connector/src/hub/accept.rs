//! Takes the connections of agents and peers. Until one has proved a known key, it counts against the limits of the listener.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures_util::{FutureExt, future::BoxFuture};
use starling_agent::wire::{
    self, Census, DialError, Greeting, Hello, SHORT_BYTES_MAX, SILENCE_MAX, Tls, Welcome,
};
use starling_base::tasks::Tasks;
use starling_proto::NodeId;
use tokio::net::TcpStream;
use tokio_rustls::StartHandshake;

use super::{
    Hub,
    connector::Connector,
    session::{End, Session},
};

const UNKNOWN: &str = "the node does not know this token: it is revoked, or belongs to another mesh";

impl Hub {
    /// Takes a connection that offers [`PROTOCOL`](crate::PROTOCOL). The caller bounds the time.
    pub fn accept(
        &self,
        begun: StartHandshake<TcpStream>,
        from: SocketAddr,
    ) -> BoxFuture<'static, io::Result<()>> {
        let hub = self.clone();
        async move {
            let (tls, key) = wire::established(begun.into_stream(Arc::clone(&hub.0.server)).await?.into())?;
            hub.answer_hello(tls, key, from.ip().to_canonical()).await
        }
        .boxed()
    }

    async fn answer_hello(&self, mut tls: Tls, key: NodeId, from: IpAddr) -> io::Result<()> {
        let parts = &self.0.parts;
        match wire::receive(&mut tls, SHORT_BYTES_MAX).await? {
            Hello::Directory { name } => {
                let greeting = self.authenticate(&name, key).and_then(|connector| self.welcome(&connector));
                wire::send(&mut tls, &greeting).await?;
            }
            Hello::Session { name, session, instance, stops_in_rounds } => {
                let admitted = self.authenticate(&name, key).and_then(|connector| {
                    let session = Arc::new(Session::new(session, instance, from, &connector));
                    connector.add_session(&session).map(|()| (connector, session))
                });
                match admitted {
                    Ok((connector, session)) => {
                        parts.tasks.start(self.clone().run_session(tls, connector, session, stops_in_rounds))
                    }
                    Err(why) => wire::send(&mut tls, &Greeting::Err(why)).await?,
                }
            }
            Hello::Spare { name, session } => {
                let connector = self.authenticate(&name, key).map_err(io::Error::other)?;
                if let Some(session) = connector.state.lock().sessions.iter().find(|one| one.id == session) {
                    session.stock.lock().add(tls);
                }
            }
            Hello::Dial(dial) => match self.admit_peer(key, from) {
                Ok(()) => parts.stream_tasks.start_until(&parts.stop_streams, self.clone().lend(tls, dial)),
                Err(why) => {
                    let why = format!("is at a node that refuses this one: {why}");
                    wire::send(&mut tls, &Err::<(), _>(DialError::Refused(why))).await?;
                }
            },
            Hello::Loan { name, loan } => {
                self.admit_peer(key, from).map_err(io::Error::other)?;
                if let Some(connector) = self.connector(&name) {
                    let recall = async move { connector.loans.recall_when_retired(loan, tls).await };
                    parts.stream_tasks.start_until(&parts.stop_streams, recall);
                }
            }
            Hello::Census => match self.admit_peer(key, from) {
                Ok(()) => {
                    wire::send(&mut tls, &self.own_census()).await?;
                    parts.tasks.start_until(&parts.stop, self.clone().serve_follower(tls));
                }
                Err(why) => wire::send(&mut tls, &Census::Refused(why.to_owned())).await?,
            },
        }
        Ok(())
    }

    fn authenticate(&self, name: &str, key: NodeId) -> Result<Arc<Connector>, String> {
        self.connector(name).filter(|one| one.registration.has_key(key)).ok_or_else(|| UNKNOWN.to_owned())
    }

    fn welcome(&self, connector: &Connector) -> Greeting {
        let proof = connector
            .registration
            .vouch_for(self.0.parts.identity.id)
            .ok_or("the connector's record is damaged")?;
        Ok(Welcome { proof, nodes: self.0.directory.borrow().nodes.clone(), knows_rounds: true })
    }

    async fn run_session(
        self,
        mut tls: Tls,
        connector: Arc<Connector>,
        session: Arc<Session>,
        stops_in_rounds: bool,
    ) {
        tracing::info!(connector = connector.name, from = %session.address, "a connector has connected");
        let directory = self.0.directory.subscribe();
        // After a failure the session ends at its first read.
        let _ = wire::within(SILENCE_MAX, wire::send(&mut tls, &self.welcome(&connector))).await;
        let stop = &self.0.parts.stop;
        let end = session.run(tls, directory, stop).await;
        connector.remove_session(&session, &end);
        // An agent of 0.5.0 serves no longer, but exits only when its last connection has closed.
        if matches!(end, End::AgentStopped) && !stops_in_rounds {
            stop.run_until_cancelled(session.cut_off_when_drained()).await;
        }
    }
}
