//! The timeline as a self-contained SVG file. Events are binned, so its size is bounded.

mod bars;
mod bins;

use std::fmt::Write;

use crate::{
    chaos::{
        checker::{CheckReport, CheckResult, Index},
        history::{Event, Micros},
    },
    picture::{Drawn, LEFT, Picture, ROW, WIDE, escaped, seconds, short},
};

use super::summary::{everywhere_after_us, quantiles};

use bars::{Bar, Tick};
use bins::Bins;

const ROWS_MAX: usize = 64;
const MARKS_MAX: usize = 1500;
const PURGES_MAX: usize = 400;
const LANES: usize = 10;
const LINES_MAX: usize = 100;

const LEGEND: [(&str, &str); 10] = [
    ("down", "down"),
    ("slow", "paused, frozen or slow"),
    ("cut", "partitioned, or a degraded link"),
    ("disk", "bad disk"),
    ("clock", "wrong clock"),
    ("purge", "purge: sent → known at all nodes"),
    ("old", "older than the newest version: allowed"),
    ("bad", "violation"),
    ("lost", "failed reads"),
    ("fine", "reads"),
];

/// The timeline: faults by node, purges, reads by how stale they were.
pub fn timeline(events: &[Event], judged: &CheckReport) -> String {
    let index = Index::new(events);
    let mut picture = Picture::new(over_us(events, &index));
    _ = picture.rows(events, &index);
    _ = picture.purges(&index);
    _ = picture.reads(&index, judged);
    let grid_to = picture.y;
    // The grid lies behind everything.
    let drawn = std::mem::take(&mut picture.out);
    _ = picture.axis(grid_to);
    picture.out.push_str(&drawn);
    _ = picture.violations(judged, grid_to);
    _ = picture.legend(&LEGEND);
    picture.finish(&index, judged)
}

impl Picture {
    fn rows(&mut self, events: &[Event], index: &Index<'_>) -> Drawn {
        let names = index.names();
        let (bars, ticks) = bars::of(events, self.over_us);
        let regions = index.run.map(|run| &run.nodes);
        let mut rows: Vec<&str> = names.iter().copied().take(ROWS_MAX).collect();
        rows.extend([bars::ORIGIN, bars::LINKS]);
        for row in &rows {
            let region = regions.and_then(|nodes| nodes.get(*row)).map(|region| format!(" ({region})"));
            self.label(row, &region.unwrap_or_default())?;
            let y = self.y;
            self.line(y + ROW / 2.0)?;
            self.y += ROW;
        }
        let top = self.y - ROW * rows.len() as f64;
        let y_of = |row: &str| rows.iter().position(|name| *name == row).map(|at| top + ROW * at as f64);
        for Bar { row, class, from_us, to_us, what } in bars.iter().take(MARKS_MAX) {
            let Some(y) = y_of(row) else { continue };
            let (from, to) = (self.x(*from_us), self.x(*to_us));
            self.rect(class, (from, y + 3.0), ((to - from).max(1.5), ROW - 6.0), what)?;
        }
        for Tick { row, at_us, what } in ticks.iter().take(MARKS_MAX) {
            let Some(y) = y_of(row) else { continue };
            let x = self.x(*at_us);
            self.rect("tick", (x - 0.75, y), (1.5, ROW), what)?;
        }
        let hidden = names.len().saturating_sub(ROWS_MAX)
            + bars.len().saturating_sub(MARKS_MAX)
            + ticks.len().saturating_sub(MARKS_MAX);
        if hidden > 0 {
            self.note(&format!("{hidden} more rows and marks are not drawn"))?;
        }
        Ok(())
    }

    /// Draws each purge from its first attempt until all nodes were known to have it.
    fn purges(&mut self, index: &Index<'_>) -> Drawn {
        let mut propagations = index.propagations();
        propagations.sort_by_key(|propagation| (propagation.first_us, propagation.id));
        let every = propagations.len().div_ceil(PURGES_MAX).max(1);
        let mut times: Vec<Micros> = propagations.iter().filter_map(everywhere_after_us).collect();
        times.sort_unstable();
        self.y += 14.0;
        let which = if every > 1 { format!(", one of {every} is drawn") } else { String::new() };
        self.title(&format!(
            "purges: {}{which}; known at all nodes after {}",
            propagations.len(),
            quantiles(&times)
        ))?;
        let top = self.y;
        let mut free_us = [0; LANES];
        for propagation in propagations.iter().step_by(every) {
            let to_us = propagation.everywhere_us.unwrap_or(self.over_us);
            let lanes = free_us.iter().enumerate();
            let lane = lanes.min_by_key(|(_, free_us)| **free_us).map_or(0, |(lane, _)| lane);
            // Bars overlap when all lanes are taken.
            free_us[lane] = free_us[lane].max(to_us);
            let (from, to) = (self.x(propagation.first_us), self.x(to_us));
            let class = if propagation.everywhere_us.is_some() { "purge" } else { "purge-late" };
            let known = match everywhere_after_us(propagation) {
                Some(after_us) => format!("known at all nodes after {:.1} ms", after_us as f64 / 1e3),
                None => "never known at all nodes".to_owned(),
            };
            let (key, node) = (&propagation.purge.key, &propagation.purge.node);
            let acknowledged = seconds(propagation.purge.done_us);
            let what = format!(
                "{}: key {key}, sent at {}, acknowledged by {node} at {acknowledged}, {known}",
                propagation.id,
                seconds(propagation.first_us)
            );
            self.rect(class, (from, top + 5.0 * lane as f64), ((to - from).max(1.5), 3.5), &what)?;
        }
        self.y = top + 5.0 * LANES as f64;
        Ok(())
    }

