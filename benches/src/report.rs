//! Formats the results as Markdown and JSON.

use serde_json::{Value, json};

use crate::{
    cases::{Case, Work},
    machine, plot,
    rounds::{Cell, Memory},
    servers::Kind,
    table::{Row, Values, table},
    trial::Figures,
};

/// The name of the row for idle connections.
pub const IDLE: &str = "idle HTTP/2 connection";

/// A server whose files grow by less than this share of the missed bodies has skipped a part of the work.
const STORED_PERCENT_MIN: f64 = 90.0;

#[derive(Debug, Default)]
pub struct Report {
    /// The command line that reproduces the run.
    pub command: String,
    /// The servers' versions.
    pub versions: Vec<String>,
    /// The columns.
    pub kinds: Vec<Kind>,
    /// The rows.
    pub cases: Vec<Case>,
    pub cells: Vec<Cell>,
    /// The results of each tool that counts. The first that has a figure gives it.
    pub counts: Vec<Cell>,
    pub failures: Vec<String>,
    /// The resident bytes of an idle HTTP/2 connection.
    pub idle: Vec<(Kind, f64)>,
    pub memory: Vec<Memory>,
}

impl Report {
    /// Tables, each with the ratio to the best peer. The one of CPU per request is the last, and remarks follow it.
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
        let memory = memory.map(|(name, values)| Row { name: name.to_owned(), values, target: None });
        let timed = |figure| self.rows(&self.cells, figure);
        let counted = |figure| self.rows(&self.counts, figure);
        let tables = [
            table("memory", (1, f64::min), memory.into()),
            table("instructions per request", (0, f64::min), counted(|run| run.counts.instructions)),
            table("system calls per request", (2, f64::min), counted(|run| run.counts.system_calls)),
            table("allocations per request", (1, f64::min), counted(|run| run.counts.allocations)),
            table(
                "the load generator's use of its core, %",
                (0, f64::min),
                timed(|run| Some(run.generator_percent)),
            ),
            table(
                "requests per second (more is better)",
                (0, f64::max),
                timed(|run| Some(run.requests_per_s)),
            ),
            table("99th percentile of latency, µs", (0, f64::min), self.latency_rows()),
            table("CPU per request, µs", (1, f64::min), self.cpu_rows()),
        ];
        lines.extend(tables.into_iter().flatten());
        lines.push(String::new());
        lines.extend(self.cells.iter().flat_map(|cell| self.remarks(cell)));
        lines.extend(
            self.failures.iter().map(|failure| format!("- **Failed:** {}", failure.replace('\n', " "))),
        );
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
                "stored_percent": figures.stored_percent,
                "p99_at_requests_per_s": cell.rate,
                "target": cell.case.target,
            })
        };
        let counts = self.counts.iter().map(|Cell { case, kind, figures, .. }| {
            json!({
                "row": case.name(),
                "server": kind.name(),
                "instructions": figures.counts.instructions,
                "system_calls": figures.counts.system_calls,
                "allocations": figures.counts.allocations,
            })
        });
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
            "counts": counts.collect::<Vec<_>>(),
            "failures": self.failures,
            "objects": memory.collect::<Vec<_>>(),
        })
    }

    /// Writes a chart of the CPU for a request.
    pub fn plot(&self, file: &std::path::Path) -> anyhow::Result<()> {
        let ratio = |row: Row| {
            let (own, peer) = (row.own()?, row.rival(f64::min));
            let beside =
                peer.map(|(kind, value)| format!(", {} {value:.0}", kind.name())).unwrap_or_default();
            let (value, detail) = (peer.map(|(_, value)| own / value), format!("{own:.0} µs{beside}"));
            Some(plot::Ratio { name: row.name, value, target: row.target, detail })
        };
        let ratios: Vec<_> = self.cpu_rows().into_iter().filter_map(ratio).collect();
        let note = machine::facts()[..2].join("; ");
        plot::ratios(
            file,
            "CPU per request, divided by that of Debian's best peer or, where named, the current nginx (less is better)",
            &note,
            &ratios,
        )
    }

    fn cpu_rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for &case in self.cases.iter().filter(|case| case.work != Work::BesideMisses) {
            let row = self.row(&self.cells, case, |run| Some(run.cpu_us));
            let mut values = row.values.clone();
            values.retain(|(kind, _)| !kind.is_packaged());
            rows.push(Row { target: case.target, ..row });
            if case.current_nginx_target.is_some() && self.kinds.contains(&Kind::CurrentNginx) {
                let name = "the same, beside current nginx".to_owned();
                rows.push(Row { name, values, target: case.current_nginx_target });
            }
        }
        rows
    }

    fn latency_rows(&self) -> Vec<Row> {
        let row = |&case: &Case| {
            let rate = self.cells.iter().filter(|cell| cell.case == case).find_map(|cell| cell.rate)?;
            let Row { name, values, .. } = self.row(&self.cells, case, |run| run.p99_us);
            let target = case.target.filter(|_| case.work == Work::BesideMisses);
            Some(Row { name: format!("{name}, {rate:.0} a second"), values, target })
        };
        self.cases.iter().filter_map(row).collect()
    }

    fn rows(&self, cells: &[Cell], figure: Figure) -> Vec<Row> {
        self.cases.iter().map(|&case| self.row(cells, case, figure)).collect()
    }

    fn row(&self, cells: &[Cell], case: Case, figure: Figure) -> Row {
        let of = |kind| cells.iter().filter(move |cell| (cell.case, cell.kind) == (case, kind));
        let mark = if of(Kind::Starling).any(|cell| too_little_stored(cell).is_some()) {
            " (not all stored)"
        } else if self.failures.iter().any(|failure| failure.contains(&case.name())) {
            " (with failures)"
        } else {
            ""
        };
        let values = self.values(|kind| of(kind).find_map(|cell| figure(cell.figures)));
        Row { name: case.name() + mark, values, target: None }
    }

    fn remarks(&self, cell: &Cell) -> Vec<String> {
        let Cell { case, kind, figures, .. } = cell;
        let local = self.cells_of(*kind).find(|local| local.case.is_small() && case.in_pop && !case.at_edge);
        let remarks = [
            too_little_stored(cell)
                .map(|share| format!("**only {share:.0} % of the missed bytes were stored**")),
            figures
                .remote_percent
                .map(|share| format!("{share:.0} fetches from another node in 100 requests")),
            local.map(|local| {
                format!("{:.2} times its plain local hit", figures.cpu_us / local.figures.cpu_us)
            }),
        ];
        remarks
            .into_iter()
            .flatten()
            .map(|text| format!("- {}, {}: {text}", kind.name(), case.name()))
            .collect()
    }

    fn values(&self, of: impl Fn(Kind) -> Option<f64>) -> Values {
        self.kinds.iter().filter_map(|&kind| Some((kind, of(kind)?))).collect()
    }

    fn cells_of(&self, kind: Kind) -> impl Iterator<Item = &Cell> {
        self.cells.iter().filter(move |cell| cell.kind == kind)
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

fn too_little_stored(cell: &Cell) -> Option<f64> {
    cell.figures.stored_percent.filter(|share| *share < STORED_PERCENT_MIN)
}

type Figure = fn(Figures) -> Option<f64>;
