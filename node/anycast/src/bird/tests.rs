use starling_base::channels::seen;
use starling_proto::traffic::{Community, LargeCommunity};
use tokio::net::UnixListener;

use super::*;

fn settings(directory: &Path) -> Settings {
    let (file, control) = (directory.join("routes.conf"), directory.join("bird.ctl"));
    Settings { file, control, asn: 64512, answer_ms: 60_000, ..Settings::default() }
}

fn advert(prefix: &str, med: u32) -> Advert {
    let attributes = Attributes {
        prepends: 1,
        med,
        communities: vec![Community::GRACEFUL_SHUTDOWN],
        large_communities: vec![LargeCommunity(1, 2, 3)],
        ..Attributes::default()
    };
    Advert {
        prefix: prefix.parse().unwrap(),
        attributes: Some(attributes),
        reason: "x\";\nprotocol evil {".to_owned(),
    }
}

#[test]
fn the_file_lists_the_routes_in_order_without_their_reasons() {
    let settings =
        Settings { via_v6: Some("fd00::2".parse().unwrap()), bfd: true, ..settings(Path::new("/x")) };
    let withdrawn = Advert { attributes: None, ..advert("203.0.113.0/24", 1) };
    let adverts = [advert("2001:db8::/48", 5), advert("192.0.2.7/24", 70), withdrawn];
    let expected = "\
# Written by starling whenever its routes change; what is written here by hand is lost.

protocol static starling4 {
    ipv4;
    route 192.0.2.0/24 blackhole {
        bgp_origin = ORIGIN_IGP;
        bgp_med = 70;
        bgp_local_pref = 100;
        bgp_path.prepend(64512);
        bgp_community.add((65535,0));
        bgp_large_community.add((1,2,3));
    };
}

protocol static starling6 {
    ipv6;
    route 2001:db8::/48 via fd00::2 bfd {
        bgp_origin = ORIGIN_IGP;
        bgp_med = 5;
        bgp_local_pref = 100;
        bgp_path.prepend(64512);
        bgp_community.add((65535,0));
        bgp_large_community.add((1,2,3));
    };
}
";
    assert_eq!(render(&settings, &adverts), expected);
    let mut turned = adverts.to_vec();
    turned.reverse();
    assert_eq!(render(&settings, &turned), expected);
}

/// A fake BIRD that gives these replies in order. Returns the commands received and the file's content at each.
async fn plays_bird(settings: &Settings, answers: Vec<&'static str>) -> Vec<String> {
    let listener = UnixListener::bind(&settings.control).unwrap();
    let mut files = Vec::new();
    for said in answers {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"0001 BIRD 2.0.12 ready.\n").await.unwrap();
        let mut asked = [0; 10];
        stream.read_exact(&mut asked).await.unwrap();
        assert_eq!(&asked, b"configure\n");
        files.push(fs::read_to_string(&settings.file).await.unwrap());
        // In pieces, as a stream may be.
        for piece in said.as_bytes().chunks(7) {
            stream.write_all(piece).await.unwrap();
            tokio::task::yield_now().await;
        }
    }
    files
}

const TAKEN: &str = "0002-Reading configuration from /etc/bird.conf\n0003 Reconfigured\n";
const REFUSED: &str =
    "0002-Reading configuration from /etc/bird.conf\n8002 /etc/bird.conf:3:1 syntax error\n";

#[tokio::test]
async fn bird_is_asked_when_routes_change_and_only_then() {
    let directory = tempfile::tempdir().unwrap();
    let settings = settings(directory.path());
    let (adverts, wanted) = watch::channel(Arc::new(vec![advert("192.0.2.0/24", 1)]));
    let (state, mut states) = watch::channel(BirdState::default());
    let stop = CancellationToken::new();
    let change = async {
        seen(&mut states, |state| state.asked == 1).await.unwrap();
        // The same again, for another reason: nothing for BIRD.
        adverts
            .send_replace(Arc::new(vec![Advert { reason: "other".to_owned(), ..advert("192.0.2.0/24", 1) }]));
        tokio::task::yield_now().await;
        adverts.send_replace(Arc::new(vec![advert("192.0.2.0/24", 2)]));
        seen(&mut states, |state| state.asked == 2).await.unwrap();
        stop.cancel();
    };
    let running = run(settings.clone(), wanted, state, stop.clone());
    let (files, is_taken_back, ()) =
        tokio::join!(plays_bird(&settings, vec![TAKEN, TAKEN, TAKEN]), running, change);
    assert!(is_taken_back);
    assert!(files[0].contains("bgp_med = 1;") && files[1].contains("bgp_med = 2;"));
    assert_eq!(files[2], render(&settings, &[]), "the last word takes the routes back");
}

