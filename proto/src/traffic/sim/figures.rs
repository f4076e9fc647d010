//! Simulation results as text, CSV and SVG.

use core::fmt::Write as _;

use crate::sim::Distribution;

/// A fault and the duration of its impact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultImpact {
    pub kind: &'static str,
    /// Time until no client was routed to the dead PoP. Only set for deaths.
    pub landed_ms: Option<u64>,
    /// Time until neither the PoP nor its failover PoPs were overloaded; `None` if the fault ended first.
    pub settled_ms: Option<u64>,
}

/// One sample of the whole mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// Simulated time.
    pub at_ms: u64,
    /// Changes of adverts since the sample before, at all PoPs.
    pub changes: u32,
    /// The share of demand at dead PoPs, in millionths.
    pub dead_ppm: u32,
    /// The share of demand at overloaded PoPs, in millionths.
    pub overloaded_ppm: u32,
    /// The share of demand above its PoP's capacity, in millionths.
    pub excess_ppm: u32,
}

/// All that a run measured.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    /// One sample per second.
    pub samples: Vec<Sample>,
    /// All faults.
    pub felt: Vec<FaultImpact>,
    /// Changes of adverts, by PoP.
    pub changes_by_pop: Vec<u32>,
    pub names: Vec<String>,
    /// Load of each PoP in thousandths of its capacity, every [`Figures::LOAD_EVERY_MS`]; none while it is dead.
    pub loads: Vec<Vec<Option<u32>>>,
    /// Adverts withdrawn now, at PoPs that live.
    pub withdrawn: usize,
    /// Adverts currently shed.
    pub shed: usize,
}

impl Figures {
    /// Between two columns of [`Figures::loads`].
    pub const LOAD_EVERY_MS: u64 = 10_000;

    /// Changes of adverts in each minute.
    fn changes_per_minute(&self) -> Vec<u64> {
        self.samples
            .chunks(60)
            .map(|minute| minute.iter().map(|sample| u64::from(sample.changes)).sum())
            .collect()
    }

    /// The figures in Markdown.
    pub fn text(&self) -> String {
        let mut text = String::from(
            "| fault | count | landed p50, p99, max ms | settled p50, p99, max ms | not settled |\n| --- | --: | --- | --- | --: |\n",
        );
        let mut kinds: Vec<&str> = self.felt.iter().map(|felt| felt.kind).collect();
        kinds.sort_unstable();
        kinds.dedup();
        let shown = |figures: Vec<u64>| match Distribution::of(figures) {
            spread if spread.count == 0 => "–".to_owned(),
            spread => format!("{}, {}, {}", spread.p50, spread.p99, spread.max),
        };
        for kind in kinds {
            let felt = || self.felt.iter().filter(|felt| felt.kind == kind);
            let landed = shown(felt().filter_map(|felt| felt.landed_ms).collect());
            let settled = shown(felt().filter_map(|felt| felt.settled_ms).collect());
            let unsettled = felt().filter(|felt| felt.settled_ms.is_none()).count();
            let _ = writeln!(text, "| {kind} | {} | {landed} | {settled} | {unsettled} |", felt().count());
        }
        let changes = Distribution::of(self.changes_per_minute());
        let worst = self.changes_by_pop.iter().max().copied().unwrap_or(0);
        let _ = writeln!(
            text,
            "\nroute changes per minute, all PoPs: mean {:.1}, p50 {}, p99 {}, max {}; of one PoP in the whole run: at most {worst}\n",
            changes.mean, changes.p50, changes.p99, changes.max
        );
        let share = |name: &str, figure: fn(&Sample) -> u32| {
            let spread =
                Distribution::of(self.samples.iter().map(|sample| u64::from(figure(sample))).collect());
            let percent = |ppm: f64| ppm / 10_000.0;
            format!(
                "| {name} | {:.3} % | {:.3} % | {:.3} % | {:.3} % |\n",
                percent(spread.mean),
                percent(spread.p50 as f64),
                percent(spread.p99 as f64),
                percent(spread.max as f64)
            )
        };
        text.push_str("| share of all demand | mean | p50 | p99 | peak |\n| --- | --: | --: | --: | --: |\n");
        text.push_str(&share("at a dead PoP", |sample| sample.dead_ppm));
        text.push_str(&share("at an overloaded PoP", |sample| sample.overloaded_ppm));
        text.push_str(&share("beyond the capacity of its PoP", |sample| sample.excess_ppm));
        text
    }

    /// One row per second.
    pub fn csv(&self) -> String {
        let mut csv = String::from("at_ms,changes,dead_ppm,overloaded_ppm,excess_ppm\n");
        for Sample { at_ms, changes, dead_ppm, overloaded_ppm, excess_ppm } in &self.samples {
            let _ = writeln!(csv, "{at_ms},{changes},{dead_ppm},{overloaded_ppm},{excess_ppm}");
        }
        csv
    }

    /// Load per PoP over time, of the `count` PoPs that were loaded most at some time.
    pub fn svg(&self, count: usize) -> String {
        const COLOURS: [&str; 8] =
            ["#1f77b4", "#d62728", "#2ca02c", "#9467bd", "#ff7f0e", "#17becf", "#8c564b", "#e377c2"];
        let peak =
            |pop: &usize| self.loads.get(*pop).into_iter().flatten().flatten().max().copied().unwrap_or(0);
        let mut pops: Vec<usize> = (0..self.loads.len()).collect();
        pops.sort_by_key(|pop| u32::MAX - peak(pop));
        pops.truncate(count);
        let columns = self.loads.iter().map(Vec::len).max().unwrap_or(0).max(2);
        let most = pops.iter().map(peak).max().unwrap_or(0).max(1_200);
        let (width, height) = (900.0, 400.0);
        let x = |column: usize| 50.0 + width * column as f64 / (columns - 1) as f64;
        let y = |permille: u32| 20.0 + height * (1.0 - f64::from(permille) / f64::from(most));
        let mut svg = String::from(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 1080 460\" font-family=\"sans-serif\" font-size=\"11\">\n",
        );
        for permille in (0..=most).step_by(if most > 4_000 { 1_000 } else { 250 }) {
            let (at, dash) = (y(permille), if permille == 1_000 { "" } else { " stroke-dasharray=\"2 4\"" });
            let _ = writeln!(
                svg,
                "<path d=\"M50 {at:.1}H950\" stroke=\"#888\" fill=\"none\"{dash}/><text x=\"8\" y=\"{at:.1}\">{} %</text>",
                permille / 10
            );
        }
        for (at, pop) in pops.iter().enumerate() {
            let (colour, mut path, mut pen) = (COLOURS[at % COLOURS.len()], String::new(), 'M');
            for (column, load) in self.loads[*pop].iter().enumerate() {
                match load {
                    Some(load) => {
                        let _ = write!(path, "{pen}{:.1} {:.1}", x(column), y(*load));
                        pen = 'L';
                    }
                    None => pen = 'M',
                }
            }
            let _ = writeln!(
                svg,
                "<path d=\"{path}\" stroke=\"{colour}\" fill=\"none\"/><text x=\"960\" y=\"{}\" fill=\"{colour}\">{}</text>",
                30 + at * 16,
                self.names[*pop]
            );
        }
        let seconds = (columns - 1) as u64 * Self::LOAD_EVERY_MS / 1_000;
        let _ = writeln!(
            svg,
            "<text x=\"50\" y=\"440\">0 s</text><text x=\"910\" y=\"440\">{seconds} s</text>\n</svg>"
        );
        svg
    }
}
