//! Tests of purges on a standalone node, and the fixtures of this module.

use std::net::SocketAddr;

use starling_proto::{
    UnixMs,
    members::{Addresses, Member, Profile, Status, View},
    purge::{Base, Batch, Mode, Region, Selector, Version},
    ring::Ring,
    ticket::{Claim, Ticket},
    wire::{Committed, Receipt},
};
use starling_store as store;

use super::{receipt::all_have, *};

pub(crate) fn node(seed: u8) -> NodeId {
    NodeId::from_bytes([seed; 32])
}

/// The view of node 1, with all members in the region `eu`.
pub(super) fn view(members: &[(u8, Status)]) -> Arc<View> {
    Arc::new(view_of(1, members.iter().map(|(seed, status)| (*seed, "eu", *status))))
}

pub(crate) fn view_of<'a>(me: u8, all: impl Iterator<Item = (u8, &'a str, Status)>) -> View {
    let nowhere = SocketAddr::from(([127, 0, 0, 1], 1));
    let member = |seed: u8, region: &str, status| {
        let claim = Claim {
            node: node(seed),
            name: format!("n{seed}"),
            region: region.to_owned(),
            pop: "p".to_owned(),
            may_shield: true,
            expires_ms: u64::MAX,
        };
        let profile = Profile {
            ticket: Ticket { claim, signature: None },
            incarnation: 1,
            addresses: Addresses { mesh: nowhere, link_quic: nowhere },
            weight: 100,
        };
        (node(seed), Member { heard_ms: 1, ..Member::new(profile, status) })
    };
    View {
        me: node(me),
        members: all.map(|(seed, region, status)| member(seed, region, status)).collect(),
        ring: Arc::new(Ring::new(&[])),
        previous: None,
        hot: Arc::default(),
        pops: Default::default(),
    }
}

const NOW: UnixMs = 1_700_000_000_000;

pub(super) async fn alone(dir: &tempfile::TempDir) -> Purges {
    let settings =
        store::Settings { dir: dir.path().to_owned(), disk_bytes_max: 0, ..store::Settings::default() };
    let store = Store::open(settings, NOW).await.expect("opens");
    Purges::standalone(store)
}

fn request(wait: Wait) -> PurgeRequest {
    PurgeRequest {
        service: "shop".to_owned(),
        selectors: vec![Selector::Tag("a".to_owned())],
        mode: Mode::Hard,
        wait,
        timeout: TIMEOUT,
        key: None,
    }
}

#[tokio::test]
async fn a_purge_is_applied_before_its_receipt_and_remembered() {
    let dir = tempfile::tempdir().expect("a directory");
    let purges = alone(&dir).await;
    for wait in [Wait::Committed, Wait::Applied, Wait::Fenced] {
        let receipt = purges.purge(request(wait)).await.expect("it is written");
        let id: EntryId = receipt.id.as_deref().expect("it is committed").parse().expect("an id");
        assert!(purges.is_applied(&id), "who asks next reads its own purge");
        assert!(receipt.complete && receipt.fenced && receipt.missing.is_empty(), "{receipt:?}");
        assert_eq!(receipt.applied[0].node, "alone-1");
        assert!(receipt.committed_at.is_some());
        let again = purges.receipt(id, Wait::Applied, TIMEOUT).await.expect("it can be read").expect("known");
        assert_eq!((again.id, again.complete), (receipt.id, true));
    }
    assert_eq!(purges.receipts().len(), 3);
    assert_eq!(purges.0.counters.committed.get(), 3);
}

#[tokio::test]
async fn an_accepted_purge_is_carried_out_though_nobody_waits() {
    let dir = tempfile::tempdir().expect("a directory");
    let purges = alone(&dir).await;
    let receipt = purges.purge(request(Wait::Accepted)).await.expect("it is taken");
    assert_eq!(receipt.id, None);
    purges.close().await;
    let told = purges.receipts();
    assert!(told[0].id.is_some() && told[0].complete, "{told:?}");
    let late = purges.purge(request(Wait::Accepted)).await;
    assert!(matches!(late, Err(CommitError::Unavailable(_))), "nobody would carry it out any more");
    assert_eq!(purges.receipts().len(), 1);
}

