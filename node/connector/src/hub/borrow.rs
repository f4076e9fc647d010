//! Dials through other nodes. Any node may have to ask an origin, but agents hold only some, and reach a new one only after a moment.

use std::{io, sync::Arc, time::Duration};

use futures_util::FutureExt;
use starling_agent::{
    bridge::bridge,
    wire::{self, Availability, Dial, DialError, Hello, LONG_BYTES_MAX, Lent, Tls},
};
use starling_base::tasks::Tasks;
use starling_origin::connector::{ConnectionGroup, Opened, Wanted};
use starling_portable::dial::attempts::first_success;
use starling_proto::NodeId;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Hub, OPEN_HEAD_START, TRIES_MAX, carried::Carried, connector::Connector, loans};

/// The nodes that are asked after a refusal, because their agents may lead to another server.
const ALTERNATIVES_MAX: usize = 3;
/// The limit on a dial for a peer.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

impl Hub {
    /// Opens a connection at the known holder, or at one that a search finds if that fails or is slow.
    pub(super) async fn borrow(
        &self,
        connector: &Arc<Connector>,
        wanted: &Wanted,
    ) -> Result<Opened, DialError> {
        let at_known =
            async { self.open_at(connector.holder().ok_or(DialError::Away)?, connector, wanted).await };
        let attempts = vec![at_known.boxed(), self.open_at_found(connector, wanted).boxed()];
        let mut errors = match first_success(attempts, OPEN_HEAD_START).await {
            Ok(opened) => return Ok(opened),
            Err(errors) => errors,
        };

        if errors.iter().any(|error| *error != DialError::Away) {
            let mut others = self.nearest_peers();
            others.retain(|peer| Some(*peer) != connector.holder() && !self.is_silent(*peer));
            others.truncate(ALTERNATIVES_MAX);
            let attempts = others.into_iter().map(|peer| self.open_at(peer, connector, wanted)).collect();
            match first_success(attempts, OPEN_HEAD_START).await {
                Ok(opened) => return Ok(opened),
                Err(more) => errors.extend(more),
            }
        }
        Err(errors.into_iter().max().unwrap_or_default())
    }

    async fn open_at_found(&self, connector: &Arc<Connector>, wanted: &Wanted) -> Result<Opened, DialError> {
        for _ in 0..TRIES_MAX {
            let Some(holder) = self.find_holder(connector).await else { break };
            match self.open_at(holder, connector, wanted).await {
                // Its agent has paused or left since the search.
                Err(DialError::Away) => {}
                opened => return opened,
            }
        }
        Err(DialError::Away)
    }

    async fn open_at(
        &self,
        peer: NodeId,
        connector: &Arc<Connector>,
        wanted: &Wanted,
    ) -> Result<Opened, DialError> {
        let asked = async {
            let hello = Hello::Dial(Dial { wanted: wanted.clone(), borrower: Some(self.0.process_id) });
            let mut tls = self.greet_peer(peer, &hello).await?;
            let reply: Result<Lent, DialError> = wire::receive(&mut tls, LONG_BYTES_MAX).await?;
            io::Result::Ok(reply.map(|lent| (tls, lent)))
        };
        let reply = asked.await.unwrap_or(Err(DialError::Away));
        if matches!(reply, Err(DialError::Away)) {
            connector.forget_holder(peer);
        }
        let (tls, lent) = reply?;
        connector.set_holder(Some(peer));

        let (target, group) = match lent {
            Lent::WithoutLoan(target) => (target, ConnectionGroup::default()),
            Lent::OnLoan { target, loan } => (target, self.group_of_loan(peer, connector, loan)),
        };
        // A connection can arrive after the recall of its loan, when the agent no longer waits for it.
        let counter = group.join().ok_or(DialError::Away)?;
        // The peer watches the session, and closes the connection if that is lost.
        let never = CancellationToken::new();
        let carrier = Box::new(Carried::new(tls, connector.revoked.child_token(), never));
        Ok(Opened { carrier, target, counter })
    }

    /// Returns the connections of a loan. With the first of them, it begins to wait for the holder's recall.
    fn group_of_loan(&self, peer: NodeId, connector: &Arc<Connector>, loan: u64) -> ConnectionGroup {
        let mut borrowed = connector.loans.borrowed.lock();
        if let Some(group) = borrowed.get(&loan) {
            return group.clone();
        }
        let group = ConnectionGroup::default();
        borrowed.insert(loan, group.clone());
        let kept = self.clone().keep_loan(peer, Arc::clone(connector), loan, group.clone());
        self.0.parts.tasks.start_until(&self.0.parts.stop, kept);
        group
    }

    async fn keep_loan(self, peer: NodeId, connector: Arc<Connector>, loan: u64, group: ConnectionGroup) {
        let returned = async {
            let tls = self.greet_peer(peer, &Hello::Loan { name: connector.name.clone(), loan }).await?;
            loans::return_at_recall(&group, tls).await
        };
        if let Err(error) = returned.await {
            tracing::debug!(%peer, %error, "a loan of a connector has ended without a recall");
        }
        // After a failure the holder waits until the connections close.
        group.retire();
        // Dials that are still on their way must find this group, and not begin the loan anew.
        sleep(OPEN_TIMEOUT).await;
        connector.loans.borrowed.lock().remove(&loan);
    }

    /// Serves a peer's [`Hello::Dial`].
    pub(super) async fn lend(self, mut tls: Tls, Dial { wanted, borrower }: Dial) -> io::Result<()> {
        let Some(connector) = self.connector(&wanted.connector) else {
            return wire::send(&mut tls, &Err::<Lent, _>(DialError::Away)).await;
        };
        let opened = async {
            // A node of 0.5.0 holds no dial during a restart, so this one does that for it.
            if borrower.is_none() {
                connector.wait_until(|own| own != Availability::Returning).await;
            }
            connector.open(&wanted).await
        };
        let Opened { carrier, target, counter } = match timeout(OPEN_TIMEOUT, opened).await? {
            Ok(opened) => opened,
            Err(error) => return wire::send(&mut tls, &Err::<Lent, _>(error)).await,
        };

        let loan = borrower.map(|borrower| connector.loans.lend(borrower, counter.group()));
        let lent = match &loan {
            Some(loan) => Lent::OnLoan { target, loan: loan.id },
            None => Lent::WithoutLoan(target),
        };
        wire::send(&mut tls, &Ok::<_, DialError>(lent)).await?;

        // This node cannot see the requests, so the connection counts as one until it closes or its loan is returned.
        let mut bridged = bridge(tls, carrier).boxed();
        if let Some(loan) = &loan {
            tokio::select! {
                () = &mut bridged => return Ok(()),
                () = loan.returned.cancelled() => drop(counter),
            }
        }
        bridged.await;
        Ok(())
    }
}
