use proptest::prelude::*;
use starling_proto::traffic::Attributes;

use super::*;

const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

fn adverts(med: u32) -> Arc<Vec<Advert>> {
    let attributes = Some(Attributes { med, ..Attributes::default() });
    Arc::new(vec![Advert { prefix: "192.0.2.0/24".parse().unwrap(), attributes, reason: String::new() }])
}

fn machine() -> Machine {
    let peer = PeerSettings::new("10.0.0.1".parse().unwrap(), 64500);
    Machine::new(64512, [10, 0, 0, 2].into(), peer, adverts(1))
}

fn watched_by_bfd() -> Machine {
    let mut machine = machine();
    machine.peer.bfd = Some(crate::bgp::bfd::Settings::default());
    machine
}

fn hello() -> Open {
    Open { asn: 64500, router_id: [10, 0, 0, 1].into(), hold_s: 90, is_four_octet: true, v4: true, v6: true }
}

/// Returns the message types in these outputs, with the code and subcode of a NOTIFICATION.
fn kinds(outputs: &[Output]) -> Vec<String> {
    let kind = |output: &Output| match output {
        Output::Connect => "connect".to_owned(),
        Output::Close => "close".to_owned(),
        Output::Send(message) => match message[18] {
            1 => "open".to_owned(),
            2 if message[19..21] == [0, 0] => "announce".to_owned(),
            2 => "withdraw".to_owned(),
            3 => format!("notify {}/{}", message[19], message[20]),
            4 => "keepalive".to_owned(),
            other => format!("message {other}"),
        },
    };
    outputs.iter().map(kind).collect()
}

fn step(machine: &mut Machine, input: Input, now_ms: u64) -> Vec<String> {
    kinds(&machine.handle(input, now_ms, 0.0))
}

fn established() -> Machine {
    let mut machine = machine();
    step(&mut machine, Input::Tick, 0);
    step(&mut machine, Input::Connected(LOCAL), 10);
    step(&mut machine, Input::Received(PeerMessage::Open(hello())), 20);
    step(&mut machine, Input::Received(PeerMessage::Keepalive), 30);
    assert_eq!(machine.phase(), Phase::Established);
    machine
}

#[test]
fn a_session_is_established_and_advertises_the_routes() {
    let mut machine = machine();
    assert_eq!(step(&mut machine, Input::Tick, 0), ["connect"]);
    assert_eq!(step(&mut machine, Input::Connected(LOCAL), 10), ["open"]);
    assert_eq!(step(&mut machine, Input::Received(PeerMessage::Open(hello())), 20), ["keepalive"]);
    assert!(machine.advertised().is_empty(), "not before the router agreed");
    assert_eq!(step(&mut machine, Input::Received(PeerMessage::Keepalive), 30), ["announce"]);
    assert_eq!(machine.hold_ms(), 9_000, "the shorter of the two");
    assert_eq!(machine.advertised().len(), 1);
    assert_eq!(step(&mut machine, Input::Wanted(adverts(2)), 40), ["announce"]);
    assert!(step(&mut machine, Input::Wanted(adverts(2)), 50).is_empty());
    assert_eq!(step(&mut machine, Input::Wanted(Arc::default()), 60), ["withdraw"]);
    assert_eq!(step(&mut machine, Input::Stop, 70), ["notify 6/2", "close"]);
    assert_eq!((machine.phase(), machine.due_ms()), (Phase::Stopped, None));
}

#[test]
fn an_open_that_does_not_fit_is_refused() {
    let cases = [
        (Open { asn: 64501, ..hello() }, "notify 2/2"),
        (Open { router_id: Ipv4Addr::UNSPECIFIED, ..hello() }, "notify 2/3"),
        (Open { hold_s: 2, ..hello() }, "notify 2/6"),
        (Open { hold_s: 0, ..hello() }, "notify 2/6"),
    ];
    for (hello, expected) in cases {
        let mut machine = machine();
        step(&mut machine, Input::Tick, 0);
        step(&mut machine, Input::Connected(LOCAL), 10);
        assert_eq!(step(&mut machine, Input::Received(PeerMessage::Open(hello)), 20), [expected, "close"]);
        assert_eq!(machine.phase(), Phase::Idle);
        assert!(machine.fault().is_some_and(|fault| fault.contains("the router")));
    }
}

