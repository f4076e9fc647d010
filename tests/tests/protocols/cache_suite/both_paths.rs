//! Compares the fast path with the general path, for every response of the suite and for mixtures of them.
//!
//! A request with `Starling-Debug` takes the general path.

use starling_tests::{Node, RawConn, Received, Reply, Request, TestOrigin};

use super::suite::Suite;

/// A status and fields.
type Head = (u16, Vec<(String, String)>);

#[derive(serde::Deserialize)]
struct Test {
    responses: Vec<Head>,
}

/// Fields that frame a message are left to the origin of this test.
const FRAMING: [&str; 3] = ["content-length", "transfer-encoding", "connection"];

#[tokio::test(flavor = "multi_thread")]
async fn both_paths_send_the_same_bytes() {
    let tests: Vec<Test> = Suite::installed().await.tests().await;
    let mut heads: Vec<Head> = tests.into_iter().flat_map(|test| test.responses).collect();
    heads.retain(|(status, _)| !matches!(status, ..200 | 204 | 304));
    heads.sort();
    heads.dedup();
    let count = heads.len();
    for number in 0..count {
        let mut fields = [heads[number].1.clone(), heads[(number * 131 + 7) % count].1.clone()].concat();
        fields.push(("content-type".to_owned(), "text/html".to_owned()));
        heads.push((200, fields));
    }
    let served = heads.clone();
    let origin = TestOrigin::start(move |request: &Received| {
        let number: usize = request.path()[1..].parse().expect("a number");
        let (status, fields) = &served[number];
        let fields = fields.iter().filter(|(name, _)| !FRAMING.contains(&&*name.to_lowercase()));
        let reply = Reply::new(*status).body("ab".repeat([10, 1_000, 6_000][number % 3]));
        fields.fold(reply, |reply, (name, value)| reply.header(name, value))
    })
    .await;
    let node = Node::builder().origin(origin.url()).toml("[store]\ndisk_bytes_max = 0").start().await;
    let mut hits = 0;
    for (number, head) in heads.iter().enumerate() {
        let mut client = node.connect().await;
        // With Brotli, the form would change at a moment of its own.
        for codings in ["identity", "gzip, zstd"] {
            let plain = || Request::get(&format!("/{number}")).header("accept-encoding", codings);
            let general = || plain().header("starling-debug", "1");
            ask(&mut client, plain()).await;
            // The first finds the object packed, and the general path unpacks it for the second.
            let packed = ask(&mut client, plain()).await;
            let before = ask(&mut client, general()).await;
            let unpacked = ask(&mut client, plain()).await;
            let after = ask(&mut client, general()).await;
            // Ages and dates move, so only answers of the same second are compared.
            if before == after && before.is_hit {
                assert_eq!(unpacked, before, "{head:?}, {codings}");
                hits += 1;
            }
            if packed.is_hit && before.is_hit && packed.clock() == before.clock() {
                assert_eq!(packed, before, "{head:?}, {codings}");
            }
            assert!(!unpacked.is_hit || before.is_hit || after.is_hit || unpacked.may_expire(), "{head:?}");
            assert!(!packed.is_hit || before.is_hit || packed.may_expire(), "{head:?}");
        }
    }
    assert!(hits > count, "only {hits} hits of {count} responses were compared");
}

#[derive(Debug, PartialEq)]
struct Answer {
    is_hit: bool,
    head: Head,
    body: bytes::Bytes,
}

impl Answer {
    /// `Age`, and the seconds for which it stays fresh.
    fn clock(&self) -> [Option<i64>; 2] {
        ["age", "cache-status"].map(|wanted| {
            let (_, value) = self.head.1.iter().rfind(|(name, _)| name == wanted)?;
            value.rsplit("ttl=").next()?.parse().ok()
        })
    }

    /// Whether it was fresh, and may be stale for the next request on a busy machine.
    fn may_expire(&self) -> bool {
        self.clock()[1].is_some_and(|ttl_s| (0..10).contains(&ttl_s))
    }
}

async fn ask(client: &mut RawConn, request: Request) -> Answer {
    let mut response = client.send(&request).await.expect("is answered");
    response.headers.retain(|(name, _)| name != "starling-debug");
    // Only the order of lines with the same name has a meaning (RFC 9110 section 5.3).
    response.headers.sort_by(|one, other| one.0.cmp(&other.0));
    let is_hit = response.is_hit() && !response.cache_status().contains("stale-while-revalidate");
    Answer { is_hit, head: (response.status, response.headers), body: response.body }
}
