//! Formats the results as Markdown and JSON.

use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::{
    machine, plot,
    rounds::{Case, Cell, Figures, Hits, Memory},
    servers::Kind,
};

const HEADER: &str = "Starling | nginx | HAProxy | Varnish | Starling ÷ the best other |";

#[derive(Debug)]
pub struct Report {
    /// The command line that reproduces the run.
    pub command: String,
    /// The servers' versions.
    pub versions: Vec<String>,
    pub hits: Hits,
    pub memory: Vec<Memory>,
}

impl Report {
    /// Tables, each with the ratio to the best of the others.
    pub fn markdown(&self) -> String {
        let mut text = String::new();
        let mut line =
            |args: std::fmt::Arguments<'_>| writeln!(text, "{args}").expect("a string takes all text");
        line(format_args!("`{}`\n", self.command));
        for fact in machine::facts().iter().chain(&self.versions) {
            line(format_args!("- {fact}"));
        }
        for (kind, suite) in &self.hits.suites {
            line(format_args!("- {}: {suite}", kind.name()));
        }
        type Measure = (&'static str, (usize, Best), fn(&Figures) -> Option<f64>);
        let measures: [Measure; 4] = [
            ("hits per second, one core (more is better)", (0, f64::max), |figures| {
                Some(figures.requests_per_s)
            }),
            ("server CPU per hit, us (less is better)", (2, f64::min), |figures| Some(figures.cpu_us)),
            ("99th percentile of latency, us, at 70 % of the best peer's rate", (0, f64::min), |figures| {
                figures.p99_us
            }),
            ("how busy the load generator's core was, %", (0, f64::min), |figures| {
                Some(figures.generator_percent)
            }),
        ];
        for (title, how, figure) in measures {
            line(format_args!("\n| {title} | {HEADER}\n|---|---:|---:|---:|---:|---:|"));
            for case in self.cases() {
                let of = |kind| self.figures(case, kind).and_then(|figures| figure(&figures));
                line(format_args!("| {} | {}", case.name(), row(Kind::ALL.map(of), how)));
            }
        }
        line(format_args!("\n| memory | {HEADER}\n|---|---:|---:|---:|---:|---:|"));
        let resident = Kind::ALL.map(|kind| {
            let held = self.hits.resident_max_bytes.iter().find(|(of, _)| *of == kind);
            held.map(|(_, bytes)| mib(*bytes as f64))
        });
        line(format_args!("| highest while serving hits, MiB | {}", row(resident, (0, f64::min))));
        let grown = |bytes: fn(&Memory) -> f64| {
            Kind::ALL.map(|kind| {
                let memory = self.memory.iter().find(|memory| memory.kind == kind);
                memory.map(|memory| mib(bytes(memory) * 1e6))
            })
        };
        line(format_args!(
            "| resident for 10^6 objects of 1 KiB, MiB | {}",
            row(grown(|memory| memory.resident_bytes_per_object), (0, f64::min))
        ));
        line(format_args!(
            "| files for 10^6 objects of 1 KiB, MiB | {}",
            row(grown(|memory| memory.disk_bytes_per_object), (0, f64::min))
        ));
        text
    }

    /// Everything in the tables, and what they were made from.
    pub fn json(&self) -> Value {
        let cell = |cell: &Cell| {
            let figures = cell.figures?;
            Some(json!({
                "server": cell.kind.name(),
                "body_bytes": cell.case.bytes,
                "tls": cell.case.is_tls(),
                "protocol": cell.case.protocol.name(),
                "requests_per_s": figures.requests_per_s,
                "cpu_us_per_request": figures.cpu_us,
                "p99_us": figures.p99_us,
                "generator_percent": figures.generator_percent,
            }))
        };
        let resident = self.hits.resident_max_bytes.iter();
        let memory = self.memory.iter().map(|memory| {
            json!({
                "server": memory.kind.name(),
                "resident_bytes_per_object": memory.resident_bytes_per_object,
                "disk_bytes_per_object": memory.disk_bytes_per_object,
            })
        });
        json!({
            "command": self.command,
            "machine": machine::facts(),
            "versions": self.versions,
            "hits": self.hits.cells.iter().filter_map(cell).collect::<Vec<_>>(),
            "resident_max": resident
                .map(|(kind, bytes)| json!({ "server": kind.name(), "bytes": bytes }))
                .collect::<Vec<_>>(),
            "objects": memory.collect::<Vec<_>>(),
        })
    }

    /// Writes a chart of the CPU for a hit.
    pub fn plot(&self, file: &std::path::Path) -> anyhow::Result<()> {
        let cpu = |case| Kind::ALL.map(|kind| Some(self.figures(case, kind)?.cpu_us)).to_vec();
        let groups: Vec<_> = self.cases().map(|case| (case.name(), cpu(case))).collect();
        let note = format!("{}; {}", self.command, machine::facts()[..2].join("; "));
        plot::bars(file, "CPU for a hit, in microseconds", &note, &Kind::ALL.map(Kind::name), &groups)
    }

    fn cases(&self) -> impl Iterator<Item = Case> {
        self.hits.cells.iter().filter(|cell| cell.kind == Kind::Starling).map(|cell| cell.case)
    }

    fn figures(&self, case: Case, kind: Kind) -> Option<Figures> {
        self.hits.cells.iter().find(|cell| cell.case == case && cell.kind == kind)?.figures
    }
}

fn mib(bytes: f64) -> f64 {
    bytes / f64::from(1 << 20)
}

/// Which of two values is the better.
type Best = fn(f64, f64) -> f64;

/// The values of the servers, with this many decimals, and the ratio of the first to the best of the others.
fn row(values: [Option<f64>; Kind::ALL.len()], (decimals, best): (usize, Best)) -> String {
    let cell = |value: Option<f64>, decimals: usize| {
        value.map_or_else(|| "–".to_owned(), |value| format!("{value:.decimals$}"))
    };
    let [starling, others @ ..] = values;
    let best = others.into_iter().flatten().filter(|other| *other != 0.0).reduce(best);
    let cells = values.map(|value| cell(value, decimals));
    format!("{} | {} |", cells.join(" | "), cell(starling.zip(best).map(|(own, best)| own / best), 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_the_ratio_to_the_best_and_a_dash_for_what_there_is_not() {
        let values = [Some(10.0), Some(4.0), None, Some(5.0)];
        assert_eq!(row(values, (1, f64::min)), "10.0 | 4.0 | – | 5.0 | 2.50 |");
        assert_eq!(row(values, (0, f64::max)), "10 | 4 | – | 5 | 2.00 |");
        assert_eq!(row([Some(1.0), Some(0.0), None, None], (0, f64::min)), "1 | 0 | – | – | – |");
    }
}
