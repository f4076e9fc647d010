//! Buckets on a real disk, with a log in memory. Meshes are tested as processes, in `tests/tests/storage/push`.

mod merge;
mod placement;
mod rules;

use std::{
    collections::BTreeMap,
    path::Path,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use bytes::Bytes;
use futures_util::{FutureExt, TryStreamExt, future::join_all, stream};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use starling_api::buckets::inventory::Tree;
use starling_proto::purge::{Entry, Region, Version};

use super::{head::Head, *};

const GRACE: Duration = Duration::from_secs(300);

/// A log that applies each change at once. Every node takes itself for its leader.
#[derive(Default)]
struct Log {
    catalog: watch::Sender<Arc<Catalog>>,
    index: AtomicU64,
}

impl Host for Log {
    fn names(&self) -> Vec<String> {
        Vec::new()
    }

    fn settings(&self, _: &str) -> Option<BucketSettings> {
        None
    }

    fn leader(&self) -> Option<NodeId> {
        Some(NodeId::default())
    }

    fn commit(&self, change: Change, _: Instant) -> BoxFuture<'_, Result<EntryId, BucketError>> {
        let version = Version { epoch: 1, index: self.index.fetch_add(1, SeqCst) + 1 };
        let entry = Entry { region: Region::new("eu"), version, at_ms: 0, key: 0, change };
        self.catalog.send_if_modified(|catalog| Arc::make_mut(catalog).apply(&entry));
        std::future::ready(Ok(entry.id())).boxed()
    }

    fn progress(&self, _: EntryId) -> BoxFuture<'_, Progress> {
        std::future::ready(Progress::default()).boxed()
    }
}

fn member(number: u8, region: &str, pop: &str) -> Member {
    let (name, region, pop) = (format!("{pop}-{number}"), region.to_owned(), pop.to_owned());
    Member { id: NodeId::from_bytes([number; 32]), name, region, pop }
}

fn node(dir: &Path, log: &Arc<Log>) -> Buckets {
    Buckets::new(Parts {
        settings: Settings { dir: dir.join("buckets"), disk_bytes_max: u64::MAX, gc_grace: GRACE },
        me: member(0, "eu", "lon"),
        clock: Clock::start(),
        trust: Trust::alone(),
        catalog: log.catalog.subscribe(),
        stamps: watch::channel(Stamp::default()).1,
        mesh: None,
        host: log.clone(),
        tasks: TaskTracker::new(),
        stop: CancellationToken::new(),
    })
}

fn bucket(dir: &Path, log: &Arc<Log>) -> Bucket {
    node(dir, log).with("site", BucketSettings::default())
}

async fn upload(bucket: &Bucket, text: &str) -> Content {
    bucket.upload(stream::iter([io::Result::Ok(Bytes::from(text.to_owned()))]), None).await.unwrap()
}

async fn text(bucket: &Bucket, content: &Content, range: std::ops::Range<u64>) -> String {
    let chunks: Vec<Bytes> = bucket.read(content, range).await.unwrap().try_collect().await.unwrap();
    String::from_utf8(chunks.concat()).unwrap()
}

#[tokio::test]
async fn two_leaders_lose_no_write_and_only_one_creates_a_file() {
    let (dir, log) = (tempfile::tempdir().unwrap(), Arc::default());
    let leaders = [bucket(dir.path(), &log), bucket(dir.path(), &log)];
    upload(&leaders[0], "x").await;
    let file = File::new(upload(&leaders[1], "x").await);
    for round in 0..20 {
        let keys = [format!("a{round}"), format!("b{round}")];
        let puts =
            leaders.iter().zip(&keys).map(|(leader, key)| leader.put(key, file.clone(), Condition::Always));
        assert!(join_all(puts).await.iter().all(Result::is_ok));
        let key = format!("lock{round}");
        let puts =
            join_all(leaders.iter().map(|leader| leader.put(&key, file.clone(), Condition::Absent))).await;
        assert_eq!(puts.iter().filter(|put| put.is_ok()).count(), 1, "{puts:?}");
    }
    assert_eq!(leaders[0].list("", "", 100).await.unwrap().len(), 60);
    assert!(log.index.load(SeqCst) > leaders[0].head().unwrap().unwrap().generation, "no proposal ever lost");
}

