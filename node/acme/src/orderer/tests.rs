//! Tests of when certificates are renewed, in virtual time.

use starling_base::clock::Clock;
use starling_front::Managed;
use tempfile::TempDir;
use tokio::time::advance;

use super::*;
use crate::{Settings, records::Record};

const NAME: &str = "www.example.org";
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

/// A node of this rank, with a new certificate.
async fn node(place: usize) -> (Acme, TempDir) {
    let (data, front) = (tempfile::tempdir().expect("a directory"), Arc::new(Managed::new(true)));
    let acme = Acme::load(data.path(), Clock::start(), front, None).expect("it opens");
    acme.configure(Some(Settings::default()), None).expect("the roots are there");
    acme.expect(&BTreeSet::from([NAME.to_owned()]));
    acme.take_place(Some(place));
    issue(&acme).await;
    (acme, data)
}

/// Ends an order with a certificate for 90 days, from an authority that suggests no renewal window.
async fn issue(acme: &Acme) {
    let now = acme.0.clock.now_ms();
    let mut params = rcgen::CertificateParams::new([NAME.to_owned()]).expect("it is a name");
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(now);
    params.not_after = params.not_before + 90 * DAY;
    let key = rcgen::KeyPair::generate().expect("a key");
    let secret = key.serialize_pem() + &params.self_signed(&key).expect("a certificate").pem();
    assert!(
        acme.take_in(NAME, Record { directory: Settings::default().directory, at_ms: now, secret }).await
    );
    acme.set_window(NAME, None, UnixMs::MAX);
    acme.end(NAME, None);
}

/// Advances time in these steps until an order begins, and returns their number.
async fn steps_until_order(acme: &Acme, step: Duration) -> u32 {
    for steps in 0..1_000 {
        if acme.begin_due(ORDERS_MAX) == [NAME] {
            return steps;
        }
        advance(step).await;
    }
    panic!("no order began");
}

#[tokio::test(start_paused = true)]
async fn each_certificate_of_a_year_is_renewed_once_after_two_thirds_of_its_life() {
    let (acme, _data) = node(0).await;
    for _ in 0..6 {
        let days = steps_until_order(&acme, DAY).await;
        assert!((60..=63).contains(&days), "{days}");
        assert!(acme.has_valid(NAME) && acme.begin_due(ORDERS_MAX).is_empty());
        issue(&acme).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_renewal_backs_off_and_keeps_the_old_certificate() {
    let (acme, _data) = node(0).await;
    steps_until_order(&acme, DAY).await;
    for minutes in [1, 2, 4, 8, 16, 32, 64, 128, 256, 360, 360] {
        let failure = Failure { why: "refused".to_owned(), kind: FailureKind::Other };
        acme.end(NAME, Some(failure));
        let tenths = steps_until_order(&acme, minutes * MINUTE / 10).await;
        assert!((8..=12).contains(&tenths), "{tenths} tenths of {minutes} minutes");
        assert!(acme.has_valid(NAME) && acme.problems().len() == 1);
    }
    issue(&acme).await;
    assert_eq!(acme.problems(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_second_region_renews_ten_minutes_after_the_window_of_the_authority() {
    let (acme, _data) = node(1).await;
    let due = acme.0.clock.now_ms() + 3_600_000;
    acme.set_window(NAME, Some(due..due), UnixMs::MAX);
    assert_eq!(steps_until_order(&acme, MINUTE).await, 70);
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_holds_back_only_the_names_that_it_concerns_and_as_long_as_asked() {
    let names = ["a.example.org", "b.example.org", "c.other-example.org", NAME];
    for (why, held) in [
        (r#"too many failed authorizations (5) for "a.example.org" in the last 1h0m0s"#, 1),
        (
            "too many certificates (5) already issued for this exact set of identifiers in the last 168h0m0s",
            1,
        ),
        ("too many requests", 1),
        (r#"too many certificates (50) already issued for "example.org" in the last 168h0m0s"#, 2),
        ("too many new orders (300) from this account in the last 3h0m0s", 3),
        ("too many new registrations (10) from this IP address in the last 3h0m0s", 3),
    ] {
        // Each name has failed once, and the last one is a renewal.
        let (acme, _data) = node(0).await;
        acme.expect(&BTreeSet::from(names.map(str::to_owned)));
        advance(70 * DAY).await;
        assert_eq!(acme.begin_due(ORDERS_MAX), names);
        for name in names {
            acme.end(name, Some(Failure { why: "refused".to_owned(), kind: FailureKind::Other }));
        }
        advance(2 * MINUTE).await;

        assert_eq!(acme.begin_due(1), names[..1]);
        let kind = FailureKind::Limited(Some(10 * MINUTE));
        acme.end(names[0], Some(Failure { why: why.to_owned(), kind }));
        let until = timestamp(acme.0.state.lock().names[names[0]].rests_until);
        assert_eq!(
            acme.diagnosis().iter().filter(|problem| problem.text.contains(&until)).count(),
            held,
            "{why}"
        );
        assert_eq!(acme.begin_due(ORDERS_MAX), names[held..], "{why}");
        advance(9 * MINUTE).await;
        assert!(acme.begin_due(ORDERS_MAX).is_empty(), "{why}");
        advance(MINUTE).await;
        assert_eq!(acme.begin_due(ORDERS_MAX), names[..held], "{why}");
    }
}

/// Sends a handshake every minute of a day, while all orders fail. Returns the minutes in which one started an order.
async fn orders_of_a_stranger(place: usize, kind: FailureKind) -> Vec<u32> {
    const WAITING: &str = "new.example.org";
    let (acme, _data) = node(place).await;
    acme.expect(&BTreeSet::from([WAITING.to_owned()]));
    let mut minutes = Vec::new();
    for minute in 0..24 * 60 {
        loop {
            acme.note_handshake(WAITING);
            if acme.begin_due(ORDERS_MAX).is_empty() {
                break;
            }
            if acme.0.state.lock().names[WAITING].is_handshake_order {
                minutes.push(minute);
            }
            acme.end(WAITING, Some(Failure { why: "refused".to_owned(), kind }));
        }
        advance(MINUTE).await;
    }
    minutes
}

#[tokio::test(start_paused = true)]
async fn handshakes_start_ever_fewer_orders() {
    assert_eq!(orders_of_a_stranger(0, FailureKind::Invalid).await, [0, 1, 31, 91, 211, 451, 811, 1171]);
}

#[tokio::test(start_paused = true)]
async fn handshakes_start_no_order_under_a_rate_limit_or_in_a_second_region() {
    assert!(orders_of_a_stranger(0, FailureKind::Limited(None)).await.is_empty());
    assert!(orders_of_a_stranger(1, FailureKind::Invalid).await.is_empty());
}