#[test]
fn the_hold_time_counts_from_the_last_word() {
    let mut machine = established();
    step(&mut machine, Input::Received(PeerMessage::Update(Default::default())), 5_000);
    assert_eq!(step(&mut machine, Input::Tick, 13_999), ["keepalive"]);
    assert_eq!(step(&mut machine, Input::Tick, 14_000), ["notify 4/0", "close"]);
    assert!(machine.advertised().is_empty());
}

#[test]
fn keepalives_go_out_three_times_in_a_hold_time() {
    let mut machine = established();
    let mut sent = 0;
    for now_ms in (0..9_000).step_by(100) {
        step(&mut machine, Input::Received(PeerMessage::Keepalive), now_ms);
        sent += step(&mut machine, Input::Tick, now_ms).len();
    }
    assert!((2..=4).contains(&sent), "{sent}");
}

/// With a router that offers no hold time.
fn without_hold_time() -> Machine {
    let mut machine = watched_by_bfd();
    step(&mut machine, Input::Tick, 0);
    step(&mut machine, Input::Connected(LOCAL), 10);
    step(&mut machine, Input::Received(PeerMessage::Open(Open { hold_s: 0, ..hello() })), 20);
    step(&mut machine, Input::Received(PeerMessage::Keepalive), 30);
    assert_eq!(machine.phase(), Phase::Established, "BFD tells when it is gone");
    machine
}

/// Regression: a router running BFD on another port counted as monitored, so its failure went undetected.
#[test]
fn a_session_without_a_hold_time_stands_as_long_as_bfd_watches() {
    let mut machine = without_hold_time();
    assert_eq!(step(&mut machine, Input::Tick, 10_029), [""; 0]);
    assert_eq!(step(&mut machine, Input::Tick, 10_030), ["notify 4/0", "close"]);
    assert!(machine.fault().is_some_and(|fault| fault.contains("BFD")));

    let mut machine = without_hold_time();
    step(&mut machine, Input::Watched(true), 9_000);
    assert_eq!(machine.due_ms(), None, "no keepalives either");
    step(&mut machine, Input::Watched(false), 50_000);
    assert_eq!(machine.due_ms(), Some(60_000), "the router's operator ended BFD");
}

#[test]
fn a_session_that_bfd_does_not_watch_is_known_for_it() {
    let mut machine = watched_by_bfd();
    step(&mut machine, Input::Tick, 0);
    step(&mut machine, Input::Connected(LOCAL), 10);
    step(&mut machine, Input::Received(PeerMessage::Open(hello())), 20);
    step(&mut machine, Input::Received(PeerMessage::Keepalive), 30);
    assert!(!machine.is_unwatched(10_029) && machine.is_unwatched(10_030));
    step(&mut machine, Input::Watched(true), 10_040);
    assert!(!machine.is_unwatched(20_000));
    assert!(!established().is_unwatched(20_000), "nor is it to be watched");
}

#[test]
fn an_unexpected_message_ends_the_session() {
    let mut machine = machine();
    step(&mut machine, Input::Tick, 0);
    step(&mut machine, Input::Connected(LOCAL), 10);
    assert_eq!(step(&mut machine, Input::Received(PeerMessage::Keepalive), 20), ["notify 5/1", "close"]);
    let mut machine = established();
    assert_eq!(step(&mut machine, Input::Received(PeerMessage::Open(hello())), 40), ["notify 5/3", "close"]);
}

