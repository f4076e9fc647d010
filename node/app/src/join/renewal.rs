//! Renews the ticket of a node that joined with an invite, once half of its life has passed.

use std::time::Duration;

use starling_base::{clock::next_tick, identity::problem_of_ticket, problem::Problem, tasks::spawn_blocking};
use starling_proto::ticket::Ticket;

use super::{Parts, Request, Standing, ask};

/// The shortest and the longest time between two looks at the ticket.
const TICK_MS: (u64, u64) = (50, 1_000);
/// The longest time between two attempts, before and after the ticket has expired.
const RETRY_MS: (u64, u64) = (600_000, 5_000);
/// A node that sees no live signer tries this many members of the roster in one attempt.
const ASKED_MAX: usize = 8;

impl Standing {
    /// Runs until it is dropped. Without a permit, it only logs the approaching end.
    pub async fn keep_ticket(&self) {
        let (mut logged, mut tried_ms) = (None, 0);
        loop {
            let (ticket, now) = (self.ticket(), self.parts.clock.wall_ms());
            let (left_ms, lifetime_ms) =
                (ticket.claim.expires_ms.saturating_sub(now), self.state.lock().lifetime_ms);
            let retry_ms = if left_ms == 0 { RETRY_MS.1 } else { RETRY_MS.0.min(lifetime_ms / 16) };
            let is_due = left_ms <= lifetime_ms / 2 && now.abs_diff(tried_ms) >= retry_ms;
            if let Some(permit) = self.permit.as_ref().filter(|_| is_due) {
                tried_ms = now;
                if let Err(error) = self.renew(&ticket, permit).await {
                    tracing::warn!("the ticket cannot be renewed yet: {error:#}");
                }
            }
            if std::mem::replace(&mut logged, self.of_ticket()) != logged
                && let Some(problem) = &logged
            {
                tracing::warn!("{problem}");
            }
            next_tick(Duration::from_millis((lifetime_ms / 16).clamp(TICK_MS.0, TICK_MS.1))).await;
        }
    }

    /// A ticket that renews itself is a problem only once its renewal is overdue.
    pub(super) fn of_ticket(&self) -> Option<Problem> {
        let (claim, now) = (self.ticket().claim, self.parts.clock.wall_ms());
        let is_overdue = claim.expires_ms.saturating_sub(now) <= self.state.lock().lifetime_ms / 4;
        let problem =
            problem_of_ticket(claim.expires_ms, now).filter(|_| is_overdue || self.permit.is_none())?;
        Some(problem.about("node", claim.name))
    }

    async fn renew(&self, ticket: &Ticket, permit: &str) -> anyhow::Result<()> {
        let Parts { cluster, identity, membership, gossip, clock, ticket_lifetime_ms, .. } = &self.parts;
        let request = Request::Renew { ticket: ticket.to_text(), permit: permit.to_owned() };
        let renewed = ask(&self.possible_signers(), *cluster, &identity.keypair, &request).await?.ticket;
        self.state.lock().lifetime_ms =
            renewed.claim.expires_ms.saturating_sub(clock.wall_ms()).min(*ticket_lifetime_ms);
        // A full disk must not cost the node its membership.
        gossip.renew_ticket(renewed.clone());
        gossip.heartbeat_now();
        let membership = membership.clone();
        spawn_blocking(move || membership.store_ticket(&renewed)).await?
    }

    /// A node past its ticket sees no live member, and does not learn which has got the cluster key since.
    fn possible_signers(&self) -> Vec<String> {
        let live = self.live_signers();
        if !live.is_empty() {
            return live;
        }
        let (mut nodes, known) = (
            Vec::from_iter(self.roster().nodes.iter().map(|(id, node)| (*id, node.clone()))),
            self.parts.invites.known_signers(),
        );
        nodes.retain(|(id, _)| *id != self.parts.identity.id);
        nodes.sort_by_cached_key(|(id, _)| (!known.contains(&(*id, true)), rand::random::<u32>()));
        nodes.iter().take(ASKED_MAX).map(|(_, node)| node.addresses.mesh.to_string()).collect()
    }
}
