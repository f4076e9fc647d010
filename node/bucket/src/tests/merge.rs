//! Heads that were written apart.

use tempfile::TempDir;

use super::*;
use crate::commit::Operation;

/// A node with its own log.
struct Side {
    bucket: Bucket,
    log: Arc<Log>,
    dir: TempDir,
}

impl Side {
    fn new() -> Self {
        let (dir, log) = (tempfile::tempdir().unwrap(), Arc::default());
        Self { bucket: bucket(dir.path(), &log), log, dir }
    }

    async fn fork(&self) -> Self {
        let fork = Self::new();
        fork.copy_blocks(self).await;
        fork.log.catalog.send_replace(self.log.catalog.borrow().clone());
        fork
    }

    async fn copy_blocks(&self, from: &Self) {
        for id in from.bucket.inventory().await.unwrap().blocks {
            self.bucket.store(from.bucket.load(id).await.unwrap(), block::Kind::Data).await.unwrap();
        }
    }

    /// Each word is `key=value`, or a key to delete.
    async fn write(&self, words: &str) {
        for word in words.split(' ') {
            match word.split_once('=') {
                Some((key, value)) => {
                    let file = File::new(upload(&self.bucket, value).await);
                    self.bucket.put(key, file, Condition::Always).await.unwrap()
                }
                None => self.bucket.delete(&[word.to_owned()]).await.unwrap(),
            };
        }
        let_time_pass().await;
    }

    async fn push(&self, name: &str) {
        let files = vec![ManifestFile { path: name.to_owned(), blocks: Vec::new() }];
        self.bucket.release(Manifest { files, message: String::new(), dry_run: false }).await.unwrap();
        let_time_pass().await;
    }

    async fn merge(&self, other: &Self) {
        self.copy_blocks(other).await;
        self.bucket.commit(Operation::Merge(other.head().to_json()), Instant::now()).await.unwrap();
        assert!(self.head().contains(&other.head()));
    }

    fn head(&self) -> Head {
        self.bucket.head().unwrap().unwrap()
    }

    /// The files that are served, and then those of each conflict.
    async fn files(&self) -> Vec<String> {
        let (head, mut all) = (self.head(), Vec::new());
        let losers = head.releases.iter().filter(|release| release.conflict.is_some());
        for release in head.release(head.current).into_iter().chain(losers) {
            let mut words = Vec::new();
            for (key, File { content, .. }) in self.bucket.scan(release.tree, "", "", 99).await.unwrap() {
                words.push(format!("{key}={}", text(&self.bucket, &content, 0..content.bytes).await));
            }
            all.push(words.join(" "));
        }
        all
    }
}

/// Clocks order concurrent writes, and each commit may run a millisecond ahead.
async fn let_time_pass() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}

#[tokio::test]
async fn writes_and_deletions_of_both_sides_hold_whichever_merges() {
    let one = Side::new();
    one.write("a=0 b=0 c=0 d=0 e=0 f=0").await;
    let other = one.fork().await;
    one.write("a=1 c e=1 g=1").await;
    other.write("b=2 d e=2 h=2").await;
    let before = one.fork().await;
    one.merge(&other).await;
    other.merge(&before).await;
    for side in [&one, &other] {
        assert_eq!(side.files().await, ["a=1 b=2 e=2 f=0 g=1 h=2", "a=1 b=2 e=1 f=0 g=1 h=2"]);
    }
    one.write("h").await;
    one.merge(&other).await;
    assert_eq!(one.files().await[0], "a=1 b=2 e=2 f=0 g=1");
}

#[tokio::test]
async fn a_deletion_conflicts_with_a_write_of_the_other_side_and_with_no_other() {
    let one = Side::new();
    one.write("a=0 b=0 b=0 c=0 c=0 d=0 d").await;
    let other = one.fork().await;
    one.write("a b=1 b=1 c d=1 d=1").await;
    other.write("a=2 b e=2 e=2").await;
    let before = one.fork().await;
    one.merge(&other).await;
    other.merge(&before).await;
    for side in [&one, &other] {
        assert_eq!(side.files().await, ["a=2 b=1 d=1 e=2", "d=1 e=2"]);
    }
}

#[tokio::test]
async fn the_times_of_creation_follow_the_entries_that_earlier_releases_read() {
    let side = Side::new();
    side.write("a=0").await;
    let first = side.bucket.get("a").await.unwrap().unwrap();
    side.write("a=1").await;
    let entries = side.bucket.list("", "", 9).await.unwrap();
    let children = side.bucket.children(side.bucket.tree().await.unwrap()).await.unwrap();
    let bytes = side.bucket.load(children[0].id).await.unwrap().bytes;
    assert_eq!(bytes, crate::codec::encode(&(&entries, vec![("a", first.modified_ms)])));
    assert_eq!(crate::codec::decode(&bytes), Ok(entries));
}

#[tokio::test]
async fn another_history_is_merged_once_and_a_third_head_does_not_delete_its_files() {
    let (lone, mesh) = (Side::new(), Side::new());
    lone.write("a=1 b=1").await;
    mesh.write("c=2").await;
    let third = mesh.fork().await;
    third.write("d=3").await;
    mesh.merge(&lone).await;
    mesh.write("a").await;
    mesh.merge(&lone).await;
    mesh.merge(&third).await;
    assert_eq!(mesh.files().await, ["b=1 c=2 d=3"]);
}

#[tokio::test]
async fn the_later_push_is_served_whole_and_a_newcomer_does_not_replace_it() {
    let (one, lone) = (Side::new(), Side::new());
    one.push("base").await;
    let other = one.fork().await;
    one.push("early").await;
    other.push("late").await;
    lone.push("lone").await;
    one.merge(&other).await;
    one.merge(&lone).await;
    assert_eq!(one.files().await, ["late=", "early=", "lone="]);
}

#[tokio::test]
async fn an_old_head_stays_an_ancestor_after_many_writers_and_after_an_earlier_release() {
    let mut side = Side::new();
    side.write("a=0").await;
    let old = side.head();
    for _ in 0..30 {
        side.bucket = bucket(side.dir.path(), &side.log);
        side.write("a=1").await;
        assert!(side.head().contains(&old) && !old.contains(&side.head()));
    }
    let mut plain = side.head();
    plain.lineage = Default::default();
    assert!(side.head().contains(&plain), "the copy that an earlier release saves is no fork");
    plain.advance("site", 1);
    assert!(plain.contains(&side.head()));
}

/// Later releases must read this head.
#[test]
fn a_lineage_and_a_conflict_keep_their_format() {
    let text = concat!(
        r#"{"format":1,"history":7,"generation":9,"home":"eu","copies":2,"current":0,"previous":0,"latest":1,"#,
        r#""releases":[{"number":1,"tree":{"root":null,"files":0,"bytes":0},"created_ms":5,"message":"","#,
        r#""conflict":{"keys":["a"],"more":0}}],"staging":{"root":null,"files":0,"bytes":0},"commits":[],"#,
        r#""lineage":{"floor":2,"runs":[[1,100,20,9]],"merged":[[8,0,50,3]],"switched_ms":110}}"#,
    );
    assert_eq!(Head::parse(text).unwrap().to_json(), text);
}