#[test]
fn a_notification_is_not_answered() {
    let mut machine = established();
    let fault = Notification::shutdown("maintenance");
    assert_eq!(step(&mut machine, Input::Received(PeerMessage::Notification(fault)), 40), ["close"]);
    assert!(machine.fault().is_some_and(|fault| fault.contains("maintenance") && fault.contains("6/2")));
}

#[test]
fn a_path_that_is_down_ends_the_session_with_its_own_code() {
    assert_eq!(step(&mut established(), Input::PathDown, 40), ["notify 6/10", "close"]);
    let mut machine = machine();
    assert!(step(&mut machine, Input::PathDown, 0).is_empty(), "without a session there is nothing to end");
    assert_eq!(step(&mut machine, Input::Tick, 0), ["connect"], "and it does not keep one from coming up");
}

#[test]
fn waits_double_until_a_session_held() {
    let mut machine = machine();
    let mut waits = Vec::new();
    let mut now_ms = 0;
    for _ in 0..8 {
        assert_eq!(step(&mut machine, Input::Tick, now_ms), ["connect"]);
        step(&mut machine, Input::Ended("refused".to_owned()), now_ms);
        let due_ms = machine.due_ms().unwrap();
        assert!(step(&mut machine, Input::Tick, due_ms - 1).is_empty());
        waits.push(due_ms - now_ms);
        now_ms = due_ms;
    }
    assert_eq!(waits, [250, 500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000]);
    let up = |machine: &mut Machine, now_ms| {
        step(machine, Input::Tick, now_ms);
        step(machine, Input::Connected(LOCAL), now_ms);
        step(machine, Input::Received(PeerMessage::Open(hello())), now_ms);
        step(machine, Input::Received(PeerMessage::Keepalive), now_ms);
    };
    up(&mut machine, now_ms);
    step(&mut machine, Input::Ended("flap".to_owned()), now_ms + 9_999);
    assert_eq!(machine.due_ms(), Some(now_ms + 9_999 + 10_000), "one that comes and goes is no success");
    now_ms += 20_000;
    up(&mut machine, now_ms);
    step(&mut machine, Input::Ended("gone".to_owned()), now_ms + 10_000);
    assert_eq!(machine.due_ms(), Some(now_ms + 10_000 + 250));
}

#[test]
fn a_connection_that_does_not_come_up_is_given_up() {
    let mut machine = machine();
    step(&mut machine, Input::Tick, 0);
    assert!(step(&mut machine, Input::Tick, 1_999).is_empty());
    assert_eq!(step(&mut machine, Input::Tick, 2_000), ["close"]);
    assert!(machine.fault().is_some_and(|fault| fault.contains("2000 ms")));
}

#[test]
fn ipv6_is_offered_only_with_a_next_hop() {
    let mut machine = machine();
    step(&mut machine, Input::Tick, 0);
    let said = machine.handle(Input::Connected(LOCAL), 10, 0.0);
    let [Output::Send(open)] = said.as_slice() else { panic!() };
    assert!(!open.windows(6).any(|part| part == [1, 4, 0, 2, 0, 1]));
    machine.handle(Input::Received(PeerMessage::Open(hello())), 20, 0.0);
    assert_eq!(machine.families(), [Family::V4]);
}

#[test]
fn a_refresh_is_answered_with_all_of_the_family() {
    let mut machine = established();
    for _ in 0..1_000 {
        assert!(step(&mut machine, Input::Received(PeerMessage::Refresh(Family::V4)), 40).is_empty());
    }
    assert!(machine.is_asked());
    assert_eq!(step(&mut machine, Input::Flushed, 50), ["announce"], "once, however often it asked");
    assert!(!machine.is_asked());
    step(&mut machine, Input::Received(PeerMessage::Refresh(Family::V6)), 50);
    step(&mut machine, Input::Received(PeerMessage::RefreshOther), 60);
    assert!(step(&mut machine, Input::Flushed, 60).is_empty());
}

