//! Storage, replication and sketches, with time as an argument. `tests/tests/operations/analytics` runs whole meshes.

use starling_edge::{Sample, Samples, latency};
use starling_proto::NodeId;
use tempfile::TempDir;

use super::{
    Filter, Window, codec,
    counts::{ByService, Counts, column},
    database::{Batch, Database, Source},
    query::{Scan, Summaries, Summary, Traffic, keep_best},
    table::{HOUR, TRAFFIC},
    top::Top,
};

const DAY: u64 = 24 * HOUR;
const NOW: u64 = 20_000 * DAY + 1_234;

fn node() -> NodeId {
    NodeId::from_bytes([1; 32])
}

fn database() -> (TempDir, Database) {
    let dir = tempfile::tempdir().unwrap();
    let database = Database::new(dir.path().join("analytics"));
    (dir, database)
}

/// One request for each of this many services.
fn block(services: usize) -> ByService {
    let (mut block, mut counts) = (ByService::default(), Counts::default());
    counts.add(column::STATUS + 2, 1);
    (0..services).for_each(|number| block.add(&format!("service-{number}"), &counts));
    block
}

fn add(database: &Database, time: u64, services: usize) {
    database.add((node(), &Source::default()), TRAFFIC, time, &block(services)).unwrap();
}

fn everything(database: &Database, table: usize) -> Summaries<Traffic> {
    let window = Window { table, from: 0, to: u64::MAX, step: 1 };
    Scan { window, filter: Filter::default(), asked: [].into(), hidden: None, unasked: None }
        .run(database, node())
        .unwrap()
}

fn requests(database: &Database, table: usize) -> u64 {
    everything(database, table).values().map(|(_, traffic)| traffic.weight()).sum()
}

#[test]
fn each_resolution_is_kept_for_its_own_time() {
    let (_dir, database) = database();
    for age in [400 * DAY, 365 * DAY, DAY, HOUR, 0, 0] {
        add(&database, NOW - age, 1);
    }
    database.expire(NOW).unwrap();
    assert_eq!([0, 1, 2, 3].map(|table| requests(&database, table)), [3, 4, 5, 5]);
    database.expire(NOW + 400 * DAY).unwrap();
    assert_eq!(database.sources().unwrap(), []);
}

#[test]
fn a_replica_catches_up_in_bounded_runs_and_takes_no_gap() {
    let [(_own_dir, own), (_replica_dir, replica)] = [database(), database()];
    (0..40).for_each(|hour| add(&own, NOW + hour * HOUR, 300));
    let send = |from| {
        let run = own.run(node(), 2, from..u64::MAX).unwrap();
        let has_more = run.has_more;
        (replica.accept(node(), Batch { source: Source::default(), runs: vec![run] }).unwrap()[2], has_more)
    };
    assert_eq!(send(NOW + 9 * HOUR).0, 0);
    let (mut cursor, mut has_more) = send(0);
    assert!(has_more);
    let (mut best, partial) = (everything(&replica, 2), everything(&replica, 2));
    while has_more {
        (cursor, has_more) = send(cursor);
    }
    add(&own, NOW + 39 * HOUR, 1);
    send(cursor);
    send(cursor);
    assert_eq!(requests(&replica, 2), 40 * 300 + 1);
    keep_best(&mut best, everything(&replica, 2));
    keep_best(&mut best, partial);
    assert_eq!(best, everything(&own, 2));
}

#[test]
fn a_damaged_database_is_replaced() {
    let (dir, first) = database();
    add(&first, NOW, 5);
    first.close();
    std::fs::write(dir.path().join("analytics/CURRENT"), "nonsense").unwrap();
    let second = Database::new(dir.path().join("analytics"));
    add(&second, NOW, 1);
    assert_eq!(requests(&second, 0), 1);
}

