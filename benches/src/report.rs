//! Formats the results as Markdown and JSON.

use serde_json::{Value, json};

use crate::{
    cases::{Case, Work},
    machine, plot,
    rounds::{Cell, Figures, Memory},
    servers::Kind,
};

/// The name of the row for idle connections.
pub const IDLE: &str = "idle HTTP/2 connection";

#[derive(Debug)]
pub struct Report {
    /// The command line that reproduces the run.
    pub command: String,
    /// The servers' versions.
    pub versions: Vec<String>,
    /// The columns.
    pub kinds: Vec<Kind>,
    pub cells: Vec<Cell>,
    /// The resident bytes of an idle HTTP/2 connection.
    pub idle: Vec<(Kind, f64)>,
    pub memory: Vec<Memory>,
}

impl Report {
    /// Tables, each with the ratio to the best peer. The one of CPU per request is the last.
    pub fn markdown(&self) -> String {
        let mut lines = vec![format!("`{}`\n", self.command)];
        lines.extend(machine::facts().iter().chain(&self.versions).map(|fact| format!("- {fact}")));
        for &kind in &self.kinds {
            let suite = self.cells_of(kind).find_map(|cell| cell.suite.as_ref());
            lines.extend(suite.map(|suite| format!("- {}: {suite}", kind.name())));
        }
        let grown = |bytes: fn(&Memory) -> f64| {
            self.values(|kind| Some(mib(bytes(self.memory.iter().find(|memory| memory.kind == kind)?) * 1e6)))
        };
        let idle = self.values(|kind| Some(self.idle.iter().find(|(of, _)| *of == kind)?.1 / 1024.0));
        let memory = [
            (
                "highest while serving plain hits, MiB",
                self.values(|kind| Some(mib(self.resident_max(kind)? as f64))),
            ),
            ("resident for 10^6 objects of 1 KiB, MiB", grown(|memory| memory.resident_bytes_per_object)),
            ("files for 10^6 objects of 1 KiB, MiB", grown(|memory| memory.disk_bytes_per_object)),
            (&format!("{IDLE}, KiB"), idle),
        ];
        lines.extend(self.table(
            "memory",
            (1, f64::min),
            memory.map(|(name, values)| (name.to_owned(), values)),
        ));
        type Measure = (&'static str, (usize, Best), fn(Figures) -> Option<f64>);
        let measures: [Measure; 4] = [
            ("how busy the load generator's core was, %", (0, f64::min), |figures| {
                Some(figures.generator_percent)
            }),
            ("99th percentile of latency, us, at 70 % of the best peer's rate", (0, f64::min), |figures| {
                figures.p99_us
            }),
            ("requests per second, one core (more is better)", (0, f64::max), |figures| {
                Some(figures.requests_per_s)
            }),
            ("server CPU per request, us (less is better)", (2, f64::min), |figures| Some(figures.cpu_us)),
        ];
        for (title, how, figure) in measures {
            let row = |case: Case| (case.name(), self.values(|kind| figure(self.figures(case, kind)?)));
            lines.extend(self.table(title, how, self.cases().map(row)));
        }
        for pop in self.cells.iter().filter(|cell| cell.case.work == Work::Pop) {
            let remote = pop.figures.remote_percent.unwrap_or_default();
            let mut line =
                format!("\n{}: {remote:.0} % of the PoP's hits came from another node.", pop.kind.name());
            if let Some(local) = self.cells_of(pop.kind).find(|cell| cell.case.is_small()) {
                let ratio = pop.figures.cpu_us / local.figures.cpu_us;
                line += &format!(" A hit in the PoP costs {ratio:.2} times its own plain local hit.");
            }
            lines.push(line);
        }
        lines.join("\n")
    }

    /// Everything in the tables, and what they were made from.
    pub fn json(&self) -> Value {
        let cell = |cell: &Cell| {
            let figures = cell.figures;
            json!({
                "row": cell.case.name(),
                "server": cell.kind.name(),
                "body_bytes": cell.case.bytes,
                "tls": cell.case.is_tls(),
                "protocol": cell.case.protocol.name(),
                "requests_per_s": figures.requests_per_s,
                "cpu_us_per_request": figures.cpu_us,
                "p99_us": figures.p99_us,
                "generator_percent": figures.generator_percent,
                "remote_percent": figures.remote_percent,
            })
        };
        let resident = self.kinds.iter().filter_map(|&kind| Some((kind, self.resident_max(kind)?)));
        let idle = self.idle.iter().map(|(kind, bytes)| json!({ "server": kind.name(), "bytes": bytes }));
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
            "hits": self.cells.iter().map(cell).collect::<Vec<_>>(),
            "resident_max": resident
                .map(|(kind, bytes)| json!({ "server": kind.name(), "bytes": bytes }))
                .collect::<Vec<_>>(),
            "idle_http2_connection": idle.collect::<Vec<_>>(),
            "objects": memory.collect::<Vec<_>>(),
        })
    }

    /// Writes a chart of the CPU for a request.
    pub fn plot(&self, file: &std::path::Path) -> anyhow::Result<()> {
        let cpu = |case| self.kinds.iter().map(|&kind| Some(self.figures(case, kind)?.cpu_us)).collect();
        let groups: Vec<_> = self.cases().map(|case| (case.name(), cpu(case))).collect();
        let note = format!("{}; {}", self.command, machine::facts()[..2].join("; "));
        plot::bars(file, "CPU for a request, in microseconds", &note, &self.names(), &groups)
    }

    /// A table of the rows that have a value, if there are any.
    fn table(
        &self,
        title: &str,
        how: (usize, Best),
        rows: impl IntoIterator<Item = (String, Values)>,
    ) -> Option<String> {
        let rows = rows.into_iter().filter(|(_, values)| values.iter().any(|(_, value)| value.is_some()));
        let rows: Vec<String> =
            rows.map(|(name, values)| format!("| {name} | {} |", row(&values, how))).collect();
        let mut columns = [self.names(), vec!["best peer", "Starling ÷ best peer"]].concat();
        columns.extend(self.kinds.contains(&Kind::Baseline).then_some("Starling ÷ baseline"));
        let (names, rule) = (columns.join(" | "), "---:|".repeat(columns.len()));
        (!rows.is_empty()).then(|| format!("\n| {title} | {names} |\n|---|{rule}\n{}", rows.join("\n")))
    }

    fn names(&self) -> Vec<&'static str> {
        self.kinds.iter().map(|kind| kind.name()).collect()
    }

    fn values(&self, of: impl Fn(Kind) -> Option<f64>) -> Values {
        self.kinds.iter().map(|&kind| (kind, of(kind))).collect()
    }

    fn cells_of(&self, kind: Kind) -> impl Iterator<Item = &Cell> {
        self.cells.iter().filter(move |cell| cell.kind == kind)
    }

    fn cases(&self) -> impl Iterator<Item = Case> {
        self.cells_of(Kind::Starling).map(|cell| cell.case)
    }

    fn figures(&self, case: Case, kind: Kind) -> Option<Figures> {
        Some(self.cells_of(kind).find(|cell| cell.case == case)?.figures)
    }

    fn resident_max(&self, kind: Kind) -> Option<u64> {
        self.cells_of(kind)
            .filter(|cell| cell.case.work == Work::Plain)
            .map(|cell| cell.resident_max_bytes)
            .max()
    }
}

