//! This process's standing as a member of a cluster, and the problems of its key and ticket.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use starling_base::{clock::Clock, identity::Identity, problem::Problem};
use starling_cluster::gossip::Gossip;
use starling_proto::{NodeId, members::View, roster::Roster, ticket::Ticket};
use starling_state::invites::{Invites, SHARE_KEY};
use tokio::{sync::Notify, time::Instant};

use super::{
    Membership,
    run::{Phase, Run},
};

/// What a check-in has shown counts for this long.
const REMEMBERED: Duration = Duration::from_secs(15);
const REMEMBERED_MAX: usize = 1_024;
/// A key is called at no more than this many remembered addresses.
const ADDRESSES_MAX: usize = 16;

pub(crate) struct Parts {
    pub cluster: NodeId,
    pub identity: Arc<Identity>,
    pub is_signer: bool,
    pub ticket_lifetime_ms: u64,
    pub membership: Membership,
    pub invites: Invites,
    pub gossip: Gossip,
    pub clock: Clock,
    pub seeds: Vec<String>,
    /// The address of the mesh's listener.
    pub local: IpAddr,
    /// Takes this process out of the mesh.
    pub withdraw: Box<dyn Fn() + Send + Sync>,
}

pub(crate) struct Standing {
    pub(super) parts: Parts,
    /// The permit to renew the ticket.
    pub(super) permit: Option<String>,
    /// Whether the machine has another address than it joined with.
    pub(super) has_moved: bool,
    /// Another process may have this key.
    pub(super) doubt: Notify,
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    pub run: Run,
    /// The operator has given no address to advertise, and no member has reached this process yet.
    pub seeks_address: bool,
    /// The lifetime of the present ticket. The signer's setting may be shorter than this node's.
    pub lifetime_ms: u64,
    /// The addresses at which keys were lately said to be, the latest first.
    addresses: VecDeque<(NodeId, SocketAddr, Instant)>,
    /// The keys that two processes have, with the addresses of both.
    duplicates: BTreeMap<NodeId, ([SocketAddr; 2], Instant)>,
}

impl Standing {
    /// `address` is what the node advertises, and `advertise` its setting.
    pub fn new(parts: Parts, address: SocketAddr, advertise: Option<IpAddr>) -> Self {
        let (member, id) =
            (parts.membership.member().ok().flatten(), (parts.clock.wall_ms(), rand::random()));
        let stored_ms = parts.membership.ticket_stored_ms().unwrap_or(0);
        let state = State {
            run: Run { node: parts.identity.id, id, address, phase: Phase::Checking },
            seeks_address: member
                .as_ref()
                .is_some_and(|(member, fixed)| !fixed.advertise && member.advertise == advertise),
            lifetime_ms: parts
                .identity
                .ticket
                .claim
                .expires_ms
                .saturating_sub(stored_ms)
                .min(parts.ticket_lifetime_ms),
            addresses: VecDeque::new(),
            duplicates: BTreeMap::new(),
        };
        Self {
            permit: parts.membership.permit(),
            has_moved: member.is_some_and(|(member, _)| member.mesh.ip() != parts.local),
            doubt: Notify::new(),
            state: Mutex::new(state),
            parts,
        }
    }

    pub fn is_withdrawn(&self) -> bool {
        self.run().phase == Phase::Withdrawn
    }

    pub fn diagnosis(&self) -> Vec<Problem> {
        let (view, is_withdrawn) = (self.view(), self.is_withdrawn());
        let duplicate = |node: &NodeId, text: String| {
            let remedy = "stop the copy, empty its data directory, and run `starling join` there; restart a process that stays out of \
                          the mesh once it is the only one";
            Problem::failure("DuplicateKey", text, remedy).about("node", view.name_of(node))
        };
        let mut problems = Vec::new();
        if is_withdrawn {
            let text = "this process stays out of the mesh, because it found another with the same key";
            problems.push(duplicate(&view.me, text.to_owned()));
        } else {
            problems.extend(self.of_ticket().into_iter().chain(self.of_signers(&view)));
        }
        let state = self.state.lock();
        for (node, ([one, other], _)) in
            state.duplicates.iter().filter(|(_, (_, at))| at.elapsed() < REMEMBERED)
        {
            let text = format!("two processes have the key of {}, at {one} and {other}", view.name_of(node));
            problems.push(duplicate(node, text));
        }
        problems
    }

