//! Markdown tables that compare the servers.

use crate::servers::Kind;

/// Which of two values is the better.
pub type Best = fn(f64, f64) -> f64;

/// The value of each server that has one.
pub type Values = Vec<(Kind, f64)>;

pub struct Row {
    pub name: String,
    pub values: Values,
    /// The highest intended ratio to the [rival](Self::rival).
    pub target: Option<f64>,
}

impl Row {
    pub fn own(&self) -> Option<f64> {
        self.value(Kind::Starling)
    }

    /// The best of Debian's peers, or another peer if the row has none of them.
    pub fn rival(&self, best: Best) -> Option<(Kind, f64)> {
        self.best(Kind::is_packaged, best).or_else(|| self.best(Kind::is_peer, best))
    }

    fn value(&self, kind: Kind) -> Option<f64> {
        Some(self.values.iter().find(|(of, _)| *of == kind)?.1)
    }

    fn best(&self, among: fn(Kind) -> bool, best: Best) -> Option<(Kind, f64)> {
        let values = self.values.iter().copied().filter(|(kind, value)| among(*kind) && *value != 0.0);
        values.reduce(|one, other| if best(one.1, other.1) == one.1 { one } else { other })
    }

    fn verdict(&self, best: Best) -> Option<String> {
        let (target, ratio) = (self.target?, self.own()? / self.rival(best)?.1);
        Some(format!("{target:.2}, {}", if ratio <= target { "met" } else { "**missed**" }))
    }
}

/// The values with this many decimals, Starling's ratios and the targets. Empty rows and columns are left out.
pub fn table(title: &str, (decimals, best): (usize, Best), mut rows: Vec<Row>) -> Option<String> {
    rows.retain(|row| !row.values.is_empty());
    let (mut head, mut rule) = (format!("| {title} |"), "|---|".to_owned());
    let mut lines: Vec<String> = rows.iter().map(|row| format!("| {} |", row.name)).collect();
    let mut column = |name: &str, cell: &dyn Fn(&Row) -> Option<String>| {
        if rows.iter().any(|row| cell(row).is_some()) {
            head += &format!(" {name} |");
            rule += "---:|";
            for (line, row) in lines.iter_mut().zip(&rows) {
                *line += &format!(" {} |", cell(row).as_deref().unwrap_or("–"));
            }
        }
    };
    for kind in Kind::ALL {
        column(kind.name(), &|row| Some(format!("{:.decimals$}", row.value(kind)?)));
    }
    let ratio = |row: &Row, among| Some(format!("{:.2}", row.own()? / row.best(among, best)?.1));
    column("÷ baseline", &|row| ratio(row, |kind| kind == Kind::Baseline));
    if rows.iter().any(|row| row.value(Kind::CurrentNginx).is_some()) {
        column("÷ best of all", &|row| ratio(row, Kind::is_peer));
    }
    column("÷ Debian's best", &|row| ratio(row, Kind::is_packaged));
    column("target", &|row| row.verdict(best));
    (!rows.is_empty()).then(|| format!("\n{head}\n{rule}\n{}", lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::Kind::{Baseline, CurrentNginx, Haproxy, Nginx, Starling};

    fn row(name: &str, values: &[(Kind, f64)], target: Option<f64>) -> Row {
        Row { name: name.to_owned(), values: values.to_vec(), target }
    }

    #[test]
    fn a_target_is_judged_by_debians_best_peer_unless_the_row_has_none() {
        let rows = vec![
            row("all", &[(Starling, 4.0), (Nginx, 8.0), (Haproxy, 5.0), (CurrentNginx, 2.0)], Some(0.9)),
            row("one", &[(Starling, 4.0), (CurrentNginx, 2.0)], Some(0.9)),
            row("failed", &[(Nginx, 8.0)], Some(0.9)),
            row("empty", &[], None),
        ];
        let expected = "
| CPU | Starling | nginx | HAProxy | current nginx | ÷ best of all | ÷ Debian's best | target |
|---|---:|---:|---:|---:|---:|---:|---:|
| all | 4 | 8 | 5 | 2 | 2.00 | 0.80 | 0.90, met |
| one | 4 | – | – | 2 | 2.00 | – | 0.90, **missed** |
| failed | – | 8 | – | – | – | – | – |";
        assert_eq!(table("CPU", (0, f64::min), rows).as_deref(), Some(expected));
    }

    #[test]
    fn the_baseline_is_no_peer() {
        let rows = vec![row("a", &[(Starling, 10.0), (Baseline, 20.0), (Nginx, 4.0), (Haproxy, 5.0)], None)];
        let text = table("rate", (0, f64::max), rows).expect("has a row");
        assert!(text.ends_with("| a | 10 | 20 | 4 | 5 | 0.50 | 2.00 |"), "{text}");
    }
}
