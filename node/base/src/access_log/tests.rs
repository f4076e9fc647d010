use std::{fs, net::SocketAddr, path::Path, time::Duration};

use proptest::prelude::*;

use super::*;

fn open(file: &Path, access: Access, sample_percent: u32) -> AccessLog {
    let file = Some(file.to_owned());
    AccessLog::open(&Settings { access, sample_percent, file, ..Settings::default() }).unwrap()
}

fn logged(access: Access, sample_percent: u32, records: impl IntoIterator<Item = Record>) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    let log = open(file.path(), access, sample_percent);
    records.into_iter().for_each(|mut record| log.write(&mut record));
    log.close();
    let text = fs::read_to_string(&file).unwrap();
    assert_eq!(log.counts(), (text.lines().count() as u64, 0));
    text
}

#[test]
fn a_line_has_the_released_fields_in_their_order() {
    let expected = concat!(
        r#"{"time":"2000-02-29T00:00:00.042Z","request_id":7,"peer":"192.0.2.10:5000","method":"GET","#,
        r#""host":"example.org","path":"/a","protocol":"HTTP/1.1","status":200,"sent_bytes":1234,"#,
        r#""duration_ms":1.501,"first_byte_ms":0.025,"cache":"hit","reason":"","service":"shop","#,
        r#""key":"9a9a9a9a9a9a9a9a9a9a9a9a9a9a9a9a","origin":null,"whole":true,"#,
        r#""user_agent":"evil\n\"agent\"","referer":null,"scheme":"https""#
    );
    let line = logged(Access::Full, 0, [Record::example("/a")]);
    assert!(line.starts_with(expected) && line.ends_with("}\n"), "{line}");
    assert!(["origin_status", "\"hop", "trace_id"].iter().all(|absent| !line.contains(absent)), "{line}");
}

#[test]
fn the_manual_has_the_table_of_fields() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/logs.md");
    let (page, head) = (fs::read_to_string(path).unwrap(), "## Fields\n\n");
    let (before, rest) = page.split_once(head).unwrap();
    let (rows, after) = (fields::TABLE_ROWS, rest.split_once("\n\n").unwrap().1);
    let expected = format!("{before}{head}| field | description |\n| --- | --- |\n{rows}\n{after}");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(path, expected).unwrap();
    }
    assert!(page == expected, "docs/reference/logs.md is out of date; run this test with UPDATE_DOCS=1");
}

#[test]
fn a_request_cannot_write_a_long_line() {
    let text = logged(Access::Full, 0, [Record::example(&"ä".repeat(5000))]);
    let line: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(line["path"].as_str().unwrap().len(), VALUE_BYTES_MAX + "...".len());
}

proptest! {
    #[test]
    fn values_are_written_as_serde_writes_them(
        bytes in prop::collection::vec(any::<u8>(), 0..4),
        ascii in "[ -~]{0,70}",
        address in any::<SocketAddr>(),
        number in 0..2_000u64,
        ms in 0..1u64 << 43,
    ) {
        for (value, expected) in [
            (Value::Text(&bytes), serde_json::json!(String::from_utf8_lossy(&bytes))),
            (Value::Text(ascii.as_bytes()), serde_json::json!(ascii)),
            (Value::Socket(&address), serde_json::json!(address)),
            (Value::Number(number), serde_json::json!(number)),
            (Value::Time(ms), serde_json::json!(timestamp(ms))),
        ] {
            let mut out = Vec::new();
            value.write_json(&mut out);
            prop_assert_eq!(String::from_utf8(out).unwrap(), expected.to_string());
        }
    }
}

#[test]
fn a_rotated_file_is_opened_anew() {
    let dir = tempfile::tempdir().unwrap();
    let (file, rotated) = (dir.path().join("access.log"), dir.path().join("access.log.1"));
    let log = open(&file, Access::Full, 0);
    log.write(&mut Record::example("/one"));
    fs::rename(&file, &rotated).unwrap();
    log.reopen();
    log.write(&mut Record::example("/two"));
    log.close();
    let [new, old] = [file, rotated].map(|file| fs::read_to_string(file).unwrap());
    assert!(new.contains("/two") && !old.contains("/two"));
    assert_eq!((old + &new).lines().count(), 2);
}

#[test]
fn a_full_queue_refuses_lines_until_it_is_emptied() {
    let queue = LineQueue::new(QueueLimits { lines_max: 2, batch_bytes: 100, linger: Duration::MAX });
    assert_eq!([b"a\n", b"b\n", b"c\n"].map(|line| queue.push(line)), [true, true, false]);
    let mut batch = Batch::default();
    assert!(queue.take(&mut batch));
    assert_eq!((&batch.text[..], batch.lines), (&b"a\nb\n"[..], 2));
    assert!(queue.push(b"d\n"));
    queue.close();
    assert!(!queue.push(b"e\n") && !queue.take(&mut batch));
    assert_eq!(batch.text, b"d\n");
}

#[test]
fn lines_that_cannot_be_written_are_counted_as_dropped() {
    let log = open(Path::new("/dev/full"), Access::Full, 0);
    log.write(&mut Record::example("/"));
    log.close();
    log.write(&mut Record::example("/"));
    assert_eq!(log.counts(), (0, 2));
}

#[test]
fn a_sample_is_its_share_and_every_failure() {
    let good = || Record::example("/");
    let failures = || [Record { status: 502, ..good() }, Record { whole: false, ..good() }];
    for (percent, expected) in [(0, 0), (1, 10), (10, 100), (33, 330), (100, 1000)] {
        let records = std::iter::repeat_with(good).take(1000).chain(failures());
        assert_eq!(logged(Access::Sampled, percent, records).lines().count(), expected + 2, "{percent} %");
    }
    assert_eq!(logged(Access::Off, 100, failures()), "");
}

#[test]
fn times_are_written_in_utc() {
    assert_eq!(timestamp(951_782_400_000), "2000-02-29T00:00:00.000Z");
    assert_eq!(timestamp(1_767_225_599_999), "2025-12-31T23:59:59.999Z");
}
