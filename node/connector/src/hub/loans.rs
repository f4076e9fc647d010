//! Extends an agent's stop to the nodes that borrow it.
//!
//! A *loan* is the part of a session's [`ConnectionGroup`] that one process of another node uses. The borrower keeps one more
//! connection to the holder for it. When the group is retired, the holder recalls the loan. The borrower then sends no further
//! request on those connections, and returns the loan when its requests have ended.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use starling_agent::wire::{self, Recall, Returned, SHORT_BYTES_MAX, Tls};
use starling_origin::connector::ConnectionGroup;
use tokio::io::AsyncReadExt;
use tokio_util::sync::CancellationToken;

/// The loans of one connector, by their ids.
#[derive(Default)]
pub(super) struct Loans {
    /// The loans that further connections may join. Their connections keep them alive.
    lent: Mutex<BTreeMap<u64, Weak<Loan>>>,
    pub(super) borrowed: Mutex<BTreeMap<u64, ConnectionGroup>>,
}

/// A loan at its holder.
pub(super) struct Loan {
    pub(super) id: u64,
    borrower: u64,
    group: ConnectionGroup,
    pub(super) returned: CancellationToken,
}

impl Loans {
    /// Returns the loan to which a new connection belongs.
    pub(super) fn lend(&self, borrower: u64, group: &ConnectionGroup) -> Arc<Loan> {
        let mut lent = self.lent.lock();
        let is_same = |loan: &Arc<Loan>| loan.borrower == borrower && loan.group.is(group);
        if let Some(loan) = lent.values().filter_map(Weak::upgrade).find(is_same) {
            return loan;
        }
        lent.retain(|_, loan| loan.strong_count() > 0);
        let id = rand::random();
        let loan = Arc::new(Loan { id, borrower, group: group.clone(), returned: CancellationToken::new() });
        lent.insert(id, Arc::downgrade(&loan));
        loan
    }

    /// Runs the holder's side of a loan's connection.
    pub(super) async fn recall_when_retired(&self, id: u64, mut tls: Tls) -> io::Result<()> {
        let Some(loan) = self.lent.lock().get(&id).and_then(Weak::upgrade) else { return Ok(()) };
        tokio::select! {
            () = loan.group.retired() => {}
            // The borrower sends nothing before the recall, so it has gone.
            _ = tls.read_u8() => {}
        }
        self.lent.lock().remove(&id);

        wire::send(&mut tls, &Recall {}).await?;
        let Returned {} = wire::receive(&mut tls, SHORT_BYTES_MAX).await?;
        loan.returned.cancel();
        Ok(())
    }
}

/// Runs the borrower's side of a loan's connection.
pub(super) async fn return_at_recall(group: &ConnectionGroup, mut tls: Tls) -> io::Result<()> {
    let Recall {} = wire::receive(&mut tls, SHORT_BYTES_MAX).await?;
    group.close();
    tokio::select! {
        () = group.drained() => wire::send(&mut tls, &Returned {}).await,
        closed = tls.read_u8() => closed.map(drop),
    }
}
