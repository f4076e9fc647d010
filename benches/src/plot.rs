//! Bar charts as SVG.

use std::{fmt::Write as _, path::Path};

use anyhow::{Context, Result};
use starling_testbed::picture::{LEFT, Picture, WIDE, escaped};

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
    save(picture, file, heading, note)
}

/// A line of [`ratios`].
pub struct Ratio {
    pub name: String,
    pub value: Option<f64>,
    pub target: Option<f64>,
    /// The figures behind the value.
    pub detail: String,
}

/// Writes a chart with one bar for each ratio, all on one scale, with a line at 1 and a mark at each target.
pub fn ratios(file: &Path, heading: &str, note: &str, ratios: &[Ratio]) -> Result<()> {
    let (left, wide, high) = (420.0, 440.0, 28.0);
    let all = ratios.iter().flat_map(|ratio| [ratio.value, ratio.target]).flatten();
    let (unit, mut picture) = (wide / all.fold(1.0, f64::max), Picture::new(1));
    for Ratio { name, value, target, detail } in ratios {
        let (y, figure) = (picture.y, value.map(|value| format!("{value:.2}")).unwrap_or_default());
        let class = if target.is_some() && value > target { "two" } else { "one" };
        picture.rect(class, (left, y + 5.0), (unit * value.unwrap_or_default(), high - 10.0), name)?;
        picture.rect("tick", (left + unit, y), (1.0, high), "the peer")?;
        if let Some(target) = target {
            picture.rect("three", (left + unit * target - 2.0, y + 2.0), (4.0, high - 4.0), "target")?;
        }
        for (x, anchor, text) in
            [(-12.0, "end", name), (wide + 56.0, "end", &figure), (wide + 72.0, "start", detail)]
        {
            let (x, y, text) = (left + x, y + 20.0, escaped(text));
            writeln!(
                picture.out,
                r#"<text x="{x}" y="{y}" font-size="17" text-anchor="{anchor}">{text}</text>"#
            )?;
        }
        picture.y += high;
    }
    picture.legend(&[
        ("one", "Starling"),
        ("two", "Starling, above its target"),
        ("three", "target"),
        ("tick", "the peer"),
    ])?;
    save(picture, file, heading, note)
}

fn save(picture: Picture, file: &Path, heading: &str, note: &str) -> Result<()> {
    std::fs::write(file, picture.framed(CLASSES[0], heading, note))
        .with_context(|| format!("cannot write {}", file.display()))
}