    fn reads(&mut self, index: &Index<'_>, judged: &CheckReport) -> Drawn {
        let bins = Bins::new(index, judged, self.over_us);
        let width = WIDE / bins.all.len() as f64;
        let each = bins.bin_us as f64 / 1e6;
        let most = bins.all.iter().map(|bin| bin.reads).max().unwrap_or(0).max(1);
        let most_failed = bins.all.iter().map(|bin| bin.failed).max().unwrap_or(0).max(1);
        let charts: [(String, f64); 3] = [
            (
                format!("answers older than the newest version, share of those in {each:.1} s (top: 100 %)"),
                60.0,
            ),
            (format!("failed reads in {each:.1} s (top: {most_failed})"), 36.0),
            (format!("reads in {each:.1} s (top: {most})"), 30.0),
        ];
        for (chart, (title, high)) in charts.iter().enumerate() {
            self.y += 14.0;
            self.title(title)?;
            let floor = self.y + high;
            for (at, bin) in bins.all.iter().enumerate() {
                let x = LEFT + width * at as f64;
                let from = seconds(bins.bin_us * at as u64);
                let parts: [(&str, f64); 2] = match chart {
                    0 => {
                        let of = bin.answered.max(1) as f64;
                        [("bad", bin.violations as f64 / of), ("old", bin.stale as f64 / of)]
                    }
                    1 => [("lost", bin.failed as f64 / most_failed as f64), ("lost", 0.0)],
                    _ => [("fine", bin.reads as f64 / most as f64), ("fine", 0.0)],
                };
                let mut y = floor;
                for (class, share) in parts.into_iter().filter(|(_, share)| *share > 0.0) {
                    // Even a tiny share stays visible.
                    let tall = (high * share.min(1.0)).max(1.5);
                    y -= tall;
                    let what = format!(
                        "from {from}: {} reads, {} answered, {} of them older than the newest, {} too old, {} failed",
                        bin.reads, bin.answered, bin.stale, bin.violations, bin.failed
                    );
                    self.rect(class, (x, y.max(floor - high)), ((width - 0.4).max(0.6), tall), &what)?;
                }
            }
            self.line(floor)?;
            self.y = floor;
        }
        Ok(())
    }

    fn violations(&mut self, judged: &CheckReport, to: f64) -> Drawn {
        for violation in judged.violations.iter().take(LINES_MAX) {
            let x = self.x(violation.at_us);
            let what = escaped(&short(&format!("{}: {}", violation.rule, violation.what)));
            writeln!(
                self.out,
                r#"<line class="bad" opacity="0.7" x1="{x:.1}" y1="58" x2="{x:.1}" y2="{to:.1}"><title>{what}</title></line>"#
            )?;
        }
        Ok(())
    }

    fn finish(self, index: &Index<'_>, judged: &CheckReport) -> String {
        let (class, headline) = match judged.judgement {
            CheckResult::Passed => ("fine", "passed"),
            CheckResult::Failed => ("bad", "FAILED"),
            CheckResult::Inconclusive => ("old", "inconclusive"),
        };
        let violations = judged.coverage.counts.get("violations").copied().unwrap_or(0);
        let told = index.run.map_or("an unknown run".to_owned(), |run| {
            format!("seed {}, {} s on {} nodes of {}", run.seed, run.seconds, run.nodes.len(), run.topology)
        });
        let again = index.run.map_or(String::new(), |run| short(&run.again));
        let heading = format!("{headline}: {violations} violations; {told}");
        self.framed(class, &heading, &format!("again: {again}"))
    }
}

/// The end of the time axis.
fn over_us(events: &[Event], index: &Index<'_>) -> Micros {
    let faults = events.iter().filter_map(|event| match event {
        Event::Fault { done_us, .. } => Some(*done_us),
        _ => None,
    });
    faults.chain([index.over_us()]).max().unwrap_or(0).max(1000)
}
