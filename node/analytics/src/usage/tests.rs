//! Months, ledgers and limits, with time as an argument. `tests/tests/operations/usage` runs whole meshes.

use starling_base::records::Records;
use starling_proto::purge::kinds::GRANT;

use super::*;
use crate::{
    codec,
    counts::{ByService, Counts},
    database::{Database, Source},
    query::Scan,
    table::TRAFFIC,
};

fn month(text: &str) -> Month {
    text.parse().unwrap()
}

fn ledger(requests: u64, bytes: u64) -> Ledger {
    Ledger([("shop".to_owned(), Totals { requests, bytes, storage_peak_bytes: 3 })].into())
}

#[test]
fn a_month_has_its_own_seconds_for_as_long_as_it_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let database = Database::new(dir.path().join("analytics"));
    let node = NodeId::default();
    // `date -ud 2028-02-01 +%s`, and the same for 2028-03-01.
    let (start, end) = (1_832_976_000, 1_835_481_600);
    for (time, bytes) in [(start - 1, 1), (start, 20), (end - 1, 300), (end, 4_000)] {
        let mut counts = Counts::default();
        counts.add(column::BYTES, bytes);
        let block = ByService([("shop".to_owned(), counts)].into());
        database.add((node, &Source::default()), TRAFFIC, time, &block).unwrap();
    }
    let bytes_in = |text| {
        let window = Window::of_days(month(text).seconds());
        let scan = Scan { window, filter: Filter::default(), asked: [].into(), hidden: None, unasked: None };
        scan.run::<Traffic>(&database, node).unwrap()[&node].1.services.0["shop"].get(column::BYTES)
    };
    assert_eq!(["2028-01", "2028-02", "2028-03"].map(bytes_in), [1, 320, 4_000]);

    let last_second = month("2029-01").seconds().end - 1;
    assert_eq!(Month::of(last_second).oldest_kept().to_string(), "2028-02");
    database.merge_ledger(month("2028-02"), &ledger(1, 9)).unwrap();
    database.merge_ledger(month("2028-02"), &ledger(2, 5)).unwrap();
    database.expire(last_second).unwrap();
    assert_eq!(bytes_in("2028-02"), 320);
    assert_eq!(database.ledger(month("2028-02")).unwrap(), ledger(2, 9));
    database.expire(last_second + 1).unwrap();
    assert_eq!(database.ledger(month("2028-02")).unwrap(), Ledger::default());
}

#[test]
fn a_stored_ledger_of_version_1_is_read() {
    assert_eq!(codec::decode::<Ledger>(b"\x01\x01\x04shop\x01\x02\x03").unwrap(), ledger(1, 2));
}

#[tokio::test]
async fn a_limit_warns_then_holds_until_the_month_ends() {
    let records = Records::in_memory();
    let grant = r#"{"version":1,"parts":{"shares":{"monthly_requests_max":10,"monthly_bytes_alert":500}}}"#;
    records.set(GRANT.name, "shop", Some(grant.to_owned()), None).await.unwrap();
    let mut accounts = Accounts::default();
    let mut problem_after = |now, requests, bytes| {
        accounts.advance(month(now), records.catalog());
        accounts.ledger.merge(&ledger(requests, bytes));
        accounts.standing("shop").problems("shop").first().map(|problem| problem.code)
    };
    assert_eq!(problem_after("2027-12", 7, 499), None);
    assert_eq!(problem_after("2027-12", 8, 499), Some("MonthlyUsageHigh"));
    assert_eq!(problem_after("2027-12", 10, 499), Some("MonthlyLimitReached"));
    assert_eq!(problem_after("2027-12", 2, 0), Some("MonthlyLimitReached"), "a partition hides traffic");
    assert_eq!(problem_after("2028-01", 0, 0), None);
    assert_eq!(problem_after("2028-01", 1, 9_000), Some("MonthlyUsageHigh"));
}
