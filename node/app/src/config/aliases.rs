//! Spellings of keys that earlier releases had. Files, `--set` and variables still accept them; no page documents them.

/// The table, the released name, and today's name.
const ALIASES: [(&str, &str, &str); 9] = [
    ("mesh", "questions_max", "requests_max"),
    ("store", "dirty_bytes_max", "write_queue_bytes_max"),
    ("anycast", "takers", "failover_pops"),
    ("anycast", "by_hand", "overrides"),
    ("anycast", "well_after_ms", "healthy_after_ms"),
    ("anycast.load", "taker_percent", "failover_percent"),
    ("anycast.load", "hot_ms", "shed_after_ms"),
    ("anycast.load", "dwell_ms", "restore_after_ms"),
    ("anycast.load", "forget_half_ms", "shed_decay_half_life_ms"),
];

/// The released name and today's name of each renamed key of a table.
pub(super) fn of(table: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    ALIASES.into_iter().filter(move |(of, ..)| *of == table).map(|(_, released, today)| (released, today))
}
