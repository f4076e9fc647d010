use futures_util::FutureExt;

use super::*;

const MIB: u64 = 1 << 20;

/// Its room has 224 MiB.
fn of_512_mib() -> (&'static Budget, Lease) {
    let budget: &Budget = Box::leak(Box::new(Budget::new(512 * MIB)));
    (budget, budget.charge(Use::Cache, 128 * MIB))
}

#[test]
fn greedy_uses_are_bounded_and_starve_no_other() {
    let (budget, _cache) = of_512_mib();
    let mut leases: Vec<_> = USES[1..].iter().map(|(purpose, _)| budget.lease(*purpose)).collect();
    for lease in &mut leases {
        while lease.grow_to(lease.bytes() + MIB) {}
    }
    assert_eq!(leases.iter().map(|lease| lease.bytes() / MIB).collect::<Vec<_>>(), [161, 7, 7, 7, 7, 28, 7]);
    assert_eq!(budget.uses().map(|(_, bytes)| bytes).sum::<u64>(), budget.bytes());
    leases.clear();
    assert_eq!(budget.uses().map(|(_, bytes)| bytes).sum::<u64>(), 128 * MIB);
}

#[tokio::test(start_paused = true)]
async fn a_small_waiter_does_not_overtake_a_large_one() {
    let ((budget, _cache), deadline) = (of_512_mib(), Instant::now() + Duration::from_secs(10));
    let running = budget.charge(Use::Codecs, 100 * MIB);
    let [mut large, mut small] = [Use::Codecs; 2].map(|purpose| budget.lease(purpose));
    let mut large = large.wait_for(100 * MIB, u64::MAX, deadline).boxed();
    let mut small = small.wait_for(MIB, u64::MAX, deadline).boxed();
    assert_eq!([(&mut large).now_or_never(), (&mut small).now_or_never()], [None; 2]);
    drop(running);
    assert!(large.await && small.await);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gives_up_early_on_memory_that_another_use_keeps() {
    let ((budget, _cache), deadline) = (of_512_mib(), Instant::now() + Duration::from_secs(10));
    let _workers = budget.charge(Use::Functions, 150 * MIB);
    assert!(!budget.lease(Use::Codecs).wait_for(100 * MIB, u64::MAX, deadline).await);
    assert!(Instant::now() < deadline);
}
