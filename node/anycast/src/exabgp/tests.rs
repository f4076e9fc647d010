use starling_proto::traffic::{Community, LargeCommunity};
use tokio::io::{AsyncBufReadExt, BufReader, DuplexStream, Lines, ReadHalf, WriteHalf, duplex, split};

use super::*;

fn settings() -> Settings {
    let prefixes = ["192.0.2.0/24", "198.51.100.0/24"].map(|prefix| prefix.parse().unwrap()).to_vec();
    Settings { asn: 64512, prefixes, ..Settings::default() }
}

fn advert(prefix: &str, med: u32) -> Advert {
    let attributes = Attributes { med, ..Attributes::default() };
    Advert { prefix: prefix.parse().unwrap(), attributes: Some(attributes), reason: String::new() }
}

#[test]
fn a_route_is_announced_with_all_its_attributes() {
    let attributes = Attributes {
        prepends: 1,
        local_preference: 200,
        med: 70,
        communities: vec![Community(64500, 7), Community::GRACEFUL_SHUTDOWN],
        large_communities: vec![LargeCommunity(1, 2, 3)],
        ..Attributes::default()
    };
    let prefix = "192.0.2.0/24".parse().unwrap();
    let expected = "announce route 192.0.2.0/24 next-hop self origin igp med 70 as-path [ 64512 64512 ] \
                    community [ 64500:7 65535:0 ] large-community [ 1:2:3 ]";
    assert_eq!(announce(&settings(), &prefix, &attributes), expected);
    let internal = Settings { is_internal: true, next_hop_v4: Some([10, 0, 0, 2].into()), ..settings() };
    let expected = "announce route 192.0.2.0/24 next-hop 10.0.0.2 origin igp med 70 local-preference 200 \
                    community [ 64500:7 65535:0 ] large-community [ 1:2:3 ]";
    assert_eq!(announce(&internal, &prefix, &attributes), expected);
}

/// The commands that make ExaBGP's routes those of `wanted`.
fn commands_for(told: &mut Advertised, wanted: &[Advert]) -> Vec<String> {
    turn_to(&settings(), told, wanted).into_iter().map(|(_, command)| command).collect()
}

#[test]
fn only_changed_routes_are_sent() {
    let mut told = left_behind(&settings());
    let first = commands_for(&mut told, &[advert("192.0.2.7/24", 1)]);
    let expected = [
        "announce route 192.0.2.0/24 next-hop self origin igp med 1",
        "withdraw route 198.51.100.0/24 next-hop self",
    ];
    assert_eq!(first, expected, "and what a predecessor may have left is withdrawn");
    assert!(commands_for(&mut told, &[advert("192.0.2.0/24", 1)]).is_empty());
    let changed = commands_for(&mut told, &[advert("192.0.2.0/24", 2)]);
    assert_eq!(
        changed,
        ["announce route 192.0.2.0/24 next-hop self origin igp med 2"],
        "without a withdrawal"
    );
    assert_eq!(commands_for(&mut told, &[]), ["withdraw route 192.0.2.0/24 next-hop self"]);
    assert!(commands_for(&mut told, &[]).is_empty());
}

struct FakeExaBgp {
    lines: Lines<BufReader<ReadHalf<DuplexStream>>>,
    to_us: WriteHalf<DuplexStream>,
    adverts: watch::Sender<Arc<Vec<Advert>>>,
    stop: CancellationToken,
}

impl FakeExaBgp {
    async fn receive(&mut self) -> String {
        self.lines.next_line().await.unwrap().unwrap()
    }

    async fn reply(&mut self, words: &str) {
        self.to_us.write_all(words.as_bytes()).await.unwrap();
    }
}

/// Runs `plays` against an announcer that starts with two commands, then checks that it stops cleanly.
async fn played<T>(plays: impl AsyncFnOnce(&mut FakeExaBgp) -> T) -> T {
    let (ours, theirs) = duplex(1 << 16);
    let ((from, to), (from_us, to_us)) = (split(ours), split(theirs));
    let (adverts, wanted) = watch::channel(Arc::new(vec![advert("192.0.2.0/24", 1)]));
    let (settings, stop) = (settings(), CancellationToken::new());
    let mut exabgp =
        FakeExaBgp { lines: BufReader::new(from_us).lines(), to_us, adverts, stop: stop.clone() };
    let both = async { tokio::join!(plays(&mut exabgp), run(&settings, from, to, wanted, stop)) };
    let (heard, ended) = timeout(Duration::from_secs(30), both).await.expect("all commands come");
    ended.unwrap();
    heard
}

/// An `error` was only logged: the withdrawal counted as done, and ExaBGP went on announcing.
#[tokio::test]
async fn a_command_that_exabgp_refuses_is_repeated_until_accepted() {
    played(async |exabgp| {
        assert!(exabgp.receive().await.starts_with("announce"));
        exabgp.receive().await;
        exabgp.reply("done\ndone\n").await;
        exabgp.adverts.send_replace(Arc::default());
        for answer in ["error\n", "error\n", "done\n"] {
            assert_eq!(exabgp.receive().await, "withdraw route 192.0.2.0/24 next-hop self");
            exabgp.reply(answer).await;
        }
        // Accepted commands are not repeated.
        exabgp.adverts.send_replace(Arc::new(vec![advert("198.51.100.0/24", 2)]));
        assert!(exabgp.receive().await.starts_with("announce route 198.51.100.0/24"));
        exabgp.stop.cancel();
    })
    .await;
}

#[tokio::test]
async fn commands_go_out_answers_come_in_and_the_end_takes_the_routes_back() {
    let (changed, last) = played(async |exabgp| {
        for _ in 0..2 {
            exabgp.receive().await;
        }
        // Fragmented acknowledgements, and an unknown line.
        for piece in ["do", "ne\ndo", "ne\n", "what is this\n"] {
            exabgp.reply(piece).await;
        }
        exabgp.adverts.send_replace(Arc::new(vec![advert("192.0.2.0/24", 2)]));
        let changed = exabgp.receive().await;
        exabgp.stop.cancel();
        (changed, exabgp.receive().await)
    })
    .await;
    assert!(changed.ends_with("med 2"), "{changed}");
    assert_eq!(last, "withdraw route 192.0.2.0/24 next-hop self");
}

#[tokio::test]
async fn without_exabgp_there_is_nothing_to_do() {
    let (ours, theirs) = duplex(1 << 16);
    drop(theirs);
    let (from, to) = split(ours);
    let (_adverts, wanted) = watch::channel(Arc::default());
    let ended = run(&settings(), from, to, wanted, CancellationToken::new()).await;
    assert!(matches!(ended, Err(ExaBgpError::Gone(_))));
}

#[tokio::test]
async fn an_exabgp_that_is_stuck_is_left() {
    let (ours, _theirs) = duplex(8);
    let (from, to) = split(ours);
    let (_adverts, wanted) = watch::channel(Arc::new(vec![advert("192.0.2.0/24", 1)]));
    let ended = run(&settings(), from, to, wanted, CancellationToken::new()).await;
    assert!(matches!(ended, Err(ExaBgpError::Stuck)));
}

#[test]
fn answers_without_end_take_no_memory() {
    let mut answers = Answers::default();
    for _ in 0..100 {
        answers.on_message(&[b'x'; 1024]);
    }
    assert_eq!(answers.line.len(), LINE_BYTES_MAX);
    let prefix = "192.0.2.0/24".parse().unwrap();
    (0..10_000).for_each(|n: u32| answers.expect(prefix, n.to_string()));
    assert_eq!(answers.unanswered.len(), UNANSWERED_MAX);
}
