//! Generated readers of a large file: they seek, pause, leave, overlap or ask for the head, while it changes and is purged.
//!
//! Each response has the bytes of one version, and none from before a completed purge (P1). It breaks off only if the file
//! has changed. The origin sends at most 1.1 times what was read, plus the read-ahead of `docs/reference/large-files.md`.

use std::{
    ops::Range,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use futures_util::future::join_all;
use rand::{prelude::*, rngs::StdRng};
use serde_json::json;
use starling_tests::{Check, Mesh, Node, RawConn, Request, TestOrigin, long_mode};
use tokio::{net::TcpSocket, time::sleep};

use super::film::{BLOCK, Film, IMMUTABLE, KINDS, MIB, range_field, service};

const TOTAL: usize = 160 * MIB + 12_345;
/// What a node has sent to a reader that has not taken it yet.
const UNREAD_BYTES: usize = MIB;
/// What the buffers of one upstream connection hold of a first response that is closed early.
const BUFFERED_BYTES: usize = 8 * MIB;

#[derive(Debug)]
struct Reader {
    node: usize,
    delay: Duration,
    method: &'static str,
    field: Option<String>,
    range: Range<usize>,
    /// It leaves after this many bytes, and pauses after half of them.
    bytes: usize,
    pause: Duration,
}

impl Reader {
    /// It begins near one of the `places`, so that readers overlap.
    fn draw(rng: &mut StdRng, nodes: usize, places: &[usize]) -> Self {
        let start = places.choose(rng).unwrap() + rng.random_range(0..2 * MIB);
        let longest = *[100, BLOCK, 3 * MIB, 10 * MIB].choose(rng).unwrap();
        let bytes = rng.random_range(1..longest);
        let (method, field, range) = match rng.random_range(0..10) {
            0 => ("HEAD", None, 0..0),
            1 => ("GET", None, 0..TOTAL),
            2 => ("GET", Some("bytes=0-".to_owned()), 0..TOTAL),
            3 => ("GET", Some(format!("bytes=-{bytes}")), TOTAL - bytes..TOTAL),
            4 | 5 => ("GET", Some(format!("bytes={start}-")), start..TOTAL),
            _ => ("GET", Some(range_field(&(start..start + bytes))), start..start + bytes),
        };
        let [delay, pause] = [(); 2].map(|()| Duration::from_millis(*[0, 0, 10, 150].choose(rng).unwrap()));
        Self {
            node: rng.random_range(0..nodes),
            delay,
            method,
            field,
            bytes: bytes.min(range.len()),
            range,
            pause,
        }
    }

    fn read_ahead(&self) -> usize {
        let window = (self.bytes + UNREAD_BYTES).clamp(2 * MIB, 32 * MIB);
        (UNREAD_BYTES + window).min(self.range.len() - self.bytes) + 2 * BLOCK
    }

    async fn read(&self, round: &Round<'_>) -> Result<(), String> {
        sleep(self.delay).await;
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(128 << 10).unwrap();
        let mut connection =
            RawConn::over(socket.connect(round.nodes[self.node].http()).await.unwrap(), "site.test");
        let request = self
            .field
            .iter()
            .fold(Request::new(self.method, &round.target), |request, field| request.header("range", field));
        let oldest = round.purged_before.load(SeqCst);
        let head = connection.begin(&request).await.map_err(|error| error.to_string())?;
        let version = head.header("x-version").and_then(|version| version.parse().ok());
        let expected =
            self.field.as_ref().map(|_| format!("bytes {}-{}/{TOTAL}", self.range.start, self.range.end - 1));
        let version: usize = version
            .filter(|version| *version >= oldest && head.header("content-range") == expected.as_deref())
            .ok_or_else(|| format!("wrong head, with versions before {oldest} purged: {:?}", head.headers))?;
        let mut check = Check::against(round.film.body(version).slice(self.range.clone()));
        let mut push = |piece: &[u8]| check.push(piece);
        let read = async {
            connection.read_exactly(self.bytes as u64 / 2, &mut push).await?;
            sleep(self.pause).await;
            connection.read_exactly(self.bytes.div_ceil(2) as u64, &mut push).await
        };
        let is_done = read.await.is_ok() || version < round.film.version();
        if is_done && check.is_prefix() {
            Ok(())
        } else {
            Err(format!("{} of {:?}", check.describe(), head.headers))
        }
    }
}

struct Round<'a> {
    nodes: &'a [&'a Node],
    film: &'a Film,
    target: String,
    purged_before: AtomicUsize,
}

