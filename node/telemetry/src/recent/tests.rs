use starling_base::access_log::{FIELDS, Subscriber as _};

use super::{block::Block, *};
use crate::Format;

fn request(path: &str, status: u16, ms: u64) -> Record {
    let mut record = Record::example(path);
    (record.status, record.first_byte) = (status, Duration::from_millis(ms));
    record.time += record.first_byte;
    record
}

fn store_of(records: impl IntoIterator<Item = Record>) -> Store {
    let store = Store::new(1 << 20);
    records.into_iter().for_each(|record| store.offer(&record, &mut Vec::new()));
    store
}

fn words(words: &str) -> Search {
    Search { words: words.to_owned(), limit: LIMIT_MAX, ..Search::default() }
}

fn find(stores: &[&Store], search: &Search) -> Found {
    let deadline = Instant::now() + Duration::from_secs(600);
    let parts = stores.iter().map(|store| scan(store, search, &NodeLabels::default(), deadline).unwrap());
    Found::merge(parts.collect(), search)
}

#[test]
fn a_block_returns_every_field_of_the_largest_request() {
    assert_eq!(FIELDS.len(), 29, "a new field joins `entry!`");
    let mut large = request("/", 502, 3);
    (large.reason, large.origin_status, large.hop) = ("uri-miss", Some(500), Some("owner"));
    large.mesh_cache = Some("hit");
    let Record {
        method,
        host,
        path,
        service,
        origin,
        user_agent,
        referer,
        country,
        asn,
        rule,
        function,
        console,
        ..
    } = &mut large;
    let texts =
        [method, host, path, service, origin, user_agent, referer, country, asn, rule, function, console];
    texts.into_iter().zip(b'a'..).for_each(|(text, letter)| text.set(Some([letter; 3_000])));
    let (mut block, small) = (Block::new(0, None), request("", 200, 0));
    for record in [&small, &large] {
        assert!(block.has_room(record));
        block.push(record);
    }
    assert!(!block.has_room(&large));
    let write =
        |record: &Record, out: &mut Vec<u8>| Format::default().write(record, &NodeLabels::default(), out);
    let (mut read, mut written) = (Vec::new(), Vec::new());
    block.read(&mut Record::default(), |record| write(record, &mut read));
    [large, small].iter().for_each(|record| write(record, &mut written));
    assert_eq!(read, written);
}

#[test]
fn floods_stay_within_the_bound_and_leave_the_errors() {
    let floods = [(502, 400), (200, 20_000), (429, 20_000)];
    let store = store_of(
        floods.into_iter().flat_map(|(status, count)| (0..count).map(move |n| request("/", status, n))),
    );
    let shelved = || store.usage().iter().map(|usage| usage.bytes).sum::<usize>() - 3 * Block::BYTES;
    assert!((900 << 10..=1 << 20).contains(&shelved()));
    assert_eq!(find(&[&store], &words("5xx")).matched, 400);
    assert_eq!(find(&[&store], &words("200")).requests()[0]["first_byte_ms"], 19_999.0);
    store.resize(1 << 19);
    assert!(shelved() <= 1 << 19);
}

#[test]
fn a_word_is_an_id_an_address_a_status_or_a_url() {
    let mut record = request("/caf%C3%A9/menu?day=1", 502, 1);
    record.request_id = 9_007_199_254_740_991;
    record.host.set(Some("example.org:8443"));
    let store = store_of([record]);
    let found = "9007199254740991 request_id=9007199254740991; 192.0.2.10 192.0.2.0/24 502 5XX /café/menu /caf* Café example.org \
        https://Example.org/caf%c3%a9/menu?day=1#top example.org:8443/* day=1";
    let missed = "9007199254740990 192.0.2.1 2001:db8::/32 ::1 503 4xx /café /café/menu?day=2 https://example.org example.org:80/* \
        other.org/* 192.0.2.10/menu '\")";
    for (list, expected) in [(found, 1), (missed, 0)] {
        for word in list.split(' ') {
            assert_eq!(find(&[&store], &words(&format!("5xx {word}"))).matched, expected, "{word}");
        }
    }
    assert_eq!(find(&[&store], &Search { last_s: Some(60), ..words("") }).matched, 0);
    assert!(words("192.0.2.0/33").check_words().is_err());
}

#[test]
fn the_results_of_nodes_merge() {
    let one = store_of([
        request("/a?1", 500, 10),
        request("/b", 404, 1),
        request("/b", 404, 2),
        request("/c", 200, 50),
    ]);
    let other = store_of([request("/a?2", 200, 30), request("/a", 200, 20)]);
    let newest = find(&[&one, &other], &Search { limit: 2, ..words("") });
    assert_eq!(newest.matched, 6);
    assert_eq!(Vec::from_iter(newest.requests().iter().map(|one| &one["path"])), ["/c", "/a?2"]);
    let ranked = |ranking| {
        let urls = find(&[&one, &other], &Search { ranking: Some(ranking), ..words("") }).urls;
        Vec::from_iter(urls.iter().map(|url| format!("{} {} {}", url.url, url.requests, url.mean_ms)))
    };
    assert_eq!(ranked(Ranking::Failing), ["example.org/a 3 20", "example.org/b 2 1.5"]);
    assert_eq!(ranked(Ranking::Slowest)[..2], ["example.org/c 1 50", "example.org/a 3 20"]);
}

/// The messages of 0.4.0, with a member that a later release might add.
#[test]
fn released_messages_are_read() {
    let search = r#"{"words":"5xx","filter":"","services":["shop"],"last_s":60,"ranking":"failing","limit":5,"later":1}"#;
    let found = r#"{"matched":2,"lines":[[1,"{\"status\":502}\n"]],"later":1,"urls":[{"url":"a/","service":"shop","requests":2,
        "server_errors":1,"client_errors":0,"mean_ms":1.5,"max_ms":2.0}]}"#;
    let found =
        Found::merge(vec![serde_json::from_str(found).unwrap()], &serde_json::from_str(search).unwrap());
    assert_eq!((found.matched, found.requests().len(), found.urls.len()), (2, 1, 1));
}
