//! A stalled disk: its work is abandoned, and nothing waits for it.

use std::{sync::mpsc, thread::JoinHandle};

use super::{super::stall::StallDetector, *};

/// Operations of one kind that do not return.
pub(super) struct Hang {
    holding: mpsc::SyncSender<()>,
    thread: JoinHandle<()>,
}

impl Hang {
    pub(super) fn begin(detector: &Arc<StallDetector>) -> Self {
        let (holding, held) = mpsc::sync_channel(0);
        let detector = Arc::clone(detector);
        let thread = std::thread::spawn(move || {
            let _hangs = detector.hangs.lock();
            // Stall from the first message until the sender is dropped.
            while held.recv().is_ok() {}
        });
        holding.send(()).expect("it is held");
        Self { holding, thread }
    }

    pub(super) fn end(self) {
        drop(self.holding);
        self.thread.join().expect("it ends");
    }
}

/// Regression: a hung write blocked every fill and its readers.
#[tokio::test(flavor = "multi_thread")]
async fn bodies_arrive_while_no_write_returns() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let old = put(&store, "old", &content(1, 9_000)).await;
    let gone = put(&store, "gone", &content(2, 9_000)).await;
    let hang = Hang::begin(&store.0.health.writes);
    let many = 300_000;
    for number in 0..3 {
        let (object, mut writer) = store.begin(new(&number.to_string(), &store, Some(many as u64)));
        store.commit(&object).await;
        let body = content(number, many);
        let reading = async { read_all(&object).await };
        let writing = async {
            for chunk in body.chunks(10_000) {
                writer.push(Bytes::copy_from_slice(chunk)).await.expect("pushes");
            }
            writer.finish().await.expect("finishes");
        };
        let (read, ()) = tokio::join!(reading, writing);
        assert_eq!(read, Ok(body), "who follows it has every byte");
    }
    let problem = store.stats().disk_problem.expect("it is told");
    assert!(problem.contains(&dir.path().display().to_string()), "{problem}");
    assert_eq!(read_all(&old).await, Ok(content(1, 9_000)), "memory has it");
    store.remove(&gone).await;
    assert!(find(&store, "gone").await.is_none());
    store.write(purge_url("old"), 0, NOW).await.expect("the logs are written still");
    assert_eq!(store.purged(&old), Purged::Hard);

    hang.end();
    until("the disk is written again", async || {
        put(&store, "new", &content(3, 9_000)).await;
        store.stats().disk_problem.is_none() && !store.0.tiers.disk(0).expect("has one").is_resting()
    })
    .await;
    until("what was removed is off the disk", async || {
        store.0.tiers.volumes.open()[0].member.outdated.is_empty()
    })
    .await;
    put(&store, "last", &content(4, 9_000)).await;
    let store = reopen(store, dir.path()).await;
    assert!(find(&store, "gone").await.is_none());
    assert_eq!(read_all(&find(&store, "last").await.expect("is on disk")).await, Ok(content(4, 9_000)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_applies_in_memory_while_its_disk_hangs_and_writes_afterwards() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    store.replicate();
    let objects = [put(&store, "a", &content(1, 9_000)).await, put(&store, "b", &content(2, 9_000)).await];
    let hang = Hang::begin(&store.0.health.logs);
    for (after, name) in [(0, "a"), (1, "b")] {
        assert!(store.apply(batch_of("us", 7, after, None, vec![purge_url(name)])).await.expect("applies"));
    }
    assert_eq!(objects.map(|object| store.purged(&object)), [Purged::Hard; 2]);
    let passed_on = store.missing(Default::default()).await.expect("they come from memory");
    assert_eq!((passed_on[0].entries.len(), store.logs().has_unwritten()), (2, true));
    hang.end();
    until("the disk has them", async || !store.logs().has_unwritten()).await;
    let store = reopen(store, dir.path()).await;
    assert_eq!((store.stats().purge_log_entries, store.stats().purge_selectors), (2, 2));
}

/// Regression: each replicated purge waited forever and held a thread.
#[tokio::test(flavor = "multi_thread")]
async fn a_peers_purges_do_not_wait_for_a_hung_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let object = put(&store, "a", &content(1, 9_000)).await;
    let hang = Hang::begin(&store.0.health.logs);
    let batch = batch_of("us", 7, 0, None, vec![purge_url("a")]);
    for _ in 0..2 {
        let applied = store.apply(batch.clone()).await;
        assert!(matches!(applied, Err(StoreError::Stalled)), "{applied:?}");
    }
    assert_eq!(store.purged(&object), Purged::No, "nothing is applied that is not durable");
    assert_eq!(read_all(&find(&store, "a").await.expect("is stored")).await, Ok(content(1, 9_000)));
    let mut patient = tokio::task::JoinSet::new();
    patient.spawn({
        let store = store.clone();
        async move { store.write(purge_url("a"), 0, NOW).await }
    });
    hang.end();
    let waited = patient.join_next().await.expect("it was spawned").expect("no panic");
    waited.expect("it waited for the disk");
    until("what was begun is done", async || store.stamp().get(&region("us")).is_some()).await;
    assert_eq!(store.purged(&object), Purged::Hard);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_the_disk_does_not_complete_is_a_miss() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    put(&store, "small", &content(1, 2_000)).await;
    put(&store, "large", &content(2, 300_000)).await;
    let store = reopen(store, dir.path()).await;
    let large = find(&store, "large").await.expect("is on disk");
    let hang = Hang::begin(&store.0.health.reads);
    assert!(find(&store, "small").await.is_none());
    assert_eq!(read_all(&large).await, Err(ReadError::Gap { at: 0 }));
    assert_eq!(store.counters().slices_damaged.get(), 0, "a slice that waits for the disk may be intact");
    hang.end();
    until("the disk is read again", async || find(&store, "small").await.is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_does_not_answer_is_noticed_while_nobody_needs_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let hang = Hang::begin(&store.0.health.writes);
    until("it is told", async || store.stats().disk_problem.is_some()).await;
    hang.end();
    until("it is over", async || store.stats().disk_problem.is_none()).await;
}
