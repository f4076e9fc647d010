//! Draws time charts as self-contained SVG files for light and dark themes.

use std::fmt::Write;

use crate::chaos::history::Micros;

/// The left edge of the axis.
pub const LEFT: f64 = 130.0;
/// The length of the axis.
pub const WIDE: f64 = 1080.0;
/// The height of a row.
pub const ROW: f64 = 18.0;
/// The light and dark value of each colour. They are inlined, because many viewers lack CSS variables.
const COLOURS: [[&str; 3]; 15] = [
    ["$ink", "#1d2433", "#e6e9f0"],
    ["$soft", "#6b7385", "#9aa3b5"],
    ["$line", "#d9dde5", "#343b4a"],
    ["$ground", "#ffffff", "#151922"],
    ["$bad", "#d0021b", "#ff5468"],
    ["$old", "#e8a33d", "#f0b95c"],
    ["$fine", "#4c9f70", "#6cc494"],
    ["$purge", "#3b6fd4", "#7ba4f5"],
    ["$down", "#49506a", "#a4adc4"],
    ["$slow", "#9b6bd3", "#c3a0ef"],
    ["$cut", "#d9822b", "#f0a55a"],
    ["$disk", "#a8324a", "#e36b82"],
    ["$clock", "#1f9aa5", "#55c8d2"],
    ["$lost", "#8a6d3b", "#cfae76"],
    ["$tick", "#6b7385", "#9aa3b5"],
];
const SHAPES: &str = "  svg { font-family: system-ui, sans-serif; font-size: 11px; }
  .grid { stroke-width: 1; } .curve { fill: none; stroke-width: 2; } .edge { fill: none; stroke-dasharray: 4 3; }
";
const RULES: &str = "  text { fill: $ink; } .soft { fill: $soft; } .grid { stroke: $line; } .ground { fill: $ground; }
  .bad { fill: $bad; stroke: $bad; } .old { fill: $old; } .fine { fill: $fine; } .purge { fill: $purge; }
  .purge-late { fill: none; stroke: $purge; } .down { fill: $down; } .slow { fill: $slow; } .cut { fill: $cut; }
  .disk { fill: $disk; } .clock { fill: $clock; } .lost { fill: $lost; } .tick { fill: $tick; } .edge { stroke: $soft; }
  .one { stroke: $purge; } .two { stroke: $cut; } .three { stroke: $fine; } .four { stroke: $slow; }
  rect.one { fill: $purge; } rect.two { fill: $cut; } rect.three { fill: $fine; } rect.four { fill: $slow; }
";

/// A picture with an axis of time, drawn from the top down.
pub struct Picture {
    pub out: String,
    /// The end of the axis.
    pub over_us: Micros,
    /// Where the next row begins.
    pub y: f64,
}

pub type Drawn = Result<(), std::fmt::Error>;

impl Picture {
    pub fn new(over_us: Micros) -> Self {
        Self { out: String::new(), over_us: over_us.max(1), y: 64.0 }
    }

    /// The x coordinate of a time.
    pub fn x(&self, at_us: Micros) -> f64 {
        LEFT + WIDE * (at_us.min(self.over_us) as f64 / self.over_us as f64)
    }

    /// Draws the time grid down to `to`.
    pub fn axis(&mut self, to: f64) -> Drawn {
        let whole = self.over_us as f64 / 1e6;
        let steps =
            [0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0, 3600.0];
        let step = steps.into_iter().find(|step| whole / step <= 16.0).unwrap_or(whole / 10.0);
        let mut at = 0.0;
        while at <= whole {
            let x = LEFT + WIDE * at / whole;
            let text = if step < 1.0 { format!("{at:.1} s") } else { format!("{at:.0} s") };
            writeln!(
                self.out,
                r#"<line class="grid" opacity="0.6" x1="{x:.1}" y1="60" x2="{x:.1}" y2="{to:.1}"/>"#
            )?;
            writeln!(
                self.out,
                r#"<text class="soft" x="{x:.1}" y="{:.1}" text-anchor="middle">{text}</text>"#,
                to + 14.0
            )?;
            at += step;
        }
        self.y = to + 20.0;
        Ok(())
    }

