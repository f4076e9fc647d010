//! Tests of corrupted and restored disks.

use std::path::Path;

use openraft::{EntryPayload, storage::RaftLogStorage};
use starling_proto::purge::Change;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    super::{
        GroupStatus,
        disk::{Disk, Name, Writes},
        machine::Applied,
        storage::LogStore,
        types::{Entry, LeaderId, LogId, Proposed, Vote},
    },
    world::{World, copy, id, propose},
};

/// Each seed damages different offsets.
const SEED: u64 = 20_260_417;

fn at(term: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id: id(1) }, index }
}

fn entry(log_id: LogId) -> Entry {
    let proposed = Proposed { change: Change::Nothing, key: u128::from(log_id.index), at_ms: 1 };
    Entry { log_id, payload: EntryPayload::Normal(proposed) }
}

fn append(disk: &Disk, term: u64, indexes: std::ops::Range<u64>) {
    let mut writes = Writes::default();
    indexes.for_each(|index| disk.add(&mut writes, &entry(at(term, index))).expect("is added"));
    disk.write(writes, true).expect("is written");
}

fn remember(disk: &Disk, applied: LogId) {
    let mut writes = Writes::default();
    let applied = Applied { last: Some(applied), ..Applied::default() };
    disk.set(&mut writes, Name::Applied, &applied).expect("is added");
    disk.write(writes, false).expect("is written");
}

/// The disk's acknowledged state.
fn known(disk: &Disk) -> (Option<Vote>, Option<LogId>) {
    (disk.get(Name::Vote).expect("reads"), disk.last().expect("reads"))
}

/// A voter that silently lost its vote or an acknowledged entry could elect a leader without it.
#[test]
fn a_bit_that_flips_makes_a_newcomer_or_changes_nothing() {
    let positions =
        if std::env::var_os("STARLING_LONG").is_some_and(|long| long == "1") { 2_000 } else { 96 };
    let dir = tempfile::tempdir().expect("a directory");
    let (live, past) = (dir.path().join("live"), dir.path().join("past"));
    // A part of it is in RocksDB's tables, and the rest in its log.
    for term in 1..=3 {
        let disk = Disk::open(&live).expect("opens");
        disk.put_vote(&Vote::new(term, id(1))).expect("is written");
        for step in 0..5 {
            let from = 50 * (term - 1) + 10 * step;
            append(&disk, term, from..from + 10);
            remember(&disk, at(term, from + 5));
        }
        if term == 3 {
            copy(&live, &past);
        }
    }
    let expected = (Some(Vote::new(3, id(1))), Some(at(3, 149)));
    let mut files: Vec<_> =
        std::fs::read_dir(&past).expect("reads").map(|file| file.expect("a file").path()).collect();
    files.retain(|file| !file.ends_with("LOCK") && !file.ends_with("LOG"));
    files.retain(|file| std::fs::metadata(file).expect("is there").len() > 0);
    files.sort();
    let mut newcomers = 0;
    for place in 0..positions {
        let random = xxh3_64_with_seed(&[], SEED + place);
        let hurt = dir.path().join(format!("{place}"));
        copy(&past, &hurt);
        let name = files[place as usize % files.len()].file_name().expect("has a name");
        let mut bytes = std::fs::read(hurt.join(name)).expect("reads");
        let bit = random % (8 * bytes.len() as u64);
        bytes[(bit / 8) as usize] ^= 1 << (bit % 8);
        std::fs::write(hurt.join(name), bytes).expect("writes");
        let what = format!("bit {bit} of {}", name.display());
        let disk = Disk::open(&hurt).unwrap_or_else(|error| panic!("{what}: {error}"));
        let found = known(&disk);
        assert!(found == expected || found == (None, None), "{what}: {found:?}");
        newcomers += usize::from(found != expected);
        drop(disk);
        std::fs::remove_dir_all(hurt).expect("removed");
    }
    assert!(newcomers > 0, "some of it matters");
    assert_eq!(known(&Disk::open(&past).expect("opens")), expected, "nothing is damaged");
}

#[test]
fn a_disk_of_a_release_without_a_tally_opens_whole() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::open(dir.path()).expect("opens");
    disk.put_vote(&Vote::new(3, id(1))).expect("is written");
    append(&disk, 3, 0..20);
    let expected = known(&disk);
    drop(disk);
    let files = rocksdb::DB::open_cf(&rocksdb::Options::default(), dir.path(), ["default", "log", "meta"]);
    let files = files.expect("opens");
    files.delete_cf(files.cf_handle("meta").expect("is there"), "tally").expect("is deleted");
    drop(files);
    std::fs::remove_file(dir.path().join("SYNCED")).expect("is removed");
    assert_eq!(known(&Disk::open(dir.path()).expect("opens")), expected);
}

