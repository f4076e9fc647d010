//! Reads by time.

use crate::chaos::{
    checker::{CheckReport, Index, rules::shown},
    history::Micros,
    report::summary::is_failed,
};

/// Shorter runs have one bin per second.
const BINS_MAX: u64 = 270;

/// The rules that say when a read was too old.
const READ_RULES: [&str; 4] = ["P1", "P5", "fresh", "derived"];

pub struct Bins {
    pub bin_us: Micros,
    pub all: Vec<Bin>,
}

#[derive(Clone, Default)]
pub struct Bin {
    pub reads: u64,
    pub answered: u64,
    /// Reads that returned an outdated version without breaking a rule.
    pub stale: u64,
    /// Reads among the listed violations.
    pub violations: u64,
    pub failed: u64,
}

impl Bins {
    pub fn new(index: &Index<'_>, judged: &CheckReport, over_us: Micros) -> Self {
        let bin_us = 1_000_000.max(over_us.div_ceil(BINS_MAX));
        let count = usize::try_from(over_us / bin_us + 1).expect("few bins");
        let mut bins = Self { bin_us, all: vec![Bin::default(); count] };
        for read in index.reads() {
            let newest = index.content_versions.had(&read.object, read.at_us);
            let bin = bins.at(read.at_us);
            bin.reads += 1;
            bin.failed += u64::from(is_failed(read));
            if let Some(version) = shown(read) {
                bin.answered += 1;
                bin.stale += u64::from(version < newest);
            }
        }
        // A read may break several rules at once; they are in the order of time.
        let of_reads = judged.violations.iter().filter(|violation| READ_RULES.contains(&&*violation.rule));
        let mut times: Vec<Micros> = of_reads.map(|violation| violation.at_us).collect();
        times.dedup();
        for at_us in times {
            let bin = bins.at(at_us);
            bin.violations += 1;
            bin.stale = bin.stale.saturating_sub(1);
        }
        bins
    }

    fn at(&mut self, at_us: Micros) -> &mut Bin {
        let at = usize::try_from(at_us / self.bin_us).unwrap_or(usize::MAX);
        let last = self.all.len() - 1;
        &mut self.all[at.min(last)]
    }
}