#[tokio::test]
async fn replaced_pages_leave_the_memory_of_writers_and_readers() {
    let (dir, log) = (tempfile::tempdir().unwrap(), Arc::default());
    let (writer, reader) = (bucket(dir.path(), &log), bucket(dir.path(), &log));
    upload(&reader, "x").await;
    let file = File::new(upload(&writer, "x").await);
    for round in 0..30 {
        writer.put("key", File { etag: round.to_string(), ..file.clone() }, Condition::Always).await.unwrap();
        assert_eq!(reader.get("key").await.unwrap().unwrap().etag, round.to_string());
    }
    assert_eq!(
        [writer, reader].map(|node| node.shared.pages.count()),
        [8, 8],
        "four roots with their leaves"
    );
}

#[tokio::test]
async fn the_index_behaves_as_a_sorted_map() {
    let (dir, log) = (tempfile::tempdir().unwrap(), Arc::default());
    let writer = bucket(dir.path(), &log);
    let empty = File::new(upload(&writer, "").await);
    let (mut random, mut model, mut tree) = (StdRng::seed_from_u64(1), BTreeMap::new(), Tree::default());
    for (round, count) in [1, 900, 3, 1, 400, 20, 2_000].into_iter().enumerate() {
        let file = File { etag: round.to_string(), ..empty.clone() };
        let edit =
            |_| (random.random_range(0..1_500).to_string(), random.random_bool(0.7).then(|| file.clone()));
        let edits: tree::Edits = (0..count).map(edit).collect();
        let changes = |(key, file): (String, Option<File>)| match file {
            Some(file) => {
                model.insert(key.clone(), file);
                Some(key)
            }
            None => model.remove(&key).map(|_| key),
        };
        let changed = edits.clone().into_iter().filter_map(changes).collect();
        let (old, reader) = (tree, bucket(dir.path(), &log));
        tree = writer.edit(old, edits).await.unwrap().0;
        assert_eq!(reader.changed_keys(old, tree, usize::MAX).await.unwrap(), Some(changed));
        assert_eq!(tree.files, model.len() as u64);
        for (prefix, after, limit) in
            [("", "", 9_999), ("1", "", 300), ("12", "125", 99), ("3", "4", 9), ("", "a", 9)]
        {
            let wanted =
                model.clone().into_iter().filter(|(key, _)| key.starts_with(prefix) && key.as_str() > after);
            assert_eq!(
                reader.scan(tree, prefix, after, limit).await.unwrap(),
                wanted.take(limit).collect::<Vec<_>>()
            );
        }
    }
}

#[tokio::test]
async fn joined_contents_are_read_by_any_range() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = bucket(dir.path(), &Arc::default());
    let parts = [upload(&bucket, "abc").await, upload(&bucket, "").await, upload(&bucket, "de").await];
    let joined = bucket.concat(&[bucket.concat(&parts).await.unwrap(), parts[0]]).await.unwrap();
    for start in 0..=8 {
        for end in start..=8 {
            assert_eq!(text(&bucket, &joined, start as u64..end as u64).await, "abcdeabc"[start..end]);
        }
    }
}

#[tokio::test]
async fn a_body_that_fails_at_its_end_or_has_another_length_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = bucket(dir.path(), &Arc::default());
    for (end, length) in [(Some(Err("checksum")), 3), (None, 2), (None, 4)] {
        let body = stream::iter([Ok(Bytes::from("abc"))].into_iter().chain(end));
        assert!(matches!(bucket.upload(body, Some(length)).await, Err(BucketError::Body(_))), "{length}");
    }
}

#[tokio::test]
async fn a_confirmation_saves_a_block_from_a_sweep_that_had_found_it_unneeded() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = bucket(dir.path(), &Arc::default());
    upload(&bucket, "kept").await;
    upload(&bucket, "dropped").await;
    let ids = [BlockId::of(b"kept"), BlockId::of(b"dropped")];
    let sweep = |as_of| bucket.shared.disk.sweep(&bucket.name, ids.map(|id| (id, false)).to_vec(), as_of);
    sweep(Instant::now()).await.unwrap();
    let later = Instant::now() + GRACE;
    assert_eq!(bucket.missing(&ids[..1]).await, []);
    sweep(later).await.unwrap();
    assert_eq!(bucket.missing(&ids).await, ids[1..]);
}