#[tokio::test]
async fn a_refused_file_is_put_back_and_tried_again() {
    let directory = tempfile::tempdir().unwrap();
    let settings = settings(directory.path());
    std::fs::write(&settings.file, "# before\n").unwrap();
    let (_adverts, wanted) = watch::channel(Arc::new(vec![advert("192.0.2.0/24", 1)]));
    let (state, mut states) = watch::channel(BirdState::default());
    let stop = CancellationToken::new();
    let look = async {
        let refused = seen(&mut states, |state| state.fault.is_some()).await.unwrap();
        assert!(refused.fault.unwrap().contains("syntax error") && !refused.is_configured);
        assert_eq!(std::fs::read_to_string(&settings.file).unwrap(), "# before\n");
        seen(&mut states, |state| state.is_configured).await.unwrap();
        stop.cancel();
    };
    let running = run(settings.clone(), wanted, state, stop.clone());
    tokio::join!(plays_bird(&settings, vec![REFUSED, TAKEN, TAKEN]), running, look);
}

/// Regression: the old file was always restored, so the next `configure` re-announced a withdrawn route.
#[tokio::test]
async fn a_withdrawal_that_is_refused_does_not_put_the_route_back() {
    let directory = tempfile::tempdir().unwrap();
    let settings = settings(directory.path());
    let (adverts, wanted) = watch::channel(Arc::new(vec![advert("192.0.2.0/24", 1)]));
    let (state, mut states) = watch::channel(BirdState::default());
    let stop = CancellationToken::new();
    let nothing = render(&settings, &[]);
    let look = async {
        seen(&mut states, |state| state.is_configured).await.unwrap();
        adverts.send_replace(Arc::new(vec![advert("198.51.100.0/24", 1)]));
        seen(&mut states, |state| state.fault.is_some()).await.unwrap();
        let file = std::fs::read_to_string(&settings.file).unwrap();
        assert!(!file.contains("192.0.2.0/24") && file.contains("198.51.100.0/24"), "{file}");
        seen(&mut states, |state| state.is_configured).await.unwrap();
        stop.cancel();
    };
    let answers = vec![TAKEN, REFUSED, TAKEN, REFUSED, REFUSED, REFUSED];
    let running = run(settings.clone(), wanted, state, stop.clone());
    let (files, is_taken_back, ()) = tokio::join!(plays_bird(&settings, answers), running, look);
    assert!(!is_taken_back, "and who stops the guard is told");
    assert!(files[3..].iter().all(|file| *file == nothing));
    assert_eq!(std::fs::read_to_string(&settings.file).unwrap(), nothing);
}

#[tokio::test]
async fn an_absent_or_hanging_bird_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let settings = settings(directory.path());
    let error = reconfigure(&settings, "").await.unwrap_err().to_string();
    assert!(error.contains("bird.ctl") && error.contains("No such file"), "{error}");
    let endless = |text: &'static str| {
        let (settings, directory) = (settings.clone(), &directory);
        async move {
            let _ = std::fs::remove_file(directory.path().join("bird.ctl"));
            let listener = UnixListener::bind(&settings.control).unwrap();
            let speak = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                while stream.write_all(text.as_bytes()).await.is_ok() {
                    tokio::task::yield_now().await;
                }
            };
            let told = async { reconfigure(&settings, "x").await.unwrap_err().to_string() };
            tokio::join!(speak, told).1
        }
    };
    let error = endless("0001-more and more\n").await;
    assert!(error.contains("incomplete"), "{error}");
    let error = endless("no line end").await;
    assert!(error.contains("incomplete"), "{error}");
}