#[test]
fn a_database_of_format_1_is_read() {
    let (dir, database) = database();
    let db = rocksdb::DB::open_default(dir.path().join("analytics")).unwrap();
    let key = |table: u8, time: &[u8]| [&[table][..], &[1; 32], time].concat();
    db.put(key(255, b""), b"\x01\x05lon-1\x02eu\x03lon\0\x3c\0\0\0\0\0").unwrap();
    db.put(key(1, b"\0\0\0\0\0\0\0\x3c"), b"\x01\x01\x04shop\x02\x02\x07\x06\xfb\xe8\x03").unwrap();
    drop(db);
    let (source, traffic) = &everything(&database, 1)[&node()];
    assert_eq!((&*source.name, &*source.pop), ("lon-1", "lon"));
    assert_eq!((traffic.series[&60].requests(), traffic.services.0["shop"].get(column::BYTES)), (7, 1_000));
    let top: Top =
        codec::decode(b"\x01\x09\x01\x01s\x02h/\x09\x08\0\x01\x05\x01s\x02h/\xfb\xf6\x01\x01r").unwrap();
    assert_eq!((top.errors[0].status, top.urls.ranked()[0].2), (502, 9));
    assert!(codec::decode::<Top>(b"\x02\0\0\0\0").is_err());
}

#[test]
fn a_query_reads_the_coarsest_table_that_gives_its_step() {
    let plan = |age: u64, step| {
        Window::of_traffic(NOW - age..u64::MAX, step, NOW).map(|window| (window.table, window.step))
    };
    assert_eq!(plan(300, None), Ok((0, 5)));
    assert_eq!(plan(DAY, Some(60)), Ok((1, 60)));
    assert_eq!(plan(365 * DAY, Some(HOUR)), Ok((2, HOUR)));
    assert_eq!(plan(NOW, None), Ok((3, DAY)));
    assert!(plan(2 * DAY, Some(60)).is_err_and(|why| why.contains("3600s")));
    assert!([0, 7, u64::MAX].iter().all(|step| plan(60, Some(*step)).is_err()));
}

#[test]
fn percentiles_are_near_the_true_ones() {
    let mut counts = Counts::default();
    assert_eq!(counts.percentile_ms(0.5), None);
    (1..=1_000).for_each(|ms| counts.add(column::LATENCY + latency::bucket(ms * 1_000) as u8, 1));
    for (share, exact) in [(0.5, 500.0), (0.95, 950.0), (0.99, 990.0)] {
        assert!((counts.percentile_ms(share).unwrap() / exact - 1.0).abs() < 0.05, "{share}");
    }
}

#[test]
fn services_beyond_the_limit_count_together() {
    let block = block(2_500);
    assert_eq!((block.0.len(), block.0["(other)"].requests()), (2_001, 500));
}

#[tokio::test]
async fn the_samples_of_a_flood_are_added_in_short_steps() {
    let sample = |number| Sample { service: "shop".into(), url: format!("/{number}"), weight: 1 };
    let samples =
        Samples { requests: (0..1_000).map(sample).collect(), misses: Vec::new(), errors: [].into() };
    let (mut top, mut steps) = (Top::default(), 1);
    let mut adding = Box::pin(top.add_samples(samples, 0));
    while futures_util::FutureExt::now_or_never(&mut adding).is_none() {
        steps += 1;
    }
    drop(adding);
    assert!(steps >= 10, "{steps} steps");
    assert_eq!((top.weight, top.urls.ranked().len()), (1_000, 200));
}

#[tokio::test]
async fn a_url_that_becomes_popular_late_enters_a_full_sketch() {
    let mut top = Top::default();
    let mut add = async |urls: Vec<String>, weight| {
        let requests = urls.into_iter().map(|url| Sample { service: "s".into(), url, weight }).collect();
        top.add_samples(Samples { requests, misses: Vec::new(), errors: [].into() }, 0).await;
    };
    add((0..200).map(|number| format!("early/{number}")).collect(), 10).await;
    for number in 0..300 {
        add(vec!["late".to_owned(), format!("once/{number}")], 1).await;
    }
    let ranked = top.urls.ranked();
    assert_eq!((ranked.len(), &*ranked[0].1), (200, "late"));
    assert!((290..=300).contains(&ranked[0].2), "{:?}", ranked[0]);
}