#[tokio::test]
async fn a_rollback_refuses_a_release_that_has_lost_a_block() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = bucket(dir.path(), &Arc::default());
    for text in ["lost", "whole", "current"] {
        upload(&bucket, text).await;
        let files = vec![ManifestFile { path: "a".to_owned(), blocks: vec![BlockId::of(text.as_bytes())] }];
        bucket.release(Manifest { files, message: String::new(), dry_run: false }).await.unwrap();
    }
    for later in [Duration::ZERO, GRACE] {
        let lost = vec![(BlockId::of(b"lost"), false)];
        bucket.shared.disk.sweep(&bucket.name, lost, Instant::now() + later).await.unwrap();
    }
    bucket.rollback(None).await.unwrap();
    let error = bucket.rollback(None).await.unwrap_err().to_string();
    assert!(error.contains("1 of the blocks of release 1"), "{error}");
}

#[test]
fn the_release_that_a_rollback_chose_outlives_newer_ones() {
    let mut head = Head::new("eu", false, 0);
    let add =
        |head: &mut Head, files| head.add_release(Tree { files, ..Default::default() }, String::new(), 0, 2);
    add(&mut head, 1);
    add(&mut head, 2);
    head.current = head.rollback_target(None).unwrap().number;
    add(&mut head, 3);
    assert_eq!(head.rollback_target(None).unwrap().number, 1);
}

/// The model is a stack: a push adds to it, and a rollback takes from it.
#[test]
fn a_rollback_returns_to_what_visitors_had_before_or_is_refused() {
    for (steps, kept) in (0..1_u32 << 9).flat_map(|steps| [(steps, 3), (steps, 50)]) {
        let (mut head, mut served) = (Head::new("eu", false, 0), Vec::new());
        for step in 0..9 {
            if steps >> step & 1 == 0 {
                head.add_release(Tree { files: step + 1, ..Default::default() }, String::new(), 0, kept);
                served.push(head.current);
                continue;
            }
            head = Head::parse(&head.to_json()).unwrap();
            let wanted = served.iter().rev().nth(1).copied().filter(|number| head.release(*number).is_some());
            assert_eq!(head.rollback_target(None).ok().map(|release| release.number), wanted, "{steps:09b}");
            if let Some(number) = wanted {
                head.switch_to(number);
                served.pop();
            }
        }
    }
}

/// The fixture was written by the first version of the format. It must never be regenerated.
#[tokio::test]
async fn version_1_of_the_format_is_read() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/v1");
    let head = std::fs::read_to_string(fixture.join("head.json")).unwrap();
    let tree = Head::parse(&head).unwrap().tree(head::Space::Live);
    let bucket = bucket(&fixture, &Arc::default());
    let mut found = Vec::new();
    for (key, file) in bucket.scan(tree, "", "", 10).await.unwrap() {
        found.push(format!(
            "{key}={} {:?}",
            text(&bucket, &file.content, 0..file.content.bytes).await,
            file.headers
        ));
    }
    assert_eq!(found, ["empty= []", "joined=onetwo []", r#"typed=one [("content-type", "text/x-one")]"#]);
    assert_eq!(Head::parse(&head.replace("\"format\":1", "\"format\":2")), Err(codec::too_new()));
}

#[test]
fn a_head_never_replaces_that_of_an_older_bucket_or_of_a_mesh() {
    let change = |is_alone, now_ms, generation| {
        let mut head = Head::new("eu", is_alone, now_ms);
        head.generation = generation;
        let change = Change::Record(head.record("site"), None);
        (head, Entry { region: Region::new("eu"), version: Version::default(), at_ms: 0, key: 0, change })
    };
    let (head, kept) = change(false, 50_000, 1);
    for (_, other) in [change(false, 60_000, 9), change(true, 1_000, 9)] {
        for order in [[&kept, &other], [&other, &kept]] {
            let mut catalog = Catalog::default();
            order.into_iter().for_each(|entry| _ = catalog.apply(entry));
            assert_eq!(Head::of(&catalog, "site").unwrap().as_ref(), Some(&head));
        }
    }
}
