//! The exceptions to the strict order, and the sizes of buffers. `http2::tests::order` generates whole pages.

use std::time::Duration;

use super::{scheduler::*, *};
use crate::{FieldList, sim::Rng};

const TURN_BYTES: usize = 16 << 10;

/// An empty value stands for a message without the field.
fn fields(priority: &str) -> FieldList {
    [("priority", priority)].into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

/// Queues endless responses with the ids 0, 4, 8 and so on.
fn queued(priorities: &[&str]) -> Scheduler {
    let mut scheduler = Scheduler::default();
    for (id, priority) in (0..).step_by(4).zip(priorities) {
        scheduler.open(id, &fields(priority));
        scheduler.enqueue(id);
    }
    scheduler
}

fn turns(scheduler: &mut Scheduler, count: usize) -> Vec<u64> {
    let turn = |_| {
        let id = scheduler.first().unwrap();
        assert_eq!(scheduler.order()[0], id);
        scheduler.end_turn(id, TURN_BYTES);
        id
    };
    (0..count).map(turn).collect()
}

fn path(congestion_window_bytes: u64, rtt_ms: u64) -> Path {
    let rtt = Duration::from_millis(rtt_ms);
    Path { congestion_window_bytes, rtt, rtt_min: rtt }
}

#[test]
fn a_malformed_parameter_is_ignored() {
    for (value, urgency, is_incremental) in [
        ("u=0, i", Some(0), Some(true)),
        ("i=?0, u=7", Some(7), Some(false)),
        ("u=2;x, i=1", Some(2), None),
        ("u=8, i", None, Some(true)),
    ] {
        assert_eq!(Priority::parse(value.as_bytes()), Priority { urgency, is_incremental }, "{value}");
    }
    for value in ["", "u=-1", "u=1.0", "u", "u=(1)", "u=0 i"] {
        assert_eq!(Priority::parse(value.as_bytes()), Priority::default(), "{value}");
    }
}

#[test]
fn the_forms_of_browsers_mean_what_the_full_parser_says() {
    for start in (0..=10).map(|urgency| format!("u={urgency}")).chain(["i".to_owned()]) {
        for end in ["", ", i", ",i", ", i=?0", ", ", "i"] {
            let value = format!("{start}{end}");
            assert_eq!(
                Priority::parse(value.as_bytes()),
                Priority::parse_dictionary(value.as_bytes()),
                "{value}"
            );
        }
    }
}

#[test]
fn requests_without_a_priority_take_turns_unless_their_client_sends_priorities() {
    assert_eq!(turns(&mut queued(&["", ""]), 4), [0, 4, 0, 4]);
    // Two deferred scripts and an image in Chromium.
    assert_eq!(turns(&mut queued(&["", "", "i"]), 4), [0; 4]);
}

#[test]
fn the_users_of_a_proxy_take_turns() {
    let mut scheduler = Scheduler::default();
    for id in [0, 4] {
        scheduler.open(id, &[("priority", "u=1"), ("via", "2 proxy")].into_iter().collect());
        scheduler.enqueue(id);
    }
    assert_eq!(turns(&mut scheduler, 4), [0, 4, 0, 4]);
}

#[test]
fn a_long_response_makes_way_for_later_ones() {
    let mut scheduler = queued(&["u=3", "u=3"]);
    scheduler.end_turn(0, SEQUENTIAL_BYTES_MAX as usize);
    assert_eq!(turns(&mut scheduler, 3), [4; 3]);
}

#[test]
fn a_response_overrides_only_the_parameters_that_it_states() {
    let mut scheduler = queued(&["u=2", "u=5, i", "u=1, i"]);
    scheduler.respond(4, &fields("u=1"));
    assert_eq!(turns(&mut scheduler, 4), [4, 8, 4, 8]);
    scheduler.update(4, Priority::parse(b"u=7"));
    assert_eq!(turns(&mut scheduler, 2), [4, 4]);
}

#[test]
fn only_the_latest_updates_wait_for_their_requests() {
    let mut scheduler = Scheduler::default();
    for id in 0..=EARLY_UPDATES_MAX as u64 {
        scheduler.update(id, Priority::parse(b"u=1"));
        scheduler.update(id, Priority::parse(b"u=0"));
    }
    for (id, urgency) in [(0, 5), (1, 0)] {
        scheduler.open(id, &fields("u=5"));
        assert_eq!(scheduler.urgency(id), urgency);
    }
}

#[test]
fn a_starved_download_gets_about_a_sixteenth() {
    let order = turns(&mut queued(&["u=7", "u=0"]), 1_616);
    assert!(!order[..OVERTAKEN_BYTES_MAX as usize / TURN_BYTES].contains(&0));
    let of_download = order.iter().filter(|id| **id == 0).count();
    assert!((90..=100).contains(&of_download), "{of_download} turns");
}

#[test]
fn every_response_of_a_generated_connection_keeps_getting_turns() {
    const PRIORITIES: [&str; 6] = ["", "i", "u=0", "u=0, i", "u=7", "u=7, i"];
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let priorities: Vec<_> = (0..2 + rng.below(8)).map(|_| rng.choose(&PRIORITIES, 1)[0]).collect();
        let mut scheduler = queued(&priorities);
        for _ in 0..10 {
            let order = turns(&mut scheduler, 17 * priorities.len());
            assert!(scheduler.order().iter().all(|id| order.contains(id)), "seed {seed}: {order:?}");
        }
    }
}

