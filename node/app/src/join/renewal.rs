//! Renews the ticket of a node that joined with an invite, once half of its life has passed.

use std::{sync::Arc, time::Duration};

use starling_base::tasks::spawn_blocking;
use starling_proto::{NodeId, ticket::Ticket};

use super::{Membership, Request, ask};
use crate::{clock::Clock, gossip::Gossip, identity::Identity, invites::Invites};

/// The longest time between two checks.
const CHECK_EVERY_MS: u64 = 600_000;

pub(crate) struct Renewal {
    pub cluster: NodeId,
    pub ticket_lifetime_ms: u64,
    pub membership: Membership,
    pub identity: Arc<Identity>,
    pub invites: Invites,
    pub gossip: Gossip,
    pub clock: Clock,
}

impl Renewal {
    /// Runs until it is dropped, if the node has a permit.
    pub async fn run(self) {
        let Some(permit) = self.membership.permit() else { return };
        let mut ticket = self.identity.ticket.clone();
        loop {
            tokio::time::sleep(Duration::from_millis(CHECK_EVERY_MS.min(self.ticket_lifetime_ms / 16))).await;
            if ticket.claim.expires_ms.saturating_sub(self.clock.wall_ms()) > self.ticket_lifetime_ms / 2 {
                continue;
            }
            match self.renew(&ticket, &permit).await {
                Ok(renewed) => ticket = renewed,
                Err(error) => tracing::warn!("the ticket cannot be renewed yet: {error:#}"),
            }
        }
    }

    async fn renew(&self, ticket: &Ticket, permit: &str) -> anyhow::Result<Ticket> {
        let view = Arc::clone(&self.gossip.view().borrow());
        let signers = self.invites.signers(&view).into_iter().filter_map(|id| view.members.get(&id));
        let addresses: Vec<String> =
            signers.map(|signer| signer.profile.addresses.mesh.to_string()).collect();
        let request = Request::Renew { ticket: ticket.to_text(), permit: permit.to_owned() };
        let renewed = ask(&addresses, self.cluster, &self.identity.keypair, &request).await?.ticket;
        let (membership, stored) = (self.membership.clone(), renewed.clone());
        spawn_blocking(move || membership.store_ticket(&stored)).await??;
        self.gossip.renew_ticket(renewed.clone());
        Ok(renewed)
    }
}
