//! The costs of long bodies and of sweeps, in bytes and records.

use super::{
    super::{
        index::Change as RecordChange,
        record::{SliceLocation, SliceRecord, disjoint},
        sweeper::RECORDS_MAX,
    },
    *,
};
use crate::disk::records::Records;

const LEN: u64 = SLICE as u64;

fn records(store: &Store) -> Records {
    let volume = store.0.tiers.volumes.first().expect("has a disk");
    Records { volume, tiers: store.0.tiers.clone() }
}

fn slice(number: u64, segment: u32) -> SliceRecord {
    let place = SliceLocation { segment, offset: number as u32 * SLICE, sum: u64::MAX };
    SliceRecord { start: number * LEN, len: SLICE, place }
}

/// The bytes that `work` writes to files on this thread.
fn written_by<T>(work: impl FnOnce() -> T) -> u64 {
    let before = thread_io("wchar");
    work();
    thread_io("wchar") - before
}

/// A body of `total` slices, ten in a segment, that is in no file and no record yet.
fn film(store: &Store, head: StoredHead, total: u64) -> Object {
    let tiers = &store.0.tiers;
    let slices: Vec<_> = (0..total).map(|number| slice(number, number as u32 / 10)).collect();
    let body = Body::sparse(
        tiers.new_id(&Key::of("film")),
        body::Extents::stored(Some(total * LEN), &slices),
        tiers,
        false,
    );
    let film = Object::new(NewObject { head, ..new("film", store, None) }, body);
    film.is_new.store(true, Relaxed);
    film
}

fn stored_slices(records: &Records) -> Option<Vec<SliceRecord>> {
    Some(records.volume.index.variants(&Key::of("film")).expect("reads").pop()?.1.slices)
}

fn evict(records: &Records, segment: u32, moved: &[SliceRecord]) {
    for (key, id) in records.volume.index.in_segment(segment).expect("reads") {
        if let Some(resident) = records.resident(segment, &key, id).expect("reads") {
            records.evict(resident, moved).expect("writes");
        }
    }
}

/// One record listed all slices, so each change of a film of 15 GiB wrote 1.66 MB.
#[tokio::test]
async fn adding_or_moving_a_slice_writes_a_few_hundred_bytes_in_a_body_of_any_length() {
    for count in [100, 61_440] {
        let dir = tempfile::tempdir().expect("a directory");
        let store = open(dir.path()).await;
        let (records, film) = (records(&store), film(&store, head(NOW), count));
        records.write(&[(&film, None)], 0, None).expect("writes");
        let (added, moved) = (slice(50, 10_000), slice(3, 10_001));
        film.body.place(added.start, added.place);
        // A flush of the first write would begin a new log on this thread.
        records.volume.index.flush().expect("flushes");
        let adding = written_by(|| records.write(&[(&film, None)], 0, None).expect("writes"));
        let moving = written_by(|| evict(&records, 0, &[moved]));
        assert!([adding, moving].iter().all(|bytes| (1..500).contains(bytes)), "{adding}, {moving}");
        let slices = stored_slices(&records).expect("is stored");
        assert_eq!((slices.len() as u64, slices[0], slices[41]), (count - 9, moved, added));
    }
}

#[tokio::test]
async fn rows_go_with_their_segments_whatever_became_of_their_record() {
    for (has_ranges, is_removed) in [(true, false), (true, true), (false, false)] {
        let dir = tempfile::tempdir().expect("a directory");
        let store = open(dir.path()).await;
        let head = if has_ranges { head(NOW) } else { test_head(HeaderMap::new(), NOW) };
        let (records, film) = (records(&store), film(&store, head, 100));
        records.write(&[(&film, None)], 0, None).expect("writes");
        if is_removed {
            records.volume.index.delete(&film.key, film.body.id()).expect("deletes");
        }
        for (segment, left) in (0..10).zip((0..10).rev()) {
            evict(&records, segment, &[]);
            let rows = records.volume.index.rows(&film.key, film.body.id(), 0..=u32::MAX, usize::MAX);
            assert_eq!(rows.expect("reads").len(), left);
            let expected = (has_ranges && !is_removed && left > 0).then_some(10 * left);
            assert_eq!(stored_slices(&records).map(|slices| slices.len()), expected);
        }
    }
}

#[tokio::test]
async fn a_long_record_of_an_earlier_release_turns_into_rows_at_its_first_change() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let records = records(&store);
    let small = put(&store, "film", &content(1, 10)).await;
    let (id, mut record) = records.volume.index.records(&small.key).expect("reads").remove(0);
    record.total = Some(2_000 * LEN);
    record.slices = (0..1_000).map(|number| slice(number, number as u32 / 10)).collect();
    let mut change = RecordChange::of(&small.key, id);
    change.list(&record.slices);
    records.volume.index.change(&change, Some(&record)).expect("writes");
    evict(&records, 0, &[]);
    assert!(written_by(|| evict(&records, 1, &[])) < 500);
    assert_eq!(stored_slices(&records).expect("is stored"), record.slices[20..]);
}

#[test]
fn of_overlapping_slices_the_later_one_counts() {
    let half = |number, segment| SliceRecord { start: number * LEN + 9, len: 9, ..slice(number, segment) };
    let slices = vec![slice(2, 1), half(2, 2), half(1, 0), slice(1, 3), slice(0, 0), slice(0, 4)];
    assert_eq!(disjoint(slices), [slice(0, 4), slice(1, 3), half(2, 2)]);
}

/// Every purge began a scan of all records.
#[tokio::test]
async fn a_sweep_reads_a_fixed_number_of_records_and_the_next_goes_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let (index, first) = (records(&store).volume.index.clone(), put(&store, "a", &Bytes::new()).await);
    // Only this test sweeps from here on.
    store.0.stop.cancel();
    // A record that cannot be decoded is counted when it is read.
    for number in 0..3 * RECORDS_MAX {
        index.put_raw(&Key::from_bytes((number as u128).to_be_bytes()), 1, b"?");
    }
    store.write(purge_url("b"), 0, NOW).await.expect("purges");
    let sweeper =
        Sweeper { tiers: store.0.tiers.clone(), purges: store.0.purges.clone(), index: index.clone() };
    for sweeps in 1..=3 {
        sweeper.walk(NOW, Duration::ZERO).await.expect("sweeps");
        assert_eq!(index.damaged(), sweeps * RECORDS_MAX as u64);
    }
    for _ in 0..2 {
        let (page, is_last) = index.next_page(10).expect("reads");
        assert_eq!((page[0].0, is_last), (first.key, true), "the first page follows the last");
    }
}
