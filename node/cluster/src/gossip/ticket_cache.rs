//! Caches verified tickets until they expire.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
};

use starling_base::identity::Identity;
use starling_proto::{
    NodeId, UnixMs,
    members::{Profile, RosterEntry},
    ticket::{Claim, Ticket, TicketError},
};

pub(super) struct TicketCache {
    identity: Arc<Identity>,
    /// Tickets remembered at most.
    good_max: usize,
    good: HashMap<NodeId, VerifiedTicket>,
    revoked: HashSet<NodeId>,
}

/// A different ticket for the same node is verified again.
struct VerifiedTicket {
    ticket: Ticket,
    /// In an open mesh, admission depends on the address.
    ip: IpAddr,
}

impl TicketCache {
    pub fn new(identity: Arc<Identity>, good_max: usize) -> Self {
        Self { identity, good_max, good: HashMap::new(), revoked: HashSet::new() }
    }

    /// Refuses the node from now on. Returns whether that is new.
    pub fn revoke(&mut self, node: NodeId) -> bool {
        self.revoked.insert(node)
    }

    /// Whether `profile` shows that `node`, which is where the profile says, belongs to this mesh.
    pub fn check(&mut self, profile: &Profile, node: NodeId, now: UnixMs) -> Result<(), TicketError> {
        let (ticket, ip) = (&profile.ticket, profile.addresses.mesh.ip());
        if self.revoked.contains(&node) {
            return Err(TicketError::Revoked { name: ticket.claim.name.clone() });
        }
        let is_known = self
            .good
            .get(&node)
            .is_some_and(|good| good.ip == ip && good.ticket == *ticket && !ticket.has_expired(now));
        if !is_known {
            self.identity.admission.check(ticket, node, ip, now)?;
            self.remember(node, ticket, ip);
        }
        Ok(())
    }

    fn remember(&mut self, node: NodeId, ticket: &Ticket, ip: IpAddr) {
        // Peers may still relay the previous ticket.
        let expires_ms = |ticket: &Ticket| ticket.claim.expires_ms;
        if self.good.get(&node).is_some_and(|good| expires_ms(&good.ticket) > expires_ms(ticket)) {
            return;
        }
        if self.good.len() < self.good_max || self.good.contains_key(&node) {
            self.good.insert(node, VerifiedTicket { ticket: ticket.clone(), ip });
        }
    }

    /// Keeps entries with unexpired tickets. Fails at the first invalid one, since honest nodes send none and each
    /// costs a signature check.
    pub fn sift(&mut self, entries: Vec<RosterEntry>, now: UnixMs) -> Result<Vec<RosterEntry>, TicketError> {
        let mut good = Vec::with_capacity(entries.len());
        for entry in entries {
            match self.check(&entry.profile, entry.profile.ticket.claim.node, now) {
                Ok(()) => good.push(entry),
                Err(TicketError::Expired { .. } | TicketError::Revoked { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(good)
    }

    /// Returns the node's verified claim.
    pub fn claim(&self, node: NodeId) -> Option<&Claim> {
        self.good.get(&node).map(|good| &good.ticket.claim)
    }

    /// The node's name where it is known, its id otherwise.
    pub fn name(&self, node: NodeId) -> String {
        self.claim(node).map_or_else(|| node.to_string(), |claim| claim.name.clone())
    }

    /// Takes out those whose tickets have expired.
    pub fn expired(&mut self, now: UnixMs) -> Vec<(NodeId, String)> {
        let expired = self.good.extract_if(|_, good| good.ticket.has_expired(now));
        expired.map(|(node, good)| (node, good.ticket.claim.name)).collect()
    }

    pub fn forget(&mut self, node: NodeId) {
        self.good.remove(&node);
    }
}
