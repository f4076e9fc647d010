//! P17 and lifetimes: content that changes without a purge.

use super::rules::{also_breaks, breaks};

const WRITE: &str = "
    0 bound 1000
    99s publish written/1/2 5
    99s..100s write a written/1/2 5
    101.1s read c written/1/2 = 1 | c; hit
";

/// The history with these faults before it, as a replacement.
fn with(faults: &str) -> String {
    format!("bound 1000\n{}", faults.replace(", ", "\n"))
}

#[test]
fn a_write_is_seen_within_the_bound_of_the_run() {
    let twins = [
        ("= 1", "= 5"),
        ("101.1s read", "101s read"),
        ("bound 1000", "bound 5000"),
        ("a written/1/2 5", "a written/1/2 5 failed"),
        ("a written/1/2 5", "a written/1/3 1"),
    ];
    breaks("P17", WRITE, &twins);
    also_breaks("P17", WRITE, &[("0 bound 1000", ""), ("c; hit", "c; hit; detail=unfenced")]);
}

#[test]
fn only_a_node_that_may_have_missed_the_notice_is_excused() {
    for faults in [
        "50s fault cut c from a+b",
        "95s fault firewall c",
        "95s fault cut a from c",
        "99s fault pause c, 100.5s fault resume c",
        "99s..101s fault hand-over c",
        "50s fault firewall c, 90s..92s fault hand-over c",
        "50s fault firewall c, 90s fault stop a, 97s fault start a",
        "100.5s fault kill a",
        "90s fault kill a, 97s fault start a",
        "50s fault link c x delay 600ms",
    ] {
        breaks("P17", WRITE, &[("bound 1000", &with(faults))]);
    }
    for faults in [
        "50s fault firewall c",
        "50s fault cut a from c",
        "99s fault kill b",
        "99s..101s fault hand-over b",
        "90s..92s fault hand-over c",
        "50s fault firewall c, 80s..82s fault hand-over c",
        "50s fault firewall c, 70s fault stop a, 77s fault start a",
        "99s..101s fault stop a",
        "90s fault stop a, 97s fault start a",
        "50s fault stop c, 60s fault start c",
        "102s fault stop c",
    ] {
        also_breaks("P17", WRITE, &[("bound 1000", &with(faults))]);
    }
}

#[test]
fn a_peer_that_has_missed_the_notice_passes_its_copy_on() {
    let text = WRITE.replace("bound 1000", &with("99s fault pause b, 101s fault resume b"));
    breaks("P17", &text, &[("c; hit", "b; hit, c; fwd=uri-miss")]);
}

#[test]
fn a_fresh_hit_is_no_older_than_its_lifetime_and_the_margin() {
    let text = "
        0 bound 1000
        100s publish brief/1/2 5
        106s read c brief/1/2 = 1 | c; hit; ttl=1
    ";
    let twins = [
        ("= 1", "= 5"),
        ("106s read", "105.9s read"),
        ("bound 1000", "bound 2000"),
        ("brief", "available"),
        ("ttl=1", "ttl=-4"),
        ("ttl=1", "detail=stale-if-error"),
        // The error of this clock has passed, so that no time lies in the future.
        ("bound 1000", &with("50s fault clock c +20s")),
    ];
    breaks("lifetime", text, &twins);
    let wrong_start =
        with("50s fault clock c +1d, 51s fault restart c, 60s fault clock c right, 61s fault restart c");
    also_breaks(
        "lifetime",
        text,
        &[
            ("bound 1000", &wrong_start),
            ("c; hit; ttl=1", "b hit, c miss"),
            ("ttl=1", "ttl=1; detail=unfenced"),
        ],
    );
}