fn mib(bytes: f64) -> f64 {
    bytes / f64::from(1 << 20)
}

/// Which of two values is the better.
type Best = fn(f64, f64) -> f64;

/// The value of each server, beginning with Starling.
type Values = Vec<(Kind, Option<f64>)>;

/// The values with this many decimals, the best peer, and Starling's ratios to it and to the baseline.
fn row(values: &Values, (decimals, best): (usize, Best)) -> String {
    let cell = |value: Option<f64>, decimals: usize| {
        value.map_or_else(|| "–".to_owned(), |value| format!("{value:.decimals$}"))
    };
    let ratio = |other: Option<f64>| cell(values[0].1.zip(other).map(|(own, other)| own / other), 2);
    let peers =
        || values.iter().filter(|(kind, value)| kind.is_peer() && value.is_some_and(|value| value != 0.0));
    let best = peers().filter_map(|(_, value)| *value).reduce(best);
    let name = peers().find(|(_, value)| *value == best).map_or("–", |(kind, _)| kind.name());
    let mut cells: Vec<String> = values.iter().map(|(_, value)| cell(*value, decimals)).collect();
    cells.extend([name.to_owned(), ratio(best)]);
    cells.extend(values.iter().find(|(kind, _)| *kind == Kind::Baseline).map(|(_, value)| ratio(*value)));
    cells.join(" | ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_the_ratios_to_the_best_peer_and_to_the_baseline() {
        let values = Kind::ALL.into_iter().zip([Some(10.0), Some(2.0), Some(4.0), None, Some(5.0)]).collect();
        assert_eq!(row(&values, (1, f64::min)), "10.0 | 2.0 | 4.0 | – | 5.0 | nginx | 2.50 | 5.00");
        assert_eq!(row(&values, (0, f64::max)), "10 | 2 | 4 | – | 5 | Varnish | 2.00 | 5.00");
        let values = vec![(Kind::Starling, Some(1.0)), (Kind::Nginx, Some(0.0))];
        assert_eq!(row(&values, (0, f64::min)), "1 | 0 | – | –");
    }
}
