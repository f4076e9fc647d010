//! Before a process speaks for its key, it asks some members to call every address at which they know that key.
//!
//! The answers show whether another process has the key, and at which address this one can be reached. A member notes the
//! caller's address before it calls the others, so of two processes that start together, at least one finds the other. If no member
//! answers, the process starts anyway. It checks in again when its record in the roster shows another address.
//!
//! A member that is switched off delays a start by 1.5 seconds.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::ensure;
use futures_util::future::join_all;
use starling_proto::{Backoff, NodeId, purge::Catalog, roster::NODE};
use tokio::time::{sleep, timeout};

use super::{
    Standing,
    protocol::{Query, exchange, open},
    run::{Phase, Run, Witness},
};

/// A member that is switched off delays a start by this time.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two check-ins while the node starts, and the shortest and longest one after that.
const PAUSES: [Duration; 3] = [Duration::from_millis(100), Duration::from_secs(1), Duration::from_secs(8)];
/// A node asks this many members of the roster, of other PoPs, and of its seeds.
const WITNESSES: usize = 3;

impl Standing {
    /// Returns when this process is active or withdrawn.
    pub async fn check_in_first(&self) {
        self.note_record();
        while self.check_in().await == Phase::Checking {
            sleep(PAUSES[0]).await;
        }
    }

    /// Runs until it is dropped. A withdrawn process goes on checking in, so that the others report it.
    pub async fn keep_checking(&self) {
        let follow_record = async {
            let (mut catalogs, key) = (self.parts.invites.0.watch(), self.parts.identity.id.to_string());
            let value = |catalog: &Catalog| catalog.record(NODE, &key)?.value.clone();
            let mut known = value(&catalogs.borrow_and_update());
            while catalogs.changed().await.is_ok() {
                let before = std::mem::replace(&mut known, value(&catalogs.borrow_and_update()));
                if before != known && self.note_record() {
                    self.doubt.notify_one();
                }
            }
        };
        let check = async {
            let mut backoff = Backoff::new(PAUSES[1], PAUSES[2]);
            loop {
                let is_doubted = timeout(backoff.advance(), self.doubt.notified()).await.is_ok();
                if is_doubted || self.is_withdrawn() || self.state.lock().seeks_address {
                    self.check_in().await;
                    sleep(PAUSES[1]).await;
                }
            }
        };
        tokio::join!(follow_record, check);
    }

    /// Answers [`Query::CheckIn`].
    pub(super) async fn answer(
        &self,
        caller: NodeId,
        seen_as: IpAddr,
        ticket: &str,
        run: Run,
    ) -> anyhow::Result<Witness> {
        self.admit(caller, ticket)?;
        let (own, mut runs) = (self.run(), Vec::new());
        if run.node == own.node {
            runs.push((own.address, own));
            // The request may be from a process that has ended since, so only an answer decides anything.
            if run.id != own.id && [run.phase, own.phase] == [Phase::Active; 2] {
                self.note_address(run.node, run.address);
                self.doubt.notify_one();
            }
        } else if run.node == caller {
            self.note_address(caller, run.address);
            self.note_address(caller, SocketAddr::new(seen_as, run.address.port()));
            let mut addresses = self.addresses_of(caller);
            addresses.extend(self.view().members.get(&caller).map(|member| member.profile.addresses.mesh));
            let call = |address: SocketAddr| async move {
                let (node, mut witness) = self.ask(address.to_string(), run).await.ok()?;
                (node == caller).then_some((address, witness.runs.pop()?.1))
            };
            runs.extend(join_all(addresses.into_iter().map(call)).await.into_iter().flatten());
        }
        runs.iter().for_each(|(_, other)| self.note_pair(&run, other));
        Ok(Witness { ticket: self.ticket().to_text(), seen_as, runs })
    }

    async fn check_in(&self) -> Phase {
        let own = self.run();
        let answers = join_all(self.contacts().into_iter().map(|address| self.ask(address, own))).await;
        let (mut others, mut witnesses) = (Vec::new(), Vec::new());
        for (node, witness) in answers.into_iter().flatten() {
            others.extend(witness.runs.iter().map(|(_, run)| *run).filter(|run| run.id != own.id));
            witnesses.extend((node != own.node).then_some(witness));
        }
        for other in &others {
            self.note_address(own.node, other.address);
            self.note_pair(&own, other);
        }
        let (phase, mut state) = (own.next_phase(&others), self.state.lock());
        state.run.phase = phase;
        if state.seeks_address
            && let Some(address) = own.proved_address(&witnesses, self.parts.local, self.has_moved)
        {
            state.seeks_address = false;
            if address != own.address.ip() {
                tracing::info!(%address, former = %own.address, "other nodes reach this node at a new address");
                state.run.address.set_ip(address);
                self.parts.gossip.advertise(address);
            }
        }
        drop(state);
        if phase == Phase::Withdrawn && own.phase != phase {
            tracing::error!(
                "another process has this node's key, so this one stays out of the mesh: see `starling status`"
            );
            (self.parts.withdraw)();
        }
        phase
    }

    /// Copies of one data directory choose the same members.
    fn contacts(&self) -> BTreeSet<String> {
        let (roster, view, own) = (self.roster(), self.view(), self.ticket().claim);
        let others = roster.nodes.circle_from(own.node);
        let mut others: Vec<_> =
            others.map(|(_, node)| node).filter(|node| node.claim.node != own.node).collect();
        others.sort_by_key(|node| (node.has_left, !node.claim.may_shield));
        let far = others.iter().filter(|node| !node.claim.shares_pop(&own)).take(WITNESSES);
        let expected = others.iter().take(WITNESSES).chain(far).map(|node| node.addresses.mesh);
        let live = view.reachable().take(1).map(|(_, member)| member.profile.addresses.mesh);
        let addresses = expected.chain(live).chain(self.addresses_of(own.node)).map(|at| at.to_string());
        addresses.chain(self.parts.seeds.iter().take(WITNESSES).cloned()).collect()
    }

    /// Returns whether the roster has this node's key at another address.
    fn note_record(&self) -> bool {
        let own = self.run();
        let recorded = self.roster().nodes.get(&own.node).map(|node| node.addresses.mesh);
        recorded.filter(|at| *at != own.address).inspect(|at| self.note_address(own.node, *at)).is_some()
    }

    async fn ask(&self, address: String, run: Run) -> anyhow::Result<(NodeId, Witness)> {
        let (mut connection, _) = open(&address, &self.parts.identity.keypair, CONNECT_TIMEOUT).await?;
        let query = Query::CheckIn { ticket: self.ticket().to_text(), run };
        let witness: Witness = exchange(&mut connection, &query, ANSWER_TIMEOUT).await?;
        self.admit(connection.peer, &witness.ticket)?;
        Ok((connection.peer, witness))
    }

    /// A node past its ticket counts for as long as it can renew it.
    fn admit(&self, node: NodeId, ticket: &str) -> anyhow::Result<()> {
        let ticket = ticket.parse()?;
        self.parts.identity.admission.check(&ticket, node, Ipv4Addr::LOCALHOST.into(), 0)?;
        let roster = self.roster();
        let is_current = roster.nodes.contains_key(&node) || !ticket.has_expired(self.parts.clock.wall_ms());
        ensure!(is_current && !roster.revoked.contains(&node), "the ticket has expired or is revoked");
        Ok(())
    }
}
