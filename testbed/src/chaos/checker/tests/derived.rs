//! The rule for derived objects, and the evidence that it needs.

use super::{broken, judged};

const PURGED: &str = "
    10..20 publish strict/1/2 5
    30..40 purge k a strict/1/2 -> eu/1/7
    50..60 knows b eu/1/7
";

#[test]
fn a_variant_does_not_outlive_the_purge_of_its_original() {
    let fenced = PURGED.replace("-> eu/1/7", "-> eu/1/7 fenced");
    for (history, read, rules) in [
        (PURGED, "60..70 read b strict/1/2 variant = 1", &["derived"][..]),
        (PURGED, "60..70 last c strict/1/2 variant = 1", &["derived"]),
        (&fenced, "60..70 read c strict/1/2 variant = 1", &["derived"]),
        (PURGED, "60..70 read b strict/1/2 original = 1", &["P1"]),
        (PURGED, "60..70 read b strict/1/2 variant = damaged 5", &["damaged"]),
        (PURGED, "60..70 read b strict/1/2 variant = 5", &[]),
        (PURGED, "59..70 read b strict/1/2 variant = 1", &[]),
        (PURGED, "60..70 read c strict/1/2 variant = 1", &[]),
    ] {
        assert_eq!(broken(&format!("{history}{read}")), rules, "{read}");
    }
}

#[test]
fn a_run_proves_nothing_about_variants_that_were_not_made_after_a_purge() {
    for (read, is_lacking) in [
        ("60..70 read b strict/1/2 variant = 5", false),
        ("60..70 read b strict/1/2 original = 5", true),
        ("60..70 read b strict/1/2 variant = 503!", true),
        ("60..70 read b strict/1/3 variant = 1", true),
        ("60..70 read b strict/1/2 = 5", false),
    ] {
        let lacks = judged(&format!("{PURGED}{read}")).coverage.lacks;
        assert_eq!(lacks.iter().any(|lack| lack.starts_with("derived_image_by_path")), is_lacking, "{read}");
    }
}
