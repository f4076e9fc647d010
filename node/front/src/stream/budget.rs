//! The memory from which the receive windows of HTTP/2 and HTTP/3 grow.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::Relaxed},
};

use starling_base::memory::{self, Lease, Use};

/// All connections together may grow their windows by this much, and by a quarter of the room in the memory budget.
const BUDGET_BYTES: u32 = 256 << 20;

/// Counts the bytes that are lent.
#[derive(Clone, Default)]
pub(crate) struct WindowBudget(Arc<AtomicU32>);

/// What one connection has borrowed. Neither protocol can revoke credit, so the loan lasts as long as the connection.
pub(crate) struct Loan {
    budget: WindowBudget,
    lease: Lease,
}

impl Loan {
    pub(crate) fn new(budget: &WindowBudget) -> Self {
        Self { budget: budget.clone(), lease: memory::budget().lease(Use::Bodies) }
    }

    pub(crate) fn bytes(&self) -> u32 {
        self.lease.bytes() as u32
    }

    /// Grows towards `wanted` bytes, and returns the growth. A connection gets at most a quarter of what the others leave.
    pub(crate) fn raise_to(&mut self, wanted: u32) -> u32 {
        let (own, all) = (self.bytes(), (memory::budget().room_bytes() / 4).min(BUDGET_BYTES.into()) as u32);
        let growth = |lent: u32| wanted.min((all + own).saturating_sub(lent) / 4).saturating_sub(own);
        let growth = growth(self.budget.0.update(Relaxed, Relaxed, |lent| lent + growth(lent)));
        self.lease.set((own + growth).into());
        growth
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.budget.0.fetch_sub(self.bytes(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loans_stay_within_the_budget_and_return_to_it() {
        let budget = WindowBudget::default();
        let mut loans: Vec<_> = (0..1000).map(|_| Loan::new(&budget)).collect();
        let lent: u32 = (0..3000).map(|turn| loans[turn % 1000].raise_to(u32::MAX)).sum();
        assert!(lent <= BUDGET_BYTES);
        assert!(loans[10].bytes() > 1 << 20, "ten greedy connections leave some");
        loans.clear();
        assert_eq!(Loan::new(&budget).raise_to(u32::MAX), BUDGET_BYTES / 4);
    }
}