impl Round<'_> {
    async fn disturb(&self, rng: &mut StdRng) {
        sleep(Duration::from_millis(rng.random_range(0..100))).await;
        if rng.random_bool(0.7) && !self.target.starts_with("/immutable") {
            self.film.change();
        } else if self.target.starts_with("/immutable") {
            // A purge would break the downloads of a file whose validators differ each time.
            return;
        }
        if rng.random_bool(0.7) {
            let url = format!("http://site.test{}", self.target);
            let purge = json!({ "urls": [url], "soft": rng.random_bool(0.3), "wait": "applied", "timeout_ms": 60_000 });
            self.nodes.choose(rng).unwrap().purge(purge).await;
            self.purged_before.store(self.film.version(), SeqCst);
        }
    }
}

/// The bytes that any reader took.
fn distinct_bytes(readers: &[Reader]) -> usize {
    let mut ranges: Vec<_> =
        readers.iter().map(|reader| (reader.range.start, reader.range.start + reader.bytes)).collect();
    ranges.sort_unstable();
    ranges
        .into_iter()
        .fold((0, 0), |(sum, at), (start, end)| (sum + end.saturating_sub(start.max(at)), end.max(at)))
        .0
}

/// Plays a round for each seed. A request passes at most `hops` nodes.
async fn play(nodes: &[&Node], hops: usize, (film, origin): (&Film, &TestOrigin), evicts: bool) {
    let mut all_read = 0;
    for seed in 0..if long_mode() { 200 } else { KINDS.len() as u64 } {
        let mut rng = StdRng::seed_from_u64(seed + 1_000 * (hops + 10 * usize::from(evicts)) as u64);
        let target = format!("/{}/{seed}", KINDS[seed as usize % KINDS.len()]);
        let round = Round { nodes, film, target, purged_before: AtomicUsize::new(0) };
        let (is_calm, sent_before) = (rng.random_bool(0.5), origin.body_bytes());
        let places = [0, 62 * MIB, rng.random_range(0..TOTAL - 12 * MIB)];
        let readers: Vec<_> = (0..12).map(|_| Reader::draw(&mut rng, nodes.len(), &places)).collect();
        for wave in readers.chunks(4) {
            let disturbed = async {
                if !is_calm {
                    round.disturb(&mut rng).await;
                }
            };
            let (results, ()) =
                tokio::join!(join_all(wave.iter().map(|reader| reader.read(&round))), disturbed);
            assert!(results.iter().all(Result::is_ok), "{}: {results:?} for {wave:?}", round.target);
        }
        let read = if is_calm && !evicts {
            distinct_bytes(&readers)
        } else {
            readers.iter().map(|reader| reader.bytes).sum()
        };
        let requests = origin
            .requests()
            .into_iter()
            .filter(|request| request.target == round.target && request.method == "GET");
        let ranges: Vec<_> = requests.map(|request| request.range(TOTAL as u64)).collect();
        let long = ranges
            .iter()
            .filter(|range| range.is_none_or(|(first, last)| last - first > 16 * MIB as u64))
            .count();
        let read_ahead = readers.iter().map(Reader::read_ahead).sum::<usize>() + long * hops * BUFFERED_BYTES;
        let sent = (origin.body_bytes() - sent_before) as usize;
        assert!(
            sent <= read * 11 / 10 + read_ahead,
            "{}: {sent} bytes for {read} and {read_ahead} ahead: {ranges:?} for {readers:?}",
            round.target
        );
        all_read += read;
    }
    println!("the origin sent {} MiB for {} MiB", origin.body_bytes() >> 20, all_read >> 20);
}

async fn on_one_node(disk: &str, evicts: bool) {
    let film = Film::new(TOTAL);
    let origin = film.origin().await;
    let node = Node::builder()
        .toml(service(&[&origin], IMMUTABLE))
        .args(&["--memory", "8MiB", "--disk", disk])
        .start()
        .await;
    play(&[&node], 1, (&film, &origin), evicts).await;
}

async fn through_a_shield(disk: &str, evicts: bool) {
    let film = Film::new(TOTAL);
    let origin = film.origin().await;
    let mesh = Mesh::builder()
        .patient()
        .pop("us", "nyc", 2)
        .pop("eu", "lon", 1)
        .args(&["--memory", "8MiB", "--disk", disk]);
    let mesh = mesh.toml(&service(&[&origin], &format!("shield_region = 'eu'\n{IMMUTABLE}"))).start().await;
    mesh.converged().await;
    play(&Vec::from_iter(mesh.running()), 3, (&film, &origin), evicts).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_readers_on_one_node() {
    on_one_node("512MiB", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_readers_on_a_node_that_evicts() {
    on_one_node("24MiB", true).await;
    on_one_node("0", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_readers_through_a_shield() {
    through_a_shield("512MiB", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_readers_through_a_shield_that_evicts() {
    through_a_shield("24MiB", true).await;
}
