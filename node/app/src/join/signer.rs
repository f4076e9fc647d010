//! Admits machines that present an invite, and renews their tickets.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};

use anyhow::{Context, ensure};
use starling_base::{
    clock::Clock,
    metrics::{Collector, Scrape, counters},
    text,
};
use starling_proto::{
    NodeId,
    members::View,
    purge::kinds::SETTING,
    roster::Roster,
    ticket::{Admission, Claim, Ticket},
};
use starling_state::{audit::Audit, invites::Invites};
use tokio::sync::{Mutex, watch};

use super::protocol::{ClusterKey, Grant, Request, Statement};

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
    /// Those for HTTP, and those for HTTPS.
    pub listeners: [Vec<SocketAddr>; 2],
    pub invites: Invites,
    pub audit: Audit,
    pub view: watch::Receiver<Arc<View>>,
    pub clock: Clock,
    pub counters: Arc<Counters>,
    /// Held while the use of an invite is counted.
    pub counting: Mutex<()>,
}

impl Signer {
    pub(super) async fn serve(
        &self,
        caller: NodeId,
        address: SocketAddr,
        request: &[u8],
    ) -> anyhow::Result<Grant> {
        let grant = self.answer(caller, request).await.inspect_err(|error| {
            self.counters.refused.increment();
            tracing::info!(%address, node = %caller, "a machine is refused: {error:#}");
        })?;
        Ok(Grant { seen_as: Some(address.ip().to_canonical()), ..grant })
    }

    async fn answer(&self, node: NodeId, request: &[u8]) -> anyhow::Result<Grant> {
        let (now, view) = (self.clock.wall_ms(), Arc::clone(&self.view.borrow()));
        let expires_ms = now.saturating_add(self.ticket_lifetime_ms);
        let request =
            serde_json::from_slice(request).ok().context("this release does not know the request")?;
        let record = || {
            let roster = Roster::of(&self.invites.0.catalog());
            let is_revoked = roster.revoked.contains(&node);
            ensure!(!is_revoked, "the key of this machine is revoked: start with an empty data directory");
            Ok(roster.nodes.get(&node).cloned())
        };
        match request {
            Request::Renew { ticket, permit } => {
                let (cluster, ticket) = (self.key.id(), ticket.parse::<Ticket>()?);
                Admission::Cluster(cluster).check(&ticket, node, Ipv4Addr::LOCALHOST.into(), 0)?;
                ensure!(
                    Statement::Permit(node).is_signed(cluster, &permit),
                    "an operator signed this ticket, and must renew it"
                );
                // A mesh whose tickets have all expired has no quorum for a new invite.
                ensure!(
                    record()?.is_some() || !ticket.has_expired(now),
                    "the ticket has expired, and the mesh no longer expects this node: join with a new token"
                );
                let ticket = self.key.issue(Claim { expires_ms, ..ticket.claim })?.to_text();
                self.counters.renewed.increment();
                Ok(Grant { ticket, permit, ..Grant::default() })
            }
            Request::Join { secret, name, region, pop, may_shield } => {
                // A stranger learns nothing of the mesh, and costs no further work.
                let may_shield = !self.invites.check(&secret, now)?.is_for_caches() && may_shield;
                let holder = record()?.map_or_else(|| name.clone(), |known| known.claim.name);
                ensure!(
                    holder == name,
                    "this machine has the key of the node {holder}: stop its node, and empty its data directory"
                );
                let is_taken =
                    view.named(&name).any(|(id, member)| *id != node && member.status.is_in_ring());
                ensure!(!is_taken, "a live node has the name {name:?}: choose another with --name");
                let claim = Claim { node, name: name.clone(), region, pop, may_shield, expires_ms };
                let grant = self.grant(claim, &view)?;
                let _counting = self.counting.lock().await;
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
        let [http, https] =
            self.listeners.each_ref().map(|all| Vec::from_iter(all.iter().map(ToString::to_string)));
        Ok(Grant {
            permit: self.key.sign(&Statement::Permit(claim.node)),
            ticket: self.key.issue(claim)?.to_text(),
            secret: read(&self.secret_file)?,
            config: read(&self.config_file)?,
            listeners: Some(format!("[node]\nhttp = {http:?}\nhttps = {https:?}\n")),
            dns: self.invites.0.catalog().value(SETTING.name, "dns").map(str::to_owned),
            peers: peers.map(|peer| peer.profile.addresses.mesh.to_string()).collect(),
            seen_as: None,
        })
    }
}