/// Regression: Raft purges the log before it stores the snapshot. A node killed in between looked for the purged
/// entries at every start.
#[tokio::test]
async fn entries_are_dropped_when_what_they_came_to_is_on_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = std::sync::Arc::new(Disk::open(dir.path()).expect("opens"));
    append(&disk, 1, 0..20);
    remember(&disk, at(1, 9));
    let mut log = LogStore { disk: disk.clone() };
    log.purge(at(2, 500)).await.expect("may be called");
    let left = disk.entries(.., usize::MAX).expect("reads");
    assert_eq!(left.iter().map(|entry| entry.log_id.index).collect::<Vec<_>>(), (10..20).collect::<Vec<_>>());
    assert_eq!(disk.get(Name::Purged).expect("reads"), Some(at(1, 9)));
    drop((log, disk));
    assert_eq!(known(&Disk::open(dir.path()).expect("opens")).1, Some(at(1, 19)));
}

/// Earlier releases could leave this state.
#[test]
fn a_log_that_was_dropped_before_it_was_applied_begins_anew() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::open(dir.path()).expect("opens");
    append(&disk, 1, 0..20);
    remember(&disk, at(1, 9));
    disk.put(Name::Promised, &7_u64).expect("is written");
    let mut writes = Writes::default();
    disk.purge(&mut writes, &at(1, 15)).expect("is added");
    disk.write(writes, true).expect("is written");
    drop(disk);
    let disk = Disk::open(dir.path()).expect("opens");
    assert_eq!(known(&disk), (None, None));
    assert_eq!(disk.get(Name::Promised).expect("reads"), Some(7_u64), "a promise holds");
}

/// Corrupts the newest data of a disk.
fn damage(dir: &Path) {
    let files = std::fs::read_dir(dir).expect("reads").map(|file| file.expect("a file").path());
    let logs = files.filter(|file| file.extension().is_some_and(|log| log == "log"));
    let log = logs.max_by_key(|file| std::fs::metadata(file).expect("is there").len()).expect("has a log");
    let mut bytes = std::fs::read(&log).expect("reads");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&log, bytes).expect("writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_whose_disk_is_damaged_is_filled_again() {
    let mut world = World::formed(&[1, 2, 3]).await;
    let mut told = Vec::new();
    for key in 1..=5 {
        told.push((key, world.propose(1, key).await.expect("committed").id.version));
    }
    world.holds(&told).await;
    world.kill(2).await;
    damage(&world.path(2));
    world.start(2).await;
    world.settled(3).await;
    told.push((6, world.propose(2, 6).await.expect("committed").id.version));
    world.holds(&told).await;
}

/// No remaining node is electable, and a node with a lost disk joins only a group that has a leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_whose_only_voter_lost_its_disk_forms_another_group() {
    let mut world = World::new(Some(2));
    world.tuning.lost_after = world.tuning.new_epoch_after;
    world.start(1).await;
    world.start(2).await;
    let voter = world.settled(1).await;
    let before = world.propose(voter, 1).await.expect("committed").id.version;
    world.holds(&[(1, before)]).await;
    world.kill(voter).await;
    damage(&world.path(voter));
    world.start(voter).await;
    let after = world.propose(voter, 2).await.expect("committed").id.version;
    assert!(after.epoch > before.epoch, "{after:?}");
    world.holds(&[(1, before), (2, after)]).await;
}

/// Regression: a follower had applied more than its leader knew. Its Raft assumed that the logs matched, moved
/// backwards and stopped permanently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_of_a_rolled_back_leader_continues_with_the_leaders_log() {
    for (is_of_term, written) in [(true, 1), (true, 40), (false, 1), (false, 40)] {
        let mut world = World::new(Some(2));
        world.start(1).await;
        world.start(2).await;
        let voter = world.settled(1).await;
        let other = 3 - voter;
        world.propose(voter, 1_000).await.expect("committed");
        let kept = world.copy_disk(voter);
        if !is_of_term {
            // Then the node is elected twice in the same term: the copy knows of neither.
            world.kill(voter).await;
            world.start(voter).await;
        }
        let mut lost = None;
        for key in 1..=20 {
            lost = Some(world.propose(voter, key).await.expect("committed").id.version);
        }
        let lost = lost.expect("some");
        world.applied(lost).await;
        world.kill(voter).await;
        world.restore_disk(voter, &kept);
        world.logs.remove(&voter);
        // The voter learns of its loss by gossip, and writes before the other node notices.
        world.cut(&[voter], &[other]);
        world.advertise(&[other], lost);
        world.start(voter).await;
        for key in 101..=100 + written {
            propose(world.group(voter), key, 60_000).await.expect("committed");
        }
        world.mend();
        let last = world.propose(voter, 500).await.expect("committed").id.version;
        world.advertise(&[voter], last);
        world.applied(last).await;
        let is_led = |status: &GroupStatus| {
            let is_of_epoch = status.epoch == last.epoch && status.problem.is_none();
            is_of_epoch && status.leader == Some(id(voter))
        };
        world.until(other, is_led).await;
    }
}