fn any_input() -> impl Strategy<Value = u8> {
    0_u8..22
}

fn input(kind: u8) -> Input {
    match kind {
        0 => Input::Connected(LOCAL),
        1 => Input::Ended("gone".to_owned()),
        2 => Input::Received(PeerMessage::Open(hello())),
        3 | 4 => Input::Received(PeerMessage::Keepalive),
        5 => Input::Received(PeerMessage::Update(Default::default())),
        6 => Input::Received(PeerMessage::Refresh(Family::V4)),
        7 => Input::Received(PeerMessage::Notification(Notification::shutdown(""))),
        8 => Input::Malformed(Notification::shutdown("")),
        9 => Input::PathDown,
        10 => Input::Wanted(adverts(7)),
        11 => Input::Wanted(Arc::default()),
        12 => Input::Flushed,
        13 => Input::Received(PeerMessage::Open(Open { asn: 64501, ..hello() })),
        14 => Input::Received(PeerMessage::Open(Open { hold_s: 0, ..hello() })),
        15 => Input::Received(PeerMessage::Open(Open { v4: false, is_four_octet: false, ..hello() })),
        16 => Input::Received(PeerMessage::RefreshOther),
        17 => Input::Stop,
        18 => Input::Watched(true),
        19 => Input::Watched(false),
        _ => Input::Tick,
    }
}

proptest! {
    /// For any event order: nothing is sent without a connection, one connection is made at a time, routes are sent
    /// only after negotiation, and a next step is scheduled until the session stops.
    #[test]
    fn in_any_order_the_session_stays_sane(events in prop::collection::vec((any_input(), 0_u64..15_000, 0.0..1.0_f64), 0..200)) {
        let mut machine = machine();
        let (mut is_connected, mut is_connecting, mut now_ms) = (false, false, 0);
        for (kind, later, random) in events {
            now_ms += later;
            let input = input(kind);
            // Connection events occur only while there is a connection.
            let is_possible = match &input {
                Input::Connected(_) => is_connecting,
                Input::Ended(_) => is_connected || is_connecting,
                Input::Received(_) | Input::Malformed(_) => is_connected,
                _ => true,
            };
            if !is_possible {
                continue;
            }
            if matches!(input, Input::Connected(_)) {
                (is_connected, is_connecting) = (true, false);
            }
            for output in machine.handle(input, now_ms, random) {
                match output {
                    Output::Connect => {
                        prop_assert!(!is_connected && !is_connecting);
                        is_connecting = true;
                    }
                    Output::Send(message) => {
                        prop_assert!(is_connected);
                        prop_assert!(message[18] != 2 || machine.sessions() > 0);
                    }
                    Output::Close => (is_connected, is_connecting) = (false, false),
                }
            }
            prop_assert_eq!(is_connecting, machine.phase() == Phase::Connect);
            let is_without = matches!(machine.phase(), Phase::Idle | Phase::Connect | Phase::Stopped);
            prop_assert_eq!(is_connected, !is_without);
            prop_assert_eq!(machine.due_ms().is_some(), machine.phase() != Phase::Stopped);
            prop_assert!(machine.advertised().is_empty() || machine.phase() == Phase::Established);
        }
    }
}

#[test]
fn at_the_prefix_limit_a_route_waits_and_follows_the_withdrawal_that_makes_room() {
    let mut machine = established();
    machine.peer.prefixes_max = Some(1);
    let other = Advert { prefix: "192.0.2.7/32".parse().unwrap(), ..adverts(1)[0].clone() };
    assert!(
        step(&mut machine, Input::Wanted(Arc::new(vec![adverts(1)[0].clone(), other.clone()])), 1).is_empty()
    );
    assert_eq!(machine.withheld(), [other.prefix]);
    assert_eq!(step(&mut machine, Input::Wanted(Arc::new(vec![other])), 2), ["withdraw", "announce"]);
    assert!(machine.withheld().is_empty());
}