    /// Draws a legend from pairs of class and label.
    pub fn legend(&mut self, all: &[(&str, &str)]) -> Drawn {
        let mut x = LEFT;
        self.y += 8.0;
        for (class, text) in all {
            let wide = 26.0 + 6.0 * text.chars().count() as f64;
            if x + wide > LEFT + WIDE {
                (x, self.y) = (LEFT, self.y + 18.0);
            }
            let y = self.y;
            self.rect(class, (x, y), (12.0, 10.0), text)?;
            writeln!(self.out, r#"<text x="{:.1}" y="{:.1}">{}</text>"#, x + 17.0, y + 9.0, escaped(text))?;
            x += wide;
        }
        self.y += 24.0;
        Ok(())
    }

    /// Returns the complete SVG with a heading.
    pub fn framed(self, class: &str, heading: &str, note: &str) -> String {
        let (wide, high) = (LEFT + WIDE + 30.0, self.y);
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {wide:.0} {high:.0}\" role=\"img\">\n\
             <title>{heading}</title>\n<style>\n{}</style>\n\
             <rect class=\"ground\" width=\"100%\" height=\"100%\"/>\n\
             <rect class=\"{class}\" x=\"12\" y=\"12\" width=\"14\" height=\"14\" rx=\"3\"/>\n\
             <text x=\"34\" y=\"24\" font-size=\"15\" font-weight=\"600\">{heading}</text>\n\
             <text class=\"soft\" x=\"34\" y=\"42\">{note}</text>\n{out}</svg>\n",
            style(),
            heading = escaped(heading),
            note = escaped(note),
            out = self.out,
        )
    }

    /// A line through points.
    pub fn curve(&mut self, class: &str, points: &[(f64, f64)], what: &str) -> Drawn {
        let points: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        let (points, what) = (points.join(" "), escaped(&short(what)));
        writeln!(self.out, r#"<polyline class="{class}" points="{points}"><title>{what}</title></polyline>"#)
    }

    /// The name of the next row; `more` is shown on hover.
    pub fn label(&mut self, row: &str, more: &str) -> Drawn {
        let text: String = row.chars().take(18).collect();
        let (text, what, y) = (escaped(&text), escaped(&format!("{row}{more}")), self.y + 13.0);
        writeln!(
            self.out,
            r#"<text x="{:.0}" y="{y:.1}" text-anchor="end">{text}<title>{what}</title></text>"#,
            LEFT - 8.0
        )
    }

    /// A heading for the next rows.
    pub fn title(&mut self, text: &str) -> Drawn {
        let y = self.y + 4.0;
        self.y += 10.0;
        writeln!(self.out, r#"<text class="soft" x="{LEFT:.0}" y="{y:.1}">{}</text>"#, escaped(text))
    }

    /// A line of text, set apart.
    pub fn note(&mut self, text: &str) -> Drawn {
        self.y += 14.0;
        self.title(text)
    }

    /// A horizontal line.
    pub fn line(&mut self, y: f64) -> Drawn {
        let to = LEFT + WIDE;
        writeln!(self.out, r#"<line class="grid" x1="{LEFT:.0}" y1="{y:.1}" x2="{to:.0}" y2="{y:.1}"/>"#)
    }

    /// A rectangle; `what` is shown on hover.
    pub fn rect(&mut self, class: &str, (x, y): (f64, f64), (wide, high): (f64, f64), what: &str) -> Drawn {
        let what = escaped(&short(what));
        writeln!(
            self.out,
            r#"<rect class="{class}" x="{x:.1}" y="{y:.1}" width="{wide:.1}" height="{high:.1}"><title>{what}</title></rect>"#
        )
    }
}

/// A moment on the axis.
pub fn seconds(at_us: Micros) -> String {
    format!("{:.3} s", at_us as f64 / 1e6)
}

/// Truncates text to fit a tooltip.
pub fn short(text: &str) -> String {
    match text.char_indices().nth(400) {
        Some((end, _)) => format!("{} …", &text[..end]),
        None => text.to_owned(),
    }
}

fn style() -> String {
    let coloured = |at: usize| {
        COLOURS.iter().fold(RULES.to_owned(), |rules, colour| rules.replace(colour[0], colour[at]))
    };
    format!("{SHAPES}{}  @media (prefers-color-scheme: dark) {{\n{}  }}\n", coloured(1), coloured(2))
}

/// Text as XML: names come from topologies, and errors from anywhere.
pub fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            '\n' | '\t' | ' '..='\u{d7ff}' | '\u{e000}'..='\u{fffd}' | '\u{10000}'.. => out.push(char),
            _ => out.push('\u{fffd}'),
        }
    }
    out
}
