//! Admits machines that present an invite, and renews their tickets.

use std::{net::Ipv4Addr, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use starling_proto::{
    NodeId,
    members::View,
    roster::Roster,
    ticket::{Admission, Claim, Ticket},
};
use tokio::{
    sync::{Mutex, mpsc, watch},
    time::timeout,
};

use super::protocol::{ANSWER_TIMEOUT, ClusterKey, Grant, REQUEST_BYTES_MAX, Request, Statement};
use crate::{
    audit::Audit,
    clock::Clock,
    invites::Invites,
    link::JoinConnection,
    metrics::{Collector, Scrape, counters},
    text,
};

/// The time that a stranger has for its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A new member gets the addresses of this many nodes.
const PEERS_MAX: usize = 5;

counters! {
    pub(crate) struct Counters {}

    /// Requests to this node as a holder of the cluster key: machines that `joined`, tickets `renewed`, and requests `refused`.
    counter starling_admissions_total { joined(result = "joined"), renewed(result = "renewed"), refused(result = "refused") }
}

impl Collector for Counters {
    fn collect(&self, out: &mut Scrape) {
        self.expose(out);
    }
}

pub(crate) struct Signer {
    pub key: ClusterKey,
    pub ticket_lifetime_ms: u64,
    pub secret_file: Option<PathBuf>,
    pub config_file: Option<PathBuf>,
    pub invites: Invites,
    pub audit: Audit,
    pub view: watch::Receiver<Arc<View>>,
    pub clock: Clock,
    pub counters: Arc<Counters>,
}

impl Signer {
    /// Runs until it is dropped. The link bounds the number of connections.
    pub async fn run(self, mut joins: mpsc::Receiver<JoinConnection>) {
        let (this, counting) = (&self, &Mutex::new(()));
        let serve = |connection: JoinConnection| async move {
            let address = connection.remote;
            if let Err(error) = this.serve(connection, counting).await {
                tracing::debug!(%address, %error, "a machine that wanted to join has disconnected");
            }
        };
        stream::poll_fn(|cx| joins.poll_recv(cx)).for_each_concurrent(None, serve).await;
    }

    async fn serve(&self, mut connection: JoinConnection, counting: &Mutex<()>) -> anyhow::Result<()> {
        let (signer, caller) = (self.view.borrow().me, connection.peer);
        let request = timeout(REQUEST_TIMEOUT, async {
            connection.send(self.key.sign(&Statement::Proof { signer, caller }).as_bytes()).await?;
            connection.receive(REQUEST_BYTES_MAX).await
        });
        let request = request.await??;
        let seen_as = Some(connection.remote.ip().to_canonical());
        let answer = match self.answer(caller, &request, counting).await {
            Ok(grant) => Ok(Grant { seen_as, ..grant }),
            Err(error) => {
                self.counters.refused.increment();
                tracing::info!(address = %connection.remote, node = %caller, "a machine is refused: {error:#}");
                Err(format!("{error:#}"))
            }
        };
        Ok(timeout(ANSWER_TIMEOUT, connection.send(&serde_json::to_vec(&answer)?)).await??)
    }

    async fn answer(&self, node: NodeId, request: &[u8], counting: &Mutex<()>) -> anyhow::Result<Grant> {
        let (now, view) = (self.clock.wall_ms(), Arc::clone(&self.view.borrow()));
        let expires_ms = now.saturating_add(self.ticket_lifetime_ms);
        let request =
            serde_json::from_slice(request).ok().context("this release does not know the request")?;
        let ensure_not_revoked = || {
            let is_revoked = Roster::of(&self.invites.0.catalog()).revoked.contains(&node);
            ensure!(!is_revoked, "the key of this machine is revoked: start with an empty data directory");
            Ok(())
        };
        match request {
            Request::Renew { ticket, permit } => {
                let (cluster, ticket) = (self.key.id(), ticket.parse::<Ticket>()?);
                Admission::Cluster(cluster).check(&ticket, node, Ipv4Addr::LOCALHOST.into(), now)?;
                ensure!(
                    Statement::Permit(node).is_signed(cluster, &permit),
                    "an operator signed this ticket, and must renew it"
                );
                ensure_not_revoked()?;
                let ticket = self.key.issue(Claim { expires_ms, ..ticket.claim })?.to_text();
                self.counters.renewed.increment();
                Ok(Grant { ticket, permit, ..Grant::default() })
            }
            Request::Join { secret, name, region, pop, may_shield } => {
                // A stranger learns nothing of the mesh, and costs no further work.
                self.invites.check(&secret, now)?;
                ensure_not_revoked()?;
                let is_taken =
                    view.named(&name).any(|(id, member)| *id != node && member.status.is_in_ring());
                ensure!(!is_taken, "a live node has the name {name:?}: choose another with --name");
                let claim = Claim { node, name: name.clone(), region, pop, may_shield, expires_ms };
                let grant = self.grant(claim, &view)?;
                let _counting = counting.lock().await;
                let invite = self.invites.redeem(&secret, (node, &name), view.me, now).await?;
                self.counters.joined.increment();
                tracing::info!(name, %node, invite, "a machine is admitted");
                self.audit.record_own(
                    "admitMachine",
                    None,
                    format!("{name} is {node}, by the invite {invite}"),
                );
                Ok(grant)
            }
        }
    }

    fn grant(&self, claim: Claim, view: &View) -> anyhow::Result<Grant> {
        let read = |file: &Option<PathBuf>| {
            file.as_deref().map(text::read_configured).transpose().map_err(anyhow::Error::msg)
        };
        let others = view.nearest(|other| ![view.me, claim.node].contains(&other.node));
        let peers =
            [view.me].into_iter().chain(others).take(PEERS_MAX).filter_map(|id| view.members.get(&id));
        Ok(Grant {
            permit: self.key.sign(&Statement::Permit(claim.node)),
            ticket: self.key.issue(claim)?.to_text(),
            secret: read(&self.secret_file)?,
            config: read(&self.config_file)?,
            peers: peers.map(|peer| peer.profile.addresses.mesh.to_string()).collect(),
            seen_as: None,
        })
    }
}
