//! Bar charts as SVG.

use std::{fmt::Write as _, path::Path};

use anyhow::{Context, Result};
use starling_testbed::picture::{LEFT, Picture, WIDE};

const CLASSES: [&str; 5] = ["one", "two", "three", "four", "down"];
const BAR: f64 = 13.0;

/// A group of bars: its name, and a value for each series that has one.
pub type Group = (String, Vec<Option<f64>>);

/// Writes a chart of up to five series. Each group has its own scale, which begins at zero.
pub fn bars(file: &Path, heading: &str, note: &str, series: &[&str], groups: &[Group]) -> Result<()> {
    let mut picture = Picture::new(1);
    for (name, values) in groups {
        picture.label(name, "")?;
        let longest = values.iter().flatten().copied().fold(f64::MIN_POSITIVE, f64::max);
        for ((value, class), of) in values.iter().zip(CLASSES).zip(series) {
            let Some(value) = value else { continue };
            let (length, y) = ((WIDE - 120.0) * value / longest, picture.y);
            picture.rect(class, (LEFT, y), (length, BAR - 3.0), of)?;
            let (x, y) = (LEFT + length + 6.0, y + 9.0);
            writeln!(picture.out, r#"<text x="{x:.1}" y="{y:.1}">{value:.1} {of}</text>"#)?;
            picture.y += BAR;
        }
        picture.y += BAR;
    }
    std::fs::write(file, picture.framed(CLASSES[0], heading, note))
        .with_context(|| format!("cannot write {}", file.display()))
}