    /// A mesh whose tickets are signed offline needs no signer.
    fn of_signers(&self, view: &View) -> Option<Problem> {
        let Parts { invites, is_signer, .. } = &self.parts;
        let known = invites.known_signers();
        let needs_one = known.iter().any(|(_, has_key)| *has_key || self.permit.is_some());
        if *is_signer || !needs_one || !invites.signers(view).is_empty() {
            return None;
        }
        // A node that has not enrolled may know only a part of the mesh.
        let roster = Some(self.roster()).filter(|roster| roster.nodes.contains_key(&view.me))?;
        let is_expected =
            |id: &NodeId| *id != view.me && view.members.contains_key(id) && !roster.revoked.contains(id);
        let away = known
            .iter()
            .filter(|(id, has_key)| *has_key && is_expected(id))
            .find_map(|(id, _)| roster.nodes.get(id));
        let effect = "so no machine can join and no ticket is renewed";
        Some(match away {
            Some(node) => {
                let text = format!("no live node holds the cluster key, {effect}");
                Problem::warning("SignerAway", text, format!("start {}, or {SHARE_KEY}", node.claim.name))
                    .without_alert()
            }
            None => {
                Problem::failure("NoSigner", format!("no node holds the cluster key, {effect}"), SHARE_KEY)
            }
        })
    }

    /// The mesh addresses of the other live nodes with the cluster key.
    pub(super) fn live_signers(&self) -> Vec<String> {
        let view = self.view();
        let signers = self.parts.invites.signers(&view).into_iter().filter_map(|id| view.members.get(&id));
        signers.map(|signer| signer.profile.addresses.mesh.to_string()).collect()
    }

    pub(super) fn note_address(&self, node: NodeId, address: SocketAddr) {
        let addresses = &mut self.state.lock().addresses;
        addresses.retain(|known| (known.0, known.1) != (node, address));
        addresses.push_front((node, address, Instant::now()));
        addresses.truncate(REMEMBERED_MAX);
    }

    pub(super) fn addresses_of(&self, node: NodeId) -> BTreeSet<SocketAddr> {
        let state = self.state.lock();
        let recent = state.addresses.iter().filter(|(id, _, at)| *id == node && at.elapsed() < REMEMBERED);
        recent.take(ADDRESSES_MAX).map(|(_, address, _)| *address).collect()
    }

    /// Notes two answers for one key, unless they are from one process.
    pub(super) fn note_pair(&self, one: &Run, other: &Run) {
        let duplicates = &mut self.state.lock().duplicates;
        duplicates.retain(|_, (_, at)| at.elapsed() < REMEMBERED);
        if one.id != other.id && duplicates.len() < REMEMBERED_MAX {
            let addresses = [one.address.min(other.address), one.address.max(other.address)];
            duplicates.insert(one.node, (addresses, Instant::now()));
        }
    }

    pub(super) fn run(&self) -> Run {
        self.state.lock().run
    }

    pub(super) fn ticket(&self) -> Ticket {
        let view = self.view();
        view.members.get(&view.me).map_or(&self.parts.identity.ticket, |me| &me.profile.ticket).clone()
    }

    pub(super) fn view(&self) -> Arc<View> {
        Arc::clone(&self.parts.gossip.view().borrow())
    }

    /// Reads the catalog, because the published roster follows it only while the process is active.
    pub(super) fn roster(&self) -> Roster {
        Roster::of(&self.parts.invites.0.catalog())
    }
}
