//! Floods and bombs over HTTP/3 cost their sender, not the node: its memory stays bounded, and other clients are served.

use starling_tests::{H3Client, Latch, Node, Received, Reply, TestCa, TestOrigin};
use tempfile::TempDir;

const HOST: &str = "www.example.org";
/// How much an attack may add to the node's peak memory.
const MEMORY_BYTES_MAX: u64 = 96 << 20;
/// Frames of unknown type must be skipped (RFC 9114 section 9).
const UNKNOWN: u8 = 0x21;

/// A node whose origin answers `/held/...` only when the test is over.
struct Fixture {
    ca: TestCa,
    origin: TestOrigin,
    node: Node,
    memory_before: u64,
    latch: Latch,
    _dir: TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let latch = Latch::new();
        let held = latch.clone();
        let origin = TestOrigin::start(move |request: &Received| match request.path() {
            "/alive" => Reply::cacheable("alive"),
            "/large" => Reply::cacheable(vec![b'x'; 8 << 20]),
            _ => Reply::new(200).header("cache-control", "no-store").head_waits_at(&held),
        })
        .await;
        let (ca, dir) = (TestCa::new(), tempfile::tempdir().expect("a temporary directory can be made"));
        let files = ca.issue(dir.path(), "edge", &[HOST]);
        let node = Node::builder().origin(origin.url()).certificate(&files).start().await;
        node.get("/alive").await.expect_status(200);
        let memory_before = node.rss_peak_bytes();
        Self { ca, origin, node, memory_before, latch, _dir: dir }
    }

    async fn client(&self) -> H3Client {
        H3Client::connect(&self.ca, self.node.https(), HOST).await.expect("the node speaks HTTP/3")
    }

    /// Others are served, the node's memory is bounded, and the origin was asked at most so often.
    async fn is_contained(&self, origin_requests_max: usize) {
        assert_eq!(self.client().await.get("/alive").await.expect("another client is served"), b"alive");
        let grown = self.node.rss_peak_bytes().saturating_sub(self.memory_before);
        assert!(grown <= MEMORY_BYTES_MAX, "the node grew by {} MiB", grown >> 20);
        let asked = self.origin.total() - self.origin.count("/alive");
        assert!(asked <= origin_requests_max, "the origin was asked {asked} times");
        self.latch.open();
    }
}

/// The HTTP/3 equivalent of CVE-2023-44487.
#[tokio::test(flavor = "multi_thread")]
async fn rapid_reset_ends_the_connection() {
    let fixture = Fixture::new().await;
    let attacker = fixture.client().await;
    let mut opened = 0;
    while let Ok((mut send, mut receive)) = attacker.quic().open_bi().await {
        opened += 1;
        assert!(opened < 50_000, "as many streams were opened and reset");
        let asked = send.write_all(&attacker.request(&format!("/held/{opened}"), &[])).await;
        if asked.is_err() || send.reset(0x10c_u32.into()).is_err() || receive.stop(0x10c_u32.into()).is_err()
        {
            break;
        }
    }
    attacker.quic().closed().await;
    fixture.is_contained(5_000).await;
}

/// One byte of the static table is up to 80 bytes of fields.
#[tokio::test(flavor = "multi_thread")]
async fn fields_that_unfold_are_refused() {
    let fixture = Fixture::new().await;
    let attacker = fixture.client().await;
    // `content-security-policy: script-src 'none'; object-src 'none'; base-uri 'none'`
    let bomb = attacker.request("/held/bomb", &[0xff, 0x16].repeat(15_000));
    let mut answers = Vec::new();
    for _ in 0..100 {
        let (mut send, receive) = attacker.quic().open_bi().await.expect("a stream");
        // It is refused before all of it is read.
        let _ = send.write_all(&bomb).await;
        answers.push((send, receive));
    }
    for (_, mut receive) in answers {
        let answer = receive.read_to_end(1 << 16).await.expect("an answer");
        assert!(String::from_utf8_lossy(&answer).contains("431"), "{answer:?}");
    }
    fixture.is_contained(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heads_and_frames_without_end_do_not_pile_up() {
    let fixture = Fixture::new().await;
    let attacker = fixture.client().await;
    // A four-octet length: a HEADERS frame and an unknown frame of 1 GiB each.
    for kind in [0x1, UNKNOWN] {
        let mut streams = Vec::new();
        for _ in 0..50 {
            let (mut send, receive) = attacker.quic().open_bi().await.expect("a stream");
            let _ = send.write_all(&[kind, 0xbf, 0xff, 0xff, 0xff]).await;
            for _ in 0..64 {
                if send.write_all(&[b'x'; 16 << 10]).await.is_err() {
                    break;
                }
            }
            streams.push((send, receive));
        }
        fixture.is_contained(0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_talks_of_the_connection_without_end_is_stepped_over() {
    let fixture = Fixture::new().await;
    let attacker = fixture.client().await;
    let mut unknown = attacker.quic().open_uni().await.expect("a stream");
    let _ = unknown.write_all(&[UNKNOWN]).await;
    for _ in 0..1_000 {
        if unknown.write_all(&[b'x'; 16 << 10]).await.is_err() {
            break;
        }
    }
    let mut opened = 0;
    while let Ok(mut stream) = attacker.quic().open_uni().await {
        opened += 1;
        assert!(opened < 10_000, "as many streams of no kind were opened");
        let _ = stream.write_all(&[UNKNOWN]).await;
    }
    fixture.is_contained(0).await;
}

/// All streams that a client may have, each with an answer that is not read.
#[tokio::test(flavor = "multi_thread")]
async fn answers_that_nobody_reads_do_not_fill_memory() {
    let fixture = Fixture::new().await;
    let mut attackers = Vec::new();
    for _ in 0..8 {
        let attacker = fixture.client().await;
        for _ in 0..100 {
            let (mut send, receive) = attacker.quic().open_bi().await.expect("a stream");
            send.write_all(&attacker.request("/large", &[])).await.expect("it is asked");
            send.finish().expect("it is whole");
            attackers.push((attacker.quic().clone(), receive));
        }
    }
    fixture.is_contained(1).await;
}