#[test]
fn the_numbers_for_quic_follow_the_order_and_fall_below_those_of_old_bytes() {
    let mut scheduler = queued(&["u=7, i", "i", "", "u=3", "u=0, i", "u=0"]);
    let numbers: Vec<_> = scheduler.order().iter().map(|id| scheduler.quic_priority(*id)).collect();
    assert!(numbers.is_sorted_by(|earlier, later| earlier > later), "{numbers:?}");
    scheduler.end_turn(16, GENERATION_BYTES as usize);
    assert!(numbers.iter().all(|old| scheduler.quic_priority(20) < *old));
}

#[test]
fn a_slow_link_gets_short_queues_and_a_fast_one_long_ones() {
    let mobile = TcpBuffers::of(&path(125_000, 200));
    assert_eq!((mobile.unsent_bytes, mobile.short_record_bytes()), (16 << 10, Some(2 << 10)));
    let busy_neighbour = Path { rtt_min: Duration::from_micros(100), ..path(14_480, 40) };
    for fast in [path(2_000_000, 100), path(14_480, 0), busy_neighbour] {
        assert_eq!(TcpBuffers::of(&fast), TcpBuffers::LARGEST, "{fast:?}");
    }
    assert_eq!(TcpBuffers::LARGEST.short_record_bytes(), None);
}

#[test]
fn a_page_gets_shorter_queues_than_a_download_unless_its_client_is_next_door() {
    let broadband = path(250_000, 25);
    assert_eq!(TcpBuffers::of(&broadband).unsent_bytes, 256 << 10);
    assert_eq!(TcpBuffers::for_page(&broadband).unsent_bytes, 64 << 10);
    assert_eq!(TcpBuffers::for_page(&path(14_480, 0)), TcpBuffers::LARGEST);
}

#[test]
fn the_window_of_quic_grows_at_once_and_shrinks_with_what_is_written() {
    let mut window = QuicWindow::INITIAL;
    window.fit(&path(200_000, 100), 0);
    assert_eq!(window.bytes(), 400_000);
    for (written_bytes, expected) in [(0, 400_000), (40_000, 390_000), (4_000_000, 373_616)] {
        window.count_written(written_bytes);
        window.fit(&path(50_000, 100), 0);
        assert_eq!(window.bytes(), expected);
    }
}