/// Regression: a whole burst started at once, and most outcomes were unknown.
#[tokio::test]
async fn a_purge_beyond_the_limit_of_a_burst_is_refused_and_not_started() {
    let dir = tempfile::tempdir().expect("a directory");
    let purges = alone(&dir).await;
    let admit = |_| purges.0.admission.admit(Instant::now() + TIMEOUT);
    let burst = futures_util::future::join_all((0..admission::COMMITTING_MAX).map(admit)).await;
    let brief = || PurgeRequest { timeout: Duration::from_millis(10), ..request(Wait::Applied) };
    let refused = purges.purge(brief()).await;
    assert!(matches!(refused, Err(CommitError::Unavailable(_))), "{refused:?}");
    assert!(purges.receipts().is_empty() && purges.0.counters.failed.get() == 1);
    let (waits, ()) = tokio::join!(purges.purge(request(Wait::Applied)), async { drop(burst) });
    assert!(waits.expect("it has its turn").complete);
}

#[tokio::test]
async fn an_entry_that_nobody_wrote_has_no_receipt() {
    let dir = tempfile::tempdir().expect("a directory");
    let purges = alone(&dir).await;
    let id = EntryId { region: Region::new("local"), version: Version { epoch: u64::MAX, index: 9 } };
    let told = purges.receipt(id, Wait::Committed, TIMEOUT).await.expect("it can be read");
    assert_eq!(told, None);
}

/// Nodes may disagree about which are dead, so a death must not end the wait early.
#[test]
fn a_purge_is_everywhere_only_when_all_known_nodes_acknowledged_even_dead_and_departed_ones() {
    let receipt = |applied: &[u8], missing: &[u8]| Receipt {
        applied: applied.iter().map(|seed| (node(*seed), 1)).collect(),
        missing: missing.iter().map(|seed| node(*seed)).collect(),
    };
    for status in [Status::Alive, Status::Suspect, Status::Dead, Status::Left] {
        let view = view(&[(1, Status::Alive), (2, status)]);
        assert!(all_have(&view, &receipt(&[1, 2], &[])));
        assert!(!all_have(&view, &receipt(&[1], &[])), "{status:?}, and nothing was said of it");
        assert!(!all_have(&view, &receipt(&[1, 2], &[3])), "the leader knows one more");
    }
}

/// Old leases predate the commit, and thus the acknowledgement from which the wait counts.
#[test]
fn a_fence_is_waited_for_in_whole() {
    let id = EntryId { region: Region::new("eu"), version: Version { epoch: 1, index: 1 } };
    let acknowledged = Instant::now();
    let commit = |fence_ms| Commit {
        committed: Committed { id: id.clone(), at_ms: NOW, fence_ms },
        acknowledged,
        applied_after_ms: Some(1),
    };
    assert_eq!(commit(5_000).fenced_at() - acknowledged, Duration::from_millis(5_060));
    assert_eq!(commit(0).fenced_at(), acknowledged, "nobody holds a lease");
}

/// Regression: a higher epoch counted as "further", so purges of an earlier epoch counted as applied although every
/// node skipped them.
#[tokio::test]
async fn an_entry_of_a_former_epoch_of_the_log_is_not_applied_and_never_comes() {
    let dir = tempfile::tempdir().expect("a directory");
    let purges = alone(&dir).await;
    let receipt = purges.purge(request(Wait::Committed)).await.expect("it is written");
    let id: EntryId = receipt.id.as_deref().expect("it is committed").parse().expect("an id");
    let Version { epoch, index } = id.version;
    let next = EntryId { version: Version { epoch, index: index + 1 }, ..id.clone() };
    let after = Version { epoch: epoch + 1, index: index + 7 };
    let base = Some(Base::default());
    let batch = Batch { region: id.region.clone(), since: 0, after, base, entries: Vec::new() };
    purges.0.parts.store.apply(batch).await.expect("a later epoch begins");
    assert!(!purges.is_applied(&id) && !purges.is_applied(&next));
    let far = Instant::now() + Duration::from_secs(3_600);
    assert!(!purges.await_applied(&next, None, far).await, "nobody waits for what cannot come");
    let told = purges.receipt(id, Wait::Committed, TIMEOUT).await.expect("it can be read");
    assert!(told.is_some_and(|told| told.complete), "it was applied in its time");
}
